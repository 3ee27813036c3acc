//! No quorum, no ack: no `ok` write lies wholly inside an interval in which fewer than Q members
//! were connected.
//!
//! To acknowledge a write, the writer must send it to Q − 1 other voters and get a reply from each.
//! All of that happens between the invocation and the `ok`. It need not reach them all at once, and
//! a reply may arrive later than the request. So for a violation, over the whole time of the write,
//! no voter that may have replied to it had Q − 1 others such that
//! 1. it was up at some moment, and so was the other;
//! 2. the link from it to the other was there at some moment, and so was the link back.
//!
//! This is more lenient than checking each moment alone. A write that gathers its quorum one by one
//! through unstable links is not a violation. The operating system may also resend data after a cut
//! link heals, even if the sender is paused by then. A write is a violation if it is `ok` inside of
//! a lasting partition.
//!
//! The voter that may have replied is the node that the completion names, if it is a voter, and any
//! voter otherwise. Voters and Q are those of any configuration that was published before the `ok`,
//! of the epoch of the write's entry or a later one. A violation requires that no such
//! configuration explains the `ok`.
//!
//! A `links` event gives the nodes and links that are up from that moment on. The moment is only
//! approximate: each state counts from `grace_ns` before its event until `grace_ns` after the next.
//! So a write that began or ended so close to a change is checked against the states on both sides
//! of it. The verdict is `unknown` without `links` events, and for a write that began before the
//! first of them.
//!
//! The rule is Gifford's, *Weighted voting for replicated data* (SOSP 1979): a write must gather
//! its write quorum before it is done, so without a reachable quorum it cannot be done.

use super::records::{Configuration, Links, NodeEventIndex};
use crate::{
    history::{History, Mark, Operation},
    text::node_names,
    verdict::{Milliseconds, Verdict},
};

/// Checks no quorum, no ack.
pub(crate) fn check(history: &History, records: &NodeEventIndex<'_>) -> Verdict {
    if records.links.is_empty() {
        return Verdict::unknown(
            "the `links` event is missing; it records which nodes are connected",
        );
    }

    Verdict::of_all(history.acknowledged_writes().map(|write| check_write(history, records, write)))
}

fn check_write(history: &History, records: &NodeEventIndex<'_>, write: &Operation) -> Verdict {
    let unknown = |why: &str| {
        let key = history.key_name(write.key);
        Verdict::unknown(format!("event {} writes {key}{why}", write.invoked + 1))
    };

    let Some(shard) = write.shard().or(records.only_shard) else {
        return unknown(", but its shard is unknown");
    };
    let begun = write.invocation;
    let Some(ended) = write.completion else { return Verdict::Holds };
    if begun.index < Some(records.links[0].event.index) {
        return unknown(" before the first `links` event");
    }

    let configurations = configurations(records.configurations(shard), write, ended);
    let Some(newest) = configurations.last() else {
        return unknown(", and no earlier shard_record describes its shard");
    };

    let states = states(&records.links, begun, ended);
    if configurations.iter().any(|configuration| has_quorum(states, configuration, write.node())) {
        return Verdict::Holds;
    }

    let why_not = missing_quorum(states, newest, write.node());
    let why = format!(
        "{} in shard {shard} succeeded between {} and {} ms, although throughout that \
         time {why_not}",
        history.write_text(write),
        Milliseconds(begun.time),
        Milliseconds(ended.time),
    );

    let links = states.first().into_iter().chain(states[1..].last());
    let events = links.map(|state| state.event).chain([newest.event]);
    history.violation(why, events, [write])
}

/// Explains why the node `by`, or any voter, could not gather a quorum.
fn missing_quorum(
    states: &[Links<'_>],
    configuration: &Configuration<'_>,
    by: Option<u64>,
) -> String {
    let voters = &configuration.voters;
    let needed = configuration.write_quorum;
    match by.filter(|node| voters.contains(node)) {
        Some(node) if !is_up(states, node) => format!("n{node} was down"),
        Some(node) => {
            let reached: Vec<u64> = reached(states, voters, node).collect();
            let others = match &reached[..] {
                [] => "no other voter".to_owned(),
                _ => format!("only {}", node_names(&reached)),
            };
            format!("n{node} could reach {others}, and the write quorum is {needed}")
        }
        None => {
            format!("no write quorum of {needed} among {} was connected", node_names(voters.iter()))
        }
    }
}

/// The states of the links during a write.
fn states<'l, 'e>(links: &'l [Links<'e>], begun: Mark, ended: Mark) -> &'l [Links<'e>] {
    let begins = |state: &Links<'_>| state.event.time.saturating_sub(state.grace_ns);
    // A state lasts until a little after the next event.
    let ends = |next: &Links<'_>| next.event.time.saturating_add(next.grace_ns);

    // By the order of events, and then as far to both sides as the time allows.
    let upto = |index| links.partition_point(|state| Some(state.event.index) < index);
    let mut first = upto(begun.index).saturating_sub(1);
    while first > 0 && ends(&links[first]) >= begun.time {
        first -= 1;
    }
    let mut last = upto(ended.index).saturating_sub(1);
    while links.get(last + 1).is_some_and(|next| begins(next) <= ended.time) {
        last += 1;
    }

    &links[first..=last.max(first)]
}

/// The configurations that the writer may have acted under, the oldest epoch first.
fn configurations<'e>(
    known: &[Configuration<'e>],
    write: &Operation,
    ended: Mark,
) -> Vec<Configuration<'e>> {
    let epoch_min = write.version().map_or(0, |version| version.epoch);
    let mut found: Vec<Configuration<'e>> = known
        .iter()
        .filter(|known| known.epoch >= epoch_min && Some(known.event.index) < ended.index)
        .cloned()
        .collect();
    found.sort_by_key(|known| known.epoch);
    found.dedup_by(|next, last| next.has_same_write_quorums(last));
    found
}

/// Whether a voter that may have replied could gather a quorum over these states.
fn has_quorum(states: &[Links<'_>], configuration: &Configuration<'_>, by: Option<u64>) -> bool {
    let voters = &configuration.voters;
    let gathers = |node: &u64| {
        let others = reached(states, voters, *node).count();
        is_up(states, *node) && others + 1 >= configuration.write_quorum
    };
    match by.filter(|node| voters.contains(node)) {
        Some(node) => gathers(&node),
        None => voters.iter().any(gathers),
    }
}

/// Whether a node was up in any of these states.
fn is_up(states: &[Links<'_>], node: u64) -> bool {
    states.iter().any(|state| !state.down.contains(&node))
}

/// The other voters that a node could exchange messages with over these states.
fn reached(states: &[Links<'_>], voters: &[u64], node: u64) -> impl Iterator<Item = u64> {
    let leads =
        move |from: u64, to: u64| states.iter().any(|state| !state.cut.contains(&(from, to)));
    let is_reached = move |other: &u64| {
        *other != node && is_up(states, *other) && leads(node, *other) && leads(*other, node)
    };
    voters.iter().copied().filter(is_reached)
}
