//! What the sessions of a run share, so that no value is written twice.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::settings::{ClientCapabilities, EMPTY_VALUE, Values, WorkloadSettings};

/// Number of keys that the exponential distribution reaches in a run of usual length.
const HOT_KEYS: usize = 16;

/// Number of the values that are repeated.
const REPEATED_VALUES: i64 = 3;

/// One in this many writes to a register may have an edge value, of each of the two.
const EDGE_ONE_IN: i64 = 5;

/// Why a program of a workload has given no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Breakdown {
    /// The program does not work.
    #[error("{role} (`{command}`) {what}")]
    Broken {
        /// The part of the workload, such as "the generator".
        role: String,
        /// The command that starts the program.
        command: String,
        /// What the program did, as the rest of a sentence.
        what: String,
    },
    /// Ctrl-C or SIGTERM has ended the wait for it.
    #[error("interrupted")]
    Interrupted,
}

/// The state of a workload that all its sessions share.
pub struct Shared {
    /// The settings of the workload.
    pub settings: WorkloadSettings,
    /// What the system's client can do.
    pub client: ClientCapabilities,
    /// Whether the system begins with several shards.
    is_sharded: bool,
    last_value: AtomicI64,
    /// Number of sessions that have asked for their client.
    sessions: AtomicU64,
    keys: Mutex<Keys>,
    renamed_keys: Mutex<RenamedKeys>,
    /// The edge values that registers have had, with their keys.
    edges: Mutex<BTreeSet<(String, i64)>>,
    /// The shard that last replied for each key.
    shards: Mutex<BTreeMap<String, u32>>,
    /// The state that only one workload has.
    own: Mutex<Option<Box<dyn Any + Send>>>,
    breakdown: OnceLock<Breakdown>,
}

impl Shared {
    pub(crate) fn new(
        settings: WorkloadSettings,
        client: ClientCapabilities,
        is_sharded: bool,
    ) -> Self {
        let keys = Mutex::new(Keys::new(&settings));
        Self {
            renamed_keys: Mutex::new(RenamedKeys {
                first: settings.keys,
                ..RenamedKeys::default()
            }),
            settings,
            client,
            is_sharded,
            last_value: 0.into(),
            sessions: 0.into(),
            keys,
            edges: Mutex::default(),
            shards: Mutex::default(),
            own: Mutex::default(),
            breakdown: OnceLock::new(),
        }
    }

    /// Works with the workload's own state, which begins as its default.
    ///
    /// # Panics
    /// If the workload uses two types of state.
    pub fn with<S: Any + Default + Send, T>(&self, work: impl FnOnce(&mut S) -> T) -> T {
        let mut own = self.own.lock();
        let state = own.get_or_insert_with(|| Box::new(S::default()));
        work(state.downcast_mut().expect("a workload has one type of state"))
    }

    /// The number by which a user's workload knows the client of a new session. Sessions are
    /// created in order, and those of the end of a run take the places of the first clients.
    pub(super) fn next_client(&self) -> u64 {
        self.sessions.fetch_add(1, Ordering::Relaxed) % u64::from(self.settings.clients.max(1))
    }

    /// Ends all sessions, and fails the run.
    pub(super) fn give_up(&self, breakdown: Breakdown) {
        self.breakdown.get_or_init(|| breakdown);
    }

    pub(crate) fn breakdown(&self) -> Option<&Breakdown> {
        self.breakdown.get()
    }

    /// Returns a value that no operation has written yet.
    pub fn next_value(&self) -> i64 {
        self.last_value.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Returns a value that no operation has written to this register yet.
    pub(super) fn next_value_of(&self, key: &str) -> i64 {
        let value = self.next_value();
        let edge = match (self.settings.values, value % EDGE_ONE_IN) {
            (Values::Edge, 1) => 0,
            (Values::Edge, 2) => EMPTY_VALUE,
            _ => return value,
        };

        // A key gets each edge value only once, so that a read still shows which write it saw.
        let is_new = self.edges.lock().insert((key.to_owned(), edge));
        if is_new { edge } else { value }
    }

    /// The value of the write with this number to one of the [`Keys`].
    pub(super) fn value_of_write(&self, number: i64) -> i64 {
        match self.settings.values {
            Values::Unique => number,
            Values::Edge => number - 1,
            Values::Repeated => number % REPEATED_VALUES,
        }
    }

    /// The number of values so far. They are 1 to this number.
    pub fn last_value(&self) -> i64 {
        self.last_value.load(Ordering::Relaxed)
    }

    /// The numbered keys.
    pub fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock()
    }

