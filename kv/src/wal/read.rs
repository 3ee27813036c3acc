//! Reads written entries while the writer continues.

use kv_core::{Entry, Offset, Operation};

use super::record::Refusal;
use super::scan::{ScanResult, Scanner};
use super::{DurableLog, WalError};
use crate::fs::Context as _;

const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Counted size of an entry in bytes, without its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The entries that a read has collected.
pub(super) struct ReadBatch {
    pub(super) entries: Vec<Entry>,
    pub(super) is_full: bool,
    bytes_left: usize,
}

impl ReadBatch {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: Vec::new(), is_full: false, bytes_left: bytes_max }
    }

    /// Adds an entry, or marks the batch as full. The first entry always fits.
    pub(super) fn push(&mut self, entry: Entry) {
        let bytes = entry_bytes(&entry);
        if bytes > self.bytes_left && !self.entries.is_empty() {
            self.is_full = true;
            return;
        }

        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.entries.push(entry);
    }
}

/// Counted size of an entry in bytes.
pub(super) fn entry_bytes(entry: &Entry) -> usize {
    operation_bytes(&entry.operation)
}

/// Counted size in bytes of an entry with this operation.
pub(crate) fn operation_bytes(operation: &Operation) -> usize {
    ENTRY_OVERHEAD_BYTES
        + match operation {
            Operation::EpochStart => 0,
            Operation::Set { key, value } => key.len() + value.len(),
            Operation::Delete { key } => key.len(),
            Operation::Slots(entry) => entry.rows.len(),
        }
}

/// Reads written entries by index ranges: an indexed entry and those that follow it in its file, up
/// to the next indexed one. Truncated entries may follow a range in the file; they are not read.
pub(super) fn read_files(
    log: &DurableLog,
    first: Offset,
    last: Offset,
    batch: &mut ReadBatch,
) -> Result<(), WalError> {
    let mut wanted = first;
    while wanted <= last && !batch.is_full {
        let (range, segment) = log.progress().range(wanted);
        let range_last = range.next.map_or(last, |next| next.previous().min(last));
        let mut expected = range.first;
        let mut byte = range.position.byte;
        let mut scanner =
            Scanner::new(segment.file.as_ref(), byte, READ_CHUNK_BYTES).context("read the log")?;

        while expected <= range_last && !batch.is_full {
            let damaged = |why| WalError::Damaged { file: segment.name.clone(), byte, why };
            let (record, end) = match scanner.next().context("read the log")? {
                ScanResult::Record { record, end } => (record, end),
                ScanResult::Refused(why) => return Err(damaged(why)),
                ScanResult::End => return Err(damaged(Refusal::Short)),
            };

            // Other records, such as promises and sync marks, lie between the entries.
            if let Some(entry) = record.to_entry() {
                if entry.version.offset != expected {
                    return Err(damaged(Refusal::Order));
                }
                expected = expected.next();

                // The index is sparse, so the range may begin before the first wanted entry.
                if entry.version.offset >= first {
                    batch.push(entry);
                }
            }
            byte = end;
        }

        wanted = expected;
    }
    Ok(())
}
