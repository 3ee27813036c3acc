//! Admission control on a real network: the limits on what callers may use, and who may call.
//!
//! | file | content |
//! |---|---|
//! | `admission/connections.rs` | connections of a port, by class |
//! | `admission/log_limit.rs` | rate limit for log lines that outside callers can cause |
//! | `kv::admission` | requests in flight, and their bytes |
//!
//! `docs/security.md` lists every limit with its default.

use std::sync::Arc;
use std::time::Duration;

use kv::admission::{REQUEST_BYTES_MAX, REQUESTS_MAX, RequestLimiter};
use kv::units::{ByteSize, HumanDuration};
use serde::{Deserialize, Serialize};

use crate::security::Security;

pub(crate) mod connections;
pub(crate) mod log_limit;

/// Limits of a node: the section `[limits]` of its config. Those on connections hold for each port.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum connections of clients.
    pub connections: usize,
    /// Maximum connections of other members; clients cannot use these.
    pub peer_connections: usize,
    /// Maximum connections that have not authenticated. A further one replaces another one.
    pub unauthenticated_connections: usize,
    /// Maximum connections in their handshake. A further one replaces another one.
    pub handshakes: usize,
    /// Maximum duration of a handshake: TLS and the first bytes of the protocol.
    pub handshake_timeout: HumanDuration,
    /// Maximum requests in flight on one connection.
    pub requests_per_connection: u32,
    /// Maximum requests of clients in flight. Further ones are refused with `Busy`.
    pub requests: usize,
    /// Maximum bytes of requests and replies, from their arrival until they have left.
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
            requests_per_connection: 256,
            requests: REQUESTS_MAX,
            request_bytes: ByteSize(REQUEST_BYTES_MAX),
        }
    }
}

/// Admission control of a node. A clone is the same one.
#[derive(Clone, Debug)]
pub struct Admission {
    pub limits: Limits,
    pub security: Arc<Security>,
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
