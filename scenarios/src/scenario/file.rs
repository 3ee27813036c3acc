//! The file format: every field with its default and meaning.
//!
//! These types only hold the values and their positions in the text. `validate.rs` converts them to
//! a [`Scenario`](super::Scenario).

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use toml::Spanned;

use super::ByteSize;
use super::HumanDuration;
use super::fault::file::FaultFields;

/// Contents of a scenario file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// One-line description.
    pub(super) name: Spanned<String>,
    /// Default seed. A file that reproduces one run has it.
    pub(super) seed: Option<u64>,
    /// Replaces `fault`: each seed draws its own faults, cluster and workload.
    pub(super) random: Option<Spanned<Random>>,
    pub(super) cluster: Option<Spanned<Cluster>>,
    pub(super) workload: Option<Spanned<Workload>>,
    #[serde(default)]
    pub(super) fault: Vec<Spanned<FaultFields>>,
    /// Replaces `fault` and the operations: steps of a directed run.
    #[serde(default)]
    pub(super) step: Vec<Spanned<DirectedStep>>,
    #[serde(default)]
    pub(super) expect: Expect,
}

/// `random = {…}`: limits for what each seed draws.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Random {
    /// Maximum number of faults.
    pub(super) faults: u32,
    /// Time without faults at the end of the workload.
    pub(super) quiet_period: HumanDuration,
}

/// `[cluster]`: cluster to start.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cluster {
    /// Default 2.
    pub(super) shards: Option<Spanned<u16>>,
    /// N; default 3.
    pub(super) replication_factor: Option<Spanned<usize>>,
    /// Q; default a majority of N.
    pub(super) write_quorum: Option<Spanned<usize>>,
    /// E; default N − Q + 1.
    pub(super) election_quorum: Option<Spanned<usize>>,
    /// Default epoch; `--fencing` overrides it.
    pub(super) fencing: Option<Fencing>,
    /// Default memory; or redb, sled, rocksdb.
    pub(super) engine: Option<Spanned<String>>,
    /// Segment size of the log; default as in production, which no short run fills.
    pub(super) segment_bytes: Option<Spanned<ByteSize>>,
    /// Bytes of log between two checkpoints; default as in production, which no short run writes.
    pub(super) checkpoint_bytes: Option<Spanned<ByteSize>>,
    /// Bytes of log kept behind a checkpoint for members that lag; default as in production.
    pub(super) log_retain_bytes: Option<Spanned<ByteSize>>,
    /// Default shards × N; further nodes are idle.
    pub(super) nodes: Option<Spanned<u16>>,
    /// Session timeout of the coordination service; default 4 s.
    pub(super) session_timeout: Option<Spanned<HumanDuration>>,
    /// Whether the writer serves `lease` reads under its lease; default true. If not, they are
    /// `quorum` reads.
    pub(super) lease_reads: Option<bool>,
    /// Whether simulated nodes use the transport of production; default false.
    pub(super) grpc_links: Option<bool>,
    /// Whether each start of a node changes the sizes of its segments and checkpoints; default
    /// false.
    pub(super) vary_sizes: Option<bool>,
    /// Whether each start of a node changes its address; default false.
    pub(super) vary_addresses: Option<bool>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fencing {
    Epoch,
    None,
}

/// `[workload]`: operations of the clients.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Workload {
    /// Number of sessions; default 8.
    pub(super) clients: Option<Spanned<u32>>,
    /// Number of keys; default 16.
    pub(super) keys: Option<Spanned<u32>>,
    /// Operations with their times and clients; default random operations.
    pub(super) script: Option<Spanned<Vec<Step>>>,
    /// Minimum size of each value; by default, most have a few bytes.
    pub(super) value_bytes: Option<Spanned<ByteSize>>,
    /// Relative frequencies of the operations; default get 50, set 40, delete 10.
    pub(super) mix: Option<Spanned<Mix>>,
    /// Relative frequencies of the read levels; default lease 60, quorum 10, local 0, replica 30.
    pub(super) levels: Option<Spanned<Levels>>,
    /// Time for which the clients send requests; default 30 s.
    pub(super) duration: Option<Spanned<HumanDuration>>,
    /// Maximum rate of each client, which pauses between its operations; default 2.
    pub(super) ops_per_second: Option<Spanned<f64>>,
    /// Time for which a client waits for a reply; default 2 s.
    pub(super) deadline: Option<Spanned<HumanDuration>>,
    /// Minimum number of acknowledged operations. A run with fewer fails. Default: five eighths of
    /// what the clients can do, at most 300, and 0 for a script.
    pub(super) min_ok: Option<Spanned<u64>>,
    /// Time after the last fault within which a write to each shard must succeed; default 20 s.
    pub(super) recovery_timeout: Option<Spanned<HumanDuration>>,
    /// Maximum time that clients may wait for a write while enough members are healthy; default
    /// session_timeout + deadline + 2 s.
    pub(super) availability_timeout: Option<Spanned<HumanDuration>>,
}

