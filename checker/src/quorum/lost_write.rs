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
//! **With the final reads.** The last final read of each key at each node is checked as in
//! [`crate::outcome`]. A key needs such a read if no final log covers its writes. If the history
//! marks no read as final, the last `ok` read to begin takes that place (of level lease, quorum or
//! none: a local or replica read may merely be stale).
//!
//! **After a move.** The log of a shard still has the writes of a key that has moved to another
//! shard. So that key needs a final read, too. If the read has a version, every `ok` write with a
//! higher one is lost: a later owner has all writes of the earlier ones, and its versions are
//! higher.

use super::{
    Claim,
    records::{FinalLog, NodeEventIndex},
};
use crate::{
    history::{History, KeyId, Version},
    node_events::NodeEvent,
    outcome::registers,
    verdict::Verdict,
    versions::VersionIndex,
};

/// Checks no lost write.
pub(crate) fn check(
    history: &History,
    versions: &VersionIndex<'_>,
    records: &NodeEventIndex<'_>,
    events: &[NodeEvent],
) -> Verdict {
    if !records.final_logs.is_empty()
        && let Some(violated) = versions.duplicate_versions()
    {
        return violated;
    }

    let has_final_reads = history.has_final_reads();
    let mut losses = registers::losses(history);
    let by_logs = Verdict::of_all(history.key_ids().map(|key| {
        let writes =
            history.on_key(key).filter(|operation| operation.is_write() && operation.is_ok());
        let mut needs_read = false;
        let by_log = Verdict::of_all(writes.filter_map(|write| {
            let claim = Claim::new(history, records, write).ok();
            let log = claim.as_ref().and_then(|claim| records.final_logs.get(&claim.shard));
            needs_read |= log.is_none();
            claim?.check_kept(log?)
        }));
        needs_read |= has_moved(history, key);

        let mut reads = registers::final_reads(history, key);
        if needs_read && !has_final_reads {
            reads.extend(history.on_key(key).rfind(|operation| operation.is_strong_read()));
        }
        if needs_read || !reads.is_empty() {
            registers::check_key(history, key, &reads, &mut losses);
        }
        by_log
    }));

    Verdict::of_all([by_logs, losses.verdict(events)])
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
        let writer = self.write.node()?;
        let holder = log.event.node?;

        let at = |node, before| self.records.committed(self.shard, node, self.version, before);
        let then = at(writer, answered)?;
        let now = at(holder, log.event.index)?;
        if then.chain == now.chain {
            return None;
        }

        // The checksums are chained, so the difference may also come from an earlier entry.
        let before =
            |node, until| self.records.chain_below(self.shard, node, self.version.offset, until);
        let below_then = before(writer, answered);
        let below_now = before(holder, log.event.index);
        if self.version.offset > 1 && (below_then.is_none() || below_then != below_now) {
            let reason = format!(
                "n{writer} and n{holder} committed different logs up to {} of shard {}, and \
                 their events do not show the first difference",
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
