//! `nemesis = { faults = ["partition"], interval = "10s" }`: faults come and go during the whole
//! run, as with the flag `--nemesis` of Jepsen and Maelstrom.
//!
//! Each type has its own schedule. A fault lasts between zero and twice the interval, and so does
//! the time until the next. The first comes early, so that a short run has one, too. A fault
//! that finds no target in its own period is skipped. The nodes and each service take turns.

use std::time::Duration;

use clap::ValueEnum;
use rand::Rng as _;
use rand::rngs::StdRng;

use super::fault::written::inline;
use super::file::WrittenPeriodic;
use super::random::{Generator, Random, members, services};
use super::{
    Action, DiskFault, End, Fault, FaultKind, GeneratedFaults, LinkConditions, Scenario,
    ScheduledFault, Target,
};
use crate::name::Name;
use crate::problem::{Problem, choices};
use crate::seed::stream;
use crate::spec::system::{ArgumentKind, System};
use crate::units::{Bandwidth, HumanDuration, millis};

/// Minimum time in milliseconds for which a fault lasts, and between two.
const SHORTEST_MS: u64 = 50;

/// Maximum drift of a clock. Whoever asks for this fault wants more than leases allow for.
const DRIFT_PPM_MAX: i64 = 500_000;

/// Limits of a link, around what a workload of small values needs.
const BANDWIDTHS: [Bandwidth; 3] = [Bandwidth(100_000), Bandwidth(250_000), Bandwidth(1_000_000)];

/// Faults that recur.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Periodic {
    /// Their types.
    pub faults: Vec<PeriodicFault>,
    /// Mean time for which a fault lasts, and until the next.
    pub interval: HumanDuration,
}

impl WrittenPeriodic {
    /// Finds the faults by their names. An action can recur if it has a command and takes nodes.
    pub(super) fn read(self, system: &System) -> Result<Periodic, Problem> {
        let mut known = PeriodicFault::value_variants().to_vec();
        for (name, rule) in system.base().actions.entries() {
            if rule.run.is_some() && rule.takes != ArgumentKind::Argument {
                known.push(PeriodicFault::Action(Name::new(name)));
            }
        }

        let mut faults = Vec::new();
        for name in &self.faults {
            let by_name = known.iter().copied().find(|recurring| recurring.name() == *name);
            let by_alias = PeriodicFault::from_str(name, false).ok();
            let Some(recurring) = by_name.or(by_alias) else {
                let allowed = choices(name, known.iter().map(|recurring| recurring.name()));
                let message = format!("the fault \"{name}\" cannot recur; allowed: {allowed}");
                return Err(Problem::Invalid(message));
            };
            faults.push(recurring);
        }
        Ok(Periodic { faults, interval: self.interval })
    }
}

/// A type of recurring fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum PeriodicFault {
    /// Cut off one node, a minority or half of the nodes, or leave only a ring
    Partition,
    /// Drop all messages from one node, or to it
    OneWay,
    /// Drop a share of the messages
    Loss,
    /// Deliver a share of the messages twice
    Duplicate,
    /// Hold back a share of the messages, so that others overtake them
    Reorder,
    /// Pause a node, and resume it later
    Pause,
    /// Kill a node, and start it again later
    Kill,
    /// Kill some nodes, or all, and start them again at once
    Restart,
    /// Set the wall clock of a node forward or back, and let its clocks drift (virtual time)
    Clock,
    /// Cut the power of some nodes, or all, so that they lose unsynced data (virtual time)
    #[value(alias = "power_loss")]
    PowerLoss,
    /// Cut the power of a node in the middle of a write (virtual time)
    TornTail,
    /// Delay the syncs of a node (virtual time)
    #[value(alias = "slow_disk")]
    SlowDisk,
    /// Let a sync of a node fail, and restart the node later (virtual time)
    FailedFsync,
    /// Fill the disk of a node, and restart the node later
    DiskFull,
    /// Limit the bandwidth of the links
    Bandwidth,
    /// The system's action of this name, at one node
    #[value(skip)]
    Action(Name),
}

