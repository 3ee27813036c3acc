//! A scenario: a cluster, the operations of its clients, the injected faults, and the guarantees
//! that must hold.
//!
//! Scenarios are written as TOML (`suite/*.toml` are examples with comments) and run unchanged on
//! every backend. A [`Scenario`] value is always valid: all its targets exist, its times are in
//! order, and its quorums intersect. An error in a file is reported in one line that names the
//! file, the line, and the allowed values.
//!
//! `file.rs` defines the file format with the default of each field. `validate.rs` converts a file
//! into a scenario. `write.rs` writes a scenario back as a file, so that the directory of a run can
//! be run again by itself.

mod directed;
mod error;
mod expect;
mod fault;
mod file;
mod problem;
mod random;
mod schedule;
mod script;
pub mod suite;
mod target;
mod validate;
mod write;

use std::path::Path;
use std::time::Duration;

use kv::config::{ClusterConfig, Timing};
use kv::engine::EngineKind;
use kv_core::{Fencing, SLOT_COUNT, SlotRange, slot_of};

pub use kv::units::{ByteSize, HumanDuration};

pub use directed::{DirectedStep, MessageKind, MessageMatcher, Numbers, StepKind};
pub use error::ScenarioError;
pub use expect::{Expectations, Expected, SEEDS_TO_SHOW_VIOLATION};
pub use fault::command::{AdminAction, Resharding, UnknownResharding};
pub use fault::disk::{BitFlipTarget, DiskFault, UnknownDiskFault};
pub use fault::{Fault, FaultKind, LinkConditions};
pub use problem::Problem;
pub use random::Random;
pub use schedule::{
    Count, Counted, End, ScheduledFault, Start, Trigger, UnknownTrigger, WriterEvent,
};
pub use script::{Function, Step};
pub use target::{Group, NoSuchTarget, TARGETS, Target, UnknownTarget};

/// A valid scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// Name in summaries and directories: the file's stem.
    pub id: String,
    /// Name on the command line: the name in the suite, or the path of the file.
    pub address: String,
    /// One-line description.
    pub title: String,
    /// Default seed.
    pub seed: Option<u64>,
    /// Limits for what each seed draws. If set, `faults` is still empty, and cluster and workload
    /// are not final.
    pub random: Option<Random>,
    /// Cluster to start.
    pub cluster: Cluster,
    /// Operations of the clients.
    pub workload: Workload,
    /// Faults to inject.
    pub faults: Vec<ScheduledFault>,
    /// Steps of a directed run. If there are any, there are no faults, and the clients do only what
    /// the steps say.
    pub steps: Vec<DirectedStep>,
    /// Expected verdicts.
    pub expect: Expectations,
}

/// Cluster that a scenario starts.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Shards, N, Q, E and the protocol.
    pub config: ClusterConfig,
    /// Storage engine of the nodes.
    pub engine: EngineKind,
    /// Sizes of log segments and checkpoints.
    pub storage: Storage,
    /// Number of nodes. Those that no shard needs are idle.
    pub nodes: u16,
    /// Session timeout of the coordination service.
    pub session_timeout: Duration,
    /// Whether the writer serves `lease` reads under its lease. If not, they are `quorum` reads.
    pub lease_reads: bool,
    /// Whether simulated nodes use the transport of production. Real nodes always do.
    pub grpc_links: bool,
    /// Whether each start of a node changes the sizes of its segments and checkpoints.
    pub vary_sizes: bool,
    /// Whether each start of a node changes its address.
    pub vary_addresses: bool,
}

impl Cluster {
    /// Number of shards if every idle node is used. Only an operator's request adds shards.
    #[must_use]
    pub fn shards_max(&self) -> u16 {
        let shards = self.config.shards;

        let members = usize::from(shards) * self.config.replication_factor;
        let sets = usize::from(self.nodes).saturating_sub(members) / self.config.replication_factor;
        u16::try_from(sets).map_or(u16::MAX, |sets| shards.saturating_add(sets))
    }
}

/// Sizes of log segments and checkpoints. The defaults are those of production. A short run never
/// reaches them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Storage {
    /// Segment size in bytes at which the next batch starts a new segment.
    pub segment_bytes: Option<u64>,
    /// Bytes of log after the last checkpoint at which the next checkpoint begins.
    pub checkpoint_bytes: Option<u64>,
    /// Bytes of log kept behind a checkpoint for members that lag.
    pub log_retain_bytes: Option<u64>,
}

