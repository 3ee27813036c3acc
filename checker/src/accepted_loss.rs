//! What remains to be checked after an operator has accepted a loss of data.
//!
//! The loss may undo anything that happened in its shard before: acknowledged writes, and also the
//! rollbacks of failed ones. So each earlier write of the shard counts as indeterminate, and its
//! earlier reads and commits do not count. Other shards, and later operations, are checked as
//! usual.

use kv_core::{Event, SlotRange, slot_of};

use crate::{
    history::{History, Operation},
    node_events::{NodeEvent, NodeEventKind},
};

/// The history and the events without what was given up. `None` if nothing was.
pub(crate) fn remains(
    history: &History,
    events: &[NodeEvent],
) -> Option<(History, Vec<NodeEvent>)> {
    let losses = events.iter().filter_map(|event| match &event.kind {
        NodeEventKind::AcceptedLoss { shard, slots } => Some((event.index, *shard, &slots[..])),
        _ => None,
    });
    let losses: Vec<(u64, u32, &[SlotRange])> = losses.collect();
    if losses.is_empty() {
        return None;
    }
    let is_given_up = |operation: &Operation| {
        let slot = slot_of(history.key_name(operation.key).as_bytes());
        let invoked = history.invocation(operation).index;
        losses.iter().any(|&(index, shard, slots)| {
            let is_there =
                operation.shard == Some(shard) || slots.iter().any(|it| it.contains(slot));
            is_there && invoked.is_some_and(|invoked| invoked < index)
        })
    };
    let counts = |event: &&NodeEvent| {
        let is_before = |&(index, shard, _): &(u64, u32, _)| {
            event.index < index && event.kind.shard() == Some(shard)
        };
        let recorded = event.kind.node_event();
        let is_commit = matches!(recorded, Some(Event::Committed { .. } | Event::Installed { .. }));
        !(is_commit && losses.iter().any(is_before))
    };
    Some((history.without_outcomes(is_given_up), events.iter().filter(counts).cloned().collect()))
}
