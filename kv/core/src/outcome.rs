//! Outcome of a client's request, as in Jepsen: `ok`, `fail` or `info`.

use std::fmt;

use crate::NodeId;

/// Outcome of a request. The replica, the node and the client all use this type.
///
/// `F` is the reason for `fail`, and `I` the reason for `info`. At a node these are a [`Refusal`]
/// and `()`; a client has more detailed reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use]
pub enum Outcome<T, F = Refusal, I = ()> {
    /// The request succeeded, with this result.
    Ok(T),
    /// The request had no effect and never will have one.
    Fail(F),
    /// The write may have taken effect, or may do so later. Reads never have this outcome.
    Info(I),
}

impl<T, F, I> Outcome<T, F, I> {
    /// R19: whether a client may retry automatically. Only definitely refused requests qualify;
    /// resending an unanswered write could apply it twice.
    #[must_use]
    pub fn may_retry(&self) -> bool {
        matches!(self, Self::Fail(_))
    }

    /// Returns `ok`, `fail` or `info`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Ok(_) => "ok",
            Self::Fail(_) => "fail",
            Self::Info(_) => "info",
        }
    }

    /// Applies `change` to the result.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Outcome<U, F, I> {
        match self {
            Self::Ok(result) => Outcome::Ok(change(result)),
            Self::Fail(reason) => Outcome::Fail(reason),
            Self::Info(reason) => Outcome::Info(reason),
        }
    }

    /// Returns the result, if there is one.
    pub fn ok(self) -> Option<T> {
        match self {
            Self::Ok(result) => Some(result),
            Self::Fail(_) | Self::Info(_) => None,
        }
    }
}

/// Reason why a node refused a request. The request had no effect and never will have one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// This node is not the writer of the key's shard. The given node may be.
    NotWriter(Option<NodeId>),
    /// The writer is not ready to serve yet (R15).
    NotReady,
    /// R10: the writer has rolled back the write, and the rollback is committed.
    RolledBack,
    /// The replica has not applied the entry that the token requires, or does not keep the key up
    /// to date (R43).
    Behind,
    /// Too few voters confirmed the writer's epoch in time.
    Unconfirmed,
    /// The node is overloaded: it has reached its limit of requests in flight, or a write would
    /// wait for too long (R46).
    Busy,
    /// The disk has no space for more data. The node still serves deletes and reads.
    DiskFull,
}

impl Refusal {
    /// Returns a short, stable name for histories, metrics and tools.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NotWriter(_) => "moved",
            Self::NotReady => "not-ready",
            Self::RolledBack => "rolled-back",
            Self::Behind => "behind",
            Self::Unconfirmed => "unconfirmed",
            Self::Busy => "busy",
            Self::DiskFull => "disk-full",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotWriter(_) => "the node is not the writer of the key's shard",
            Self::NotReady => {
                "the writer is not ready (just elected, or rolling back); try again in a few seconds"
            }
            Self::RolledBack => "the write was rolled back: too few replicas confirmed it in time",
            Self::Behind => {
                "the replica has not caught up, or no longer serves the key; try again, or read at the writer"
            }
            Self::Unconfirmed => {
                "the writer could not confirm that it is still the writer; try again in a few \
                 seconds"
            }
            Self::Busy => {
                "the node has too many requests in flight; send fewer at a time, or try again in a few seconds"
            }
            Self::DiskFull => {
                "the writer's disk is full, so it refuses new values; delete keys or add disk \
                 space"
            }
        })
    }
}

impl std::error::Error for Refusal {}