/// One operation of a script: `get`, `set` or `delete` of a key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    pub(super) at: Spanned<HumanDuration>,
    pub(super) client: Spanned<u32>,
    pub(super) get: Option<Spanned<String>>,
    pub(super) set: Option<Spanned<String>>,
    pub(super) delete: Option<Spanned<String>>,
    /// Read level; default lease.
    pub(super) level: Option<Spanned<String>>,
}

/// `[[step]]`: one step of a directed run. Nodes are named `n1`, `n2`, and so on.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DirectedStep {
    /// Type of the message to deliver. Needs `from`, `to` and `epoch`; further numbers are
    /// optional.
    pub(super) deliver: Option<Spanned<String>>,
    pub(super) from: Option<Spanned<String>>,
    pub(super) to: Option<Spanned<String>>,
    pub(super) epoch: Option<Spanned<u64>>,
    pub(super) after: Option<u64>,
    pub(super) upto: Option<u64>,
    pub(super) committed: Option<u64>,
    pub(super) round: Option<u64>,
    pub(super) write: Option<Spanned<String>>,
    pub(super) read: Option<Spanned<String>>,
    /// Read level; default lease.
    pub(super) level: Option<Spanned<String>>,
    pub(super) sync: Option<Spanned<String>>,
    /// Needs `seen_by`. Takes `early` if the lease is still valid.
    pub(super) lose_session: Option<Spanned<String>>,
    pub(super) seen_by: Option<Spanned<String>>,
    #[serde(default)]
    pub(super) early: bool,
    pub(super) expire: Option<Spanned<String>>,
    pub(super) refresh_record: Option<Spanned<String>>,
    pub(super) crash: Option<Spanned<String>>,
    pub(super) rollback: Option<Spanned<String>>,
    pub(super) set: Option<Spanned<String>>,
    pub(super) release: Option<Spanned<String>>,
    pub(super) retry: Option<Spanned<String>>,
    pub(super) stop_waiting: Option<Spanned<String>>,
    /// Whether the node's disk completes no sync before a `sync` step.
    #[serde(default)]
    pub(super) hold_syncs: bool,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Mix {
    pub(super) get: u32,
    pub(super) set: u32,
    pub(super) delete: u32,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Levels {
    pub(super) lease: u32,
    pub(super) quorum: u32,
    pub(super) local: u32,
    pub(super) replica: u32,
}

/// Guarantees and their expected verdicts, as in the file.
pub(super) type Named = BTreeMap<Spanned<String>, Spanned<String>>;

/// `[expect]` and `[expect.epoch]` apply to `epoch`, `[expect.none]` to `none`.
#[derive(Default)]
pub(super) struct Expect {
    pub(super) unsaid: Named,
    pub(super) epoch: Named,
    pub(super) none: Named,
}

impl<'de> Deserialize<'de> for Expect {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Tables;

        impl<'de> Visitor<'de> for Tables {
            type Value = Expect;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table such as [expect] with lines such as linearizable = \"holds\"")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Expect, M::Error> {
                let mut expect = Expect::default();
                while let Some(name) = map.next_key::<Spanned<String>>()? {
                    match name.get_ref().as_str() {
                        "none" => expect.none = map.next_value()?,
                        "epoch" => expect.epoch = map.next_value()?,
                        _ => drop(expect.unsaid.insert(name, map.next_value()?)),
                    }
                }
                Ok(expect)
            }
        }

        deserializer.deserialize_map(Tables)
    }
}
