//! The styles of runs of real programs.
//!
//! Many faults at once keep a cluster down, and a cluster that is down breaks no promise. Most bugs
//! need one or two kinds of fault, many times, while all else works. So each seed has one style.

mod absence;

use std::ops::Range;
use std::time::Duration;

use rand::Rng as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use testbed::spec::scenario::FaultKind::{self, Disk, Kill, Partition, Pause, PowerLoss, Restart};
use testbed::spec::scenario::{
    CallKind, Fault, Group, LinkConditions, MachineFault, Pick, Point, Scenario, ScheduledFault,
    Side, Target,
};
use testbed::units::millis;

use self::absence::Victim;
use super::generator::Generator;
use super::generator::timing::{Rhythm, SECOND_MS, between, is_certain};
use crate::survey::Survey;

/// The length of a crash after which the node is back before any other has noticed, in timeouts.
const BRIEF: f64 = 0.005;

/// Number of different ambushes in a run.
const AMBUSHES: u64 = 3;

/// Maximum number of actions beside the faults of a style.
const ACTIONS_MAX: u64 = 3;

/// What the faults of a seed aim at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// One leader after the other is taken away, each for about one timeout.
    Storm,
    /// Failovers, and a second fault for each node that takes a certain step of them.
    Ambush,
    /// Crashes at acknowledgements and at calls on files, and a second one during the recovery.
    Crashes,
    /// Nothing fails, but messages and threads overtake each other under load.
    Races,
    /// Independent faults from a random subset of all kinds.
    Mixed,
    /// As many nodes as the system can lose never return.
    Loss(Victim),
    /// One node stays away while the others restart.
    Absence,
}

/// Number of seeds after which the styles of a cluster repeat.
const CLUSTER_TURNS: usize = 19;

impl Style {
    /// Consecutive seeds take turns, so a few of them cover all styles. Any seven of them lose a
    /// leader. The numbers of turns are prime, so that slices and services get all styles, too.
    pub(super) fn of(seed: u64, scenario: &Scenario) -> Self {
        use Style::{Absence, Ambush, Crashes, Loss, Mixed, Races, Storm};

        let can_lose = scenario.can_lose() > 0;
        let leader = if can_lose { Loss(Victim::Leader) } else { Mixed };
        let [first, second] = [0, 1].map(|number| {
            let turn = seed / CLUSTER_TURNS as u64 * 2 + number;
            if can_lose { Loss(Victim::InTurn(turn)) } else { Crashes }
        });

        let alone = [Mixed, Crashes, Races, Crashes, Crashes, Races, Crashes];
        let in_cluster: [Self; CLUSTER_TURNS] = [
            Ambush, Storm, Crashes, Ambush, leader, Races, Absence, Mixed, Storm, first, leader,
            Ambush, Storm, Crashes, Ambush, Absence, leader, Storm, second,
        ];
        let turns: &[Self] = if scenario.cluster.nodes == 1 { &alone } else { &in_cluster };
        turns[(seed % turns.len() as u64) as usize]
    }

    /// Whether the nodes take turns from seed to seed, so that their number must not vary.
    pub(super) fn takes_nodes_in_turn(self) -> bool {
        matches!(self, Self::Loss(Victim::InTurn(_)))
    }
}

/// Draws the faults of a style.
pub(super) struct Composer<'a> {
    pub(super) generator: Generator<'a>,
    pub(super) survey: &'a Survey,
    /// The kinds that may be drawn; at least one.
    pub(super) allowed: &'a [FaultKind],
}

/// A single fault, a burst, or nothing.
type Part = Vec<ScheduledFault>;

