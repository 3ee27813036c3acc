//! Errors of clients and nodes.
//!
//! The checker relies on the difference between `fail` and `info`. When in doubt, the outcome is
//! [`Outcome::Info`].

use kv_core::placement::Setting;
use kv_core::{Fencing, NodeId, Refusal, ShardId, Slot};

use crate::coordination::CoordinationError;
use crate::credentials::{CLUSTER_HEADER, cluster_name, parse_cluster};
use crate::data_dir::DataDirError;
use crate::request::{Reply, ReplyKind};
use crate::store::StoreError;
use crate::wal::WalError;
use crate::wire::WireError;

/// Outcome of an operation, as its client sees it. A read without a reply ends as `Fail`, because
/// it has no effect.
pub type Outcome<T> = kv_core::Outcome<T, ClientError, Indeterminate>;

/// Converts a node's outcome to the client's.
pub fn client_outcome(outcome: kv_core::Outcome<Reply>) -> Outcome<Reply> {
    match outcome {
        kv_core::Outcome::Ok(reply) if reply.kind == ReplyKind::Mismatch => {
            Outcome::Fail(ClientError::Mismatch(Box::new(reply)))
        }
        kv_core::Outcome::Ok(result) => Outcome::Ok(result),
        kv_core::Outcome::Fail(refusal) => Outcome::Fail(refusal.into()),
        kv_core::Outcome::Info(()) => Outcome::Info(Indeterminate::Undecided),
    }
}

/// Converts the outcome of a forwarded request to a node's own. The caller tries again after any
/// failure that a node has no word for.
pub(crate) fn node_outcome(outcome: Outcome<Reply>) -> kv_core::Outcome<Reply> {
    match outcome {
        Outcome::Ok(reply) => kv_core::Outcome::Ok(reply),
        Outcome::Fail(ClientError::Mismatch(reply)) => kv_core::Outcome::Ok(*reply),
        Outcome::Fail(ClientError::Refused(refusal)) => kv_core::Outcome::Fail(refusal),
        Outcome::Fail(_) => kv_core::Outcome::Fail(Refusal::NotWriter(None)),
        Outcome::Info(_) => kv_core::Outcome::Info(()),
    }
}

/// Returns the name of the reason for `fail` or `info`.
#[must_use]
pub fn reason<T>(outcome: &Outcome<T>) -> Option<&'static str> {
    match outcome {
        Outcome::Ok(_) => None,
        Outcome::Fail(error) => Some(error.name()),
        Outcome::Info(reason) => Some(reason.name()),
    }
}

/// Reason why an operation definitely did not happen.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// The condition of a write does not hold. The reply's `etag` is the current version.
    #[error("the condition does not hold: {}", match .0.etag {
        Some(etag) => format!("the key has the version {etag}"),
        None => "the key does not exist".to_owned(),
    })]
    Mismatch(Box<Reply>),
    /// A node refused the request, and no other one served it before the deadline.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The request exceeds the limits; it was not sent.
    #[error(transparent)]
    Limits(#[from] WireError),
    /// No node could be reached, or none answered a read in time.
    #[error("no node answers; tried: {}", tried.join(", "))]
    Unreachable {
        /// The addresses that were tried.
        tried: Vec<String>,
    },
    /// A node answered, but the nodes that it named cannot be reached.
    #[error(
        "{answered} answers, but it redirects clients to {}, which cannot be reached from here; \
         if it is not down, start the nodes with an address that clients can reach (--advertise \
         HOST:PORT)",
        tried.join(", ")
    )]
    Unresolved {
        /// The node that answered.
        answered: String,
        /// The addresses that it named.
        tried: Vec<String>,
    },
    /// The node at an address belongs to another cluster than this client, or to none yet.
    #[error("{address} is not in the expected cluster: {mismatch}; check the addresses")]
    OtherCluster {
        /// The address.
        address: String,
        /// The two clusters.
        mismatch: OtherCluster,
    },
    /// The addresses that the client was given lead to different clusters.
    #[error("{0} and {1} belong to different clusters; name only the nodes of one cluster")]
    SeveralClusters(String, String),
    /// The cluster has no shard yet.
    #[error("{up} of {needed} nodes {} up; a shard needs {needed} to be created", if *up == 1 { "is" } else { "are" })]
    TooFewNodes {
        /// The nodes that are up.
        up: usize,
        /// The nodes that the first shards need.
        needed: usize,
    },
    /// The node was reached, but the TLS handshake failed: one side does not trust the other or
    /// does not use TLS.
    #[error("TLS handshake with {address} failed: {why}")]
    TlsFailed {
        /// Address of the node.
        address: String,
        /// Error of TLS.
        why: String,
    },
    /// No node knew of a writer for the slot before the deadline.
    #[error("slot {slot} has no reachable writer; try again in a few seconds")]
    NoWriter {
        /// The slot of the key.
        slot: Slot,
    },
    /// The replica that was chosen is not in the cluster.
    #[error("there is no node {0} in the cluster")]
    NoSuchNode(NodeId),
    /// The nodes redirected the client too often.
    #[error(
        "the nodes disagree about which of them serves slot {slot}; try again in a few seconds"
    )]
    RedirectLoop {
        /// The slot of the key.
        slot: Slot,
    },
    /// The token would be sent in plain text.
    #[error(
        "the token was not sent to {address}: it would be readable on the network; use TLS (--tls-ca FILE), or a loopback address"
    )]
    PlainToken {
        /// The address of the node.
        address: String,
    },
    /// The node refused the request as invalid or unauthorized.
    #[error("the node refused the request: {}", .0.message())]
    Rejected(tonic::Status),
}

