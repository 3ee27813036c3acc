//! One simulated node: a replica, its disk and its engine.
//!
//! *Synced* data survives a crash; all durable effects after the last sync are lost. Effects change
//! `entries`, the current log, at once, since `SendEntries` reads it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kv_audit::{Incarnation, chain};
use kv_core::migration::LogSlots;
use kv_core::{
    Entry, Epoch, Fencing, Input, LogEpochs, NodeId, Offset, Operation, Recovered, Replica,
    SessionId, Timer, Version,
};

/// A durable effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Durable {
    Append(Vec<Entry>),
    Truncate(Offset),
    Promise(Epoch),
    /// The log was replaced by that of a snapshot.
    ResetLog(Vec<Entry>),
}

/// The data that survives a crash.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) promised: Epoch,
    pub(crate) entries: Vec<Entry>,
    /// The entries that the engine had applied at its last checkpoint, or installed from a
    /// snapshot.
    pub(crate) checkpoint: Vec<Entry>,
    /// Whether it may have lost synced data.
    pub(crate) suspect: bool,
}

impl Disk {
    /// The log that a start would find: that of the engine, if the WAL has another one.
    pub(crate) fn log(&self) -> &[Entry] {
        if self.entries.starts_with(&self.checkpoint) { &self.entries } else { &self.checkpoint }
    }
}

/// The committed state: the newest value of each key, and the hash of the history at every offset.
#[derive(Clone, Debug, Default)]
pub(crate) struct Engine {
    pub(crate) values: BTreeMap<Bytes, (Version, Option<Bytes>)>,
    pub(crate) chains: Vec<u64>,
}

/// A node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) incarnation: u64,
    /// `None` while the node is down.
    pub(crate) replica: Option<Replica>,
    pub(crate) disk: Disk,
    pub(crate) unsynced: VecDeque<Durable>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) engine: Engine,
    /// The last offset that cannot be sent to other members, since only the engine has these
    /// entries.
    pub(crate) trimmed: Offset,
    /// A snapshot that is being fetched.
    pub(crate) fetched: Option<Vec<Entry>>,
    /// The timers that are set, each with the round at which it is due.
    pub(crate) timers: BTreeMap<Timer, u64>,
    /// Results of coordination requests that were not delivered yet.
    pub(crate) inbox: VecDeque<Input>,
    /// News of the node's session that were not delivered yet, in order.
    pub(crate) session_news: VecDeque<Option<SessionId>>,
    pub(crate) lease: bool,
}

impl Node {
    pub(crate) fn new(id: NodeId) -> Self {
        Self {
            id,
            incarnation: 0,
            replica: None,
            disk: Disk::default(),
            unsynced: VecDeque::new(),
            entries: Vec::new(),
            engine: Engine::default(),
            trimmed: Offset::ZERO,
            fetched: None,
            timers: BTreeMap::new(),
            inbox: VecDeque::new(),
            session_news: VecDeque::new(),
            lease: false,
        }
    }

    /// Power loss: all data that is not synced is lost.
    pub(crate) fn crash(&mut self) {
        let fresh = Self::new(self.id);
        let disk = std::mem::take(&mut self.disk);
        *self = Self {
            incarnation: self.incarnation + 1,
            entries: disk.entries.clone(),
            trimmed: self.trimmed,
            disk,
            ..fresh
        };
    }

    /// Starts with the data on the disk.
    pub(crate) fn start(&mut self, fencing: Fencing) {
        if fencing == Fencing::None {
            self.disk.checkpoint.clear(); // It keeps the whole log.
        }
        self.disk.entries = self.disk.log().to_vec();
        let applied = offset(self.disk.checkpoint.len());
        self.engine = Engine::default();
        self.entries = self.disk.entries.clone();
        self.apply(applied);
        let (mut log, mut slots) = (LogEpochs::default(), LogSlots::default());
        for entry in &self.disk.entries {
            log.append(entry.version);
            if let Operation::Slots(change) = &entry.operation {
                slots.append(entry.version, change);
            }
        }
        slots.commit(applied);
        self.replica = Some(Replica::new(Recovered {
            node: self.id,
            fencing,
            promised: self.disk.promised,
            log,
            slots,
            applied,
            suspect: self.disk.suspect,
        }));
    }

