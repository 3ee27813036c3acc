//! The behaviour that runs have shown. While it grows, a soak still reaches new states.
//!
//! A behaviour is a pair of steps of one node that follow each other: kinds of messages, of log
//! lines, of calls on files, or of events such as a change of its role.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher as _};
use std::time::Duration;

use checker::NodeEventKind;
use checker::node_events::Transition;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use testbed::run::result::RunResult;
use testbed::spec::scenario::{Call, CallKind};

/// Maximum number of behaviours. Random words in a log would add new ones without end.
const SEEN_MAX: usize = 100_000;

/// All behaviour so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Behaviour {
    /// A hash of each.
    seen: BTreeSet<u32>,
    /// The times of the soak at which their number has grown, and to what.
    pub(super) growth: Vec<(Duration, usize)>,
}

impl Behaviour {
    /// Adds a run that has ended at this time of the soak.
    pub(super) fn add(&mut self, result: &RunResult, time: Duration) {
        let before = self.count();
        self.add_steps(result.calls.made.iter().map(|made| (made.host, &made.kind)));
        self.add_steps(
            result.events.iter().filter_map(|event| Some((event.node, name(&event.kind)?))),
        );

        // Real time has no record of calls.
        if result.calls.made.is_empty() {
            let logs = result.artifacts.iter().filter(|(path, _)| path.starts_with("logs/"));
            for (_, log) in logs {
                let log = String::from_utf8_lossy(log);
                self.add_steps(log.lines().map(|line| ((), CallKind::of(Call::Log, line))));
            }
        }

        if self.count() > before {
            self.growth.push((time, self.count()));
        }
    }

    /// Adds each pair of consecutive steps of the same node.
    fn add_steps(&mut self, steps: impl Iterator<Item = (impl Ord, impl Hash)>) {
        let mut last = BTreeMap::new();
        for (node, step) in steps {
            let step = hash(step);
            if let Some(earlier) = last.insert(node, step)
                && self.count() < SEEN_MAX
            {
                self.seen.insert(hash((earlier, step)));
            }
        }
    }

    /// Number of different behaviours.
    #[must_use]
    pub fn count(&self) -> usize {
        self.seen.len()
    }

    /// Their number at a time of the soak.
    pub(super) fn count_at(&self, time: Duration) -> usize {
        self.growth.iter().rfind(|(at, _)| *at <= time).map_or(0, |(_, count)| *count)
    }

    /// The time of the soak at which the newest one appeared.
    pub(super) fn last_news(&self) -> Option<Duration> {
        self.growth.last().map(|(time, _)| *time)
    }
}

fn hash(value: impl Hash) -> u32 {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    hasher.finish() as u32
}

/// The name of an event that counts as a step.
///
/// Events of single entries do not count: they would hide which others follow each other.
fn name(kind: &NodeEventKind) -> Option<String> {
    use Transition::{Acknowledged, Committed, Synced};

    match (kind.node_event(), kind) {
        (Some(Synced(_) | Committed { .. } | Acknowledged { .. }), _) => None,
        (Some(_), _) | (None, NodeEventKind::Other { .. }) => Some(kind.name()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use testbed::cluster::Endpoint;
    use testbed::cluster::calls::SeenCall;

    #[test]
    fn another_order_is_new_and_other_numbers_are_not() {
        let mut behaviour = Behaviour::default();
        for (lines, count) in
            [(["votes 1", "leads 1"], 1), (["votes 2", "leads 2"], 1), (["leads 1", "votes 2"], 2)]
        {
            let mut result = RunResult::default();
            for line in lines {
                result.calls.push(Duration::ZERO, Endpoint::Node(1), SeenCall::line(line));
            }
            behaviour.add(&result, Duration::ZERO);
            assert_eq!(behaviour.count(), count);
        }
    }
}