impl ClientError {
    /// Returns a short, stable name for histories and tools.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Mismatch(_) => "mismatch",
            Self::Refused(refusal) => refusal.name(),
            Self::Limits(_) => "limits",
            Self::Unreachable { .. } => "unreachable",
            Self::Unresolved { .. } => "unresolved",
            Self::OtherCluster { .. } | Self::SeveralClusters(..) => "other-cluster",
            Self::TooFewNodes { .. } => "too-few-nodes",
            Self::TlsFailed { .. } => "untrusted",
            Self::NoWriter { .. } => "no-writer",
            Self::NoSuchNode(_) => "no-such-node",
            Self::RedirectLoop { .. } => "misrouted",
            Self::PlainToken { .. } => "plain-token",
            Self::Rejected(_) => "rejected",
        }
    }
}

/// A request is meant for another cluster than that of its node. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node {}, but the caller belongs to cluster {}", match .node {
    Some(cluster) => format!("belongs to cluster {}", cluster_name(*cluster)),
    None => "has not joined a cluster yet".to_owned(),
}, cluster_name(*.caller))]
pub struct OtherCluster {
    /// The cluster of the node, if it has joined one.
    pub node: Option<u64>,
    /// The cluster that the caller has named.
    pub caller: u64,
}

impl OtherCluster {
    /// Checks the cluster that a caller has named, if any, against that of a node.
    ///
    /// # Errors
    /// Also if the node has none yet: it may join another cluster before it handles the request.
    pub fn check(node: Option<u64>, caller: Option<u64>) -> Result<(), Self> {
        match caller {
            Some(caller) if node != Some(caller) => Err(Self { node, caller }),
            _ => Ok(()),
        }
    }

    /// Recognizes the status with which a node has refused a caller.
    pub(crate) fn of_status(status: &tonic::Status, caller: u64) -> Option<Self> {
        let node = parse_cluster(status.metadata().get(CLUSTER_HEADER)?.as_bytes());
        (status.code() == tonic::Code::FailedPrecondition).then_some(Self { node, caller })
    }
}

impl From<OtherCluster> for tonic::Status {
    fn from(mismatch: OtherCluster) -> Self {
        let mut status = Self::failed_precondition(mismatch.to_string());
        let name = mismatch.node.map_or("none".to_owned(), cluster_name);
        status.metadata_mut().insert(CLUSTER_HEADER, name.parse().expect("the name is ASCII"));
        status
    }
}

/// Reason why the outcome of a write is indeterminate.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Indeterminate {
    /// No reply arrived before the deadline.
    #[error("no answer from {address} in time; the write may have happened, or may still happen")]
    Unanswered {
        /// Address that the write was sent to.
        address: String,
    },
    /// The connection broke, or the reply was invalid, after the write was sent.
    #[error("lost the connection to {address} after sending ({}); the write may have happened", status.message())]
    Broken {
        /// Address that the write was sent to.
        address: String,
        /// Status of the connection.
        status: tonic::Status,
    },
    /// The writer itself does not know the outcome yet.
    #[error("the writer does not know yet whether the write happened")]
    Undecided,
}

impl Indeterminate {
    /// Returns a short, stable name for histories and tools.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Unanswered { .. } => "unanswered",
            Self::Broken { .. } => "broken",
            Self::Undecided => "undecided",
        }
    }
}

