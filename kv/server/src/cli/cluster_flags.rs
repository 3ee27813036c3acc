//! Flags for the parameters of a cluster's shards, which several commands share.

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

/// Parameters of every shard.
#[derive(Clone, Debug, Args)]
pub(super) struct ClusterFlags {
    /// Set N, the number of members per shard, including the writer [default: 3, or 1 for a
    /// standalone node].
    #[arg(long, value_name = "NUMBER")]
    pub(super) replication_factor: Option<usize>,
    /// Set Q, the number of members that must store a write before it is acknowledged [default: a
    /// majority].
    #[arg(long, value_name = "NUMBER")]
    pub(super) write_quorum: Option<usize>,
    /// Choose the replication protocol [default: epoch].
    #[arg(long, value_enum)]
    pub(super) fencing: Option<Fencing>,
}

/// Protocol of a shard, on the command line and in the config.
#[derive(Clone, Copy, Debug, ValueEnum, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fencing {
    /// Fenced: a new writer first ensures that the old one can no longer acknowledge writes
    Epoch,
    /// Unfenced: the old writer serves until it notices its successor, which can lose writes
    None,
}

impl From<Fencing> for kv_core::Fencing {
    fn from(fencing: Fencing) -> Self {
        match fencing {
            Fencing::Epoch => Self::Epoch,
            Fencing::None => Self::None,
        }
    }
}