/// Operations of the clients: random operations in closed loops, or a script.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    /// Number of sessions.
    pub clients: u32,
    /// Number of keys.
    pub keys: u32,
    /// Scripted operations in time order. Empty if the operations are random.
    pub script: Vec<Step>,
    /// Minimum size of each value in bytes.
    pub value_bytes: u64,
    /// Relative frequencies of the operations.
    pub mix: Mix,
    /// Relative frequencies of the read levels.
    pub levels: Levels,
    /// Time for which the clients send requests.
    pub duration: Duration,
    /// Maximum rate of each client.
    pub ops_per_second: f64,
    /// Time for which a client waits for a reply.
    pub deadline: Duration,
    /// Minimum number of acknowledged operations. A run with fewer fails.
    pub min_ok: u64,
    /// Time after the last fault within which a write to each shard must succeed.
    pub recovery_timeout: Duration,
    /// Maximum time that clients may wait for a write to a shard while enough of its members are
    /// healthy. It also applies during faults.
    pub availability_timeout: Duration,
}

/// Relative frequencies of the operations. They need not add up to 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mix {
    /// Reads.
    pub get: u32,
    /// Writes.
    pub set: u32,
    /// Deletes.
    pub delete: u32,
}

/// Relative frequencies of the read levels. They need not add up to 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Levels {
    /// Served by the writer under its lease.
    pub lease: u32,
    /// Served by the writer after Q members have confirmed it.
    pub quorum: u32,
    /// Served by the writer without a check.
    pub local: u32,
    /// Served by any member, with the session's token.
    pub replica: u32,
}

/// A key of random operations. Most are short. The others are what clients also use: capitals,
/// spaces, other alphabets, long names.
fn key(number: u32) -> String {
    match number % 8 {
        2 => format!("K{number}"),
        4 => format!("k {number}/%2F"),
        5 => format!("ключ-{number}"),
        7 => format!("k{number}-{}", "long".repeat(20)),
        _ => format!("k{number}"),
    }
}

/// The bytes that a client sends for a key of the history. A history has text only, so this is
/// where long keys get an end that is not UTF-8. Length and slot stay the same.
pub(crate) fn key_bytes(name: &str) -> Vec<u8> {
    let Some(start) = name.strip_suffix("longlong") else {
        return name.into();
    };
    let slot = slot_of(name.as_bytes());
    let with_end = |end: u32| [start.as_bytes(), b"\0\xff\n\x80", &end.to_le_bytes()].concat();
    let bytes = (0..=u32::MAX).map(with_end).find(|key| slot_of(key) == slot);
    bytes.expect("four bytes can give any checksum")
}

/// The number in a key.
pub(crate) fn key_number(key: &str) -> u32 {
    let digits = key.split(|letter: char| !letter.is_ascii_digit());
    let mut numbers = digits.filter_map(|digits| digits.parse().ok());
    numbers.next().unwrap_or(0)
}

/// Default of `availability_timeout`. It covers this sequence: the session of a failed writer ends,
/// one election fails, and a client waits for the old writer until its deadline. Half a second is
/// left for the successful election and for retries.
pub(crate) fn availability_timeout(session_timeout: Duration, deadline: Duration) -> Duration {
    session_timeout + Timing::default().election_timeout + deadline + Duration::from_millis(500)
}

impl Default for Workload {
    fn default() -> Self {
        let deadline = Duration::from_secs(2);
        Self {
            clients: 8,
            keys: 16,
            script: Vec::new(),
            mix: Mix { get: 50, set: 40, delete: 10 },
            levels: Levels { lease: 60, quorum: 10, local: 0, replica: 30 },
            duration: Duration::from_secs(30),
            value_bytes: 0,
            ops_per_second: 2.0,
            deadline,
            min_ok: 300,
            recovery_timeout: Duration::from_secs(20),
            availability_timeout: availability_timeout(Timing::default().session_timeout, deadline),
        }
    }
}

impl Scenario {
    /// Reads a scenario file.
    ///
    /// # Errors
    /// One line that names the file, the line, the invalid value and the allowed ones.
    pub fn load(path: &Path) -> Result<Self, ScenarioError> {
        let text = std::fs::read_to_string(path).map_err(|source| ScenarioError::Unreadable {
            path: path.to_owned(),
            source,
            known: suite::names(),
        })?;
        let id = path.file_stem().unwrap_or(path.as_os_str());
        Self::parse(&id.to_string_lossy(), &path.display().to_string(), &text)
    }