/// Why a server failed to start or stopped serving.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The address to listen on does not belong to this machine.
    #[error(
        "cannot listen on {listen}: it is not a HOST:PORT of this machine, such as 127.0.0.1:7001"
    )]
    Address {
        /// The address.
        listen: String,
    },
    /// Another process listens on the port.
    #[error(
        "cannot listen on {listen}: the port is in use; stop the process that uses it, or choose \
         another port"
    )]
    InUse {
        /// The address.
        listen: String,
    },
    /// The operating system refused to listen.
    #[error("cannot listen on {listen}: {source}")]
    Listen {
        /// The address.
        listen: String,
        /// Error of the operating system.
        source: std::io::Error,
    },
    /// The server failed while it was serving.
    #[error("the server on {listen} stopped: {source}")]
    Broken {
        /// The address.
        listen: String,
        /// Error of the connection.
        source: tonic::transport::Error,
    },
}

impl ServerError {
    /// Converts an error from listening on an address.
    #[must_use]
    pub fn from_io(listen: &str, source: std::io::Error) -> Self {
        let listen = listen.to_owned();
        match source.kind() {
            std::io::ErrorKind::AddrInUse => Self::InUse { listen },
            std::io::ErrorKind::AddrNotAvailable => Self::Address { listen },
            kind => Self::Listen { listen, source: kind.into() },
        }
    }
}

/// A conflict between a node and its cluster that prevents the node from serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// R34: the coordination service has older records than a node has seen.
    #[error(
        "the records in the coordination service went back in time: one is missing, or a node has seen newer ones; stop all nodes, and restore the \
         records from their directories (`kv admin restore-records --help`)"
    )]
    WentBack,
    /// The record of the cluster's id is gone, and this node cannot tell the id.
    #[error(
        "the coordination service has shards, but not the id of their cluster; start a node that has run in that cluster, \
         which puts the id back, or restore the records (`kv admin restore-records --help`)"
    )]
    NoClusterId,
    /// The directory has data that the restored records do not account for.
    #[error(
        "the cluster's records were restored without this directory, which may have data that no other node has; to use that \
         data, stop all nodes and run `kv admin restore-records` again with it; otherwise keep it, and start the node with a new one"
    )]
    NotRestored,
    /// The directory has data that its description did not show.
    #[error(
        "the cluster's records were restored from an outdated description of this directory; stop all nodes, describe their \
         directories again, and repeat `kv admin restore-records`"
    )]
    OutdatedDescription,
    /// The directory belongs to another shard than the node.
    #[error(
        "the data directory belongs to shard {dir}, but the node is a member of shard {member}; \
         start it with the directory that it used in {member}, or with an empty one"
    )]
    OtherShard {
        /// Shard of the directory.
        dir: ShardId,
        /// Shard whose record names the node.
        member: ShardId,
    },
    /// The node runs the other protocol.
    #[error(
        "the cluster has fencing = \"{name}\", which cannot change, and this node has the other value; set cluster.fencing \
         (--fencing) to \"{name}\"", name = .0.name()
    )]
    Fencing(Fencing),
    /// The config states a value that the cluster has never had.
    #[error(
        "cluster.{} is {stated} in this node's config, but {cluster} in the cluster; correct or remove the setting, which only \
         applies to a new cluster; `kv admin` changes an existing one", stated.name()
    )]
    Setting {
        /// The value in the config.
        stated: Setting,
        /// The value in the cluster.
        cluster: Setting,
    },
}

/// Reason why a node does not start, or why it stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log is damaged, or its disk failed.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The server cannot serve.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// A client stopped it with the `Kill` call.
    #[error("a client stopped the node")]
    Killed,
    /// The node was shut down.
    #[error("the node has shut down")]
    Left,
    /// Another running process is registered under the same id.
    #[error("another running node has the id {}; stop it, or give this node a different id", .0.0)]
    IdTaken(NodeId),
    /// The data directory belongs to another cluster.
    #[error(
        "the data directory belongs to cluster {dir:016x}, and the coordination service to {service:016x}; check the address of \
         the service; if it has lost its data, stop all nodes and see `kv admin restore-records --help`"
    )]
    OtherCluster {
        /// Cluster of the data directory.
        dir: u64,
        /// Cluster of the coordination service.
        service: u64,
    },
    /// The node's config or data conflicts with its cluster.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// The cluster id cannot be written to the data directory.
    #[error(
        "the data directory cannot be written; check that the disk has free space and is not \
         read-only"
    )]
    NoDir,
    /// An operator has accepted a loss of data without this disk.
    #[error(
        "the data on this disk was given up when an operator accepted a loss; restart the node, \
         which then moves the data aside and copies the current data from the other members"
    )]
    Abandoned,
    /// The coordination service refuses the node, or holds data that the node cannot read.
    #[error(transparent)]
    Coordination(CoordinationError),
    /// The log task ended before the node did.
    #[error("the log task has stopped; all synced data is intact; restart the node")]
    LogTaskEnded,
    /// A task of the node panicked.
    #[error("a task of the node panicked; see the message above")]
    Panicked,
}
