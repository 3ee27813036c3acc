//! Faults in English.
//!
//! Before a fault fires, its sentence names roles: "the leader is paused". Afterwards it names the
//! hosts, too: "n1 (the leader) is paused". `testbed/cli/tests/snapshots/faults.txt` has all.

mod sentence;
mod subject;

use std::collections::{BTreeMap, BTreeSet};

use self::sentence::OTHER_NODES;
use self::subject::{ALL_NODES, Subject};
use crate::fault_event::FaultEvent;
use crate::spec::scenario::{
    Call, End, Endpoint, Fault, Group, PartId, Pick, Point, Scenario, ScheduledFault, Start,
    Target, Topology,
};
use crate::spec::system::LEADER_OR_ANY;
use crate::units::HumanDuration;

/// Chooses the words for the faults of a scenario.
#[derive(Clone, Debug)]
pub struct Wording<'a> {
    topology: Topology<'a>,
    /// What the targets stand for, as far as that is known.
    hosts: BTreeMap<Target, BTreeSet<Endpoint>>,
    /// The receiver of the message at the point, once that has been reached.
    receiver: Option<Endpoint>,
    /// Whether the fault has begun. Its time is then known, so its point need not count calls.
    has_begun: bool,
}

impl<'a> Wording<'a> {
    /// The words for faults that have not fired yet.
    #[must_use]
    pub fn new(topology: Topology<'a>) -> Self {
        let mut hosts = BTreeMap::new();
        if topology.cluster.nodes == 1 {
            for target in [Target::ALL, Target::ANY] {
                hosts.insert(target, topology.nodes().map(Endpoint::Node).collect());
            }
        }
        for part in topology.parts() {
            hosts.insert(Target::from(&part), part.hosts.into_iter().collect());
        }
        Self { topology, hosts, receiver: None, has_begun: false }
    }

    /// Adds the hosts that some targets have turned out to be.
    #[must_use]
    pub fn with(mut self, hosts: impl IntoIterator<Item = (Target, BTreeSet<Endpoint>)>) -> Self {
        self.hosts.extend(hosts.into_iter().filter(|(_, hosts)| !hosts.is_empty()));
        self
    }

    /// Changes to the words for a fault that has begun.
    #[must_use]
    pub fn begun(self) -> Self {
        Self { has_begun: true, ..self }
    }

    /// Adds the receiver of the message at the point.
    pub(crate) fn with_receiver(self, receiver: Option<Endpoint>) -> Self {
        Self { receiver, ..self }
    }

    /// What a fault does: "the leader is paused".
    #[must_use]
    pub fn fault(&self, fault: &Fault) -> String {
        sentence::beginning(&self.with_subjects(fault))
    }

    /// What is over when a fault ends: "the pause of the leader".
    #[must_use]
    pub fn condition(&self, fault: &Fault) -> String {
        sentence::condition(&self.with_subjects(fault))
    }

    /// What a fault does, at which point, and whether it is for good.
    #[must_use]
    pub fn scheduled(&self, scheduled: &ScheduledFault) -> String {
        let outcome = match &scheduled.change {
            Some(change) => format!(" {}", sentence::purpose(change)),
            None if scheduled.is_loss() => " for good".to_owned(),
            None => String::new(),
        };
        let Some(point) = &scheduled.point else { return self.fault(&scheduled.fault) + &outcome };

        // If the point watches a single host, that host is the caller.
        let watched = self.only_host(&point.node);
        let fault = scheduled.fault.clone().map(|Group(targets)| {
            let named = |target| watched.filter(|_| target == Target::Caller).unwrap_or(target);
            Group(targets.into_iter().map(named).collect())
        });
        let is_own = watched.is_some() && fault.targets() == std::slice::from_ref(&point.node);

        let since = match &scheduled.start {
            Start::StartUp => " during start-up".to_owned(),
            _ if self.has_begun => String::new(),
            Start::At(at) if at.is_zero() => String::new(),
            Start::At(at) => format!(", counting from {}", HumanDuration(*at)),
            Start::When(trigger) => format!(", counting from the event `{trigger}`"),
            Start::After(count) => format!(", counting after {count}"),
        };
        format!("{}{outcome}, {}{since}", self.fault(&fault), self.point(point, is_own))
    }

