//! The generator of faults, for nodes, servers and the simulator. This file draws what happens and
//! to whom, and `generator/timing.rs` when.

pub(super) mod timing;

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use testbed::name::Name;
use testbed::spec::scenario::{
    Action, ConnectionFault, DiskFault, Fault, FaultKind, Group, Holds, LinkConditions,
    MachineFault, PartId, Pick, Scenario, Target, Transport,
};
use testbed::spec::system::{ArgumentKind, LEADER_OR_ANY};
use testbed::units::{Bandwidth, Offset, millis};

/// The timeout of a system that has shown none.
const USUAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Probability with which a kind of fault is in the subset of a seed.
const SUBSET_SHARE: f64 = 0.4;

/// Share of the slow disks and links whose delay is near a timeout.
const VERY_SLOW_SHARE: f64 = 0.5;

/// Maximum numbers of starts of nodes in a run. One costs as much as seconds of a run.
const STARTS_MAX: u64 = 24;
const STARTS_OF_SERVERS_MAX: u64 = 9;

/// Draws faults for a scenario.
///
/// A system file adds kinds of its own as `[actions]`. A simulator can also widen the public
/// fields, and build its own faults from the public methods.
pub struct Generator<'a> {
    /// The source of all choices.
    pub rng: &'a mut StdRng,
    /// Time before which no fault starts, in milliseconds.
    pub earliest_ms: u64,
    /// Time by which all faults have ended, in milliseconds.
    pub latest_ms: u64,
    /// Times at which the faults so far start or end, in milliseconds.
    pub changes_ms: Vec<u64>,
    /// The timeouts of the system; at least one.
    pub timeouts: Vec<Duration>,
    /// Share of the times that are near the end of a timeout.
    pub near_share: f64,
    /// A further role to aim at.
    pub role: Option<Name>,
    /// A service that may be killed, paused and cut off.
    pub service: Option<Name>,
    /// The faults of disks to draw from.
    pub disk_faults: Vec<DiskFault>,
    /// Maximum drift of a clock. Each system with leases has its own bound, so it is 0 by default.
    pub drift_ppm_max: i64,
    /// Whether a run fails if a fault finds no node with its role. Otherwise it is skipped.
    pub has_sure_leaders: bool,
    /// Whether a fault at a plain time must fire. Among real programs it may meet no operation, or
    /// cut no link.
    pub must_fire: bool,
    /// Whether an action may hit several nodes at once. What a user's command then does is unknown.
    pub acts_on_groups: bool,
    /// Share of the faults of links that also limit the bandwidth, if that is drawn here.
    pub limited_share: Option<f64>,
    /// Share of the steps of a wall clock that go back, if any do.
    pub backward_share: Option<f64>,
    pub(super) bearable: Bearable,
    pub(super) scenario: &'a Scenario,
}

/// How much of a fault the nodes can bear within one run.
#[derive(Clone, Copy)]
pub(super) struct Bearable {
    /// Share of lost messages.
    pub(super) loss_percent: u32,
    /// Factor for the share of reordered messages.
    pub(super) reordering: f64,
    /// Number of starts of nodes in one run.
    pub(super) starts: u64,
}

impl Bearable {
    fn of(scenario: &Scenario) -> Self {
        let usual = Self { loss_percent: 30, reordering: 1.0, starts: STARTS_MAX };
        if scenario.profile().transport != Transport::Tcp {
            return usual;
        }

        // With much loss, TCP backs off for longer than a run lasts, and a late segment holds up
        // its whole connection.
        let starts = if scenario.cluster.nodes > 1 { STARTS_OF_SERVERS_MAX } else { usual.starts };
        Self { loss_percent: 10, reordering: 0.125, starts }
    }
}

impl<'a> Generator<'a> {
    /// Creates a generator whose faults end before the quiet period.
    pub fn new(scenario: &'a Scenario, quiet_period: Duration, rng: &'a mut StdRng) -> Self {
        Self {
            rng,
            earliest_ms: 1_000,
            latest_ms: millis(scenario.workload.duration.saturating_sub(quiet_period)),
            changes_ms: Vec::new(),
            timeouts: vec![USUAL_TIMEOUT],
            near_share: 0.75,
            role: None,
            service: None,
            disk_faults: Vec::new(),
            drift_ppm_max: 0,
            has_sure_leaders: false,
            must_fire: false,
            acts_on_groups: false,
            limited_share: Some(0.3),
            backward_share: Some(0.5),
            bearable: Bearable::of(scenario),
            scenario,
        }
    }

