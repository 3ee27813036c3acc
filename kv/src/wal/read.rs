//! Reads written entries while the writer continues.

use kv_core::{Entry, Offset, Operation};

use super::record::Refusal;
use super::scan::{Scanned, Scanner};
use super::{DurableLog, WalError};
use crate::fs::Context as _;

const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Counted size of an entry in bytes, without its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The entries that a read has collected.
pub(super) struct Picked {
    pub(super) entries: Vec<Entry>,
    pub(super) is_full: bool,
    bytes_left: usize,
}

impl Picked {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: Vec::new(), is_full: false, bytes_left: bytes_max }
    }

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
    picked: &mut Picked,
) -> Result<(), WalError> {
    let mut wanted = first;
    while wanted <= last && !picked.is_full {
        let (range, segment) = log.progress().range(wanted);
        let (mut expected, start) = range.start;
        let range_last = range.next.map_or(last, |next| next.previous().min(last));
        let scanner = Scanner::new(segment.file.as_ref(), start.byte, READ_CHUNK_BYTES);
        let mut scanner = scanner.context("read the log")?;
        let mut byte = start.byte;
        while expected <= range_last && !picked.is_full {
            let why = match scanner.next().context("read the log")? {
                Scanned::Record(record, end) => match record.to_entry() {
                    Some(entry) if entry.version.offset != expected => Refusal::Order,
                    entry => {
                        byte = end;
                        if let Some(entry) = entry {
                            expected = expected.next();
                            if entry.version.offset >= first {
                                picked.push(entry);
                            }
                        }
                        continue;
                    }
                },
                Scanned::Refused(refusal) => refusal,
                Scanned::End => Refusal::Short,
            };
            let file = segment.name.clone();
            return Err(WalError::Damaged { file, byte, why });
        }
        wanted = expected;
    }
    Ok(())
}
