//! Flags for the parameters of a cluster's shards, which several commands share.

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

/// Parameters of every shard.
#[derive(Clone, Debug, Args)]
pub(super) struct ClusterFlags {
    /// Set N, the number of members of a shard, the writer included [default: 3; 1 for a node that
    /// runs alone].
    #[arg(long, value_name = "NUMBER")]
    pub(super) replication_factor: Option<usize>,
    /// Set Q, the number of members that must have a write before it is acknowledged [default: a
    /// majority].
    #[arg(long, value_name = "NUMBER")]
    pub(super) write_quorum: Option<usize>,
    /// Run this protocol in the shards [default: epoch].
    #[arg(long, value_enum)]
    pub(super) fencing: Option<Fencing>,
}

/// Protocol of a shard, on the command line and in the config.
#[derive(Clone, Copy, Debug, ValueEnum, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fencing {
    /// A new writer first ensures that the old one can no longer acknowledge writes
    Epoch,
    /// The unfenced protocol: the old writer serves until it notices its successor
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
