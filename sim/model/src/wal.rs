//! Disk of a member: the log as it was written, and the durable part of it.

use arrayvec::ArrayVec;
use bytes::Bytes;
use kv_audit::chain;
use kv_core::{Entry, Epoch, LogEpochs, Offset, Operation, Version};

/// A compact entry: the epoch that created it and the value that it writes. Value 0 is an
/// `EpochStart`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Item {
    pub epoch: u8,
    pub value: u8,
}

const KEY: &[u8] = b"k";
const VALUES: [&[u8]; 10] = [b"", b"1", b"2", b"3", b"4", b"5", b"6", b"7", b"8", b"9"];

/// The operation that writes a value.
pub fn set(value: u8) -> Operation {
    let value = Bytes::from_static(VALUES[usize::from(value)]);
    Operation::Set { key: Bytes::from_static(KEY), value }
}

impl Item {
    pub fn of(entry: &Entry) -> Self {
        let value = match &entry.operation {
            Operation::Set { value, .. } => value.first().map_or(0, |digit| digit - b'0'),
            Operation::EpochStart | Operation::Delete { .. } | Operation::Slots(_) => 0,
        };
        let epoch = u8::try_from(entry.version.epoch.0).expect("epochs are bounded");
        Self { epoch, value }
    }

    /// Expands the entry, with the given offset.
    pub fn at(self, offset: Offset) -> Entry {
        let version = Version::new(Epoch(u64::from(self.epoch)), offset);
        let operation = match self.value {
            0 => Operation::EpochStart,
            value => set(value),
        };
        Entry { version, operation }
    }
}

/// A disk write that is waiting for a sync.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DiskWrite {
    /// Entries at the end of the log.
    Append(Vec<Item>),
    /// Remove all entries above this offset.
    Truncate(Offset),
    Promise(Epoch),
}

/// Maximum length of a log: every write, and an `EpochStart` for every epoch. With a planted bug,
/// also one for every restart.
const ENTRIES_MAX: usize = 32;

/// A compact log, from offset 1.
pub type Items = ArrayVec<Item, ENTRIES_MAX>;

/// Durable data, which survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Disk {
    pub promised: Epoch,
    pub log: Items,
    /// Whether the disk is to be repaired: it may lack data that an earlier disk of the member had
    /// synced (R40).
    pub repairing: bool,
}

impl Disk {
    /// Makes a pending write durable.
    pub fn apply(&mut self, write: &DiskWrite) {
        match write {
            DiskWrite::Append(items) => self.log.extend(items.iter().copied()),
            DiskWrite::Truncate(after) => self.log.truncate(length(*after)),
            DiskWrite::Promise(epoch) => self.promised = *epoch,
        }
    }

    /// An older state of this disk: the first `kept` entries, and the lowest promise that fits
    /// them.
    pub fn older(&self, kept: usize) -> Self {
        let log: Items = self.log.iter().take(kept).copied().collect();
        Self {
            promised: log.last().map_or(Epoch(0), |last| Epoch(last.epoch.into())),
            log,
            repairing: false,
        }
    }

    /// Whether the log contains the entry with that version. Offset 0, the beginning, is always
    /// contained.
    pub fn holds(&self, version: Version) -> bool {
        let item = self.log.get(length(version.offset.previous()));
        version.offset == Offset::ZERO
            || item.is_some_and(|item| u64::from(item.epoch) == version.epoch.0)
    }

    /// The log in the form that the core recovers.
    pub fn recovered(&self) -> LogEpochs {
        let mut log = LogEpochs::default();
        for (offset, item) in (1..).zip(&self.log) {
            log.append(Version::new(Epoch(u64::from(item.epoch)), Offset(offset)));
        }
        log
    }
}

/// Number of entries at or below an offset.
pub fn length(offset: Offset) -> usize {
    usize::try_from(offset.0).expect("logs are short")
}

/// The entries of a log after `prev` up to `last`.
pub fn range(log: &[Item], prev: Offset, last: Offset) -> Vec<Entry> {
    log.iter()
        .enumerate()
        .skip(length(prev))
        .take(length(last) - length(prev))
        .map(|(index, item)| item.at(offset_of(index)))
        .collect()
}

/// The offset of the entry at an index.
pub fn offset_of(index: usize) -> Offset {
    Offset(u64::try_from(index).expect("logs are short") + 1)
}

/// Hash of a log up to and including an offset.
pub fn chain_upto(log: &[Item], upto: Offset) -> u64 {
    log.iter()
        .enumerate()
        .take(length(upto))
        .fold(0, |hash, (index, item)| chain(hash, &item.at(offset_of(index))))
}