    /// The keys of `register` that have been replaced.
    pub(crate) fn renamed_keys(&self) -> MutexGuard<'_, RenamedKeys> {
        self.renamed_keys.lock()
    }

    /// The shard of a key, as far as the replies show it.
    pub fn shard_of(&self, key: &str) -> Option<u32> {
        let learned = self.shards.lock().get(key).copied();
        if self.is_sharded { learned } else { learned.or(Some(0)) }
    }

    pub(crate) fn learn_shard(&self, key: &str, shard: u32) {
        self.shards.lock().insert(key.to_owned(), shard);
    }
}

/// Takes keys out of use, so that no later write covers the loss of an earlier one.
#[derive(Default)]
pub(crate) struct RenamedKeys {
    /// The number of the first new key.
    first: u32,
    /// The key of the last write that each node has acknowledged. It is the likeliest to be lost.
    pub(super) last_written: BTreeMap<Option<u64>, String>,
    /// The key that has taken the place of each retired one.
    pub(super) successors: BTreeMap<String, String>,
    /// The last result of [`current`](Self::current) for each key. Each fault may add a successor,
    /// so the next search begins there.
    latest: BTreeMap<String, String>,
}

impl RenamedKeys {
    /// Replaces the keys of the last writes by new ones.
    pub(crate) fn retire_last_written(&mut self) {
        for key in std::mem::take(&mut self.last_written).into_values() {
            let number = self.first as usize + self.successors.len();
            self.successors.entry(key).or_insert(format!("k{number}"));
        }
    }

    /// The key that is in use in the place of this one.
    pub(super) fn current(&mut self, key: &str) -> String {
        let latest = self.latest.entry(key.to_owned()).or_insert_with(|| key.to_owned());
        while let Some(next) = self.successors.get(latest) {
            latest.clone_from(next);
        }
        latest.clone()
    }
}

/// The numbered keys of transactions, `lin-kv` and `kafka`, as in Elle: a few are in use, some of
/// them much more than others. A key is replaced after a number of writes, so its history stays
/// short.
pub struct Keys {
    active: Vec<ActiveKey>,
    /// Number of keys so far. They count from 0.
    pub count: i64,
    writes_max: i64,
    /// The highest offset that was acknowledged, by key.
    pub(super) offsets: BTreeMap<i64, i64>,
}

/// A key that is in use.
struct ActiveKey {
    key: i64,
    /// Number of its writes so far.
    writes: i64,
}

impl Keys {
    fn new(settings: &WorkloadSettings) -> Self {
        let count = settings.keys.into();
        let writes_max = settings.max_writes_per_key.into();
        let active = (0..count).map(|key| ActiveKey { key, writes: 0 }).collect();
        Self { active, count, writes_max, offsets: BTreeMap::new() }
    }

    /// Draws a place among the keys in use. Each is half as likely as the one before. That would
    /// leave most of many keys unused, so then every other draw is uniform.
    pub fn draw(&self, rng: &mut StdRng) -> usize {
        if self.active.len() > HOT_KEYS && rng.random_bool(0.5) {
            return rng.random_range(0..self.active.len());
        }
        rng.random::<u64>().trailing_ones() as usize % self.active.len()
    }

    /// A new key that no session will draw.
    pub fn unused(&mut self) -> i64 {
        self.count += 1;
        self.count - 1
    }

    /// The key in a place.
    pub fn at(&self, place: usize) -> i64 {
        self.active[place].key
    }

    /// The key in a place, and a new value for it. The values of each key count from 1.
    pub fn write(&mut self, place: usize) -> (i64, i64) {
        if self.active[place].writes >= self.writes_max {
            self.active[place] = ActiveKey { key: self.unused(), writes: 0 };
        }

        let active = &mut self.active[place];
        active.writes += 1;
        (active.key, active.writes)
    }
}
