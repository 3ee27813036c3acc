//! Config of a node and its cluster, validated on construction.

use std::time::Duration;

use kv_core::placement::{PlacementMode, Setting};
use kv_core::{Fencing, NodeId, QuorumError, SLOT_COUNT, election_quorum};

use crate::engine::EngineKind;
use crate::fs::DiskSpace;
use crate::{store, wal};

/// Config that all nodes of a cluster share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Number of shards in the first assignment, which waits until there are enough nodes for all
    /// of them.
    pub shards: u16,
    /// N: nodes in a shard, the writer included.
    pub replication_factor: usize,
    /// Q: nodes, the writer included, that must commit a write before it is acknowledged.
    pub write_quorum: usize,
    /// E: replicas that must be sealed before one is promoted; at least N − Q + 1.
    pub election_quorum: usize,
    pub fencing: Fencing,
    /// Who changes the placement after the first assignment.
    pub placement: PlacementMode,
    /// Time after which the automatic placement replaces a missing member.
    pub replace_after: Duration,
    /// The settings that the operator set explicitly. The node refuses to join a cluster that has
    /// never had these values.
    pub stated: Vec<Setting>,
}

/// Default time after which the automatic placement replaces a missing member.
pub const REPLACE_AFTER: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("shards is {0}; allowed: 1 to {SLOT_COUNT}")]
    Shards(u16),
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

impl ClusterConfig {
    /// Validates the numbers. `election_quorum` defaults to N − Q + 1.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the value out of range and the allowed range.
    pub fn new(
        shards: u16,
        replication_factor: usize,
        write_quorum: usize,
        explicit_election_quorum: Option<usize>,
        fencing: Fencing,
    ) -> Result<Self, ConfigError> {
        if shards == 0 || shards > SLOT_COUNT {
            return Err(ConfigError::Shards(shards));
        }

        let election_quorum =
            election_quorum(replication_factor, write_quorum, explicit_election_quorum)?;
        Ok(Self {
            shards,
            replication_factor,
            write_quorum,
            election_quorum,
            fencing,
            placement: PlacementMode::default(),
            replace_after: REPLACE_AFTER,
            stated: Vec::new(),
        })
    }

    /// Returns the default write quorum: a majority of N.
    #[must_use]
    pub fn majority(replication_factor: usize) -> usize {
        replication_factor / 2 + 1
    }
}

/// Timeouts and intervals. The coordination service applies `session_timeout`, the node all others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time after which the coordination service expires a silent session. It determines how fast a
    /// dead writer is detected. Default: 1 s.
    pub session_timeout: Duration,
    /// Maximum drift between two clocks, in parts per million. The lease is shortened accordingly
    /// (R16). Default: 10,000.
    pub clock_drift_ppm_max: u32,
    /// Whether the writer serves `lease` reads under its lease (R16). If not, they are `quorum`
    /// reads.
    pub lease_reads: bool,
    /// Interval of a writer's heartbeats, which are empty `Prepare`s (R7). It is longer while the
    /// shard is at rest. Default: 75 ms.
    pub heartbeat_interval: Duration,
    /// How long a write may wait for Q voters before the writer rolls it back (R9). Keep it shorter
    /// than the clients' timeout. A writer whose commits keep taking about this long counts as slow
    /// (R36). Default: 500 ms.
    pub commit_timeout: Duration,
    /// How long a writer may be without Q voters before it steps down (R17). Default: 1 s.
    pub quorum_timeout: Duration,
    /// How long an election may take to reach E voters before the elector releases the lock (R12).
    /// Default: 750 ms.
    pub election_timeout: Duration,
    /// Interval at which an unanswered seal is resent. Default: 50 ms.
    pub seal_interval: Duration,
    /// Mean delay before an election is retried, with jitter. Default: 75 ms.
    pub election_backoff: Duration,
    /// How long slots may stay frozen before their migration is aborted (R29). Default: 1 s.
    pub freeze_timeout: Duration,
    /// How long a member retains its log after the last request of a node that is fetching a
    /// snapshot or slots. Default: 30 s.
    pub transfer_timeout: Duration,
}

