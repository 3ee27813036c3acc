//! `random = { faults = 8, quiet_period = "6s" }`: each seed draws its own faults, from those that
//! the system tolerates.
//!
//! Swarm testing (Groce, Zhang, Eide, Chen, Regehr, "Swarm testing", ISSTA 2012): each seed first
//! selects a random subset of the fault types, and then draws faults from that subset only. A run
//! with few types tests each of them more deeply. The result is an ordinary scenario.

use std::sync::Arc;
use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::{
    Action, DiskFault, Fault, FaultKind, Group, LinkConditions, Scenario, ScheduledFault, Target,
};
use crate::seed::stream;
use crate::spec::system::{LEADER_OR_ANY, Takes};

/// Limits for the generated faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Random {
    /// Maximum number of faults.
    pub faults: u32,
    /// Time without faults at the end of the workload.
    pub quiet_period: Duration,
    /// The types that the backend does not support.
    pub without: Vec<FaultKind>,
    /// The same of the faults of disks.
    pub without_disk: Vec<DiskFault>,
}

/// The faults of a scenario that a seed has drawn: all from some index on.
///
/// A file does not say where its faults come from. So all values are equal, and a drawn scenario
/// equals the one that is read from its file.
#[derive(Clone, Copy, Debug, Default)]
pub struct Drawn(Option<usize>);

impl Drawn {
    /// All faults that are added to this scenario.
    pub(super) fn after(scenario: &Scenario) -> Self {
        Self(Some(scenario.faults.len()))
    }

    /// Index of the first drawn fault. If there is none, no fault has this index.
    pub(crate) fn first(self) -> usize {
        self.0.unwrap_or(usize::MAX)
    }

    pub(crate) fn contains(self, index: usize) -> bool {
        index >= self.first()
    }
}

impl PartialEq for Drawn {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

/// Earliest start and minimum duration of a fault, in milliseconds.
const SECOND_MS: u64 = 1_000;
/// Maximum duration of a fault, in milliseconds.
const LASTS_MS_MAX: u64 = 6_000;

impl Scenario {
    /// Returns the concrete scenario for a seed, or this scenario if it has no random parts.
    #[must_use]
    pub fn drawn(self: &Arc<Self>, seed: u64) -> Arc<Self> {
        if let Some(nemesis) = &self.nemesis {
            return Arc::new(nemesis.draw(Self { nemesis: None, ..Self::clone(self) }, seed));
        }
        let Some(limits) = &self.random else { return self.clone() };
        let plain = Self { random: None, ..Self::clone(self) };
        Arc::new(self.subject.rules.draw(plain, limits, seed))
    }

    /// The faults of disks that `random` may draw. Those that destroy synced data are not among
    /// them, since two of them may lose data in any system.
    #[must_use]
    pub fn drawn_disk_faults(&self, limits: &Random) -> Vec<DiskFault> {
        let mut faults = vec![DiskFault::Full, DiskFault::TornTail, DiskFault::FailedFsync];
        faults.retain(|&fault| {
            let name = Fault::Disk { node: Target::Any, fault }.name();
            self.description().tolerates(&name) && !limits.without_disk.contains(&fault)
        });
        faults
    }