    /// The same with its times: "at 1s, for 2s: the leader is paused".
    #[must_use]
    pub fn timed(&self, scheduled: &ScheduledFault) -> String {
        let start = match &scheduled.start {
            _ if scheduled.point.is_some() => None, // The point says when it begins.
            Start::At(at) => Some(format!("at {}", HumanDuration(*at))),
            Start::When(trigger) => Some(format!("at the event `{trigger}`")),
            Start::After(count) => Some(format!("after {count}")),
            Start::StartUp => None,
        };
        let end = match scheduled.end {
            End::Until(end) => Some(format!("until {}", HumanDuration(end))),
            End::For(length) => Some(format!("for {}", HumanDuration(length))),
            End::WithTheWorkload | End::Never => None,
        };

        let what = self.scheduled(scheduled);
        match (start, end) {
            (Some(start), Some(end)) => format!("{start}, {end}: {what}"),
            (Some(start), None) => format!("{start}: {what}"),
            (None, Some(end)) => format!("{what}; this lasts {end}"),
            (None, None) => what,
        }
    }

    /// A fault as it began in a run: "at 3.100 s, for 2s: n1 is paused".
    #[must_use]
    pub fn dated(&self, scheduled: &ScheduledFault, beginning: FaultEvent<'_>) -> String {
        if scheduled.start == Start::StartUp {
            return self.timed(scheduled);
        }

        let end = match scheduled.end {
            End::Until(end) => format!(", until {}", HumanDuration(end)),
            End::For(length) => format!(", for {}", HumanDuration(length)),
            End::WithTheWorkload | End::Never => String::new(),
        };
        format!("at {}{end}: {}", checker::text::seconds(beginning.time), beginning.what)
    }

    /// The roles among these targets that can be vacant: "the leader or a follower".
    pub(crate) fn roles(&self, targets: &[Target]) -> String {
        let may_be_vacant = |target: &Target| match target.in_full() {
            Target::Of(PartId::Shard(_), _) | Target::Idle(_) => true,
            Target::Of(_, pick) => pick.is_role(),
            Target::Caller | Target::Node(_) | Target::Clients => false,
        };
        let mut roles: BTreeSet<Target> = targets.iter().copied().collect();
        if roles.iter().any(may_be_vacant) {
            roles.retain(may_be_vacant);
        }
        Vec::from_iter(roles.into_iter().map(|role| self.role(role).to_string())).join(" or ")
    }

    /// The target of a group that consists of one host.
    fn only_host(&self, group: &Group) -> Option<Target> {
        let [target] = group.0[..] else { return None };
        let is_single = match self.hosts.get(&target) {
            Some(hosts) => hosts.len() == 1,
            None => target.is_single(),
        };
        is_single.then_some(target)
    }

    /// "just before the 3rd sync by n1". `is_own` says that the sentence is about that host anyway.
    fn point(&self, point: &Point, is_own: bool) -> String {
        let receivers = match self.receiver {
            Some(host) => Some(Subject::from(host).to_string()),
            None => point.to.as_ref().map(|to| self.any_of(to)),
        };

        let mut text = self.call(point, is_own);
        text.extend(receivers.map(|receivers| format!(" to {receivers}")));
        text.extend(point.reply_to.as_ref().map(|request| format!(" in reply to `{request}`")));
        text
    }

    /// "any node or db".
    fn any_of(&self, group: &Group) -> String {
        let any: Vec<_> =
            group.0.iter().map(|target| self.role(*target).one_by_one("any")).collect();
        any.join(" or ")
    }