/// Default session timeout.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

impl Timing {
    /// Derives the other timeouts from the session timeout.
    ///
    /// Those that wait for a sync have a minimum, since a disk is no faster with a short session.
    /// None grows beyond its value at 4 s, since clients wait no longer with a long one.
    #[must_use]
    pub fn for_session_timeout(session_timeout: Duration) -> Self {
        let ms = Duration::from_millis;
        let base = session_timeout.clamp(ms(200), ms(4000));
        Self {
            session_timeout,
            clock_drift_ppm_max: 10_000,
            lease_reads: true,
            heartbeat_interval: base * 3 / 40,
            commit_timeout: (base / 4).max(ms(500)),
            quorum_timeout: (base * 3 / 4).max(ms(1000)),
            election_timeout: (base * 3 / 8).max(ms(750)),
            seal_interval: base / 20,
            election_backoff: base * 3 / 40,
            freeze_timeout: (base / 2).max(ms(1000)),
            transfer_timeout: ms(30_000),
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::for_session_timeout(SESSION_TIMEOUT)
    }
}

/// Default N of a cluster of several processes.
pub const REPLICATION_FACTOR: usize = 3;

/// Default amount of log retained for lagging members, in bytes.
pub const LOG_RETAIN_BYTES: u64 = 64 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Id of the node. It is unique in the cluster and bound to the data directory.
    pub id: NodeId,
    /// Address on which the node serves gRPC, `HOST:PORT`.
    pub listen: String,
    /// Address at which others reach the node, usually the same.
    pub advertise: String,
    /// Label of the nodes that may fail together with this one. Default: the host of `advertise`.
    pub failure_domain: Option<String>,
    pub cluster: ClusterConfig,
    pub timing: Timing,
    pub wal: wal::WalConfig,
    /// Bytes of log retained for lagging members, beyond what the node's own engine needs.
    pub log_retain_bytes: u64,
    pub engine: EngineKind,
    pub store: store::StoreConfig,
    /// Whether a client may stop the node with the `Kill` call.
    pub allow_kill: bool,
    /// Maximum rate at which a migration copies data to this node, in bytes per second.
    pub migration_bytes_per_second: u64,
}

/// Default rate of a migration in bytes per second.
pub const MIGRATION_BYTES_PER_SECOND: u64 = 64 * 1024 * 1024;

/// A segment, a checkpoint and the spare log each take at most about this fraction (1/32) of a
/// small disk.
const DISK_PARTS: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 1024 * 1024;

/// The failure domain of a node without a label: the host of its address.
pub(crate) fn default_domain(address: &str) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).to_lowercase();
    match host.as_str() {
        "localhost" | "[::1]" => "127.0.0.1".to_owned(),
        _ => host,
    }
}

impl NodeConfig {
    /// The failure domain in effect.
    pub(crate) fn domain(&self) -> String {
        self.failure_domain.clone().unwrap_or_else(|| default_domain(&self.advertise))
    }

    /// Scales down the log and checkpoint sizes to fit a small disk.
    #[must_use]
    pub fn fitting(mut self, disk: Option<DiskSpace>) -> Self {
        let part = disk.map_or(u64::MAX, |disk| disk.total / DISK_PARTS);
        let segment = part.max(SEGMENT_BYTES_MIN);

        self.wal.segment_bytes = self.wal.segment_bytes.min(segment);
        self.wal.preallocate_bytes = self.wal.preallocate_bytes.min(segment / 8);
        self.store.checkpoint_bytes = self.store.checkpoint_bytes.min(segment);
        self.log_retain_bytes = self.log_retain_bytes.min(part.saturating_mul(4));
        self
    }
}
