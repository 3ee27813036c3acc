//! Content of one file: in the page cache, on the disk, and the operations that are not synced yet.
//!
//! Invariant: only a sync, a power loss and a flipped bit change the content on the disk.
//!
//! A power loss chooses a point for the file's length and one for each page. It may also tear the
//! write after a page's point:
//!
//! ```text
//!   operations since the last sync:   write a   write b   cut c   write d
//!                                                      │
//!   length, and cuts that count:      ────── up to here┘            one point for the file
//!   content of page 0:                ── up to here                 one point for each page:
//!   content of page 1:                ───────────────────── all     it was written back then, and not since
//!   torn:                             some bytes of the write after a page's point are there, too
//! ```
//!
//! So a page may be newer than the length, which then hides it. Or the length may be newer than a
//! page, which then contains zeros.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::DiskCounters;

/// Size of a sector in bytes. The sectors of a file survive a power loss independently.
pub const PAGE_BYTES: usize = 512;

/// Minimum number of bytes missing at the end of a torn sector. Disks write whole sectors, so the
/// log treats a smaller hole before the next sector as corruption (`kv/src/wal/torn_tail.rs`).
const HOLE_BYTES_MIN: usize = 16;

/// Bytes of one file, independent of its name.
#[derive(Debug, Default)]
pub(super) struct Inode {
    /// Content that readers see.
    cached: Vec<u8>,
    /// Content that survives any power loss.
    durable: Vec<u8>,
    /// Operations since the last sync, in order.
    pending: Vec<Operation>,
    /// Number of operations before the first of `pending`.
    settled: u64,
    /// An ignored sync reported the operations below this number as durable.
    promised: u64,
}

#[derive(Clone, Debug)]
enum Operation {
    Write { position: usize, bytes: Vec<u8> },
    SetLen(usize),
}

/// Which of the unsynced operations survive a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Survivors {
    /// Some of the pages, each as of its own moment, and a length as of another.
    SomePages,
    /// The operations up to some moment, and a part of the next write.
    SomePrefix,
    /// All operations but the last write, of which a part is kept.
    TornWrite,
    Nothing,
}

impl Operation {
    fn perform(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write { position, bytes } => write(content, *position, bytes),
            Self::SetLen(len) => content.resize(*len, 0),
        }
    }

    /// Pages that the operation writes to.
    fn pages(&self) -> Range<usize> {
        match self {
            Self::Write { position, bytes } if !bytes.is_empty() => {
                position / PAGE_BYTES..(position + bytes.len()).div_ceil(PAGE_BYTES)
            }
            Self::Write { .. } | Self::SetLen(_) => 0..0,
        }
    }
}

fn write(content: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }

    let end = position + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[position..end].copy_from_slice(bytes);
}

