//! `nemesis = { faults = ["partition"], interval = "10s" }`: faults come and go during the whole
//! run, as with the flag `--nemesis` of Jepsen and Maelstrom.
//!
//! Each type has its own schedule. A fault lasts between zero and twice the interval, and so does
//! the time until the next. The first comes early, so that a short run has one, too.

use std::time::Duration;

use clap::ValueEnum;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde::Deserialize;

use super::random::target;
use super::{
    End, Fault, FaultKind, Group, LinkConditions, Scenario, ScheduledFault, Start, Target,
};
use crate::seed::stream;
use crate::units::HumanDuration;

/// Minimum time in milliseconds for which a fault lasts, and between two.
const SHORTEST_MS: u64 = 50;

/// Faults that recur.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Periodic {
    /// Their types.
    pub faults: Vec<Recurring>,
    /// Mean time for which a fault lasts, and until the next.
    pub interval: HumanDuration,
}

/// A type of recurring fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Recurring {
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
    /// Move the clock of a node forward, and change its rate (virtual time)
    Clock,
}

impl Recurring {
    /// The kind of the faults that it generates.
    #[must_use]
    pub fn kind(self) -> FaultKind {
        match self {
            Self::Partition | Self::OneWay => FaultKind::Partition,
            Self::Loss | Self::Duplicate | Self::Reorder => FaultKind::Network,
            Self::Pause => FaultKind::Pause,
            Self::Kill => FaultKind::Kill,
            Self::Restart => FaultKind::Restart,
            Self::Clock => FaultKind::Clock,
        }
    }

    /// Whether it has an effect on a cluster of this size.
    #[must_use]
    pub fn affects(self, nodes: u16) -> bool {
        nodes > 1 || !matches!(self.kind(), FaultKind::Partition | FaultKind::Network)
    }
}

impl Periodic {
    /// The field of a scenario file.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let names = self
            .faults
            .iter()
            .filter_map(|it| Some(format!("\"{}\"", it.to_possible_value()?.get_name())));
        format!(
            "nemesis = {{ faults = [{}], interval = \"{}\" }}",
            crate::problem::listed(names),
            self.interval
        )
    }

    /// Adds the faults of a seed to a scenario.
    pub(super) fn draw(&self, mut scenario: Scenario, seed: u64) -> Scenario {
        let mut types = self.faults.clone();
        types.retain(|it| it.affects(scenario.cluster.nodes));
        types.sort();
        // One fault sets all conditions of a link.
        types.dedup_by(|a, b| [a.kind(), b.kind()] == [FaultKind::Network; 2] || a == b);
        let [interval, end] =
            [self.interval.0, scenario.workload.duration].map(|it| it.as_millis() as u64);
        let mut faults = Vec::new();
        for recurring in types {
            let rng = &mut stream(seed, "nemesis", recurring as u64);
            let first = interval.min(end / 4);
            let (mut at, mut least) = (rng.random_range(first / 2..=first), interval / 2);
            // A node that is down for most of a run shows little.
            let most =
                if matches!(recurring, Recurring::Kill | Recurring::Pause) { end / 3 } else { end };
            while at + SHORTEST_MS < end {
                let fault = self.fault(recurring, &scenario, rng);
                let lasts = rng.random_range(least..=2 * interval).min(most).max(SHORTEST_MS);
                let lasts = if fault.is_instantaneous() { 0 } else { lasts };
                let has_end = lasts > 0 && at + lasts < end;
                let until = if has_end {
                    End::For(Duration::from_millis(lasts))
                } else {
                    End::WithTheWorkload
                };
                faults.push((at, fault, until));
                (at, least) = (at + lasts + rng.random_range(0..=2 * interval).max(SHORTEST_MS), 0);
            }
        }
        faults.sort_by_key(|(at, ..)| *at);
        scenario.faults.extend(faults.into_iter().map(|(at, fault, end)| ScheduledFault {
            start: Start::At(Duration::from_millis(at)),
            start_by: None,
            fault,
            end,
        }));
        scenario
    }

    fn fault(&self, recurring: Recurring, scenario: &Scenario, rng: &mut StdRng) -> Fault {
        let (one, nodes) = (target(scenario, true, rng), scenario.cluster.nodes);
        match recurring {
            Recurring::Partition => match rng.random_range(0..4) {
                0 if nodes > 3 => Fault::Ring(Target::All.into()),
                1 | 2 if nodes > 2 => {
                    let majority = Group::from(Target::Short("majority"));
                    Fault::Split(vec![Target::Short("minority").into(), majority])
                }
                _ => Fault::Isolate { group: one, from: None },
            },
            Recurring::OneWay if rng.random_bool(0.5) => Fault::OneWay { from: one, to: None },
            Recurring::OneWay => Fault::OneWay { from: Target::All.into(), to: Some(one) },
            Recurring::Loss | Recurring::Duplicate | Recurring::Reorder => {
                let [loss, duplicate, reorder] =
                    [Recurring::Loss, Recurring::Duplicate, Recurring::Reorder].map(|it| {
                        if self.faults.contains(&it) {
                            f64::from(rng.random_range(10..=30)) / 100.0
                        } else {
                            0.0
                        }
                    });
                let conditions = LinkConditions { loss, duplicate, reorder, delay: Duration::ZERO };
                Fault::Network { conditions, from: None, to: None }
            }
            Recurring::Pause => Fault::Pause(one),
            Recurring::Kill => Fault::Kill(one),
            Recurring::Restart => Fault::Restart(target(scenario, false, rng)),
            Recurring::Clock => Fault::Clock {
                node: one,
                offset: Duration::from_millis(rng.random_range(1..=5000)),
                drift_ppm: rng.random_range(-50..=50) * 10_000,
            },
        }
    }
}