impl PeriodicFault {
    /// Its name in a file.
    pub(crate) fn name(self) -> String {
        match self.to_possible_value() {
            Some(common) => common.get_name().to_owned(),
            None => self.kind().to_string(),
        }
    }

    /// The random stream of its schedule. It depends on the order of the variants, so add new ones
    /// after the others.
    fn stream(self, seed: u64) -> StdRng {
        match Self::value_variants().iter().position(|common| *common == self) {
            Some(position) => stream(seed, "nemesis", position as u64),
            None => stream(seed, &format!("nemesis {}", self.name()), 0),
        }
    }

    /// The kind of the faults that it generates.
    #[must_use]
    pub fn kind(self) -> FaultKind {
        match self {
            Self::Partition | Self::OneWay => FaultKind::Partition,
            Self::Loss | Self::Duplicate | Self::Reorder | Self::Bandwidth => FaultKind::Network,
            Self::Pause => FaultKind::Pause,
            Self::Kill => FaultKind::Kill,
            Self::Restart => FaultKind::Restart,
            Self::Clock => FaultKind::Clock,
            Self::PowerLoss => FaultKind::PowerLoss,
            Self::SlowDisk => FaultKind::SlowDisk,
            Self::TornTail | Self::FailedFsync | Self::DiskFull => FaultKind::Disk,
            Self::Action(name) => FaultKind::Action(name),
        }
    }

    /// The fault of a disk that it generates, if any.
    pub(crate) fn disk_fault(self) -> Option<DiskFault> {
        match self {
            Self::TornTail => Some(DiskFault::TornTail),
            Self::FailedFsync => Some(DiskFault::FailedFsync),
            Self::DiskFull => Some(DiskFault::Full),
            _ => None,
        }
    }

    /// Whether it has an effect on the cluster of a scenario.
    #[must_use]
    pub fn affects(self, scenario: &Scenario) -> bool {
        !self.targets(scenario).is_empty()
    }

    /// What it can hit: all nodes as one target, and services.
    fn targets(self, scenario: &Scenario) -> Vec<Target> {
        let kind = self.kind();
        let name = self.disk_fault().map_or(kind.to_string(), DiskFault::full_name);
        let can_hit = |target: &Target| match kind {
            FaultKind::Partition | FaultKind::Network if target.is_node() => {
                scenario.cluster.nodes > 1
            }
            FaultKind::Action(name) => scenario.has_action_at(&name, *target),
            _ => !scenario.spares(&name, *target),
        };
        scenario.drawn_targets().filter(can_hit).collect()
    }
}