    /// The part of a point that names the call and the caller.
    fn call(&self, Point { side, call, matching, nth, node, .. }: &Point, is_own: bool) -> String {
        let (noun, by) = match call {
            Call::Send => ("message", "from"),
            Call::Log => ("log line", "from"),
            Call::Write => ("write to a file", "by"),
            Call::Resize => ("resize of a file", "by"),
            Call::Sync if matching.is_none() => ("sync", "by"),
            Call::Sync => ("sync of a path", "by"),
            Call::Rename => ("rename of a file", "by"),
            Call::Unlink => ("removal of a file", "by"),
        };
        let matching = matching.as_ref().map(|pattern| format!(" matching `{pattern}`"));
        let call = format!("{noun}{}", matching.unwrap_or_default());

        if is_own && !self.has_begun {
            return format!("just {side} its {} {call}", ordinal(*nth));
        }

        let article = if self.has_begun { "a".into() } else { format!("the {}", ordinal(*nth)) };
        let caller = if self.only_host(node).is_some() {
            self.group(node).to_string()
        } else if let Some(host) = self.hosts.get(&Target::Caller).and_then(BTreeSet::first) {
            Subject::from(*host).to_string()
        } else {
            self.any_of(node)
        };
        format!("just {side} {article} {call} {by} {caller}")
    }

    /// Replaces the targets by their words. No host is named on both sides of a cut.
    fn with_subjects(&self, fault: &Fault) -> Fault<Subject> {
        match fault {
            Fault::Isolate { group, from } => {
                let from = Some(self.other_side(from.as_ref(), group));
                Fault::Isolate { group: self.group(group), from }
            }
            Fault::OneWay { from, to: Some(to) } if self.includes(from, to) => {
                Fault::OneWay { from: self.other_side(Some(from), to), to: Some(self.group(to)) }
            }
            Fault::OneWay { from, to } => {
                let to = Some(self.other_side(to.as_ref(), from));
                Fault::OneWay { from: self.group(from), to }
            }
            _ => fault.clone().map(|group| self.group(&group)),
        }
    }

    /// Whether all of `part` is known to be in `whole`.
    fn includes(&self, whole: &Group, part: &Group) -> bool {
        let known = self.known_hosts(whole);
        part.0.iter().all(|target| {
            (target.is_node() && whole.0.contains(&Target::ALL))
                || target
                    .service()
                    .is_some_and(|name| whole.0.contains(&Target::whole_service(name)))
                || self.hosts.get(target).is_some_and(|hosts| hosts.is_subset(&known))
        })
    }

    fn known_hosts(&self, group: &Group) -> BTreeSet<Endpoint> {
        group.0.iter().filter_map(|target| self.hosts.get(target)).flatten().copied().collect()
    }

    /// The side of a cut that is opposite `this`. By default it has all other nodes and services.
    fn other_side(&self, named: Option<&Group>, this: &Group) -> Subject {
        let services = self.topology.scope().all_services();
        let all = [Target::ALL].into_iter().chain(services.iter().map(Target::from));
        let mut targets = named.map_or_else(|| all.collect(), |group| group.0.clone());
        targets.retain(|target| !this.0.contains(target));

        let has_node = this.0.iter().any(|target| target.is_node());
        let mut taken = self.known_hosts(this);
        Subject::all_of(targets.into_iter().flat_map(|target| match target {
            Target::ALL if has_node && self.topology.cluster.nodes == 1 => Vec::new(),
            Target::ALL if has_node => vec![Subject::plural(OTHER_NODES)],
            Target::Of(PartId::Service(name), Pick::All)
                if this.0.iter().any(|own| own.service() == Some(name)) =>
            {
                vec![Subject::plural(format!("the other members of {name}"))]
            }
            _ => self.target(target, &mut taken),
        }))
    }

    fn group(&self, group: &Group) -> Subject {
        let mut taken = BTreeSet::new();
        Subject::all_of(group.0.iter().flat_map(|target| self.target(*target, &mut taken)))
    }

    /// The items that a target adds to a list, which already has the hosts in `taken`.
    fn target(&self, target: Target, taken: &mut BTreeSet<Endpoint>) -> Vec<Subject> {
        let Some(hosts) = self.hosts.get(&target) else { return vec![self.role(target)] };
        let hosts: Vec<_> = hosts.iter().copied().filter(|host| taken.insert(*host)).collect();

        // Any other target says no more than the names do.
        let is_role = matches!(target, Target::Of(_, pick) if pick.is_role() && pick != Pick::Role(LEADER_OR_ANY));
        match hosts[..] {
            [host] if is_role => vec![Subject::from(host).in_role(&self.role(target))],
            _ => hosts.into_iter().map(|host| self.host(host)).collect(),
        }
    }

