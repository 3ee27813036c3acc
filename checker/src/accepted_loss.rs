//! What remains to be checked after an operator has accepted a loss of data.
//!
//! The loss may undo anything that happened in its shard before: acknowledged writes, and also the
//! rollbacks of failed ones. So each earlier write of the shard counts as indeterminate, and its
//! earlier reads and commits do not count. Other shards, and later operations, are checked as
//! usual.

use std::collections::BTreeSet;

use crate::{
    history::{History, Operation},
    node_events::{NodeEvent, NodeEventKind, Slots, Transition},
};

/// The history and the events without the data whose loss was accepted. `None` if nothing was.
pub(crate) fn remains(
    history: &History,
    events: &[NodeEvent],
) -> Option<(History, Vec<NodeEvent>)> {
    let losses = events.iter().filter_map(|event| match &event.kind {
        NodeEventKind::AcceptedLoss { shard, slots } => Some((event.index, *shard, &slots[..])),
        _ => None,
    });
    let losses: Vec<(u64, u32, &[Slots])> = losses.collect();
    if losses.is_empty() {
        return None;
    }
    // Without the slot of a key, any reply shows that the shard has had it.
    let answered = history.operations().iter().filter_map(|it| Some((it.key, it.shard()?)));
    let answered: BTreeSet<_> = answered.collect();
    let is_given_up = |operation: &Operation| {
        losses.iter().any(|&(index, shard, slots)| {
            let is_there = match operation.slot() {
                Some(slot) => slots.iter().any(|&(first, end)| (first..end).contains(&slot)),
                None => answered.contains(&(operation.key, shard)),
            };
            (is_there || operation.shard() == Some(shard))
                && operation.invocation.index.is_some_and(|invoked| invoked < index)
        })
    };
    let counts = |event: &&NodeEvent| {
        let is_before = |&(index, shard, _): &(u64, u32, _)| {
            event.index < index && event.kind.shard() == Some(shard)
        };
        let recorded = event.kind.node_event();
        let is_commit =
            matches!(recorded, Some(Transition::Committed { .. } | Transition::Installed { .. }));
        !(is_commit && losses.iter().any(is_before))
    };
    Some((history.without_outcomes(is_given_up), events.iter().filter(counts).cloned().collect()))
}
