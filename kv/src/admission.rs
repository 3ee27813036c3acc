//! Admission control of requests: limits on what is in flight, and the results.
//!
//! | file | content |
//! |---|---|
//! | `admission/limiter.rs` | requests in flight, and their bytes from arrival until the reply has left |
//! | `admission/stop.rs` | signal that stops the work for a caller |
//!
//! A server that listens on a real network adds limits on connections, and authentication
//! (`kv_server::admission`).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_core::NodeId;
use strum::{IntoStaticStr, VariantArray};

mod limiter;
mod stop;

pub(crate) use limiter::RequestPermit;
pub use limiter::{
    ByteShare, REQUEST_BYTES_MAX, REQUESTS_MAX, ReplyPermit, RequestLimiter, SMALL_BYTES,
};
pub use stop::StopSignal;

/// Counts of admission results since the node started.
#[derive(Debug, Default)]
pub struct Counters([AtomicU64; AdmissionResult::VARIANTS.len()]);

/// What admission control did with a connection or a request. Converts to its name in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum AdmissionResult {
    /// Connection served.
    Accepted,
    /// Connection closed: its class has reached its limit.
    LimitReached,
    /// Unauthenticated connection closed to make room for another one.
    Evicted,
    /// Connection closed: its handshake took too long.
    HandshakeTimeout,
    /// Connection closed: its first bytes were invalid, TLS included.
    ProtocolError,
    /// Connection closed: a certificate has expired.
    CertificateExpired,
    /// Connection not served, or closed: the node does not trust the caller's certificate.
    CertificateRefused,
    /// Request refused: the caller did not authenticate.
    Unauthenticated,
    /// Request refused: the caller has no permission.
    Forbidden,
    /// Request refused: too many requests or bytes are in flight.
    Busy,
    /// Request or reply dropped: it did not make progress while its bytes were needed.
    Stalled,
    /// Request refused: its message is too large.
    TooLarge,
    /// Request ended: it took too long.
    Timeout,
    /// Message of a member dropped: too many wait for the node.
    QueueFull,
}

impl AdmissionResult {
    /// Whether the result concerns a request rather than a connection.
    #[must_use]
    pub fn is_of_request(self) -> bool {
        self as usize >= Self::Unauthenticated as usize
    }
}

impl Counters {
    #[must_use]
    pub fn get(&self, result: AdmissionResult) -> u64 {
        self.0[result as usize].load(Ordering::Relaxed)
    }

    pub fn add(&self, result: AdmissionResult) {
        self.0[result as usize].fetch_add(1, Ordering::Relaxed);
    }
}

/// Error message for a change requested by a caller that is not an operator.
pub const ONLY_OPERATORS: &str =
    "only operators may change the cluster: use an operator's certificate or token";

/// The other end of a request's connection, stored in the request's extensions. Under overload,
/// each connection gets an equal share. Requests without one count as one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientAddress(pub Option<SocketAddr>);

/// The authenticated caller of a request, stored in the request's extensions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    #[default]
    Anyone,
    Client,
    /// An operator, who has a client's permissions and may also change the cluster and make
    /// expensive requests.
    Operator,
    /// A member of the cluster, and its node if a certificate names it.
    Peer(Option<NodeId>),
}

impl Caller {
    /// Whether the caller has the permissions of an operator.
    #[must_use]
    pub fn is_operator(&self) -> bool {
        matches!(self, Self::Operator | Self::Peer(_))
    }
}
