//! Admission control on a real network: resource limits and authentication of callers.
//!
//! | file | content |
//! |---|---|
//! | `admission/connections.rs` | connections of a port, by class |
//! | `admission/log_limit.rs` | rate limit for log lines that outside callers can cause |
//! | `kv::admission` | requests in flight, and their bytes |
//!
//! `docs/store/security.md` lists every limit with its default.

use std::sync::Arc;
use std::time::Duration;

use kv::admission::{REQUEST_BYTES_MAX, REQUESTS_MAX, RequestLimiter};
use kv::credentials::Credentials;
use kv::units::{ByteSize, HumanDuration};
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};

use crate::security::Security;

pub(crate) mod connections;
pub(crate) mod log_limit;

/// The `[limits]` section of a node's config. Connection limits apply per port.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum connections of clients.
    pub connections: usize,
    /// Maximum connections of other members; clients cannot use these.
    pub peer_connections: usize,
    /// Maximum unauthenticated connections. A new one beyond the limit evicts another.
    pub unauthenticated_connections: usize,
    /// Maximum concurrent handshakes. A new one beyond the limit evicts another.
    pub handshakes: usize,
    /// Timeout for the TLS handshake and the protocol preface.
    pub handshake_timeout: HumanDuration,
    /// Time for which a client's HTTP/1.1 connection stays open without a request.
    pub http_idle_timeout: HumanDuration,
    /// Maximum requests in flight on one connection.
    pub requests_per_connection: u32,
    /// Maximum requests of clients in flight. Further ones are refused with `Busy`.
    pub requests: usize,
    /// Maximum total size of requests and replies in flight.
    pub request_bytes: ByteSize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 512,
            peer_connections: 128,
            unauthenticated_connections: 128,
            handshakes: 1024,
            handshake_timeout: HumanDuration(Duration::from_secs(5)),
            // Load balancers commonly reuse a connection that has been idle for up to 60 s.
            http_idle_timeout: HumanDuration(Duration::from_secs(75)),
            requests_per_connection: 256,
            requests: REQUESTS_MAX,
            request_bytes: ByteSize(REQUEST_BYTES_MAX),
        }
    }
}

/// Connections leave half of the descriptors of the process to its storage and its own connections,
/// and at most this many.
const DESCRIPTORS_RESERVED: u64 = 1024;

/// The ports of a node: gRPC and HTTP.
const PORTS: u64 = 2;

impl Limits {
    /// The limits of handshakes and of unauthenticated, client and peer connections, in that order.
    /// They are lower than configured if the process may not open enough files.
    #[must_use]
    pub fn connections_within(&self, descriptors: u64) -> [usize; 4] {
        let for_all_ports = descriptors - DESCRIPTORS_RESERVED.min(descriptors / 2);
        let room = usize::try_from(for_all_ports / PORTS).unwrap_or(usize::MAX);

        let wanted = self.configured_connections();
        if wanted.iter().fold(0_usize, |sum, count| sum.saturating_add(*count)) <= room {
            return wanted;
        }

        let unauthenticated = self.unauthenticated_connections.min(room / 8);
        let clients = self.connections.min(room / 2);
        let peers = self.peer_connections.min(room / 4);
        let handshakes = self.handshakes.min(room - unauthenticated - clients - peers);
        [handshakes, unauthenticated, clients, peers]
    }

    /// The same limits as they are configured.
    #[must_use]
    pub fn configured_connections(&self) -> [usize; 4] {
        [self.handshakes, self.unauthenticated_connections, self.connections, self.peer_connections]
    }
}

/// The number of files that this process may open now.
#[must_use]
pub fn descriptors() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Admission control of a node. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Admission {
    pub limits: Limits,
    pub security: Arc<Security>,
    /// Credentials with which the node forwards the requests that it has admitted.
    pub access: Credentials,
    /// Requests and bytes in flight, of all ports together. It also counts the results of admission
    /// control.
    pub requests: RequestLimiter,
}

impl Admission {
    #[must_use]
    pub fn new(limits: Limits, security: Arc<Security>) -> Self {
        let bytes_max = limits.request_bytes.0;
        Self {
            requests: RequestLimiter::new(limits.requests, bytes_max, Arc::default()),
            limits,
            access: security.access(),
            security,
        }
    }
}

impl Default for Admission {
    /// No authentication, and the default limits.
    fn default() -> Self {
        Self::new(Limits::default(), Arc::default())
    }
}
