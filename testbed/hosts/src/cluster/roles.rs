//! Finds the nodes that have a role, such as the leader: from events, or by running a probe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::NodeEventKind;
use checker::node_events::{Configuration, Transition};
use parking_lot::{MappedMutexGuard, MutexGuard};
use testbed::cluster::{Cluster as _, Endpoint, Roles, Shard};
use testbed::name::Name;
use testbed::run::result::ClaimSource;
use testbed::spec::scenario::{Pick, Scope, Target};
use testbed::spec::system::{Probe, Role};
use tokio::time::sleep;

use super::ServerCluster;
use super::events::EventTail;
use crate::cluster::probe::{Output, RETRY_AFTER};
use crate::error::NotYet;
use crate::host::layout::Layout;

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
    /// In virtual time, the vacant roles by their names and their shards.
    backoffs: BTreeMap<(String, u16), Backoff>,
    /// The same for each service that is a system.
    of_services: BTreeMap<Name, Self>,
    /// The member that was last found to lead each shard of each service.
    leaders: BTreeMap<(Name, u16), u64>,
    /// The service of each change among these.
    pub(super) failovers: Vec<Name>,
    /// The event files of the members of a service. They serve only to find its roles.
    tails: Vec<EventTail>,
}

impl KnownRoles {
    fn note_leader(&mut self, service: Name, shard: u16, leader: u64) {
        if self.leaders.insert((service, shard), leader).is_some_and(|last| last != leader) {
            self.failovers.push(service);
        }
    }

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
        let scope = self.layout.scenario().topology().scope();
        let system = scope.variant;
        let mut roles = Roles { shards: self.shards(scope), ..Roles::default() };

        if system.roles.get("leader").is_some() && wanted.iter().any(|target| target.needs_leader())
        {
            for (&number, shard) in &mut roles.shards {
                // Another shard may be without a leader, which must not delay this fault.
                let is_in_shard = |target: &Target| {
                    target.in_full().shard_mut().is_some_and(|named| *named == number)
                };
                if !system.has_fixed_shards() || wanted.iter().any(is_in_shard) {
                    let leaders = self.holders_for_fault(scope, "leader", number).await;
                    shard.leader = leaders.and_then(|leaders| leaders.first().copied());
                }
            }
        }

