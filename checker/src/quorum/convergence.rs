//! Convergence: when nothing has been written for T, live members have one applied position and one
//! digest.
//!
//! At the end of a run, after a time T without writes, a `final_state` of each member is recorded.
//! All live voters of a shard's newest configuration must agree on the last entry that they have
//! applied (its offset, and its epoch if both report it) and on the digest of their data. Without
//! configurations, all recorded members must agree.
//!
//! The check verifies that there were no writes. A write counts if it was invoked or completed
//! within `quiet_ns` before the first of these events, or between them. If it went to the shard, or
//! to an unknown one, the verdict is `unknown`. It is also `unknown` if a voter left no record, or
//! if fewer than two members of a larger shard are live.
//!
//! This is the eventual consistency of Terry et al. (*Managing update conflicts in Bayou*, SOSP
//! 1995), with a bound.

use std::collections::BTreeSet;

use super::records::{Configuration, FinalState, NodeEventIndex};
use crate::{
    history::{EventKind, History, Operation},
    verdict::{Milliseconds, Verdict},
};

/// Checks convergence.
pub(crate) fn check(history: &History, records: &NodeEventIndex<'_>) -> Verdict {
    let mut shards: BTreeSet<u32> = records.finished().collect();
    if shards.is_empty() {
        return Verdict::unknown(
            "the `final_state` event is missing; it records each member's data at the end",
        );
    }

    // A shard that has given all its slots away ends. Its nodes keep no data of it.
    shards.extend(records.configured().filter(|shard| !records.is_without_slots(*shard)));
    Verdict::of_all(shards.into_iter().map(|shard| check_shard(history, records, shard)))
}

fn check_shard(history: &History, records: &NodeEventIndex<'_>, shard: u32) -> Verdict {
    let configuration = records.newest(shard);
    let states: Vec<FinalState<'_>> = records
        .final_states(shard)
        .filter(|state| configuration.is_none_or(|newest| newest.voters.contains(&state.node)))
        .collect();

    let voters = configuration.map_or(&[][..], |configuration| &configuration.voters);
    let is_missing = |voter: &&u64| !states.iter().any(|state| state.node == **voter);
    if let Some(missing) = voters.iter().find(is_missing) {
        return Verdict::unknown(format!(
            "the `final_state` event is missing for n{missing}, a voter of shard {shard}"
        ));
    }

    if let Some(verdict) = recent_write(history, &states, shard) {
        return verdict;
    }

    let mut live: Vec<FinalState<'_>> = states.into_iter().filter(|state| state.live).collect();
    if live.is_empty() || (live.len() == 1 && voters.len() != 1) {
        return Verdict::unknown(format!(
            "{} of shard {shard} is live at the end, and two are needed to compare them",
            live.first().map_or("no member".to_owned(), |state| format!("only n{}", state.node))
        ));
    }

    // The writer comes first, since its state explains a difference best.
    let writer = configuration.and_then(|configuration| configuration.writer);
    live.sort_by_key(|state| (Some(state.node) != writer, state.node));
    match live.iter().find(|state| differ(&live[0], state)) {
        Some(other) => violated(history, shard, configuration, &live[0], other),
        None => Verdict::Holds,
    }
}

fn differ(one: &FinalState<'_>, other: &FinalState<'_>) -> bool {
    // A member reports the epoch 0 if its log does not show it.
    let have_epochs = one.end.epoch != 0 && other.end.epoch != 0;
    one.end.offset != other.end.offset
        || one.digest != other.digest
        || (have_epochs && one.end.epoch != other.end.epoch)
}

/// Verdict `unknown` if the shard may have been written to too shortly before its members reported
/// their states.
fn recent_write(history: &History, states: &[FinalState<'_>], shard: u32) -> Option<Verdict> {
    let first = states.iter().min_by_key(|state| state.event.index)?;
    let last = states.iter().map(|state| state.event.index).max()?;
    let quiet_since = first.event.time.saturating_sub(first.quiet_ns);

    let disturbs = |write: &&Operation| {
        let may_be_here = write.shard().is_none_or(|of| of == shard);
        let begun = write.invocation;
        let completion = write.completion;
        let ended_late = completion.and_then(|event| event.index) > Some(first.event.index);
        write.is_write()
            && write.outcome != EventKind::Fail
            && may_be_here
            && begun.index < Some(last)
            && (completion.unwrap_or(begun).time > quiet_since || ended_late)
    };

    let write = history.operations().iter().rfind(disturbs)?;
    Some(Verdict::unknown(format!(
        "{} was written to in event {}, less than {} ms before the final_state of shard {shard}",
        history.key_name(write.key),
        write.invoked + 1,
        Milliseconds(first.quiet_ns)
    )))
}

fn violated(
    history: &History,
    shard: u32,
    configuration: Option<&Configuration<'_>>,
    one: &FinalState<'_>,
    other: &FinalState<'_>,
) -> Verdict {
    let what = if one.end == other.end {
        format!("have applied the same entries up to {}, but have different data", one.end)
    } else {
        format!("have applied the entries up to {} and {}", one.end, other.end)
    };
    let why = format!(
        "n{} and n{} of shard {shard} {what}, after {} ms without writes",
        one.node,
        other.node,
        Milliseconds(one.quiet_ns)
    );

    let configuration = configuration.map(|configuration| configuration.event);
    let events = [one.event, other.event].into_iter().chain(configuration);
    history.violation(why, events, [])
}