    /// One of some choices.
    ///
    /// # Panics
    /// If there are none.
    pub fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        testbed::seed::one_of(choices, self.rng)
    }

    /// The kinds of faults of one seed: at least one.
    pub fn subset(&mut self, all: &[FaultKind]) -> Vec<FaultKind> {
        let mut kinds = all.to_vec();
        kinds.retain(|_| self.rng.random_bool(SUBSET_SHARE));
        if kinds.is_empty() {
            kinds.push(self.one_of(all));
        }
        kinds
    }

    /// A fault of a kind.
    ///
    /// # Panics
    /// If the kind is an action that the system lacks.
    pub fn fault(&mut self, kind: FaultKind) -> Fault {
        match kind {
            FaultKind::Partition => self.partition(),
            FaultKind::Network => self.network(),
            FaultKind::PowerLoss => Fault::PowerLoss(self.group()),
            FaultKind::Kill => Fault::Kill(self.process()),
            FaultKind::Restart => Fault::Restart(self.group()),
            FaultKind::Stop => Fault::Stop(self.group()),
            FaultKind::Pause => Fault::Pause(self.process()),
            FaultKind::Suspend => Fault::Machine(self.group(), MachineFault::Suspend),
            FaultKind::Clone => Fault::Machine(self.one_node(), MachineFault::Clone),
            FaultKind::Clock => self.clock(),
            FaultKind::SlowDisk => {
                Fault::Machine(self.group(), MachineFault::SlowDisk(self.delay(5..=300)))
            }
            FaultKind::Disk => Fault::Disk { node: self.group(), fault: self.disk_fault() },
            FaultKind::SlowThreads => {
                Fault::Machine(self.group(), MachineFault::SlowThreads(self.holds()))
            }
            FaultKind::Reset => Fault::Connections(Some(self.group()), ConnectionFault::Reset),
            FaultKind::Hold => Fault::Connections(Some(self.group()), ConnectionFault::Hold),
            FaultKind::Action(name) => self.action(&name),
        }
    }

    /// The system's action of this name.
    fn action(&mut self, name: &str) -> Fault {
        let action = Action::of(self.scenario.system(), name);

        let is_single = action.rule.takes == ArgumentKind::Node || !self.acts_on_groups;
        let target = Some(if is_single { self.one_node() } else { self.group() });
        Fault::Action(Action { target, ..action })
    }

    /// Worse conditions on some links.
    fn network(&mut self) -> Fault {
        Fault::Network {
            conditions: LinkConditions {
                loss: self.chance(self.bearable.loss_percent),
                duplicate: self.chance(20),
                reorder: self.chance(40),
                delay: self.delay(1..=150),
                bandwidth: self.bandwidth(&[250_000, 1_000_000, 4_000_000]),
                ..LinkConditions::default()
            },
            from: self.rng.random_bool(0.5).then(|| self.group()),
            to: self.rng.random_bool(0.5).then(|| Target::ALL.into()),
        }
    }

    /// For some faults of links, one of these limits in bits per second.
    pub(crate) fn bandwidth(&mut self, choices: &[u64]) -> Option<Bandwidth> {
        let is_limited = self.limited_share.is_some_and(|share| self.rng.random_bool(share));
        is_limited.then(|| Bandwidth(self.one_of(choices)))
    }

    /// A step of a wall clock, of up to ten seconds.
    fn clock(&mut self) -> Fault {
        let node = self.group();
        let nanos = self.rng.random_range(1..=10_000) * 1_000_000_i64;
        let is_back = self.backward_share.is_some_and(|share| self.rng.random_bool(share));
        let offset = Offset { nanos: if is_back { -nanos } else { nanos } };
        let drift_ppm = self.rng.random_range(-self.drift_ppm_max..=self.drift_ppm_max);
        Fault::Machine(node, MachineFault::Clock { offset, drift_ppm })
    }

    fn disk_fault(&mut self) -> DiskFault {
        *self.disk_faults.choose(self.rng).expect("one is tolerated")
    }

    /// A cut of some links, in one direction or in both.
    pub(crate) fn partition(&mut self) -> Fault {
        let shard = self.shard();
        let members = self.scenario.topology().members();
        let service = self.service.map(Target::whole_service);

        // Without a service, a cut around all nodes would cut nothing.
        let group = if service.is_some() { self.group() } else { self.one_node() };

        // A shape that the cluster is too small for falls through to a simpler one.
        match (self.rng.random_range(0..8), service) {
            (5, _) if members > 3 => {
                Fault::Ring(self.translate(Target::shard(shard, Pick::All)).into())
            }
            (5 | 6, Some(_)) if self.scenario.cluster.nodes > 3 => Fault::Ring(Target::ALL.into()),
            (4..=6, Some(_)) => Fault::Bridge(group),
            (4, None) if members > 2 => Fault::Bridge(group),

            (2, _) | (6, None) if members > 2 => {
                let majority = self.translate(Target::shard(shard, Pick::Majority));
                let minority = [self.translate(Target::shard(shard, Pick::Minority))]
                    .into_iter()
                    .chain(service);
                Fault::Split(vec![majority.into(), Group(minority.collect())])
            }
            (2 | 3, _) => self.one_way(group),

            (1, Some(service)) => Fault::Isolate { group, from: Some(service.into()) },
            (7, Some(_)) => {
                let from = Group(vec![Target::shard(shard, Pick::All), Target::Clients]);
                Fault::Isolate { group, from: Some(from) }
            }
            _ => Fault::Isolate { group, from: None },
        }
    }

    /// The loss of all messages from a group, or to it.
    pub(crate) fn one_way(&mut self, group: Group) -> Fault {
        let service = self.service.map(Target::whole_service);
        let others = match (self.rng.random_range(0..3), service) {
            (0, Some(service)) => Group(vec![service]),
            (1, Some(service)) => Group(vec![Target::ALL, service]),
            _ => Group(vec![Target::ALL]),
        };

        if self.rng.random_bool(0.5) {
            Fault::OneWay { from: group, to: Some(others) }
        } else {
            Fault::OneWay { from: others, to: Some(group) }
        }
    }

    /// Holds of threads. Rare ones are long, and frequent ones short, so that the program keeps up.
    pub(crate) fn holds(&mut self) -> Holds {
        let one_in = self.one_of(&[3, 10, 30, 100, 300]);
        Holds { one_in, delay: Duration::from_millis(one_in.into()) }
    }

    /// A delay of a disk or a link: an ordinary one, one near a timeout, or one near half a
    /// timeout, since a round trip has two delays.
    pub fn delay(&mut self, usual_ms: RangeInclusive<u64>) -> Duration {
        let delay_ms = if self.rng.random_bool(VERY_SLOW_SHARE) {
            self.near_timeout() / self.rng.random_range(1..=2)
        } else {
            self.rng.random_range(usual_ms)
        };
        Duration::from_millis(delay_ms)
    }

    /// A probability between 0 and this percentage.
    fn chance(&mut self, percent_max: u32) -> f64 {
        f64::from(self.rng.random_range(0..=percent_max)) / 100.0
    }

    /// A shard.
    pub fn shard(&mut self) -> u16 {
        self.rng.random_range(0..self.scenario.topology().shards())
    }

    /// Usually nodes, sometimes the service.
    fn process(&mut self) -> Group {
        match self.service {
            Some(service) if self.rng.random_bool(0.15) => Target::whole_service(service).into(),
            _ => self.group(),
        }
    }

    /// Usually one target, sometimes two.
    pub fn group(&mut self) -> Group {
        let mut targets = vec![self.target()];
        if self.rng.random_bool(0.1) {
            let second = self.target();
            targets.retain(|target| *target != second);
            targets.push(second);
        }
        Group(targets)
    }

    /// A target that is always a single node.
    pub fn one_node(&mut self) -> Group {
        loop {
            let target = self.target();
            if target.is_single() {
                return target.into();
            }
        }
    }

    fn target(&mut self) -> Target {
        let shard = self.shard();
        let members = self.scenario.topology().members();
        let (first, last) = self.scenario.topology().nodes().into_inner();

        // The leader gets a third of the draws. A target that cannot exist becomes any member.
        let target = match self.rng.random_range(0..12) {
            0..=3 => Target::shard(shard, Pick::Leader),
            4 | 5 if members > 1 => {
                Target::shard(shard, Pick::Follower(self.rng.random_range(0..members - 1)))
            }
            6 => Target::shard(shard, Pick::All),
            7 => Target::shard(shard, Pick::Majority),
            8 => Target::Node(self.rng.random_range(first as u16..=last as u16)),
            9 if members > 1
                && let Some(role) = self.role =>
            {
                Target::shard(shard, Pick::Role(role))
            }
            10 if members > 2 => Target::shard(shard, Pick::Minority),
            11 => Target::ANY,
            _ => Target::shard(shard, Pick::Any),
        };
        self.translate(target)
    }

    /// Translates a target of a shard into the nearest one that the system has.
    pub(super) fn translate(&self, target: Target) -> Target {
        let system = self.scenario.variant();

        match target {
            Target::Of(PartId::Shard(_), Pick::Leader) if system.may_hide_leader() => {
                Target::nodes(Pick::Role(LEADER_OR_ANY))
            }
            _ if target.needs_leader() && !system.always_shows_leader() => Target::ANY,
            Target::Of(part @ PartId::Shard(_), Pick::Follower(_)) if system.has_fixed_shards() => {
                Target::Of(part, Pick::Follower(0))
            }
            _ if system.sharding.is_some() || self.scenario.topology().shards() > 1 => target,

            Target::Of(PartId::Shard(_), Pick::Follower(_)) => Target::nodes(Pick::Follower(0)),
            Target::Of(PartId::Shard(_), pick) => Target::nodes(pick),
            _ => target,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use testbed::seed::stream;
    use testbed::spec::scenario::SystemUnderTest;
    use testbed::spec::system::System;

    #[test]
    fn each_kind_is_drawn_and_read_back() {
        let etcd = || SystemUnderTest::new(System::find("etcd").unwrap());
        let scenario = etcd().find("no-faults").unwrap().scenario;
        let mut rng = stream(1, "rows", 0);
        let mut generator = Generator::new(&scenario, Duration::ZERO, &mut rng);
        generator.disk_faults = DiskFault::drawable();

        for kind in FaultKind::COMMON {
            let fault = generator.fault(kind);
            assert_eq!(fault.kind(), kind);

            let text = format!("name = 'x'\n[[fault]]\nat = '1s'\n{kind} = {}", fault.to_toml());
            assert_eq!(etcd().parse("x", "x", &text).unwrap().scenario.faults[0].fault, fault);
        }
    }
}
