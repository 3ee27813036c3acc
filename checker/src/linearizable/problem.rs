//! The input of the search: the calls on one key, and when each may take effect.

use super::model::{Effect, Model};
use crate::{
    history::{KeyId, NEVER, Operation, Position},
    map::{Map, Set},
};

/// Whether an order must contain a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Need {
    /// It takes effect between its invocation and its deadline.
    Required,
    /// It takes effect between its invocation and its deadline, or not at all.
    Optional,
    /// Its outcome is unknown: it takes effect after its invocation, or never. Its deadline is the
    /// position after which it cannot matter, and is the same for equal calls.
    Open,
}

/// An operation for the search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// Index in [`Problem::calls`]. Equal calls have one index.
    pub(super) call: u32,
    pub(super) effect: Effect,
    pub(super) need: Need,
    /// Position of the invocation. It also identifies the operation.
    pub(super) invoked: Position,
    /// The position by which the call takes effect; see [`Need`].
    pub(super) deadline: Position,
}

/// The operations on one key, by invocation, and their model.
pub(super) struct Problem<M: Model> {
    pub(super) key: KeyId,
    pub(super) model: M,
    pub(super) calls: Set<M::Call>,
    pub(super) entries: Vec<Entry>,
    /// For some calls, an overwrite that can do whatever they can.
    pub(super) overwrites: Map<u32, u32>,
}

impl<M: Model> Problem<M> {
    pub(super) fn new<'h>(
        key: KeyId,
        model: M,
        operations: impl IntoIterator<Item = (&'h Operation, M::Call)>,
    ) -> Self {
        let mut calls = Set::default();
        let mut entries = Vec::new();
        for (operation, call) in operations {
            let effect = model.effect(&call);
            let (call, _) = calls.insert_full(call);
            let need = if operation.completed == NEVER { Need::Open } else { Need::Required };

            // A read that may never have happened constrains nothing.
            if need == Need::Open && effect == Effect::Read {
                continue;
            }
            entries.push(Entry {
                call: call as u32,
                effect,
                need,
                invoked: operation.invoked,
                deadline: operation.completed,
            });
        }

        Self { key, model, calls, entries, overwrites: Map::default() }
    }

    /// The entries with overwrites instead of the open calls that have one. That allows more
    /// orders, and leaves fewer kinds of open calls to count.
    pub(super) fn coarse(&self, entries: &[Entry]) -> Vec<Entry> {
        let coarse = |entry: &Entry| match self.overwrites.get(&entry.call) {
            Some(&call) if entry.need == Need::Open => {
                Entry { call, effect: Effect::Overwrite, ..*entry }
            }
            _ => *entry,
        };
        entries.iter().map(coarse).collect()
    }
}

/// The entries of which only some are required, and the others optional. If these have no
/// linearization, neither have the given ones. `required` is sorted by invocation.
///
/// What cannot matter is left out: optional reads, whatever begins after the last required call has
/// ended, and whatever is overwritten before the first required result.
pub(super) fn relaxed(entries: &[Entry], required: &[Entry]) -> Vec<Entry> {
    let end = last_deadline(required);
    let first_result = required.iter().find(|entry| !entry.effect.is_always_possible());
    let hides = |entry: &&Entry| {
        entry.effect == Effect::Overwrite
            && first_result.is_none_or(|result| entry.deadline < result.invoked)
    };
    let start = required.iter().rfind(hides).map_or(0, |overwrite| overwrite.invoked);

    let mut required = required.iter().peekable();
    let mut relaxed = Vec::new();
    for entry in entries.iter().take_while(|entry| entry.invoked < end) {
        if let Some(kept) = required.next_if(|next| next.invoked == entry.invoked) {
            relaxed.push(*kept);
        } else if entry.effect != Effect::Read && entry.deadline > start {
            let need = if entry.need == Need::Open { Need::Open } else { Need::Optional };
            relaxed.push(Entry { need, ..*entry });
        }
    }
    relaxed
}

/// The latest deadline of the entries; 0 if there are none.
pub(super) fn last_deadline(entries: &[Entry]) -> Position {
    entries.iter().map(|entry| entry.deadline).max().unwrap_or(0)
}

/// The required entries that end by `end`.
pub(super) fn ended(entries: &[Entry], end: Position) -> Vec<Entry> {
    entries
        .iter()
        .filter(|entry| entry.need == Need::Required && entry.deadline <= end)
        .copied()
        .collect()
}

/// The last required entries before some position.
pub(super) struct Window {
    pub(super) entries: Vec<Entry>,
    /// Whether the window reaches back to the beginning of the history.
    pub(super) is_all: bool,
}

/// The last required entries that end by `end`: about `count`, and more to begin with an overwrite,
/// which makes the earlier history irrelevant.
pub(super) fn window(entries: &[Entry], end: Position, count: usize) -> Window {
    let mut entries = ended(entries, end);
    let first = entries.len().saturating_sub(count);
    let limit = entries.get(first).map_or(0, |entry| entry.invoked);

    let hides = |entry: &&Entry| entry.effect == Effect::Overwrite && entry.deadline < limit;
    let Some(&overwrite) = entries[..first].iter().rfind(hides) else {
        return Window { entries, is_all: true };
    };

    entries
        .retain(|entry| entry.invoked == overwrite.invoked || entry.invoked > overwrite.deadline);
    Window { entries, is_all: false }
}

/// The required entries that end by `end`, and are at most `count` places from one with the same
/// call as the last. Those compete for the same open calls. `None` if they are not much fewer than
/// all, or if only the last has that call.
pub(super) fn around_equal_calls(
    entries: &[Entry],
    end: Position,
    count: usize,
) -> Option<Vec<Entry>> {
    let ended = ended(entries, end);
    let call = ended.iter().max_by_key(|entry| entry.deadline)?.call;
    let places: Vec<usize> = (0..ended.len()).filter(|&at| ended[at].call == call).collect();

    let is_near = |at: &usize| {
        let next = places.get(places.partition_point(|place| place + count < *at));
        next.is_some_and(|place| *place <= at + count)
    };
    let near: Vec<Entry> = (0..ended.len()).filter(is_near).map(|at| ended[at]).collect();
    (places.len() > 1 && 4 * near.len() < ended.len()).then_some(near)
}
