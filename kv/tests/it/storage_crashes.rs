//! Goal: after any crash, all acknowledged entries are there, and no impossible ones. This holds
//! whatever the log, the store and its engine were doing: batches, checkpoints, creation and
//! removal of files, installation of a snapshot.
//! Method: a fixed workload runs over a file system that records each operation. The power fails
//! after every prefix of the operations. Of the sectors and names that were not synced, the disk
//! keeps none, all, or a random selection (several selections each, from a seed). Then the
//! directory is opened as a node does it, replayed, and compared with the entries acknowledged by
//! then.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::executor::block_on;
use kv::engine::{self, EngineKind};
use kv::fs::FileSystem;
use kv::store::{Batch, Reserve, Store, StoreConfig, snapshot};
use kv::wal;
use kv_conformance::fs::{Disk, LeftOut, Recorder};
use kv_core::{Entry, Epoch, LogEpochs, Offset, Operation, Version};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc;

/// Number of random selections at each crash, in addition to none and all.
const SELECTIONS: usize = 8;
const LOG: wal::WalConfig = wal::WalConfig { segment_bytes: 900, preallocate_bytes: 600 };
/// Number of entries by which the snapshot is ahead.
const SNAPSHOT_AHEAD: u64 = 6;

/// Entry at an offset. The key and its value depend on the offset alone.
fn entry(offset: u64) -> Entry {
    let key = Bytes::from(format!("key-{}", offset % 5));
    let operation = match offset % 7 {
        0 => Operation::Delete { key },
        _ => Operation::Set {
            key,
            value: Bytes::from(format!("{offset}-{}", "v".repeat((offset % 3) as usize * 90))),
        },
    };
    let version = Version::new(Epoch(1), Offset(offset));
    Entry { version, operation }
}

fn names(end: u64) -> LogEpochs {
    match end {
        0 => LogEpochs::default(),
        end => LogEpochs::from_runs(&[(Epoch(1), Offset(1), Offset(end))]),
    }
}

/// Expected value of each key after all entries up to an offset are applied.
fn expected(end: u64) -> BTreeMap<Bytes, (u64, Option<Bytes>)> {
    let entries = (1..=end).map(entry);
    let rows = entries.map(|entry| {
        let offset = entry.version.offset.0;
        match entry.operation {
            Operation::Set { key, value } => (key, (offset, Some(value))),
            Operation::Delete { key } => (key, (offset, None)),
            Operation::EpochStart | Operation::Slots(_) => unreachable!("the workload has none"),
        }
    });
    rows.collect()
}

fn chain(offset: u64) -> u32 {
    crc32fast::hash(&offset.to_le_bytes())
}

/// Entries that may be found from an operation on.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// Last acknowledged entry.
    synced: u64,
    /// Last entry that was requested.
    asked: u64,
}

/// Storage of a node in use, without the node.
struct Incarnation {
    recorder: Recorder,
    files: Arc<dyn FileSystem>,
    log: wal::Wal,
    reports: mpsc::UnboundedReceiver<Result<wal::Synced, wal::WalError>>,
    store: Store,
    end: u64,
    limits: Vec<(usize, Limits)>,
}

impl Incarnation {
    async fn begin(kind: EngineKind, left_out: Option<LeftOut>) -> Self {
        let recorder = Recorder::new(Disk::default(), left_out);
        let files: Arc<dyn FileSystem> = Arc::new(recorder.clone());
        let store = Store::open(&files, kind, StoreConfig::default(), true).await.unwrap();
        let (log, writer, _) = wal::open(&files, LOG, &LogEpochs::default()).await.unwrap();
        let (sender, reports) = mpsc::unbounded_channel();
        tokio::spawn(writer.run(sender));
        let limits = Limits { synced: 0, asked: 0 };
        Self { limits: vec![(0, limits)], recorder, files, log, reports, store, end: 0 }
    }

    fn note(&mut self, synced: u64) {
        let limits = Limits { synced, asked: self.end };
        self.limits.push((self.recorder.count(), limits));
    }

    async fn report(&mut self) {
        self.reports.recv().await.unwrap().unwrap();
    }

    async fn append(&mut self, count: u64) {
        let before = self.end;
        self.end += count;
        self.note(before);
        let entries: Vec<Entry> = (before + 1..=self.end).map(entry).collect();
        self.log.append(entries.clone());
        self.report().await;
        self.note(self.end);
        let chain = chain(self.end);
        self.store.apply(&Batch { entries, chain }).unwrap();
    }

    fn checkpoint(&mut self) {
        let flush = self.store.begin_checkpoint(names(self.end)).unwrap();
        let position = flush.run().unwrap();
        self.store.end_checkpoint(position);
    }

    async fn trim(&mut self) {
        self.log.trim(Offset(self.end));
        for _ in 0..50 {
            tokio::task::yield_now().await;
        }
    }

