//! Registers outside of transactions.
//!
//! Let W be the writes that may have written the result of a final read (for a missing key: the
//! deletes, and the initial state). The read lacks an acknowledged write `w` if every one of W was
//! acknowledged before `w` began. It also lacks `w` if both have versions, and that of `w` is
//! higher.

use std::collections::BTreeMap;

use super::losses::{Finding, Losses, Scope};
use crate::history::{Access, History, KeyId, Operation, Position, Refusal, ValueId};

/// Creates the empty findings for a history of reads and writes.
pub(crate) fn losses(history: &History) -> Losses<'_> {
    Losses::new(history, "write", Scope::EveryNode)
}

/// The last final read of a key at each node.
pub(crate) fn final_reads(history: &History, key: KeyId) -> Vec<&Operation> {
    let mut last = BTreeMap::new();
    for read in history.on_key(key).filter(|read| read.access == Access::Read && read.is_final()) {
        if read.is_ok() || read.refusal() == Some(Refusal::Absent) {
            last.insert(read.node(), read);
        }
    }
    last.into_values().collect()
}

/// Records what the reads show of each acknowledged write of a key.
pub(crate) fn check_key<'h>(
    history: &'h History,
    key: KeyId,
    reads: &[&'h Operation],
    losses: &mut Losses<'h>,
) {
    let writes = || history.on_key(key).filter(|write| write.is_write() && !write.is_failed());

    // For each read, the latest completion of a write that explains its result.
    let sources: Vec<Option<Position>> = reads
        .iter()
        .map(|read| {
            let explains = |write: &&Operation| {
                write.value == read.value
                    && write.invoked < read.completed
                    && write.invoked != read.invoked
            };
            writes().filter(explains).map(|write| write.completed).max()
        })
        .collect();

    for write in writes().filter(|write| write.is_ok()) {
        let findings = reads.iter().zip(&sources).map(|(read, source)| {
            let is_older = match source {
                Some(completed) => *completed < write.invoked,
                None => read.value == ValueId::INITIAL,
            };
            let has_older_version = write.precedes(read)
                && read.version().is_some_and(|version| write.version() > Some(version));
            (*read, if is_older || has_older_version { Finding::Missing } else { Finding::Kept })
        });
        losses.record(write, findings, || history.write_text(write));
    }

    // A value of unknown origin shows neither that a write was kept nor that it was lost.
    for (read, source) in reads.iter().zip(&sources) {
        if source.is_none() && read.value != ValueId::INITIAL && writes().any(Operation::is_ok) {
            losses.doubt(|| {
                let name = history.key_name(key);
                let value = read.value_text();
                format!("the final read of {name} shows {value}, which no write explains")
            });
        }
    }
}