    /// Reads a scenario from the text of a file. Error messages refer to the file as `file`.
    ///
    /// # Errors
    /// As [`Scenario::load`].
    pub fn parse(id: &str, file: &str, text: &str) -> Result<Self, ScenarioError> {
        validate::parse(id, file, text)
    }

    /// Converts the scenario to the text of a file. Reading that text gives an equal scenario.
    #[must_use]
    pub fn to_toml(&self) -> String {
        write::write(self)
    }

    /// The protocols under which the scenario can run. Only the fenced one changes members and
    /// slots.
    #[must_use]
    pub fn protocols(&self) -> &'static [Fencing] {
        if self.has_operator() { &[Fencing::Epoch] } else { &[Fencing::Epoch, Fencing::None] }
    }

    /// The protocol that the file names, and any other for which it states expectations.
    #[must_use]
    pub fn stated_protocols(&self) -> Vec<Fencing> {
        let stated = [(Fencing::Epoch, &self.expect.epoch), (Fencing::None, &self.expect.none)];
        let others =
            stated.into_iter().filter(|(it, named)| *it != self.fencing() && !named.is_empty());
        std::iter::once(self.fencing()).chain(others.map(|(fencing, _)| fencing)).collect()
    }

    /// The same scenario with another fencing mode.
    #[must_use]
    pub fn under(&self, fencing: Fencing) -> Self {
        let mut scenario = self.clone();
        scenario.cluster.config.fencing = fencing;
        scenario
    }

    /// Fencing mode.
    #[must_use]
    pub fn fencing(&self) -> Fencing {
        self.cluster.config.fencing
    }

    /// Ids of the shards.
    pub fn shards(&self) -> impl Iterator<Item = u32> + use<> {
        (0..self.cluster.config.shards).map(u32::from)
    }

    /// Shard that owns a key in the initial assignment.
    #[must_use]
    pub fn shard_of(&self, key: &str) -> u32 {
        let slot = slot_of(key.as_bytes());
        let ranges = SlotRange::partition(self.cluster.config.shards).unwrap_or_default();
        let mut owners = (0..).zip(&ranges);
        let owner = owners.find(|(_, range)| range.contains(slot));
        owner.expect("a partition covers every slot").0
    }

    /// Keys that the clients use.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        let script = &self.workload.script;
        let is_plain = |number: u32| {
            let key = format!("k{number}");
            script.iter().any(|step| step.key == key)
        };
        let numbers = 0..self.workload.keys;
        let keys =
            numbers.map(|number| if is_plain(number) { format!("k{number}") } else { key(number) });
        keys.collect()
    }

    /// Whether an operator takes part, so that members and slots may change.
    #[must_use]
    pub fn has_operator(&self) -> bool {
        self.faults.iter().any(|scheduled| scheduled.fault.kind().needs_fencing())
    }

    /// One key per shard that no client uses, for the probe writes after the last fault.
    #[must_use]
    pub fn probe_keys(&self) -> Vec<String> {
        let key_of = |shard: u32| {
            let mut candidates = (0..).map(|number| format!("probe{number}"));
            let key = candidates.find(|key| self.shard_of(key) == shard);
            key.expect("some key hashes into every range")
        };
        self.shards().map(key_of).collect()
    }
}

const _: () = assert!(SLOT_COUNT <= 1024, "a key for every slot is found among few candidates");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_key_is_not_text_and_keeps_its_slot() {
        let (name, bytes) = (key(7), key_bytes(&key(7)));
        assert_eq!(slot_of(&bytes), slot_of(name.as_bytes()));
        assert!(String::from_utf8(bytes).is_err());
    }

    #[test]
    fn every_shard_has_a_probe_key_that_no_client_uses() {
        for shards in [1, 2, 5] {
            let text = format!("name = \"x\"\n[cluster]\nshards = {shards}\n");
            let scenario = Scenario::parse("x", "x.toml", &text).unwrap();
            let probes = scenario.probe_keys();
            let owners: Vec<u32> = probes.iter().map(|key| scenario.shard_of(key)).collect();
            assert_eq!(owners, scenario.shards().collect::<Vec<_>>());
            assert!(scenario.keys().iter().all(|key| !probes.contains(key)));
        }
    }
}
