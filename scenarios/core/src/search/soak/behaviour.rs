//! Behaviour that runs have shown, so that a soak can spend its time where new behaviour appears.
//!
//! A behaviour is a pair of events of one shard that follow each other, on the same node or on two.
//! Events of single entries do not count: they would make every run look new.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use checker::node_events::Transition;
use checker::{NodeEvent, NodeEventKind};

/// Number of further runs of a scenario that has shown new behaviour.
const FURTHER_RUNS: usize = 8;

/// Two consecutive events of a shard, and whether one node recorded both.
type Pair = (String, String, bool);

/// All behaviour so far, and the scenarios to run more often.
#[derive(Debug, Default)]
pub(super) struct Behaviour {
    seen: BTreeSet<Pair>,
    /// Indexes of the scenarios, once for each further run.
    promising: VecDeque<usize>,
}

impl Behaviour {
    /// Adds a run of a scenario.
    pub(super) fn add(&mut self, scenario: usize, events: &[NodeEvent]) {
        let before = self.seen.len();
        self.seen.extend(pairs(events));
        if self.seen.len() > before {
            self.promising.extend([scenario; FURTHER_RUNS]);
        }
    }

    /// Takes the scenario to run again, if one is promising.
    pub(super) fn next(&mut self) -> Option<usize> {
        self.promising.pop_front()
    }

    /// Number of different behaviours.
    pub(super) fn count(&self) -> usize {
        self.seen.len()
    }
}

fn pairs(events: &[NodeEvent]) -> BTreeSet<Pair> {
    let mut pairs = BTreeSet::new();
    let mut last = BTreeMap::new();
    for event in events {
        let Some(name) = name(&event.kind) else {
            continue;
        };
        let before = last.insert(event.kind.shard(), (name.clone(), event.node));
        if let Some((earlier, node)) = before {
            pairs.insert((earlier, name, node == event.node));
        }
    }
    pairs
}

fn name(kind: &NodeEventKind) -> Option<String> {
    match (kind.node_event(), kind) {
        (
            Some(
                Transition::Synced(_)
                | Transition::Committed { .. }
                | Transition::Acknowledged { .. },
            ),
            _,
        ) => None,
        (Some(_), _) | (None, NodeEventKind::Other { .. }) => Some(kind.name()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use checker::node_events::ShardEvent;

    use super::*;

    fn event(node: u64, event: Transition) -> NodeEvent {
        let shard = Some(0);
        NodeEvent {
            index: 0,
            time: 0,
            node: Some(node),
            incarnation: 0,
            sequence: 0,
            kind: NodeEventKind::Node(ShardEvent { shard, event }),
        }
    }

    #[test]
    fn a_scenario_with_a_new_pair_of_events_runs_more_often() {
        let mut behaviour = Behaviour::default();
        let promoted = event(1, Transition::Promoted { epoch: 1 });
        let demoted = |node| event(node, Transition::Demoted { epoch: 1 });
        behaviour.add(5, std::slice::from_ref(&promoted));
        assert_eq!(behaviour.next(), None, "one event is no pair");
        behaviour.add(5, &[promoted.clone(), demoted(1)]);
        assert_eq!(behaviour.next(), Some(5));
        behaviour.promising.clear();
        behaviour.add(6, &[promoted.clone(), demoted(1)]);
        assert_eq!(behaviour.next(), None, "it is known");
        behaviour.add(6, &[promoted, demoted(2)]);
        assert_eq!((behaviour.next(), behaviour.count()), (Some(6), 2));
    }
}