impl Composer<'_> {
    /// Draws at most this many faults and bursts.
    pub(super) fn faults(mut self, style: Style, most: u32) -> Vec<ScheduledFault> {
        let mut parts = match style {
            Style::Loss(victim) => match self.loss(victim, most) {
                Some(faults) => return faults,
                None => self.mixed(most),
            },
            Style::Absence => vec![self.absence()],
            Style::Storm if self.tests_majority() => vec![self.long_partition()],
            Style::Storm => vec![self.storm(), self.sometimes(0.5, Self::network)],
            Style::Ambush => {
                vec![self.failovers(), self.ambushes(), self.sometimes(0.75, Self::network)]
            }
            Style::Crashes => vec![self.crashes(), self.sometimes(0.7, Self::slow_disk)],
            Style::Races => vec![
                self.slow_threads(),
                self.unreliable_network(),
                self.sometimes(0.4, Self::slow_disk),
            ],
            Style::Mixed => self.mixed(most),
        };

        // Only `mixed` would draw these otherwise.
        if style != Style::Mixed {
            let Generator { earliest_ms, latest_ms, .. } = self.generator;
            parts.insert(1, self.actions(earliest_ms..latest_ms, |_| true));
            parts.push(self.sometimes(0.3, Self::rare_fault));
        }

        // The other styles sometimes borrow from these two.
        if style != Style::Races {
            let share = if style == Style::Crashes { 0.3 } else { 0.1 };
            parts.push(self.sometimes(share, Self::slow_threads));
        }
        if style != Style::Crashes {
            parts.push(self.sometimes(0.3, Self::last_crash));
        }

        parts.retain(|part| !part.is_empty());
        parts.truncate(most as usize);

        // All of these may wait in vain, and then the run would have tested no fault.
        if !parts.iter().flatten().any(is_certain) {
            parts.truncate(most as usize - 1);
            parts.push(self.last_crash());
        }
        parts.concat()
    }

    /// Draws a part with this probability.
    fn sometimes(&mut self, share: f64, draw: fn(&mut Self) -> Part) -> Part {
        if self.generator.rng.random_bool(share) { draw(self) } else { Vec::new() }
    }

    /// One of these kinds or, if none of them is allowed, any other.
    fn kind(&mut self, wanted: &[FaultKind]) -> FaultKind {
        let possible = wanted.iter().filter(|kind| self.allowed.contains(kind));
        match possible.choose(self.generator.rng) {
            Some(kind) => *kind,
            None => self.generator.one_of(self.allowed),
        }
    }

    /// A fault of one of these kinds for a target. A partition is mostly complete.
    fn fault(&mut self, wanted: &[FaultKind], target: Target) -> Fault {
        let kind = self.kind(wanted);
        let takes_several = !matches!(kind, Partition | FaultKind::Action(_));
        let group =
            Group::from(if takes_several || target.is_single() { target } else { Target::ANY });

        match self.generator.fault(kind) {
            Fault::Network { conditions, .. } => {
                Fault::Network { conditions, from: Some(group), to: None }
            }
            _ if kind == Partition && self.generator.rng.random_ratio(1, 4) => {
                Fault::OneWay { from: group, to: None }
            }
            _ if kind == Partition => Fault::Isolate { group, from: None },
            fault => fault.map(|_| group.clone()),
        }
    }

    /// A burst that takes away whichever node leads. If the system does not say which that is, the
    /// sender of some usual message stands in for it.
    fn against_leaders(&mut self, wanted: &[FaultKind], rhythm: Rhythm) -> Part {
        if !self.survey.knows_leaders
            && let Some(kind) = self.survey.of_one_node.choose(self.generator.rng)
        {
            let fault = self.fault(wanted, Target::Caller);
            return self.at_calls(&fault, rhythm, kind, Side::After);
        }

        let shard = self.generator.shard();
        let fault =
            self.fault(wanted, self.generator.translate(Target::shard(shard, Pick::Leader)));
        self.generator.burst(&fault, rhythm)
    }

    /// A burst whose faults last about as long as the time between their starts.
    fn storm(&mut self) -> Part {
        let length = self.generator.one_of(&[1.0, 1.0, 1.3, 1.3, 1.7, 3.5]);
        let period = length * self.generator.one_of(&[0.8, 0.8, 1.0, 1.0, 1.5]);
        let wanted = [Partition, Partition, Partition, Partition, Pause, Pause, Pause, PowerLoss];
        if self.generator.rng.random_ratio(4, 5) {
            return self.against_leaders(&wanted, Rhythm { length, period });
        }

        // Any shape of a partition, and any victim. Nodes that have led need time to do harm.
        let kind = self.kind(&[Partition, Partition, Partition, Kill]);
        let fault = self.generator.fault(kind);
        let slower = Rhythm { length: 1.5 * length, period: 1.5 * period.max(length) };
        self.generator.burst(&fault, slower)
    }

    /// Whether this seed tests `majority_serves`, which takes longer faults than all others.
    fn tests_majority(&mut self) -> bool {
        self.generator.scenario.checks().has_majority_serves()
            && self.allowed.contains(&Partition)
            && self.generator.rng.random_ratio(2, 3)
    }

    /// One partition for most of the run. A leader that hears nothing is the hardest to replace.
    fn long_partition(&mut self) -> Part {
        let leader = self.generator.translate(Target::shard(0, Pick::Leader));
        let deaf = Fault::OneWay { from: Target::ALL.into(), to: Some(leader.into()) };
        let cut = if self.generator.rng.random() { deaf } else { self.generator.partition() };

        let Generator { earliest_ms, latest_ms, .. } = self.generator;
        vec![between(cut, earliest_ms + (latest_ms - earliest_ms) / 10, latest_ms)]
    }

    /// Takes each leader away for longer than a timeout, and then leaves as long for the recovery.
    fn failovers(&mut self) -> Part {
        self.against_leaders(&[Pause, Partition], Rhythm { length: 1.4, period: 2.8 })
    }

    /// One ambush after the other. If one can do harm, it mostly does so within a few failovers.
    fn ambushes(&mut self) -> Part {
        let Generator { earliest_ms, latest_ms, .. } = self.generator;
        let turn_of = |fault: &ScheduledFault| {
            (millis(fault.due()) - earliest_ms) * AMBUSHES / (latest_ms - earliest_ms)
        };

        // Each ambush is drawn for the whole run, and keeps the faults that fall into its turn.
        let mut faults = Vec::new();
        for turn in 0..AMBUSHES {
            faults.extend(self.ambush().into_iter().filter(|fault| turn_of(fault) == turn));
        }
        faults
    }

    /// A burst that hits whichever node takes one particular step of a failover.
    fn ambush(&mut self) -> Part {
        let steps = if self.survey.of_failover.is_empty() {
            &self.survey.calls
        } else {
            &self.survey.of_failover
        };
        let Some(step) = steps.choose(self.generator.rng) else { return self.mixed(1).concat() };

        // A crash does its harm however short it is. Other faults must last until the others react.
        let fault =
            self.fault(&[PowerLoss, PowerLoss, Restart, Pause, Pause, Partition], Target::Caller);
        let length = if fault.kind() == PowerLoss { BRIEF } else { 1.4 };
        let side = self.side();
        self.at_calls(&fault, Rhythm { length, period: 0.8 }, step, side)
    }

    /// A burst of brief crashes, at system calls if the survey has seen any.
    fn crashes(&mut self) -> Part {
        // Replicas hide what one node loses, unless they fail with it.
        let has_points = !self.survey.calls.is_empty();
        let is_single = self.generator.rng.random_ratio(1, 4);
        let target = if !is_single {
            Target::ALL
        } else if has_points {
            Target::Caller
        } else {
            Target::ANY
        };
        let fault =
            self.fault(&[PowerLoss, PowerLoss, PowerLoss, PowerLoss, Restart, Disk], target);

        let is_alone = self.generator.scenario.cluster.nodes == 1;
        let rhythm =
            Rhythm { length: BRIEF, period: if is_alone || is_single { 1.5 } else { 3.5 } };
        let mut crashes = self.generator.burst(&fault, rhythm);
        if !has_points {
            return crashes;
        }

        if self.generator.rng.random_ratio(1, 4) {
            return crashes
                .into_iter()
                .step_by(2)
                .flat_map(|crash| self.with_earlier_kill(crash))
                .collect();
        }

        for crash in &mut crashes {
            crash.point = Some(self.crash_point(if is_alone { 0.3 } else { 0.6 }));
        }
        crashes
    }

    /// The moment of an acknowledgement, with this probability. Otherwise each call is as likely as
    /// any other, so a rename is hit as often as a write.
    fn crash_point(&mut self, share_of_acknowledgements: f64) -> Point {
        let rng = &mut *self.generator.rng;
        if let Some(kind) = self.survey.acknowledgements.choose(rng)
            && rng.random_bool(share_of_acknowledgements)
        {
            return kind.point(Side::After, rng.random_range(1..=3));
        }

        let calls = self.survey.calls.chunk_by(|one, other| one.call == other.call);
        let kind = calls.choose(rng).and_then(|kinds| kinds.choose(rng)).expect("there are calls");
        kind.point(if rng.random_bool(0.5) { Side::Before } else { Side::After }, 1)
    }

    /// A kill at a call, and the crash a few such calls later. That is during the recovery, or
    /// while the new process relies on what the old one has not synced.
    fn with_earlier_kill(&mut self, crash: ScheduledFault) -> [ScheduledFault; 2] {
        let first = Point { matching: None, ..self.crash_point(0.0) };
        let second = Point { nth: self.generator.one_of(&[2, 2, 3, 4]), ..first.clone() };

        let mut kill = ScheduledFault { point: Some(first), ..crash.clone() };
        if self.allowed.contains(&Kill) && !crash.fault.is_instantaneous() {
            kill.fault = Fault::Kill(crash.fault.targets().pop().unwrap_or(Target::ANY.into()));
        }
        [kill, ScheduledFault { point: Some(second), ..crash }]
    }

    /// A crash of all nodes at the end. Only a restart shows whether the files have what the memory
    /// had.
    fn last_crash(&mut self) -> Part {
        let fault = self.fault(&[PowerLoss, PowerLoss, Restart], Target::ALL);
        vec![between(fault, self.generator.latest_ms - 200, self.generator.latest_ms)]
    }

    /// Independent single faults: at least half of `most`.
    fn mixed(&mut self, most: u32) -> Vec<Part> {
        let generator = &mut self.generator;
        let kinds = generator.subset(self.allowed);
        let count = generator.rng.random_range(most.div_ceil(2)..=most);

        let mut parts = Vec::new();
        for _ in 0..count {
            let kind = generator.one_of(&kinds);
            let fault = generator.fault(kind);
            parts.push(vec![generator.schedule(fault, |_| None)]);
        }
        parts
    }

    /// Some of the system's own actions, one after the other within these milliseconds.
    fn actions(&mut self, window: Range<u64>, is_fit: fn(&Fault) -> bool) -> Part {
        let mut kinds = self.allowed.to_vec();
        kinds.retain(|kind| matches!(kind, FaultKind::Action(_)));
        if kinds.is_empty() || self.generator.rng.random_ratio(1, 4) {
            return Vec::new();
        }

        let generator = &mut self.generator;
        let count = generator.rng.random_range(1..=ACTIONS_MAX);
        let third = window.end.saturating_sub(window.start) / count / 3;

        // Each begins in the first third of its turn, and leaves the last third for its `heal`.
        let mut actions = Vec::new();
        for turn in 0..count {
            let kind = generator.one_of(&kinds);
            let action = generator.fault(kind);
            let at = window.start + 3 * third * turn + generator.rng.random_range(0..=third);
            if third > 0 && is_fit(&action) {
                actions.push(between(action, at, at + third));
            }
        }
        actions
    }

    /// A single fault of a kind on which no style is built.
    fn rare_fault(&mut self) -> Part {
        use FaultKind::{Clock, Stop, Suspend};

        let is_rare = |kind: &&FaultKind| matches!(kind, Kill | Stop | Suspend | Clock | Disk);
        let generator = &mut self.generator;
        let has_room = generator.earliest_ms + SECOND_MS < generator.latest_ms;
        let kind = self.allowed.iter().filter(is_rare).choose(generator.rng);
        let Some(&kind) = kind.filter(|_| has_room) else {
            return Vec::new();
        };
        let fault = generator.fault(kind);
        vec![generator.schedule(fault, |_| None)]
    }

    /// A burst in which each fault waits for the next call of a kind.
    fn at_calls(&mut self, fault: &Fault, rhythm: Rhythm, kind: &CallKind, side: Side) -> Part {
        let mut faults = self.generator.burst(fault, rhythm);
        for fault in &mut faults {
            fault.point = Some(kind.point(side, 1));
        }
        faults
    }

    fn side(&mut self) -> Side {
        if self.generator.rng.random_ratio(1, 5) { Side::Before } else { Side::After }
    }

    /// A network that is unreliable or slow for the whole run.
    fn network(&mut self) -> Part {
        if self.generator.rng.random_ratio(2, 5) {
            return self.unreliable_network();
        }

        // Nodes time out side by side, and messages outlive what they were about.
        let delay = self.generator.timeout_times(&[0.03, 0.12, 0.12, 0.35]);
        self.reordering(
            LinkConditions { delay, reorder: 0.4, ..LinkConditions::default() },
            &[0.5, 1.0, 2.0, 2.0],
        )
    }

    fn unreliable_network(&mut self) -> Part {
        let loss_max = f64::from(self.generator.bearable.loss_percent) / 100.0;
        let conditions = LinkConditions {
            loss: self.generator.one_of(&[0.0, 0.0, loss_max / 2.0, loss_max]),
            duplicate: 0.4,
            reorder: self.generator.one_of(&[0.15, 0.4]),
            delay: self.generator.one_of(&[Duration::ZERO, Duration::from_millis(20)]),
            reorder_delay: None,
            bandwidth: self.generator.bandwidth(&[1_000_000, 4_000_000]),
            queue: None,
            late_copy: None,
        };
        self.reordering(conditions, &[0.25, 1.0, 3.0])
    }

    /// Holds the reordered messages back for up to one of these multiples of a timeout.
    fn reordering(&mut self, mut conditions: LinkConditions, factors: &[f64]) -> Part {
        conditions.reorder_delay = Some(self.generator.timeout_times(factors));
        conditions.reorder *= self.generator.bearable.reordering;
        self.throughout(Fault::Network { conditions, from: None, to: None })
    }

    fn slow_disk(&mut self) -> Part {
        let delay = self.generator.timeout_times(&[0.01, 0.03, 0.06]);
        self.throughout(Fault::Machine(Target::ALL.into(), MachineFault::SlowDisk(delay)))
    }

    fn slow_threads(&mut self) -> Part {
        let holds = self.generator.holds();
        self.throughout(Fault::Machine(Target::ALL.into(), MachineFault::SlowThreads(holds)))
    }

    /// A fault that slows everything, and so widens the windows that others must hit.
    fn throughout(&self, fault: Fault) -> Part {
        let Generator { earliest_ms, latest_ms, .. } = self.generator;
        if self.allowed.contains(&fault.kind()) {
            vec![between(fault, earliest_ms, latest_ms)]
        } else {
            Vec::new()
        }
    }
}
