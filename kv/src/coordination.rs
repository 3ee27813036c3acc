//! Interface to the coordination service: a small tree of versioned znodes, and sessions that can
//! expire.
//!
//! The interface follows ZooKeeper (Hunt et al., "ZooKeeper: Wait-free coordination for
//! Internet-scale systems", ATC 2010), reduced to what the store needs.
//!
//! ```text
//! registry.rs (lease.rs, lock.rs, records.rs)   what the store keeps there
//! snapshot.rs                                   all of it at once, for the placement
//! ───────────────────────── Coordination, Session ─────────────────────────
//! embedded.rs        the simulated service      ZooKeeper, etcd (kv_server)
//!        └───── tree.rs ─────┘
//! ```
//!
//! `tree.rs` is the service itself as a pure state machine. `kv_conformance` tests the contract for
//! every implementation.
//!
//! A path consists of names joined by slashes, without a leading or trailing one: `shards/3`.

pub mod embedded;
pub mod kind;
pub mod lease;
pub mod lock;
pub mod records;
pub mod registry;
pub mod snapshot;
pub mod tree;

use std::time::Duration;

use async_trait::async_trait;
use kv_core::SessionId;

#[async_trait]
pub trait Coordination: Send + Sync {
    async fn connect(&self) -> Result<Box<dyn Session>, CoordinationError>;
}

/// A session with the coordination service. If it is dropped without `close`, it ends after its
/// timeout.
///
/// Contract, asserted for every implementation by `kv_conformance::coordination::check`:
/// 1. a session id is never used twice; the session's ephemeral znodes are removed when it is
///    closed, or has not been heard from for its timeout;
/// 2. `multi` is atomic: all of its changes happen or none; a failed version or existence check is
///    `Conflict`;
/// 3. within a session, a later call never returns older data than an earlier one;
/// 4. `read` and `children` set a one-shot watch in the same step: a later change causes one
///    [`SessionEvent::Changed`] for that path;
/// 5. after `Expired` every further call fails with `Expired`;
/// 6. a call that is not answered in time fails with `Unknown`: it may have happened, or may still
///    happen.
#[async_trait]
pub trait Session: Send + Sync {
    fn id(&self) -> SessionId;
    /// The session timeout that the service granted, which may differ from the requested one. It
    /// decides how long a failover takes. No guarantee rests on it.
    fn timeout(&self) -> Duration;
    /// Reads a znode and sets a watch on it, also if it does not exist yet.
    async fn read(&self, path: &str) -> Result<Option<Znode>, CoordinationError>;
    /// Returns the sorted names of a znode's children and sets a watch on the list. The list is
    /// empty if there is no such znode.
    async fn children(&self, path: &str) -> Result<Vec<String>, CoordinationError>;
    /// Applies all changes or none. No two may have the same path. A new znode needs no parent: the
    /// service creates one, or lists the children without it. Returns the znode's new version (0
    /// after a delete) and its final path for each change.
    async fn multi(&self, changes: Vec<Change>) -> Result<Vec<Changed>, CoordinationError>;
    /// Waits for the next event. Cancel-safe. After the end of the session, each call returns
    /// `Expired`.
    async fn event(&self) -> SessionEvent;
    /// Ends the session immediately, best effort.
    async fn close(&self);
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Creates a znode, which must not exist yet.
    Create {
        /// The path; with [`CreateMode::EphemeralSequential`] a prefix of it.
        path: String,
        data: Vec<u8>,
        mode: CreateMode,
    },
    /// Replaces the data of a znode, which must exist.
    Set {
        path: String,
        data: Vec<u8>,
        /// The version that it must have; `None` for any.
        version: Option<u64>,
    },
    /// Deletes a znode, which must exist and have no children.
    Delete {
        path: String,
        /// The version that it must have; `None` for any.
        version: Option<u64>,
    },
}

/// Lifetime and naming of a new znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateMode {
    /// Exists until it is deleted.
    Persistent,
    /// Exists as long as the session that created it.
    Ephemeral,
    /// Like `Ephemeral`, with a ten-digit number appended to the path. The number grows with each
    /// such child of the parent.
    EphemeralSequential,
}

/// Result of one change of a `multi`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    /// The path, including a sequence number.
    pub path: String,
    pub version: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Znode {
    pub data: Vec<u8>,
    /// 0 at creation; each set increments it.
    pub version: u64,
    /// The owning session of an ephemeral znode.
    pub owner: Option<SessionId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// A watched path may have changed and must be read again.
    Changed {
        /// The watched path.
        path: String,
    },
    /// The connection to the service is lost. The session may still exist.
    Disconnected,
    /// The connection to the service is restored.
    Connected,
    /// The session has ended, and its ephemeral znodes are removed.
    Expired,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinationError {
    /// A version, existence or absence check failed; nothing happened.
    #[error(
        "the coordination service refused the change: the data has changed since it was read; try again"
    )]
    Conflict,
    /// The call timed out. It may have happened, or may still happen.
    #[error("the coordination service did not answer in time; the change may have happened")]
    Unknown,
    #[error("the session with the coordination service has expired; try again")]
    Expired,
    /// The service is unreachable; nothing happened.
    #[error(
        "the coordination service cannot be reached; check its address, and that it is running"
    )]
    Unreachable,
    /// The data that was read is not in the format of this version.
    #[error(
        "the coordination service holds data that this version cannot read, in `shards`, \
         `placement`, `cluster` or `format`; run the version that wrote it, use another chroot for \
         this cluster, or delete what was changed by hand and restore the records"
    )]
    Unreadable,
    /// The changes are more than the service takes in one step; nothing happened.
    #[error(
        "the coordination service refuses a change of this size; raise its limit, which for etcd \
         is --max-txn-ops"
    )]
    TooLarge,
    /// A later version of the program has written the records.
    #[error(
        "the cluster's records have format {0}, but this program reads formats up to {max}; run the \
         version that wrote them",
        max = registry::FORMAT
    )]
    Newer(u32),
    /// The service does not permit the call for this identity; nothing happened.
    #[error(
        "the coordination service refuses this identity: check its password, its permissions and \
         its quotas, and use the identity that owns the cluster's records"
    )]
    Forbidden,
    /// Anyone may change the cluster's data in the service, and the node's config forbids that.
    #[error(
        "anyone who reaches the coordination service may change this cluster's records, since they or their chroot were created without \
         credentials; use a new chroot, to which `kv admin restore-records` can move an existing cluster, or allow this with coordination.allow_open = true"
    )]
    Open,
}