    /// The types of faults that `random` may draw for a system file. The commands of operators are
    /// not among them.
    #[must_use]
    pub fn drawn_kinds(&self, limits: &Random) -> Vec<FaultKind> {
        let system = self.description();
        let actions = system.actions.entries();
        let actions = actions.filter(|(_, it)| it.takes != Takes::Argument && !it.is_command());
        let kinds = FaultKind::COMMON.into_iter().chain(actions.map(|it| FaultKind::Action(it.0)));
        let is_possible = |kind: &FaultKind| match kind {
            FaultKind::Disk => !self.drawn_disk_faults(limits).is_empty(),
            FaultKind::Partition | FaultKind::Network if self.cluster.nodes < 2 => false,
            _ => system.tolerates(kind.name()),
        };
        kinds.filter(is_possible).filter(|kind| !limits.without.contains(kind)).collect()
    }
}

pub(super) fn draw(mut scenario: Scenario, limits: &Random, seed: u64) -> Scenario {
    let rng = &mut stream(seed, "scenario", 0);
    scenario.drawn = Drawn::after(&scenario);
    let all = scenario.drawn_kinds(limits);
    let mut kinds = all.clone();
    kinds.retain(|_| rng.random_bool(0.4));
    kinds.extend(all.choose(rng).filter(|_| kinds.is_empty()));
    let latest = scenario.workload.duration - limits.quiet_period;
    let latest_ms = u64::try_from(latest.as_millis()).expect("a workload lasts an hour at most");
    for number in 0..rng.random_range(1..=limits.faults) {
        let Some(kind) = kinds.choose(rng) else { break };
        let fault = fault(&scenario, limits, *kind, rng);
        // The first fault comes first, and so it finds its targets. A later one may not.
        let at_ms = match number {
            0 => SECOND_MS,
            _ => rng.random_range(2 * SECOND_MS..latest_ms - 2 * SECOND_MS),
        };
        let lasts_ms =
            rng.random_range(SECOND_MS..=LASTS_MS_MAX).min(latest_ms - at_ms - SECOND_MS);
        let (at, lasts) = (Duration::from_millis(at_ms), Duration::from_millis(lasts_ms));
        let fault = ScheduledFault::within(fault, at, at + lasts);
        if !scenario.faults.contains(&fault) {
            scenario.faults.push(fault);
        }
    }
    scenario
}

fn fault(scenario: &Scenario, limits: &Random, kind: FaultKind, rng: &mut StdRng) -> Fault {
    let (one, some) = (target(scenario, true, rng), target(scenario, false, rng));
    let mut share = |percent_max: u32| f64::from(rng.random_range(0..=percent_max)) / 100.0;
    match kind {
        FaultKind::Network => {
            let (loss, duplicate, reorder) = (share(10), share(20), share(20));
            let delay = Duration::from_millis(rng.random_range(1..=100));
            let conditions = LinkConditions { loss, duplicate, reorder, delay };
            Fault::Network { conditions, from: None, to: None }
        }
        FaultKind::Partition => match rng.random_range(0..6) {
            0 => Fault::OneWay { from: one, to: None },
            1 => Fault::OneWay { from: Target::All.into(), to: Some(one) },
            2 if scenario.members() > 2 => Fault::Bridge(one),
            3 if scenario.cluster.nodes > 3 => Fault::Ring(Target::All.into()),
            4 if scenario.members() > 2 => {
                Fault::Isolate { group: Target::Short("minority").into(), from: None }
            }
            _ => Fault::Isolate { group: one, from: None },
        },
        FaultKind::Kill => Fault::Kill(some),
        FaultKind::Restart => Fault::Restart(some),
        FaultKind::Stop => Fault::Stop(some),
        FaultKind::Pause => Fault::Pause(some),
        FaultKind::PowerLoss => Fault::PowerLoss(some),
        FaultKind::Suspend => Fault::Suspend(one),
        FaultKind::SlowDisk => Fault::SlowDisk { node: some, delay: sync_delay(rng) },
        // No drift: each system with leases has its own bound for that.
        FaultKind::Clock => {
            let offset = Duration::from_millis(100 << rng.random_range(0..10));
            Fault::Clock { node: one, offset, drift_ppm: 0 }
        }
        FaultKind::Disk => {
            let fault = *scenario.drawn_disk_faults(limits).choose(rng).expect("one is tolerated");
            Fault::Disk { node: one, fault }
        }
        _ => {
            let found = scenario.system().base().actions.find(kind.name());
            let (name, rule) = found.expect("no system tolerates another type");
            Fault::Action(Action { name, rule, target: Some(one), argument: None })
        }
    }
}

/// Delay of a slow disk: from that of a busy one to more than a usual election timeout.
pub(super) fn sync_delay(rng: &mut StdRng) -> Duration {
    Duration::from_millis(10 << rng.random_range(0..8))
}

pub(super) fn target(scenario: &Scenario, is_single: bool, rng: &mut StdRng) -> Group {
    // A program need not report that it leads.
    let has_leader = scenario.description().has_leader() && !scenario.has_stdio_nodes();
    Group::from(match rng.random_range(0..8) {
        0..=2 if scenario.has_stdio_nodes() => Target::Role(LEADER_OR_ANY, None),
        0..=2 if has_leader => Target::Short("leader"),
        3 if has_leader && scenario.members() > 1 => Target::Short("follower"),
        4 if !is_single => Target::Short("majority"),
        5 if !is_single => Target::All,
        _ => Target::Any,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::spec::scenario::Subject;
    use crate::spec::system::{SHIPPED, System};

    #[test]
    fn drawn_scenarios_are_valid_and_have_every_tolerated_kind() {
        for (name, _) in SHIPPED {
            let subject = Subject::new(System::find(name).unwrap().leak());
            let scenario = std::sync::Arc::new(subject.find("random").unwrap());
            let mut kinds = BTreeSet::new();
            for seed in 0..200 {
                let drawn = scenario.drawn(seed);
                let again = subject.parse("random", "random", &drawn.to_toml()).unwrap();
                assert_eq!(again, *drawn);
                for fault in drawn.faults.iter().map(|it| &it.fault) {
                    assert!(drawn.description().tolerates(&fault.name()), "{name}: {fault}");
                    kinds.insert(fault.kind());
                }
            }
            let all = scenario.drawn_kinds(scenario.random.as_ref().unwrap());
            assert_eq!(kinds, all.into_iter().collect());
        }
    }
}