    /// Installs a snapshot that is ahead of the log.
    async fn install(&mut self, kind: EngineKind) {
        let other: Arc<dyn FileSystem> = Arc::new(kv::fs::memory::MemoryFileSystem::default());
        let mut ahead =
            Store::open(&other, EngineKind::MEMORY, StoreConfig::default(), true).await.unwrap();
        let end = self.end + SNAPSHOT_AHEAD;
        let entries = (1..=end).map(entry).collect();
        let chain = chain(end);
        ahead.apply(&Batch { entries, chain }).unwrap();
        let position = ahead.begin_checkpoint(names(end)).unwrap().run().unwrap();
        ahead.end_checkpoint(position);
        let name = |_| "snapshot-7.part".to_owned();
        let written =
            snapshot::write(ahead.engine().as_ref(), other.as_ref(), name, Reserve(0)).unwrap();
        let mut bytes = vec![0; written.bytes as usize];
        let source = other.open(&written.name).unwrap();
        source.read_at(0, &mut bytes).unwrap();
        let target = self.files.open(&written.name).unwrap();
        target.write_at(0, &bytes).unwrap();
        let before = self.end;
        self.end = end;
        self.note(before);
        let generation = self.store.generation().next(kind);
        let options = engine::EngineConfig::default();
        let loaded =
            snapshot::load(&self.files, &written, generation, options, Reserve(0)).unwrap();
        self.store.switch(&self.files, loaded).await.unwrap();
        self.note(end);
        self.log.restart(names(end));
        self.report().await;
        self.files.remove(&written.name).unwrap();
    }
}

/// Workload that includes every kind of operation.
async fn live(kind: EngineKind, left_out: Option<LeftOut>) -> Incarnation {
    let mut incarnation = Incarnation::begin(kind, left_out).await;
    for round in 0..3 {
        incarnation.append(3 + round).await;
        incarnation.append(4).await;
        incarnation.checkpoint();
        incarnation.append(2).await;
        incarnation.trim().await;
    }
    incarnation.install(kind).await;
    incarnation.append(3).await;
    incarnation.checkpoint();
    incarnation.trim().await;
    incarnation
}

/// Opens a directory as a node does, and replays the log. Returns the last offset.
async fn reopen(disk: Disk, kind: EngineKind) -> Result<u64, String> {
    let files: Arc<dyn FileSystem> = Arc::new(Recorder::new(disk, None));
    let store = Store::open(&files, kind, StoreConfig::default(), true).await;
    let mut store = store.map_err(|error| format!("the store does not open: {error}"))?;
    let checkpoint = store.durable().names.clone();
    let opened = wal::open(&files, LOG, &checkpoint).await;
    let (log, _writer, recovered) =
        opened.map_err(|error| format!("the log does not open: {error}"))?;
    if recovered.suspect.is_some() {
        return Err("a power loss alone made the log suspect".to_owned());
    }
    let end = recovered.log.end().offset;
    let first = store.applied().version.offset.next();
    if first <= end {
        let entries = log.read(first, end, usize::MAX).map_err(|error| error.to_string())?;
        let chain = chain(end.0);
        store
            .apply(&Batch { entries, chain })
            .map_err(|error| format!("the replay does not fit: {error}"))?;
    }
    for (key, (offset, value)) in expected(end.0) {
        let found = store.get(&key).map_err(|error| error.to_string())?;
        let found = found.map(|found| (found.version.offset.0, found.value));
        if found != Some((offset, value)) {
            return Err(format!("{key:?} is {found:?} at {end}, and not of {offset}"));
        }
    }
    Ok(end.0)
}

/// Crashes the workload after every operation. Returns the number of crashes, or a description of
/// the first failure.
fn crash_everywhere(kind: EngineKind, left_out: Option<LeftOut>) -> Result<usize, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let incarnation = runtime.block_on(live(kind, left_out));
    let operations = incarnation.recorder.operations();
    let mut disk = Disk::default();
    let mut rng = StdRng::seed_from_u64(7);
    let mut crashes = 0;
    for count in 0..=operations.len() {
        if let Some(operation) = count.checked_sub(1).map(|index| &operations[index]) {
            disk.perform(operation);
        }
        let holds = incarnation.limits.iter().rev().find(|(from, _)| *from <= count);
        // The next request may take effect before it is recorded.
        let next = incarnation.limits.iter().find(|(from, _)| *from > count);
        let (_, limits) = holds.unwrap();
        let asked = next.map_or(limits.asked, |(_, next)| next.asked);
        for selection in 0..SELECTIONS + 2 {
            let chance = match selection {
                0 => 0.0,
                1 => 1.0,
                _ => 0.5,
            };
            let left = disk.after_power_loss(|| rng.random_bool(chance));
            let found = block_on(reopen(left, kind)).and_then(|end| {
                if (limits.synced..=asked).contains(&end) {
                    Ok(())
                } else {
                    Err(format!("it ends at {end}, and not in {limits:?}"))
                }
            });
            crashes += 1;
            found.map_err(|trouble| {
                format!("{kind}: after operation {count}, selection {selection}: {trouble}")
            })?;
        }
    }
    Ok(crashes)
}

#[test]
fn a_nodes_storage_recovers_from_every_crash() {
    for kind in [EngineKind::MEMORY, EngineKind::REDB] {
        let crashes = crash_everywhere(kind, None).unwrap_or_else(|trouble| panic!("{trouble}"));
        println!("{kind}: {crashes} crashes");
        assert!(crashes > 500, "vacuous");
    }
}

#[test]
fn omitted_sync_is_detected() {
    for bug in [LeftOut::Sync, LeftOut::SyncOfNewNames] {
        let found = crash_everywhere(EngineKind::MEMORY, Some(bug));
        println!("{bug:?}: {found:?}");
        assert!(found.is_err(), "{bug:?} is not found");
    }
}
