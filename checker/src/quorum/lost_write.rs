//! No lost write: after healing, every acknowledged write is still there, or was properly
//! overwritten.
//!
//! **With the logs.** If the run ended with a `final_log` of a shard, every `ok` write in that
//! shard has its (epoch, offset) in one of the log's runs, at or below its `committed`. The version
//! does not identify the entry: two sides of a split brain can give the same version to different
//! entries. So if both the node that replied and the holder of the final log recorded `committed`
//! for that version, the chained checksums must agree. If they differ there and agree just before,
//! the entry itself is another one: the write is lost. If they differ before too, this write cannot
//! be distinguished from its predecessors, and the verdict is `unknown` unless another write proves
//! the loss.
//!
//! **Without.** For each written key, the final read is the last `ok` read to begin (of level
//! lease, quorum or none: a local or replica read may merely be stale). Let W be the writes that
//! may have written its result (for a missing key: the deletes, and the initial state). An `ok`
//! write `w` that ended before the read began is lost if every one of W is `ok` and had ended
//! before `w` began. An `ok` write may have ended only after that read began. It is known to be
//! kept if the read returns it, or a value that may have come after it. Otherwise the verdict is
//! `unknown`, as it is for a key without a final read.
//!
//! **After a move.** The log of a shard still has the writes of a key that has moved to another
//! shard. So the final read decides there, too. If it has a version, every `ok` write with a higher
//! one is lost: a later owner has all writes of the earlier ones, and its versions are higher.

use super::{
    Claim,
    records::{FinalLog, NodeEventIndex},
};
use crate::{
    history::{EventKind, History, KeyId, Operation, ValueId, Version},
    verdict::Verdict,
    versions::VersionIndex,
};

/// Checks no lost write.
pub(crate) fn check(
    history: &History,
    versions: &VersionIndex<'_>,
    records: &NodeEventIndex<'_>,
) -> Verdict {
    if !records.final_logs.is_empty()
        && let Some(violated) = versions.duplicate_versions()
    {
        return violated;
    }
    Verdict::of_all(history.key_ids().map(|key| {
        let writes = history.on_key(key);
        let writes = writes.filter(|operation| operation.is_write() && operation.is_ok());
        let mut needs_read = false;
        let by_log = Verdict::of_all(writes.filter_map(|write| {
            let claim = Claim::new(history, records, write).ok();
            let log = claim.as_ref().and_then(|it| records.final_logs.get(&it.shard));
            needs_read |= log.is_none();
            claim?.check_kept(log?)
        }));
        needs_read |= has_moved(history, key);
        let by_read = needs_read.then(|| check_by_final_read(history, key));
        Verdict::of_all([by_log].into_iter().chain(by_read))
    }))
}

impl Claim<'_, '_> {
    /// Checks the entry by the final log. `None` means that the guarantee holds.
    fn check_kept(&self, log: &FinalLog<'_>) -> Option<Verdict> {
        let Version { epoch, offset } = self.version;
        let held = log.runs.iter().find(|(_, first, last)| (*first..=*last).contains(&offset));
        let missing = match held {
            Some(&(held, ..)) if held != epoch => {
                format!("holds an entry of epoch {held} at that offset")
            }
            None => "does not hold that offset".to_owned(),
            Some(_) if offset > log.committed => {
                format!("is committed only up to offset {}", log.committed)
            }
            Some(_) => return self.check_content(log),
        };
        let why = format!("{} the final log of shard {} {missing}", self.text(), self.shard);
        Some(self.history.violation(why, [log.event], [self.write]))
    }

    /// Checks that the entry with the right version has the right content, as far as checksums
    /// show.
    fn check_content(&self, log: &FinalLog<'_>) -> Option<Verdict> {
        let answered = self.write.completion?.index?;
        let (writer, holder) = (self.write.node()?, log.event.node?);
        let at = |node, before| {
            let records = self.records;
            records.committed(self.shard, node, self.version, before)
        };
        let then = at(writer, answered)?;
        let now = at(holder, log.event.index)?;
        if then.chain == now.chain {
            return None;
        }
        let before =
            |node, until| self.records.chain_below(self.shard, node, self.version.offset, until);
        let (below_then, below_now) = (before(writer, answered), before(holder, log.event.index));
        if self.version.offset > 1 && (below_then.is_none() || below_then != below_now) {
            let reason = format!(
                "nodes {writer} and {holder} committed different logs up to {} of shard {}, and their events do not show \
                 the first difference",
                self.version, self.shard
            );
            return Some(Verdict::unknown(reason));
        }
        let why = format!(
            "{} the final log of shard {} has another entry with that version",
            self.text(),
            self.shard
        );
        let events = [then.event, now.event, log.event];
        Some(self.history.violation(why, events, [self.write]))
    }
}

/// Whether different shards have served a key.
fn has_moved(history: &History, key: KeyId) -> bool {
    let mut shards = history.on_key(key).filter_map(|operation| operation.shard());
    let first = shards.next();
    shards.any(|shard| Some(shard) != first)
}

/// Checks a key by the result of its last read.
fn check_by_final_read(history: &History, key: KeyId) -> Verdict {
    let name = history.key_name(key);
    let Some(last) = history.on_key(key).rfind(|operation| operation.is_strong_read()) else {
        return Verdict::unknown(format!(
            "the final value of {name} is unknown: there is neither a final log nor a final read"
        ));
    };
    let shows_it = |write: &&Operation| {
        write.is_write()
            && write.outcome != EventKind::Fail
            && write.value == last.value
            && write.invoked < last.completed
            && write.invoked != last.invoked
    };
    let newer = |write: &&Operation| {
        write.is_write()
            && write.is_ok()
            && write.precedes(last)
            && write.version() > last.version()
    };
    if last.version().is_some()
        && let Some(write) = history.on_key(key).find(newer)
    {
        let why = format!(
            "the write {} was acknowledged, but the final read shows {}, which has an older \
             version",
            history.text(write),
            history.text(last)
        );
        return history.violation(why, [], [write, last]);
    }
    let shown: Vec<&Operation> = history.on_key(key).filter(shows_it).collect();
    if shown.is_empty() && last.value != ValueId::INITIAL {
        let value = last.value_text();
        return Verdict::unknown(format!(
            "the final read of {name} shows {value}, which no write explains"
        ));
    }
    let writes = history.on_key(key);
    let overwriting = writes.filter(|write| {
        write.is_write() && write.is_ok() && shown.iter().all(|shown| shown.precedes(write))
    });
    Verdict::of_all(overwriting.map(|write| {
        if !write.precedes(last) {
            return Verdict::unknown(format!(
                "the final value of {name} is unknown: a write ended after its last read began, and there is no final log"
            ));
        }
        let why = format!(
            "the write {} was acknowledged, but the final read shows {}, and no later write \
             explains it",
            history.text(write),
            history.text(last)
        );
        history.violation(why, [], shown.last().copied().into_iter().chain([write, last]))
    }))
}