        for &target in wanted {
            let holders = self.named_holders(target).await;
            roles.named.extend(holders.map(|holders| (target, holders)));
        }
        roles
    }

    /// The numbers of the hosts that have the role of a target, unless the shards of the nodes
    /// show it.
    async fn named_holders(&self, target: Target) -> Option<BTreeSet<u64>> {
        let Target::Of(part, pick) = target else { return None };
        if !pick.is_role() || target.needs_leader() {
            return None;
        }

        let topology = self.layout.scenario().topology();
        let scope = match target.service() {
            Some(service) => topology.included(&service)?,
            None => topology.scope(),
        };
        if let Pick::Role(name) = pick {
            return self.holders_for_fault(scope, &name, part.shard()).await;
        }

        let mut shard = self.shards(scope).remove(&part.shard())?;
        if scope.variant.roles.get("leader").is_some() {
            shard.leader = self.holders_for_fault(scope, "leader", part.shard()).await?.pop_first();
        }
        if let Some(service) = scope.service {
            self.state().roles.note_leader(service, part.shard(), shard.leader?);
        }
        Some([shard.holder(pick)?].into())
    }

    /// Asks for the leader of each service, so that a soak learns whether any has changed.
    pub(super) async fn find_leaders_of_services(&self) {
        let parts = self.layout.scenario().topology().parts();
        for service in parts.iter().filter(|part| part.elects_leader()) {
            self.named_holders(Target::Of(service.id(), Pick::Leader)).await;
        }
    }

    /// What is known of the roles in a file.
    fn known_roles(&self, scope: Scope<'_>) -> MappedMutexGuard<'_, KnownRoles> {
        MutexGuard::map(self.state(), |state| match scope.service {
            Some(service) => state.roles.of_services.entry(service).or_insert_with(|| {
                let mut known = KnownRoles::default();
                if let Some(events) = &scope.variant.events {
                    let tail =
                        |host| EventTail::new(self.layout.dir(host).join(&events.file), None);
                    known.tails = scope.nodes().into_iter().map(tail).collect();
                }
                known
            }),
            None => &mut state.roles,
        })
    }

    /// The same after the events that have been written so far.
    fn refreshed_roles(&self, scope: Scope<'_>) -> MappedMutexGuard<'_, KnownRoles> {
        drop(self.refreshed_state());
        let mut known = self.known_roles(scope);

        let mut events = Vec::new();
        for tail in &mut known.tails {
            let new = tail.new_events(&*self.clock).inspect_err(|error| self.alarm.raise(error));
            events.extend(new.unwrap_or_default());
        }
        events.sort_by_key(|event| event.index);
        for event in events {
            known.observe(&event.kind);
        }
        known
    }

    /// The shards that the nodes have reported. Fixed shards need no report.
    fn shards(&self, scope: Scope<'_>) -> BTreeMap<u16, Shard> {
        let mut shards = BTreeMap::new();
        for (&number, record) in &self.refreshed_roles(scope).records {
            if let Ok(number) = u16::try_from(number) {
                let members = record.voters.iter().copied().collect();
                shards.insert(number, Shard { leader: record.writer, members });
            }
        }

        if !scope.variant.has_moving_shards() {
            for (shard, nodes) in (0..).zip(scope.fixed_shards()) {
                let members = nodes.into_iter().map(Endpoint::number).collect();
                shards.entry(shard).or_insert(Shard { leader: None, members });
            }
        }
        shards
    }

    /// As [`holders`](Self::holders), for the nemesis, which asks until there is a node.
    async fn holders_for_fault(
        &self,
        scope: Scope<'_>,
        name: &str,
        shard: u16,
    ) -> Option<BTreeSet<u64>> {
        let role = (name.to_owned(), shard);
        if let Some(backoff) = self.known_roles(scope).backoffs.get_mut(&role)
            && !backoff.allows(self.now())
        {
            return None;
        }

        match self.holders_in(scope, name, shard).await {
            Ok(holders) => {
                self.known_roles(scope).backoffs.remove(&role);
                return Some(holders);
            }
            Err(vacancy) => self.state().roles.vacancy = Some(vacancy.within(scope)),
        }

        // Events are cheap to read again, but each probe is work for the nodes.
        if matches!(scope.variant.roles.get(name), Some(Role::Probe(_))) {
            if self.hosts.is_virtual() {
                let backoff = Backoff { until: self.now() + RETRY_AFTER, pause: RETRY_AFTER };
                self.known_roles(scope).backoffs.entry(role).or_insert(backoff);
            }
            sleep(RETRY_AFTER).await;
        }
        None
    }

    /// The nodes that have a role of the system file: at least one, and exactly one leader.
    pub(crate) async fn holders(&self, name: &str, shard: u16) -> Result<BTreeSet<u64>, NotYet> {
        self.holders_in(self.layout.scenario().topology().scope(), name, shard).await
    }

    /// The same for the nodes of any file.
    async fn holders_in(
        &self,
        scope: Scope<'_>,
        name: &str,
        shard: u16,
    ) -> Result<BTreeSet<u64>, NotYet> {
        let fixed = scope.variant.has_fixed_shards().then_some(shard);
        let mut holders = match scope.variant.roles.get(name) {
            // If nodes move between shards, any of them may have the role.
            Some(Role::Probe(probe)) => {
                self.query_role(scope, name, probe, fixed.unwrap_or(0)).await?
            }
            Some(Role::Event(kind)) => {
                let known = self.refreshed_roles(scope);
                known.holders.get(&(kind.clone(), shard.into())).cloned().unwrap_or_default()
            }
            None => BTreeSet::new(), // This variant has another system for the service.
        };

        // The others may still name a node that is lost.
        holders.retain(|node| scope.service.is_some() || !self.state().lost.contains(node));

        if holders.is_empty() {
            return Err(NotYet::Vacant { role: name.to_owned(), shard: fixed });
        }
        if name == "leader" && holders.len() > 1 {
            let mut leaders = scope.nodes();
            leaders.retain(|node| holders.contains(&node.number()));
            return Err(NotYet::SeveralLeaders { shard: fixed, leaders });
        }
        Ok(holders)
    }

    /// Runs the probe of a role, and keeps what the nodes say about their leader.
    async fn query_role(
        &self,
        scope: Scope<'_>,
        name: &str,
        probe: &Probe,
        shard: u16,
    ) -> Result<BTreeSet<u64>, NotYet> {
        let members = scope.fixed_shards().into_iter().nth(shard.into()).unwrap_or_default();
        let hosts = self.hosts_to_ask(scope, probe, members).await;
        let note = |host, output: &Output| {
            if name == "leader" && scope.service.is_none() {
                self.note_answer(host, output, ClaimSource::Probe);
            }
        };
        self.prober().query_role(scope, (name, probe), shard, hosts, note).await
    }

    /// The hosts for the probe of a role, without the nodes that a fault keeps from replying.
    pub(super) async fn hosts_to_ask(
        &self,
        scope: Scope<'_>,
        probe: &Probe,
        mut members: Vec<Endpoint>,
    ) -> Vec<Endpoint> {
        let started = self.call(|hosts| hosts.states()).await;
        let state = self.state();
        members.retain(|host| {
            started.contains_key(host)
                && !state.paused.contains(host)
                && !state.suspended.contains(host)
        });
        Layout::hosts_of_probe(scope, probe, members)
    }
}