    /// The name of a host, with the kind of a node: `n3 (worker)`.
    fn host(&self, host: Endpoint) -> Subject {
        match host.node().and_then(|_| self.topology.part_of(host)) {
            Some(kind) => Subject::singular(format!("{host} ({})", kind.name)),
            None => host.into(),
        }
    }

    /// The words for some hosts of a part.
    fn pick(&self, part: PartId, pick: Pick) -> Subject {
        let has_shards = self.topology.variant.sharding.is_some() || self.topology.shards() > 1;
        let is_shard = matches!(part, PartId::Shard(_)) && has_shards;
        let has_writer = is_shard && self.topology.variant.has_moving_shards();
        let leader = if has_writer { "writer" } else { "leader" };
        let follower = if has_writer { "replica" } else { "follower" };
        let of = match part {
            PartId::Shard(shard) if is_shard => format!(" of shard {shard}"),
            PartId::Nodes | PartId::Shard(_) => String::new(),
            PartId::Kind(name) | PartId::Service(name) => format!(" of {name}"),
            PartId::ServiceShard(name, shard) => format!(" of shard {shard} of {name}"),
        };

        match pick {
            Pick::All => Subject::plural(format!("{ALL_NODES}{of}")),
            Pick::Any => Subject::singular(format!("a random node{of}")),
            Pick::Majority | Pick::Minority => {
                Subject::plural(format!("a {pick} of the nodes{of}"))
            }
            Pick::Node(number) => {
                let hosts = part.name().map(|name| self.topology.hosts_of(&name));
                match hosts.unwrap_or_default().get(usize::from(number) - 1) {
                    Some(host) => self.host(*host),
                    None => Subject::singular(format!("node {number}{of}")),
                }
            }
            Pick::Leader => Subject::singular(format!("the {leader}{of}")),
            Pick::Follower(0) => Subject::singular(format!("a {follower}{of}")),
            Pick::Follower(index) => {
                Subject::singular(format!("the {} {follower}{of}", ordinal(u32::from(index) + 1)))
            }
            Pick::Role(LEADER_OR_ANY) => {
                Subject::singular("the leader (or any node, if none leads)")
            }
            Pick::First(_) | Pick::Role(_) => {
                Subject::singular(format!("the {}{of}", pick.to_string().replace('_', " ")))
            }
        }
    }

    /// The words for a target whose hosts are not known.
    fn role(&self, target: Target) -> Subject {
        match target.in_full() {
            Target::Of(PartId::Service(name), Pick::All) => Endpoint::Service(name).into(),
            Target::Of(part, pick) => self.pick(part, pick),
            Target::Node(id) => self.host(Endpoint::Node(id.into())),
            Target::Idle(1) => Subject::singular("an idle node"),
            Target::Idle(count) => Subject::plural(format!("{count} idle nodes")),
            Target::Caller => Subject::singular("the node that makes the call"),
            Target::Clients => Endpoint::Clients.into(),
        }
    }
}

fn ordinal(number: u32) -> String {
    match (number % 100, number % 10) {
        _ if number == 1 => "first".to_owned(),
        (11..=13, _) | (_, 0 | 4..) => format!("{number}th"),
        (_, 1) => format!("{number}st"),
        (_, 2) => format!("{number}nd"),
        (_, 3) => format!("{number}rd"),
    }
}

/// Tells that the times of a scenario are not those of its file.
#[must_use]
pub fn note_on_pace(scenario: &Scenario) -> Option<String> {
    let pace = scenario.workload.pace;
    (pace > 1).then(|| format!("the system fails over slowly, so the run is {pace} times as long"))
}

/// What to say of a failure with a loss, if the user has never claimed to survive one.
pub fn hint_of_loss(scenario: &Scenario) -> Option<&'static str> {
    let has_loss = scenario.faults.iter().any(ScheduledFault::is_loss);
    (has_loss && scenario.topology().stated_can_lose().is_none()).then_some(
        "a node was lost for good; if the system need not survive that, add --set can_lose=0",
    )
}
