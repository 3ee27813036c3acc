//! Selection of the held messages that a step delivers.
//!
//! A driver may split a `Prepare`, and may send the commit offset in a separate message. So a step
//! names the content and not the messages. A `Prepare` is truncated where the step says, or
//! combined from several, and a newer commit offset is delivered after it.

use kv_core::{Body, Offset};

use crate::network::Held;
use crate::system::directed::{MessageKind, MessageMatcher, Numbers};

/// Returns the messages to deliver, in order, or `None` while one of them is missing.
pub(super) fn choose(held: &[Held], message: &MessageMatcher) -> Option<Vec<Held>> {
    let is_of_link = |held: &&Held| {
        (held.from, held.to, held.message.epoch.0) == (message.from, message.to, message.epoch)
    };
    let newest_first: Vec<&Held> = held.iter().rev().filter(is_of_link).collect();

    let numbers = message.numbers;
    match message.kind {
        MessageKind::Prepare => prepares(&newest_first, numbers),
        MessageKind::Prepared => replies(&newest_first, numbers),
        kind => {
            let is_selected = |held: &&&Held| is_selected(&held.message.body, kind, numbers);
            let found = newest_first.iter().find(is_selected)?;
            Some(vec![(**found).clone()])
        }
    }
}

fn is_selected(body: &Body, kind: MessageKind, numbers: Numbers) -> bool {
    let accepts = |wanted: Option<u64>, number: u64| wanted.is_none_or(|wanted| wanted == number);
    match (kind, body) {
        (MessageKind::Prepare, Body::Prepare { .. }) => true,
        (MessageKind::Prepared, Body::Prepared { upto, .. })
        | (MessageKind::Commit, Body::Commit { upto })
        | (MessageKind::Committed, Body::Committed { upto }) => accepts(numbers.upto, upto.0),
        (MessageKind::Refused, Body::PrepareRejected { prev, hint }) => {
            accepts(numbers.after, prev.offset.0) && accepts(numbers.upto, hint.offset.0)
        }
        (MessageKind::Stale, Body::Stale { .. }) | (MessageKind::Seal, Body::Seal) => true,
        (MessageKind::Sealed, Body::Sealed { end, .. }) => accepts(numbers.upto, end.offset.0),
        (MessageKind::Confirm, Body::Confirm { round })
        | (MessageKind::Confirmed, Body::Confirmed { round }) => accepts(numbers.round, *round),
        (MessageKind::Rollback, Body::Rollback { after }) => accepts(numbers.after, after.0),
        _ => false,
    }
}

/// Selects consecutive `Prepare`s, until they contain all entries.
fn prepares(newest_first: &[&Held], numbers: Numbers) -> Option<Vec<Held>> {
    let after = numbers.after.unwrap_or(0);
    let upto = numbers.upto.unwrap_or(after);
    let wanted = numbers.committed.unwrap_or(u64::MAX);

    let mut chosen = Vec::new();
    let mut covered = after;
    let mut known_commit = 0;
    while chosen.is_empty() || covered < upto {
        // A step without entries selects a heartbeat, which adds none.
        let continues = |piece: &Piece| {
            piece.prev <= covered
                && (piece.last > covered || upto == after && piece.prev == covered)
        };
        let best = newest_first
            .iter()
            .filter_map(|held| Piece::cut(held, upto))
            .filter(continues)
            .max_by_key(|piece| (piece.last, commit_rank(piece.committed, wanted)))?;

        covered = best.last;
        known_commit = known_commit.max(best.committed);
        chosen.push(best.held);
    }

    if let Some(committed) = numbers.committed.filter(|committed| known_commit < *committed) {
        let last = chosen.last().cloned();
        let is_commit = |body: &Body| matches!(body, Body::Commit { upto } if upto.0 == committed);
        chosen.push(newest(newest_first, is_commit)?);
        chosen.extend(last); // Its reply then reflects both messages.
    }
    Some(chosen)
}

/// A `Prepare` without the entries that a step does not deliver.
struct Piece {
    held: Held,
    /// Offset before its first entry.
    prev: u64,
    /// Offset of its last entry, or `prev` if it has none.
    last: u64,
    /// Commit offset of the sender.
    committed: u64,
}

impl Piece {
    /// Removes the entries above an offset. `None` if the message is no `Prepare`.
    fn cut(held: &Held, upto: u64) -> Option<Self> {
        let mut held = held.clone();
        let Body::Prepare { prev, entries, committed } = &mut held.message.body else {
            return None;
        };

        entries.retain(|entry| entry.version.offset <= Offset(upto));
        let last = entries.last().map_or(*prev, |entry| entry.version);
        Some(Self { prev: prev.offset.0, last: last.offset.0, committed: committed.0, held })
    }
}

/// Ranks messages by their commit offset. The wanted offset is best. A lower one is next, because
/// another message can add the rest. A higher one is worst.
fn commit_rank(committed: u64, wanted: u64) -> (bool, u64) {
    (committed <= wanted, committed.min(wanted))
}

/// Selects a `Prepared`, and a newer `Committed` if the step needs it.
fn replies(newest_first: &[&Held], numbers: Numbers) -> Option<Vec<Held>> {
    let wanted = numbers.committed.unwrap_or(0);
    let prepared = newest_first.iter().filter_map(|held| match held.message.body {
        Body::Prepared { upto, committed } if Some(upto.0) == numbers.upto => {
            Some(((*held).clone(), committed.0))
        }
        _ => None,
    });
    let (prepared, known_commit) =
        prepared.max_by_key(|(_, committed)| commit_rank(*committed, wanted))?;

    let mut chosen = vec![prepared];
    if known_commit < wanted {
        let is_committed =
            |body: &Body| matches!(body, Body::Committed { upto } if upto.0 == wanted);
        chosen.push(newest(newest_first, is_committed)?);
    }
    Some(chosen)
}

fn newest(newest_first: &[&Held], is_wanted: impl Fn(&Body) -> bool) -> Option<Held> {
    let found = newest_first.iter().find(|held| is_wanted(&held.message.body))?;
    Some((*found).clone())
}