    /// The engine takes a checkpoint.
    pub(crate) fn flush(&mut self) {
        let applied = usize::try_from(self.applied().0).unwrap();
        self.disk.checkpoint = self.entries[..applied].to_vec();
    }

    /// The engine installs the fetched snapshot durably. Returns the versions of its entries.
    pub(crate) fn install(&mut self) -> Option<LogEpochs> {
        let entries = self.fetched.take()?;
        if offset(entries.len()) <= self.replica.as_ref()?.committed() {
            return None;
        }
        let mut names = LogEpochs::default();
        self.engine = Engine::default();
        for entry in &entries {
            names.append(entry.version);
            self.apply_one(entry);
        }
        self.disk.checkpoint = entries;
        Some(names)
    }

    pub(crate) fn process(&self) -> Incarnation {
        Incarnation { node: self.id, incarnation: self.incarnation }
    }

    pub(crate) fn applied(&self) -> Offset {
        offset(self.engine.chains.len())
    }

    pub(crate) fn entry(&self, offset: Offset) -> &Entry {
        &self.entries[usize::try_from(offset.0).unwrap() - 1]
    }

    /// Records a durable effect and applies it to the current log.
    pub(crate) fn write(&mut self, durable: Durable) {
        match &durable {
            Durable::Append(entries) => self.entries.extend(entries.iter().cloned()),
            Durable::Truncate(after) => truncate(&mut self.entries, *after),
            Durable::Promise(_) => {}
            Durable::ResetLog(entries) => {
                self.entries.clone_from(entries);
                self.trimmed = offset(entries.len());
            }
        }
        self.unsynced.push_back(durable);
    }

    /// Syncs the oldest durable effects.
    pub(crate) fn sync(&mut self, count: usize) {
        for durable in self.unsynced.drain(..count) {
            match durable {
                Durable::Append(entries) => self.disk.entries.extend(entries),
                Durable::Truncate(after) => truncate(&mut self.disk.entries, after),
                Durable::Promise(epoch) => self.disk.promised = epoch,
                Durable::ResetLog(entries) => self.disk.entries = entries,
            }
        }
    }

    /// Applies the entries up to an offset; returns them with the hash of the log up to each.
    pub(crate) fn apply(&mut self, upto: Offset) -> Vec<(Entry, u64)> {
        let mut applied = Vec::new();
        while self.applied() < upto {
            let entry = self.entry(self.applied().next()).clone();
            let hash = self.apply_one(&entry);
            applied.push((entry, hash));
        }
        applied
    }

    fn apply_one(&mut self, entry: &Entry) -> u64 {
        let before = self.engine.chains.last().copied().unwrap_or_default();
        let hash = chain(before, entry);
        self.engine.chains.push(hash);
        let (key, value) = match &entry.operation {
            Operation::EpochStart | Operation::Slots(_) => (None, None),
            Operation::Set { key, value } => (Some(key.clone()), Some(value.clone())),
            Operation::Delete { key } => (Some(key.clone()), None),
        };
        if let Some(key) = key {
            self.engine.values.insert(key, (entry.version, value));
        }
        hash
    }

    /// Under `Fencing::None`: the engine goes back without undoing any entry.
    pub(crate) fn rewind(&mut self, after: Offset) {
        self.engine.chains.truncate(usize::try_from(after.0).unwrap());
    }
}

fn offset(length: usize) -> Offset {
    Offset(u64::try_from(length).unwrap())
}

fn truncate(entries: &mut Vec<Entry>, after: Offset) {
    entries.truncate(usize::try_from(after.0).unwrap());
}