/// Length of `bytes` without trailing zeros.
pub(super) fn len_without_zeros(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

impl Inode {
    /// Creates a file with that content, all of it synced.
    pub(super) fn synced(content: Vec<u8>) -> Self {
        Self { cached: content.clone(), durable: content, ..Self::default() }
    }

    pub(super) fn content(&self) -> &[u8] {
        &self.cached
    }

    pub(super) fn len(&self) -> u64 {
        self.cached.len() as u64
    }

    pub(super) fn durable(&self) -> &[u8] {
        &self.durable
    }

    /// Whether all written bytes are synced. A change of the length need not be.
    pub(super) fn is_synced(&self) -> bool {
        self.pending.iter().all(|operation| matches!(operation, Operation::SetLen(_)))
    }

    /// Reads from the page cache. Returns the number of bytes read.
    pub(super) fn read(&self, position: usize, buffer: &mut [u8]) -> usize {
        let from = position.min(self.cached.len());
        let count = buffer.len().min(self.cached.len() - from);
        buffer[..count].copy_from_slice(&self.cached[from..from + count]);
        count
    }

    pub(super) fn write(&mut self, position: usize, bytes: &[u8]) {
        let bytes = bytes.to_vec();
        self.perform(Operation::Write { position, bytes });
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.perform(Operation::SetLen(len));
    }

    fn perform(&mut self, operation: Operation) {
        operation.perform(&mut self.cached);
        self.pending.push(operation);
    }

    /// Number of the last operation. A sync that begins now covers all operations up to it.
    pub(super) fn operations(&self) -> u64 {
        self.settled + self.pending.len() as u64
    }

    /// Completes a sync that began at that number of operations.
    pub(super) fn settle(&mut self, operations: u64) {
        let count = self.count_up_to(operations);
        for operation in self.pending.drain(..count) {
            operation.perform(&mut self.durable);
        }
        self.settled += count as u64;
    }

    /// Fails a sync that began at that number of operations, and marks the pages as clean. Lengths
    /// are not pages.
    pub(super) fn drop_pages(&mut self, operations: u64) {
        let count = self.count_up_to(operations);
        let kept = self.pending.split_off(count);
        self.pending.retain(|dropped| matches!(dropped, Operation::SetLen(_)));
        self.settled += (count - self.pending.len()) as u64;
        self.pending.extend(kept);
    }

    /// Ignores a sync that began at that number of operations. Returns whether there was anything
    /// to sync.
    pub(super) fn promise(&mut self, operations: u64) -> bool {
        self.promised = self.promised.max(operations);
        self.count_up_to(operations) > 0
    }

    fn count_up_to(&self, operations: u64) -> usize {
        let count = operations.saturating_sub(self.settled);
        self.pending.len().min(count as usize)
    }

    /// Applies a power loss, and counts its effects.
    pub(super) fn lose(
        &mut self,
        rng: &mut StdRng,
        survivors: Survivors,
        counters: &mut DiskCounters,
    ) {
        let promised = self.count_up_to(self.promised);
        let pending = std::mem::take(&mut self.pending);
        self.settled += pending.len() as u64;

        let survival = Survival::draw(&pending, rng, survivors);
        survival.apply(&pending, promised, &mut self.durable, counters);
        self.cached.clone_from(&self.durable);
    }

    /// Flips a random bit in a range of the durable bytes, which readers see, too. Returns the
    /// offset of the byte.
    pub(super) fn flip_bit(&mut self, rng: &mut StdRng, among: Range<usize>) -> Option<u64> {
        let among = among.start..among.end.min(self.durable.len());
        if among.is_empty() {
            return None;
        }

        let byte = rng.random_range(among);
        let bit = 1 << rng.random_range(0..8);
        self.durable[byte] ^= bit;
        if let Some(cached) = self.cached.get_mut(byte) {
            *cached ^= bit;
        }
        Some(byte as u64)
    }
}

/// Part of the operations that survives a power loss.
#[derive(Debug, Default)]
struct Survival {
    /// Number of operations whose change of the length survives.
    lengths: usize,
    /// End of the file after the surviving part of the next operation.
    end_of_part: Option<usize>,
    /// What survives of each page that was written to.
    pages: BTreeMap<usize, PageSurvival>,
}

/// Part of the writes to one page that survives a power loss.
#[derive(Clone, Copy, Debug, Default)]
struct PageSurvival {
    /// Number of writes that survive completely.
    whole_writes: usize,
    /// Number of bytes kept of the next write.
    torn_bytes: usize,
}

impl PageSurvival {
    /// Number of bytes kept of a write to this range of the file, which lies within the page.
    /// `earlier_writes` is the number of unsynced writes to the page before this one.
    fn kept_bytes(self, earlier_writes: usize, range: Range<usize>) -> usize {
        match earlier_writes.cmp(&self.whole_writes) {
            Ordering::Less => range.len(),
            Ordering::Equal if self.torn_bytes >= range.len() => range.len(),
            Ordering::Equal if range.end.is_multiple_of(PAGE_BYTES) => {
                self.torn_bytes.min(range.len().saturating_sub(HOLE_BYTES_MIN))
            }
            Ordering::Equal => self.torn_bytes,
            Ordering::Greater => 0,
        }
    }
}

impl Survival {
    fn draw(pending: &[Operation], rng: &mut StdRng, survivors: Survivors) -> Self {
        match survivors {
            Survivors::Nothing => Self::default(),
            Survivors::TornWrite => {
                let last = pending.len().saturating_sub(1);
                // Zeros at the end are preallocated space. A write that lacks only those is not
                // torn.
                let torn = |bytes: &[u8]| rng.random_range(1..len_without_zeros(bytes).max(2));
                Self::prefix(pending, last, torn)
            }
            Survivors::SomePrefix => {
                let survive = rng.random_range(0..=pending.len());
                let torn = |bytes: &[u8]| rng.random_range(0..bytes.len().max(1));
                Self::prefix(pending, survive, torn)
            }
            Survivors::SomePages => {
                let mut survival =
                    Self { lengths: rng.random_range(0..=pending.len()), ..Self::default() };
                let mut writes_per_page: BTreeMap<usize, usize> = BTreeMap::new();
                for page in pending.iter().flat_map(Operation::pages) {
                    *writes_per_page.entry(page).or_default() += 1;
                }

                for (page, writes) in writes_per_page {
                    let whole_writes = rng.random_range(0..=writes);
                    let torn_bytes =
                        if rng.random_bool(0.5) { rng.random_range(0..PAGE_BYTES) } else { 0 };
                    survival.pages.insert(page, PageSurvival { whole_writes, torn_bytes });
                }
                survival
            }
        }
    }

    /// Keeps the first `survive` operations. If the next one is a write, also keeps as many of its
    /// bytes as `torn` returns.
    fn prefix(pending: &[Operation], survive: usize, torn: impl FnOnce(&[u8]) -> usize) -> Self {
        let mut survival = Self { lengths: survive, ..Self::default() };
        for page in pending[..survive].iter().flat_map(Operation::pages) {
            survival.pages.entry(page).or_default().whole_writes += 1;
        }

        if let Some(Operation::Write { position, bytes }) = pending.get(survive) {
            let kept = torn(bytes).min(bytes.len());
            let end = position + kept;
            for page in Operation::pages(&pending[survive]) {
                let from = (page * PAGE_BYTES).max(*position);
                let torn_bytes = end.saturating_sub(from).min(PAGE_BYTES);
                survival.pages.entry(page).or_default().torn_bytes = torn_bytes;
            }
            survival.end_of_part = (kept > 0).then_some(end);
        }
        survival
    }

    /// Applies the power loss to the durable bytes. An ignored sync has reported the first
    /// `promised` operations as durable.
    fn apply(
        self,
        pending: &[Operation],
        promised: usize,
        durable: &mut Vec<u8>,
        counters: &mut DiskCounters,
    ) {
        let mut length = durable.len();
        let mut written = durable.len();
        let mut writes_per_page: BTreeMap<usize, usize> = BTreeMap::new();
        let mut is_lost_before = false;
        let mut is_out_of_order = false;

        for (index, operation) in pending.iter().enumerate() {
            let keeps_length = index < self.lengths;
            let lost_before = counters.operations_lost;
            match operation {
                Operation::SetLen(len) => {
                    if keeps_length {
                        length = *len;
                        written = written.min(*len);
                        durable.truncate(*len);
                    }
                    counters.operations_lost += u64::from(!keeps_length);
                }
                Operation::Write { position, bytes } => {
                    let end = position + bytes.len();
                    if keeps_length {
                        length = length.max(end);
                    } else if index == self.lengths {
                        length = length.max(self.end_of_part.unwrap_or(0));
                    }

                    let mut kept = 0;
                    for page in operation.pages() {
                        let from = (page * PAGE_BYTES).max(*position);
                        let upto = ((page + 1) * PAGE_BYTES).min(end);
                        let survival = self.pages.get(&page).copied().unwrap_or_default();
                        let earlier_writes = writes_per_page.entry(page).or_default();
                        let kept_in_page = survival.kept_bytes(*earlier_writes, from..upto);
                        *earlier_writes += 1;

                        self::write(durable, from, &bytes[from - position..][..kept_in_page]);
                        if kept_in_page > 0 {
                            written = written.max(from + kept_in_page);
                            is_out_of_order |= is_lost_before;
                        }
                        is_lost_before |= kept_in_page < upto - from;
                        kept += kept_in_page;
                    }

                    counters.writes_torn += u64::from(kept > 0 && kept < bytes.len());
                    counters.operations_lost +=
                        u64::from(kept < bytes.len() || (end > length && !keeps_length));
                }
            }

            if index < promised {
                counters.promised_lost += counters.operations_lost - lost_before;
            }
        }

        counters.files_out_of_order += u64::from(is_out_of_order);
        counters.hollow_bytes += length.saturating_sub(written.min(length)) as u64;
        durable.resize(length, 0);
    }
}
