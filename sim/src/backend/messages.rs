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
            let is_meant = |held: &&&Held| is_meant(&held.message.body, kind, numbers);
            let found = newest_first.iter().find(is_meant)?;
            Some(vec![(**found).clone()])
        }
    }
}

fn is_meant(body: &Body, kind: MessageKind, numbers: Numbers) -> bool {
    let is = |wanted: Option<u64>, number: u64| wanted.is_none_or(|wanted| wanted == number);
    match (kind, body) {
        (MessageKind::Prepare, Body::Prepare { .. }) => true,
        (MessageKind::Prepared, Body::Prepared { upto, .. })
        | (MessageKind::Commit, Body::Commit { upto })
        | (MessageKind::Committed, Body::Committed { upto }) => is(numbers.upto, upto.0),
        (MessageKind::Refused, Body::PrepareRejected { prev, hint }) => {
            is(numbers.after, prev.offset.0) && is(numbers.upto, hint.offset.0)
        }
        (MessageKind::Stale, Body::Stale { .. }) | (MessageKind::Seal, Body::Seal) => true,
        (MessageKind::Sealed, Body::Sealed { end, .. }) => is(numbers.upto, end.offset.0),
        (MessageKind::Confirm, Body::Confirm { round })
        | (MessageKind::Confirmed, Body::Confirmed { round }) => is(numbers.round, *round),
        (MessageKind::Rollback, Body::Rollback { after }) => is(numbers.after, after.0),
        _ => false,
    }
}

/// Selects consecutive `Prepare`s, until they contain all entries.
fn prepares(newest_first: &[&Held], numbers: Numbers) -> Option<Vec<Held>> {
    let after = numbers.after.unwrap_or(0);
    let upto = numbers.upto.unwrap_or(after);
    let wanted = numbers.committed.unwrap_or(u64::MAX);
    let (mut chosen, mut place, mut known) = (Vec::new(), after, 0);
    while chosen.is_empty() || place < upto {
        let pieces = newest_first.iter().filter_map(|held| {
            let (piece, first, last, committed) = cut(held, upto)?;
            let goes_on = first <= place && (last > place || upto == after && first == place);
            goes_on.then_some((piece, last, committed))
        });
        // The best message has the wanted commit offset. Next is a lower one, since the rest
        // follows, then a higher one.
        let rank = |committed: u64| (committed <= wanted, committed.min(wanted));
        let best = pieces.max_by_key(|(_, last, committed)| (*last, rank(*committed)));
        let (piece, last, committed) = best?;
        chosen.push(piece);
        (place, known) = (last, committed.max(known));
    }
    if let Some(committed) = numbers.committed.filter(|committed| known < *committed) {
        let last = chosen.last().cloned();
        chosen.push(newest(
            newest_first,
            |body| matches!(body, Body::Commit { upto } if upto.0 == committed),
        )?);
        chosen.extend(last); // Its reply then reflects both messages.
    }
    Some(chosen)
}

/// Removes the entries above an offset from a `Prepare`. Returns it with its previous, last and
/// commit offsets.
fn cut(held: &Held, upto: u64) -> Option<(Held, u64, u64, u64)> {
    let mut held = held.clone();
    let Body::Prepare { prev, entries, committed } = &mut held.message.body else {
        return None;
    };
    entries.retain(|entry| entry.version.offset <= Offset(upto));
    let last = entries.last().map_or(*prev, |entry| entry.version);
    let (first, last, committed) = (prev.offset.0, last.offset.0, committed.0);
    Some((held, first, last, committed))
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
    let rank = |committed: u64| (committed <= wanted, committed.min(wanted));
    let (prepared, known) = prepared.max_by_key(|(_, committed)| rank(*committed))?;
    let mut chosen = vec![prepared];
    if known < wanted {
        chosen.push(newest(
            newest_first,
            |body| matches!(body, Body::Committed { upto } if upto.0 == wanted),
        )?);
    }
    Some(chosen)
}

fn newest(newest_first: &[&Held], is_it: impl Fn(&Body) -> bool) -> Option<Held> {
    let found = newest_first.iter().find(|held| is_it(&held.message.body))?;
    Some((*found).clone())
}
