//! Finds the nodes that have a role, such as the leader: from events, or by running a probe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::NodeEventKind;
use checker::node_events::{Configuration, Transition};
use checker::text::shortened;
use testbed::cluster::{Cluster as _, Endpoint, Roles, Shard};
use testbed::run::result::ClaimSource;
use testbed::spec::scenario::Target;
use testbed::spec::system::{Probe, Role};
use tokio::time::sleep;

use super::ServerCluster;
use crate::cluster::probe::{Output, RETRY_AFTER};
use crate::error::NotYet;

/// Time within which the probe of a role must end. A node that does not answer has no role.
const ROLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of what a message shows of a probe's answer.
const ANSWER_CHARS_MAX: usize = 300;
/// In virtual time, the longest pause between two runs of the probe of a vacant role.
const VACANCY_PAUSE_MAX: Duration = Duration::from_millis(800);

/// What events and earlier probes have shown of the roles.
#[derive(Default)]
pub(super) struct KnownRoles {
    /// Configuration of each shard, from the newest record that any node has reported.
    records: BTreeMap<u32, Configuration>,
    /// The nodes of the last event that names some, by its kind and its shard.
    holders: BTreeMap<(String, u32), BTreeSet<u64>>,
    /// Why a fault has last found no node with its role.
    pub(super) vacancy: Option<NotYet>,
    /// In virtual time, the vacant roles by their names and their groups.
    backoffs: BTreeMap<(String, u16), Backoff>,
}

impl KnownRoles {
    /// Takes note of an event, if it is a shard record or names some nodes.
    pub(super) fn observe(&mut self, event: &NodeEventKind) {
        if let Some(Transition::ShardRecord(record)) = event.node_event()
            && let Some(shard) = event.shard()
        {
            // A node that lags behind reports an old record.
            let known = self.records.entry(shard).or_insert_with(|| record.clone());
            if known.order() <= record.order() {
                known.clone_from(record);
            }
        } else if let NodeEventKind::Other { kind, fields } = event
            && let Some(nodes) = fields.get("nodes")
        {
            let shard = fields.get("shard").and_then(|shard| shard.as_u64()?.try_into().ok());
            let nodes = serde_json::from_value(nodes.clone()).unwrap_or_default();
            self.holders.insert((kind.clone(), shard.unwrap_or(0)), nodes);
        }
    }
}

/// When the probe of a vacant role runs again. It takes no virtual time, so the faults that wait
/// for an election would otherwise spend most of a run's processor time on it.
struct Backoff {
    until: Duration,
    pause: Duration,
}

impl Backoff {
    /// Whether the probe may run now. If so, the next pause is longer.
    fn allows(&mut self, now: Duration) -> bool {
        if now < self.until {
            return false;
        }
        self.pause = (2 * self.pause).min(VACANCY_PAUSE_MAX);
        self.until = now + self.pause;
        true
    }
}

impl ServerCluster {
    /// The present roles, as far as these targets need them.
    pub(super) async fn find_roles(&self, wanted: &[Target]) -> Roles {
        let system = self.layout.system();
        let mut roles = Roles { shards: self.shards(), ..Roles::default() };

        if system.roles.get("leader").is_some() && wanted.iter().any(|target| target.needs_leader())
        {
            for (&number, shard) in &mut roles.shards {
                // Another group may be without a leader, which must not delay this fault.
                let is_in_shard = |target: &Target| {
                    target.in_full().shard_mut().is_some_and(|named| *named == number)
                };
                if system.groups.is_none() || wanted.iter().any(is_in_shard) {
                    let leaders = self.holders_for_fault("leader", number).await;
                    shard.leader = leaders.and_then(|leaders| leaders.first().copied());
                }
            }
        }

        for target in wanted {
            if let Target::Role(name, shard) = *target
                && let Some(holders) = self.holders_for_fault(&name, shard.unwrap_or(0)).await
            {
                roles.named.insert(*target, holders);
            }
        }
        roles
    }

    /// The shards that the nodes have reported. Without `sharding`, each group is one.
    fn shards(&self) -> BTreeMap<u16, Shard> {
        let mut shards = BTreeMap::new();
        for (&number, record) in &self.refreshed_state().roles.records {
            if let Ok(number) = u16::try_from(number) {
                let members = record.voters.iter().copied().collect();
                shards.insert(number, Shard { leader: record.writer, members });
            }
        }

        let system = self.layout.system();
        if system.sharding.is_none() {
            for group in 0..system.group_count() {
                let members = self.layout.members(group).filter_map(Endpoint::node).collect();
                shards.entry(group).or_insert(Shard { leader: None, members });
            }
        }
        shards
    }

