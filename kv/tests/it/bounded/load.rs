//! Load that overwrites keys repeatedly, through a log and a store as a node's driver uses them, on
//! a real disk.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv::engine::EngineKind;
use kv::fs::FileSystem;
use kv::fs::os::OsFileSystem;
use kv::store::{Batch, Position, Store, StoreConfig, StoreError};
use kv::wal::{self, Synced, Wal, WalError};
use kv_core::{Entry, Epoch, LogEpochs, Offset, Operation, Version};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Number of requests that a driver applies at once.
const BATCH: u64 = 256;

/// Size of the load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// Number of keys. Each is written once before the first is overwritten.
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
    /// Number of overwrites of random keys.
    pub(crate) overwrites: u64,
    /// Number of random keys that are read at the end.
    pub(crate) reads: u64,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) segment_bytes: u64,
}

impl Plan {
    /// Size of the live data in bytes: all keys and their values.
    pub(crate) fn live_bytes(self) -> u64 {
        (0..self.keys).map(|key| name(key).len() as u64).sum::<u64>()
            + self.keys * self.value_bytes as u64
    }
}

/// Measurements of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Measured {
    /// Number of checkpoints after all keys had been written.
    pub(crate) checkpoints: u64,
    /// Maximum total size of the files after one of these checkpoints.
    pub(crate) disk_bytes_max: u64,
    /// Maximum size of the log files after one of these checkpoints.
    pub(crate) log_bytes_max: u64,
    /// Number of entries applied since the last checkpoint, and number that a restart has to apply.
    pub(crate) since_checkpoint: u64,
    pub(crate) replayed: u64,
    /// Bytes of log that the restart had to read.
    pub(crate) recovered_bytes: u64,
}

fn name(key: u64) -> Bytes {
    Bytes::from(format!("key-{key:08}"))
}

/// Disk space of all files in a directory, in bytes.
fn bytes_in(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap();
    let sizes = entries.map(|entry| {
        let entry = entry.unwrap();
        // The file may have been removed in the meantime.
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => bytes_in(&entry.path()),
            _ => entry.metadata().map_or(0, |metadata| metadata.blocks() * 512),
        }
    });
    sizes.sum()
}

/// Log and store in one directory, and the checkpoint in progress.
struct Node<'a> {
    dir: &'a Path,
    store: Store,
    log: Wal,
    synced: mpsc::UnboundedReceiver<Result<Synced, WalError>>,
    names: LogEpochs,
    job: Option<JoinHandle<Result<Position, StoreError>>>,
    measured: Measured,
    is_measured: bool,
}

async fn open(
    files: &Arc<dyn FileSystem>,
    kind: EngineKind,
    plan: Plan,
) -> (Store, Wal, wal::WalWriter, wal::Recovered) {
    let options = StoreConfig { checkpoint_bytes: plan.checkpoint_bytes, ..StoreConfig::default() };
    let store = Store::open(files, kind, options, true).await.unwrap();
    let options = wal::WalConfig { segment_bytes: plan.segment_bytes, ..wal::WalConfig::default() };
    let opened = wal::open(files, options, &store.durable().names).await;
    let (log, writer, recovered) = opened.unwrap();
    (store, log, writer, recovered)
}

/// Writes all keys, overwrites them, stops without a shutdown between two checkpoints, and
/// restarts.
pub(crate) async fn overwrite(kind: EngineKind, plan: Plan) -> Measured {
    let dir = tempfile::tempdir().unwrap();
    let os = OsFileSystem::open(dir.path()).unwrap();
    let files: Arc<dyn FileSystem> = Arc::new(os);
    let (store, log, writer, _) = open(&files, kind, plan).await;
    let (report, synced) = mpsc::unbounded_channel();
    let writing = tokio::spawn(writer.run(report));
    let mut node = Node {
        dir: dir.path(),
        store,
        log,
        synced,
        names: LogEpochs::default(),
        job: None,
        measured: Measured::default(),
        is_measured: false,
    };
    let mut rng = StdRng::seed_from_u64(1);
    let mut number = 0;
    while number < plan.keys + plan.overwrites {
        node.is_measured = number >= plan.keys;
        let keys = (number..number + BATCH)
            .map(|number| if number < plan.keys { number } else { rng.random_range(0..plan.keys) });
        let keys: Vec<u64> = keys.collect();
        node.write(&keys, plan, &mut rng).await;
        number += BATCH;
    }
    let last: Vec<u64> = (0..BATCH).collect();
    loop {
        node.finish_job().await;
        node.write(&last, plan, &mut rng).await;
        // During a slow checkpoint, enough for another one may have been written. Without one, the
        // restart has something to replay.
        if node.job.is_none() {
            break;
        }
    }
    for _ in 0..plan.reads {
        let found = node.store.get(&name(rng.random_range(0..plan.keys)));
        let value = found.unwrap().unwrap().value.unwrap();
        assert_eq!(value.len(), plan.value_bytes);
    }
    let mut measured = node.measured;
    let end = node.names.end().offset.0;
    measured.since_checkpoint = end - node.store.durable().names.end().offset.0;
    drop(node);
    writing.await.unwrap();

    measured.recovered_bytes = bytes_in(&dir.path().join("wal"));
    let (store, _, _, recovered) = open(&files, kind, plan).await;
    assert_eq!(recovered.log.end().offset.0, end, "all is there");
    measured.replayed = end - store.applied().version.offset.0;
    measured
}

impl Node<'_> {
    async fn write(&mut self, keys: &[u64], plan: Plan, rng: &mut StdRng) {
        let entries: Vec<Entry> = keys
            .iter()
            .map(|key| {
                let mut value = vec![0; plan.value_bytes];
                rng.fill(&mut value[..]);
                let version = Version::new(Epoch(1), self.names.end().offset.next());
                self.names.append(version);
                let (key, value) = (name(*key), Bytes::from(value));
                let operation = Operation::Set { key, value };
                Entry { version, operation }
            })
            .collect();
        self.log.append(entries.clone());
        self.synced.recv().await.unwrap().unwrap();
        self.store.apply(&Batch { entries, chain: 1 }).unwrap();
        let is_done = self.job.as_ref().is_some_and(JoinHandle::is_finished);
        if is_done || self.store.is_full() {
            self.finish_job().await;
        }
        if self.store.wants_checkpoint() {
            let flush = self.store.begin_checkpoint(self.names.clone()).unwrap();
            self.job = Some(blocking(move || flush.run()));
        }
    }

    async fn finish_job(&mut self) {
        let Some(job) = self.job.take() else { return };
        let position = job.await.unwrap().unwrap();
        self.store.end_checkpoint(position);
        let durable = self.store.durable().names.end().offset;
        if durable > Offset::ZERO {
            self.log.trim(durable);
        }
        if self.is_measured {
            let measured = &mut self.measured;
            measured.checkpoints += 1;
            let log_bytes = bytes_in(&self.dir.join("wal"));
            measured.log_bytes_max = measured.log_bytes_max.max(log_bytes);
            measured.disk_bytes_max = measured.disk_bytes_max.max(bytes_in(self.dir));
        }
    }
}

#[allow(deprecated, reason = "only the simulator's build marks it so, and does not run this")]
fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking(work)
}
