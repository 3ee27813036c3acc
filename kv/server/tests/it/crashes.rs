//! Goal: no acknowledged write is lost when a node's process is killed, at any moment and with any
//! engine.
//! Method: a real `kv serve` runs with small log files and frequent checkpoints. Clients write,
//! delete and read while it repeatedly gets SIGKILL, at random moments, also during its start. The
//! checker checks their history.
//!
//! Data that a process has written stays in the page cache when it is killed. So this tests the
//! order of operations and the recovery, but not the syncs. `wal_crashes.rs` and the simulator test
//! those. `SEED=N` repeats the same kills and operations.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checker::{Guarantee, History, Limits, Verdict};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::support::clients::{Clients, GUARANTEES, KEYS};
use crate::support::served::Served;
use crate::support::{ports, served};

const KILLS: u32 = 50;
/// One in this number of incarnations is killed while the node starts.
const LIVES_PER_EARLY_KILL: u32 = 5;
/// Minimum number of writes that a node acknowledges before it is killed.
const WRITES_PER_LIFE: usize = 13;
/// `kv data stat` reads the directory after one in this number of kills.
const KILLS_PER_LOOK: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(30);

fn seed() -> u64 {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    eprintln!("the same kills again: SEED={seed}");
    seed
}

/// Node that is killed and restarted on one directory, and its clients.
struct Run {
    engine: &'static str,
    seed: u64,
    dir: tempfile::TempDir,
    address: String,
    rng: StdRng,
    clients: Clients,
    log_files_seen: BTreeSet<String>,
    log_files_dropped: usize,
    checkpoints: BTreeSet<u64>,
}

impl Run {
    fn start(engine: &'static str, seed: u64) -> Self {
        let address = ports::free_address();
        Self {
            engine,
            seed,
            dir: tempfile::tempdir().unwrap(),
            rng: StdRng::seed_from_u64(seed),
            clients: Clients::start(std::slice::from_ref(&address), seed),
            address,
            log_files_seen: BTreeSet::new(),
            log_files_dropped: 0,
            checkpoints: BTreeSet::new(),
        }
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn serve(&self) -> Served {
        let mut flags = vec!["--engine", self.engine];
        flags.extend(["--checkpoint-mib", "1", "--wal-segment-mib", "1"]);
        Served::spawn(&self.data(), &self.address, &flags)
    }

    /// Runs an incarnation that is killed while the node starts.
    fn live_early(&mut self) {
        let node = self.serve();
        let ms = self.rng.random_range(0..200);
        std::thread::sleep(Duration::from_millis(ms));
        node.kill();
    }

    /// Runs an incarnation that is killed while the node serves, once it has acknowledged a few
    /// writes.
    fn live(&mut self) {
        self.live_for(WRITES_PER_LIFE);
    }

    fn live_for(&mut self, writes: usize) {
        let node = self.serve().wait();
        self.wait_for_writes(writes);
        let ms = self.rng.random_range(0..300);
        std::thread::sleep(Duration::from_millis(ms));
        node.kill();
    }

    fn wait_for_writes(&self, count: usize) {
        let (before, started) = (self.clients.acknowledged(), Instant::now());
        while self.clients.acknowledged() < before + count {
            assert!(started.elapsed() < TIMEOUT, "no write is acknowledged");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Counts the log's files while the node is down.
    fn look(&mut self) {
        let files = std::fs::read_dir(self.data().join("node/wal"));
        let names = files.into_iter().flatten().map(|entry| entry.unwrap());
        let there: BTreeSet<_> =
            names.map(|entry| entry.file_name().into_string().unwrap()).collect();
        self.log_files_seen.extend(there.iter().cloned());
        self.log_files_dropped = self.log_files_seen.len() - there.len();
    }

    /// Reads the checkpoint with `kv data stat`.
    fn stat(&mut self) {
        let output = served::data(&["stat", "--json"], &self.data());
        assert!(output.status.success(), "{output:?}");
        let told: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(told["engine"], self.engine);
        assert_eq!(told["suspect"], false, "a kill damages no log: {told}");
        self.checkpoints.insert(told["checkpoint"]["offset"].as_u64().unwrap());
    }

    /// Runs a last incarnation in which every key is read, then checks the clients' history. If it
    /// violates a guarantee, it is kept in a file.
    fn judge(self) -> Vec<(Guarantee, Verdict)> {
        let node = self.serve().wait();
        let (engine, seed) = (self.engine, self.seed);
        let events = self.clients.finish();
        node.kill();

        let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let file = dir.join(format!("kills-{engine}-{seed}.jsonl"));
        let lines = events.iter().map(|event| serde_json::to_string(event).unwrap() + "\n");
        std::fs::write(&file, lines.collect::<String>()).unwrap();

        let history = History::from_events(&events).unwrap();
        let verdicts = checker::check_all(&history, &[], &GUARANTEES, &Limits::default());
        if verdicts.iter().all(|(_, verdict)| verdict.holds()) {
            std::fs::remove_file(file).unwrap()
        } else {
            eprintln!("what the clients saw is in {}", file.display())
        }
        verdicts
    }
}

fn survives(engine: &'static str) {
    let mut run = Run::start(engine, seed());
    for kill in 1..=KILLS {
        match kill % LIVES_PER_EARLY_KILL {
            0 => run.live_early(),
            _ => run.live(),
        }
        run.look();
        if kill % KILLS_PER_LOOK == 0 {
            run.stat();
        }
    }

    let acknowledged = run.clients.acknowledged();
    eprintln!(
        "{engine}: {acknowledged} writes, checkpoints at {:?}, {} log files dropped of {}",
        run.checkpoints,
        run.log_files_dropped,
        run.log_files_seen.len()
    );

    assert!(acknowledged > 10 * KILLS as usize, "vacuous: {acknowledged} writes");
    assert!(run.checkpoints.len() > 1, "vacuous: no checkpoint");
    assert!(run.log_files_dropped > 0, "vacuous: the log kept all");

    for (guarantee, verdict) in run.judge() {
        assert!(verdict.holds(), "{}: {verdict}", guarantee.name());
    }
}

#[test]
fn acknowledged_writes_survive_kills_with_memory() {
    survives("memory");
}

#[test]
fn acknowledged_writes_survive_kills_with_redb() {
    survives("redb");
}

#[test]
#[ignore = "long"]
fn acknowledged_writes_survive_kills_with_sled() {
    survives("sled");
}

#[cfg(feature = "rocksdb")]
#[test]
#[ignore = "long"]
fn acknowledged_writes_survive_kills_with_rocksdb() {
    survives("rocksdb");
}

/// Copies a directory recursively.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to)
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Shows that the check is effective: a disk that is reset to its state at an earlier kill has lost
/// writes, and the checker reports them.
#[test]
fn rolled_back_disk_is_detected() {
    let mut run = Run::start("redb", seed());
    run.live();
    let old = run.dir.path().join("old");
    copy(&run.data(), &old);

    run.live_for(4 * KEYS as usize);
    // The clients' operations in flight cannot explain all of the lost writes.
    run.clients.stop();
    std::fs::remove_dir_all(run.data()).unwrap();
    copy(&old, &run.data());

    let verdicts = run.judge();
    for lost in [Guarantee::NoLostWrite, Guarantee::Linearizable] {
        let (_, verdict) = verdicts.iter().find(|(guarantee, _)| *guarantee == lost).unwrap();
        assert!(verdict.is_violated(), "{}: {verdict}", lost.name());
    }
}