impl Periodic {
    /// The field of a scenario file.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let faults = self.faults.iter().map(|recurring| recurring.name()).collect();
        format!("nemesis = {}", inline(&WrittenPeriodic { faults, interval: self.interval }))
    }

    /// The actions of the system that recur, each with some target.
    pub(crate) fn actions(&self, scenario: &Scenario) -> Vec<Action> {
        let mut actions = Vec::new();
        for recurring in &self.faults {
            if let PeriodicFault::Action(name) = *recurring {
                let target = Some(Target::ANY.into());
                actions.push(Action { target, ..Action::of(scenario.system(), &name) });
            }
        }
        actions
    }

    /// Adds the faults of a seed to a scenario.
    pub(super) fn draw(&self, mut scenario: Scenario, seed: u64) -> Scenario {
        let mut types = self.faults.clone();
        types.retain(|recurring| recurring.affects(&scenario));
        types.sort();
        types.dedup();

        // One fault sets all conditions of a link.
        let is_network = |recurring: &PeriodicFault| recurring.kind() == FaultKind::Network;
        let of_links = types.iter().copied().find(is_network);
        types.retain(|recurring| !is_network(recurring) || Some(*recurring) == of_links);

        let mut faults = Vec::new();
        for recurring in types {
            faults.extend(self.schedule(recurring, &scenario, &mut recurring.stream(seed)));
        }
        faults.sort_by_key(ScheduledFault::due);
        members::aim(&mut faults, &scenario, seed);

        scenario.generated = GeneratedFaults::after(&scenario);
        scenario.faults.extend(faults);
        scenario
    }

    /// Draws all faults of one type. Times are in milliseconds.
    fn schedule(
        &self,
        recurring: PeriodicFault,
        scenario: &Scenario,
        rng: &mut StdRng,
    ) -> Vec<ScheduledFault> {
        let interval = millis(self.interval.0);
        let end = millis(scenario.workload.duration);

        // A node that is down for most of a run shows little.
        let longest = match recurring.kind() {
            FaultKind::Kill | FaultKind::Pause | FaultKind::PowerLoss | FaultKind::Disk => end / 3,
            _ => end,
        };

        // The first fault may be the only one, so it comes early and is not brief.
        let first_by = interval.min(end / 4);
        let mut at = rng.random_range(first_by / 2..=first_by);
        let mut shortest = interval / 2;

        let targets = recurring.targets(scenario);
        let first_turn = if targets.len() > 1 { rng.random_range(0..targets.len()) } else { 0 };

        let mut faults = Vec::new();
        while at + SHORTEST_MS < end {
            let fault = self.fault(recurring, Generator::new(scenario, &Random::default(), rng));
            let lasts = rng.random_range(shortest..=2 * interval).min(longest).max(SHORTEST_MS);
            let gap = rng.random_range(0..=2 * interval).max(SHORTEST_MS);

            // An instantaneous fault may wait for its target until the next one is due.
            let next = if fault.is_instantaneous() { at + gap } else { at + lasts + gap };
            let until = if fault.is_instantaneous() { next } else { at + lasts };
            let mut scheduled = ScheduledFault::within(
                fault,
                Duration::from_millis(at),
                Duration::from_millis(until.min(end)),
            );
            if until >= end {
                scheduled.end = End::WithTheWorkload;
            }

            let target = targets[(first_turn + faults.len()) % targets.len()];
            if !target.is_node() {
                services::redirect(&mut scheduled, target, scenario, rng);
            }
            faults.push(scheduled);

            at = next;
            shortest = 0;
        }
        faults
    }

    /// The generator's fault, narrowed to what the name of the type promises.
    fn fault(&self, recurring: PeriodicFault, mut generator: Generator<'_>) -> Fault {
        let node = generator.one_node();

        match recurring {
            PeriodicFault::Partition => loop {
                let fault = generator.partition();
                if !matches!(fault, Fault::OneWay { .. } | Fault::Bridge(_)) {
                    break fault;
                }
            },
            PeriodicFault::OneWay => generator.one_way(node),
            PeriodicFault::Loss
            | PeriodicFault::Duplicate
            | PeriodicFault::Reorder
            | PeriodicFault::Bandwidth => {
                let mut share = |recurring| {
                    let percent = generator.rng.random_range(10..=30);
                    if self.faults.contains(&recurring) { f64::from(percent) / 100.0 } else { 0.0 }
                };
                let conditions = LinkConditions {
                    loss: share(PeriodicFault::Loss),
                    duplicate: share(PeriodicFault::Duplicate),
                    reorder: share(PeriodicFault::Reorder),
                    bandwidth: self
                        .faults
                        .contains(&PeriodicFault::Bandwidth)
                        .then(|| generator.one_of(&BANDWIDTHS)),
                    ..LinkConditions::default()
                };
                Fault::Network { conditions, from: None, to: None }
            }
            PeriodicFault::Restart | PeriodicFault::PowerLoss => generator.fault(recurring.kind()),
            _ => {
                generator.disk_faults = recurring.disk_fault().into_iter().collect();
                generator.drift_ppm_max = DRIFT_PPM_MAX;
                generator.fault(recurring.kind()).map(|_| node.clone())
            }
        }
    }
}
