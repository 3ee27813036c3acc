//! One log: the members of a shard commit the same entries in the same order, and an epoch has one
//! writer.
//!
//! 1. At each (shard, offset), all `committed` events agree on the epoch and on the chained
//!    checksum, independent of the recording member and of repetitions. Since the checksum is
//!    chained, the logs diverge at the first offset where they differ.
//! 2. For each (shard, epoch), all `promoted` events are of one incarnation of one node.
//!
//! These are Raft's State Machine Safety and Election Safety (Ongaro and Ousterhout, *In search of
//! an understandable consensus algorithm*, figure 3). A voter that left no record could have
//! committed anything, so it makes the verdict `unknown`.

use std::collections::BTreeMap;

use super::records::{Commit, NodeEventIndex, Promotion};
use crate::{history::History, verdict::Verdict};

/// Checks one log.
pub(crate) fn check(history: &History, records: &NodeEventIndex<'_>) -> Verdict {
    let violated = diverged(history, records).or_else(|| two_writers(history, records));
    if let Some(violated) = violated {
        return violated;
    }

    if records.all_committed().all(|(_, committed)| committed.is_empty()) {
        return Verdict::unknown("no node recorded a committed entry");
    }
    for shard in records.configured() {
        let mut voters = records.configurations(shard).iter().flat_map(|known| &known.voters);
        if let Some(silent) = voters.find(|voter| !records.is_present(**voter)) {
            return Verdict::unknown(format!(
                "n{silent}, a voter of shard {shard}, recorded no events"
            ));
        }
    }
    Verdict::Holds
}

/// Two different entries at one offset: the lowest such offset of the first such shard.
fn diverged(history: &History, records: &NodeEventIndex<'_>) -> Option<Verdict> {
    let mut by_shard: BTreeMap<u32, Vec<Commit<'_>>> = BTreeMap::new();
    for (shard, committed) in records.all_committed() {
        by_shard.entry(shard).or_default().extend(committed);
    }

    for (shard, mut committed) in by_shard {
        committed.sort_by_key(|committed| committed.version.offset);
        let is_other =
            |a: &Commit<'_>, b: &Commit<'_>| (a.version, a.chain) != (b.version, b.chain);
        let parted = committed
            .chunk_by(|a, b| a.version.offset == b.version.offset)
            .find_map(|run| Some((run[0], run.iter().find(|found| is_other(&run[0], found))?)));
        let Some((one, other)) = parted else { continue };

        let mut pair = [one.event, other.event];
        if other.event.index < one.event.index {
            pair.reverse();
        }
        let committers = match pair.map(|event| event.node.unwrap_or_default()) {
            [one, other] if one == other => format!("n{one} committed two"),
            [one, other] => format!("n{one} and n{other} committed"),
        };
        let offset = one.version.offset;
        let why = format!("at offset {offset} of shard {shard}, {committers} different entries");
        return Some(history.violation(why, pair, []));
    }
    None
}

/// Two incarnations that were promoted to writer of one epoch.
fn two_writers(history: &History, records: &NodeEventIndex<'_>) -> Option<Verdict> {
    let process = |promoted: &Promotion<'_>| (promoted.event.node, promoted.event.incarnation);
    let name = |promoted: &Promotion<'_>| {
        let node = promoted.event.node.map_or("a node".to_owned(), |node| format!("n{node}"));
        format!("{node} in its incarnation {}", promoted.event.incarnation)
    };

    let mut first: BTreeMap<(u32, u64), &Promotion<'_>> = BTreeMap::new();
    for promoted in &records.promoted {
        let first = first.entry((promoted.shard, promoted.epoch)).or_insert(promoted);
        if process(first) != process(promoted) {
            let why = format!(
                "epoch {} of shard {} has two writers: {} and {}",
                promoted.epoch,
                promoted.shard,
                name(first),
                name(promoted)
            );
            return Some(history.violation(why, [first.event, promoted.event], []));
        }
    }
    None
}