    /// As [`holders`](Self::holders), for the nemesis, which asks until there is a node.
    async fn holders_for_fault(&self, name: &str, shard: u16) -> Option<BTreeSet<u64>> {
        let role = (name.to_owned(), shard);
        if let Some(backoff) = self.state().roles.backoffs.get_mut(&role)
            && !backoff.allows(self.now())
        {
            return None;
        }

        match self.holders(name, shard).await {
            Ok(holders) => {
                self.state().roles.backoffs.remove(&role);
                return Some(holders);
            }
            Err(vacancy) => self.state().roles.vacancy = Some(vacancy),
        }

        // Events are cheap to read again, but each probe is work for the nodes.
        if matches!(self.layout.system().roles.get(name), Some(Role::Probe(_))) {
            if self.hosts.is_virtual() {
                let backoff = Backoff { until: self.now() + RETRY_AFTER, pause: RETRY_AFTER };
                self.state().roles.backoffs.entry(role).or_insert(backoff);
            }
            sleep(RETRY_AFTER).await;
        }
        None
    }

    /// The nodes that have a role of the system file: at least one, and exactly one leader.
    pub(crate) async fn holders(&self, name: &str, shard: u16) -> Result<BTreeSet<u64>, NotYet> {
        let system = self.layout.system();
        let group = system.groups.is_some().then_some(shard);
        let mut holders = match system.roles.get(name).expect("the role exists") {
            Role::Probe(probe) => self.query_role(name, probe, group).await?,
            Role::Event(kind) => {
                let state = self.refreshed_state();
                state.roles.holders.get(&(kind.clone(), shard.into())).cloned().unwrap_or_default()
            }
        };

        // The others may still name a node that is lost.
        holders.retain(|node| !self.state().lost.contains(node));

        if holders.is_empty() {
            return Err(NotYet::Vacant { role: name.to_owned(), group });
        }
        if name == "leader" && holders.len() > 1 {
            let leaders = holders.into_iter().map(Endpoint::Node).collect();
            return Err(NotYet::SeveralLeaders { group, leaders });
        }
        Ok(holders)
    }

    /// Runs the probe of a role. On a node, it succeeds if that node has the role. On the machine
    /// of the clients, it names the nodes that have it.
    async fn query_role(
        &self,
        name: &str,
        probe: &Probe,
        group: Option<u16>,
    ) -> Result<BTreeSet<u64>, NotYet> {
        // With `sharding`, all nodes are one group, and any of them may have the role.
        let members: Vec<Endpoint> = self.layout.members(group.unwrap_or(0)).collect();
        let hosts = self.hosts_to_ask(probe, &members).await;
        let note = |host, output: &Output| {
            if name == "leader" {
                self.note_answer(host, output, ClaimSource::Probe);
            }
        };
        let outputs = self.prober().until_clear(probe, hosts, ROLE_TIMEOUT, note).await;

        let mut holders = BTreeSet::new();
        for (host, output) in outputs.iter().filter(|(_, output)| output.is_ok()) {
            let printed = String::from_utf8_lossy(&output.stdout);
            for node in &members {
                if node == host || (*host == Endpoint::Clients && self.is_named(*node, &printed)) {
                    holders.extend(node.node());
                }
            }
        }

        // The probe fails on every node without the role. Show the failure that says the most.
        let clearest = outputs.into_iter().max_by_key(|(_, output)| {
            (output.lacks_program(), output.is_late, output.stderr.len())
        });
        if holders.is_empty()
            && let Some((host, output)) = clearest
        {
            return Err(NotYet::RoleCommand {
                role: name.to_owned(),
                group,
                lacks_program: output.lacks_program(),
                how: why_no_holder(host, &output),
            });
        }
        Ok(holders)
    }

    /// The hosts for the probe of a role, without the nodes that a fault keeps from replying.
    pub(super) async fn hosts_to_ask(&self, probe: &Probe, members: &[Endpoint]) -> Vec<Endpoint> {
        let started = self.call(|hosts| hosts.states()).await;
        let state = self.state();
        let is_responsive = |host: &Endpoint| {
            started.contains_key(host)
                && !state.paused.contains(host)
                && !state.suspended.contains(host)
        };

        let mut hosts = self.layout.hosts_of_probe(probe);
        hosts.retain(|host| {
            *host == Endpoint::Clients || (members.contains(host) && is_responsive(host))
        });
        hosts
    }

    /// Whether a word of a text is the name, the id or the address of a node.
    pub(super) fn is_named(&self, node: Endpoint, text: &str) -> bool {
        let id = node.node().unwrap_or(0);
        let names = [node.to_string(), id.to_string(), self.layout.ip(node).to_string()];
        text.split_whitespace().any(|word| names.iter().any(|name| name == word))
    }
}

/// Completes "the probe for that role …" for a probe that has shown no node in the role.
fn why_no_holder(host: Endpoint, output: &Output) -> String {
    if output.is_ok() {
        let printed = String::from_utf8_lossy(output.stdout.trim_ascii());
        let answer = match &*printed {
            "" => "is empty".to_owned(),
            text => format!("is `{}`", shortened(text, ANSWER_CHARS_MAX)),
        };
        return format!("must answer with a node's name, id or address, but its answer {answer}");
    }

    match host {
        Endpoint::Clients => format!("fails: {}", output.how),
        _ => format!("succeeds on no node, and fails on {host}: {}", output.how),
    }
}
