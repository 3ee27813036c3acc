//! What remains to be checked after an operator has accepted a loss of data.
//!
//! The loss may undo anything that happened in its shard before: acknowledged writes, and also the
//! rollbacks of failed ones. So each earlier write of the shard counts as indeterminate, and its
//! earlier reads and commits do not count. Other shards, and later operations, are checked as
//! usual.

use std::collections::BTreeSet;

use crate::{
    history::{History, KeyId, Operation},
    node_events::{NodeEvent, NodeEventKind, Slots, Transition},
};

/// A history and its node events, without the data whose loss was accepted.
pub(crate) struct FilteredRun {
    pub(crate) history: History,
    pub(crate) events: Vec<NodeEvent>,
}

/// Removes the data whose loss was accepted. Returns `None` if no loss was.
pub(crate) fn remains(history: &History, events: &[NodeEvent]) -> Option<FilteredRun> {
    let losses: Vec<Loss<'_>> = events.iter().filter_map(Loss::of).collect();
    if losses.is_empty() {
        return None;
    }

    let mut served = BTreeSet::new();
    for operation in history.operations() {
        if let Some(shard) = operation.shard() {
            served.insert((operation.key, shard));
        }
    }

    let is_given_up =
        |operation: &Operation| losses.iter().any(|loss| loss.may_undo(operation, &served));
    let counts = |event: &&NodeEvent| !losses.iter().any(|loss| loss.may_undo_commit(event));
    Some(FilteredRun {
        history: history.without_outcomes(is_given_up),
        events: events.iter().filter(counts).cloned().collect(),
    })
}

/// A loss that an operator has accepted.
struct Loss<'e> {
    /// Global index of the event.
    index: u64,
    shard: u32,
    slots: &'e [Slots],
}

impl<'e> Loss<'e> {
    fn of(event: &'e NodeEvent) -> Option<Self> {
        let NodeEventKind::AcceptedLoss { shard, slots } = &event.kind else { return None };
        Some(Self { index: event.index, shard: *shard, slots })
    }

    /// Whether an operation concerns the shard, and began before the loss. `served` has each key
    /// with each shard that has replied about it.
    fn may_undo(&self, operation: &Operation, served: &BTreeSet<(KeyId, u32)>) -> bool {
        let has_key = match operation.slot() {
            Some(slot) => self.slots.iter().any(|&(first, end)| (first..end).contains(&slot)),
            // Without the slot of a key, any reply shows that the shard has had it.
            None => served.contains(&(operation.key, self.shard)),
        };

        (has_key || operation.shard() == Some(self.shard))
            && operation.invocation.index.is_some_and(|invoked| invoked < self.index)
    }

    /// Whether an event is a commit in the shard before the loss.
    fn may_undo_commit(&self, event: &NodeEvent) -> bool {
        let is_commit = matches!(
            event.kind.node_event(),
            Some(Transition::Committed { .. } | Transition::Installed { .. })
        );
        is_commit && event.index < self.index && event.kind.shard() == Some(self.shard)
    }
}
