//! Credentials and connections of a client, or of a node that calls another one.
//!
//! The default is plain text without credentials. A [`Connector`] adds TLS and certificates
//! (`kv_server::security`).

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Endpoint;

/// Name of the metadata that carries the caller's cluster id: 16 hexadecimal digits.
pub const CLUSTER_HEADER: &str = "kv-cluster";

/// Name of the metadata that marks a call as [`direct`], with the value `true`.
const DIRECT_HEADER: &str = "kv-direct";

/// Name of the metadata that marks a direct call as [`forwarded`], with the value `true`.
const FORWARD_HEADER: &str = "kv-forward";

/// Error for a text that [`parse_cluster`] refuses.
pub const MALFORMED_CLUSTER: &str = "a cluster id has 16 hexadecimal digits; `kv info` shows it";

/// Formats a cluster id for [`CLUSTER_HEADER`].
#[must_use]
pub fn cluster_name(cluster: u64) -> String {
    format!("{cluster:016x}")
}

/// Parses the result of [`cluster_name`].
#[must_use]
pub fn parse_cluster(name: &[u8]) -> Option<u64> {
    if name.len() != 16 || !name.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    u64::from_str_radix(std::str::from_utf8(name).ok()?, 16).ok()
}

/// Names the cluster for which a request is meant, if that is known. Every other one refuses it.
pub fn for_cluster<T>(mut request: tonic::Request<T>, cluster: Option<u64>) -> tonic::Request<T> {
    if let Some(cluster) = cluster {
        let name = cluster_name(cluster).parse().expect("hexadecimal digits are ASCII");
        request.metadata_mut().insert(CLUSTER_HEADER, name);
    }
    request
}

/// Marks a call as direct: the node does not forward it, and puts every outcome into the reply.
pub fn direct<T>(mut request: tonic::Request<T>) -> tonic::Request<T> {
    request.metadata_mut().insert(DIRECT_HEADER, MetadataValue::from_static("true"));
    request
}

/// Whether a call is marked as [`direct`].
pub(crate) fn is_direct<T>(request: &tonic::Request<T>) -> bool {
    request.metadata().get(DIRECT_HEADER).is_some_and(|value| value == "true")
}

/// Asks the node to forward a direct call, for a caller that cannot reach the other nodes.
pub(crate) fn forwarded<T>(mut request: tonic::Request<T>) -> tonic::Request<T> {
    request.metadata_mut().insert(FORWARD_HEADER, MetadataValue::from_static("true"));
    request
}

/// Whether a call is marked as [`forwarded`].
pub(crate) fn is_forwarded<T>(request: &tonic::Request<T>) -> bool {
    request.metadata().get(FORWARD_HEADER).is_some_and(|value| value == "true")
}

/// Formats an error with all its causes.
#[must_use]
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let why = error.to_string();
        // Some errors already include the text of their cause.
        if !text.contains(&why) {
            text = format!("{text}: {why}");
        }
        cause = error.source();
    }
    text
}

/// Whether an address (`HOST:PORT`) is a loopback address. Does not resolve host names.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Makes connections that are not plain TCP: over TLS, or from a given address of this machine.
pub trait Connector: Send + Sync {
    /// Returns the endpoint for an address, `HOST:PORT`.
    fn endpoint(&self, address: &str) -> Result<Endpoint, tonic::transport::Error>;

    fn is_encrypted(&self) -> bool;

    /// Returns the TLS error in a chain of errors, if there is one.
    fn tls_error(&self, error: &(dyn std::error::Error + 'static)) -> Option<String>;
}

/// Credentials and connector of a client, or of a node that calls another one.
#[derive(Clone, Default)]
pub struct Credentials {
    renewable: Arc<Renewable>,
    /// Whether the token may be sent in plain text beyond this machine. Set on nodes whose operator
    /// allows it (`auth.insecure`).
    pub allows_plain_token: bool,
    /// Makes the connections. If `None`, they are plain TCP.
    pub connector: Option<Arc<dyn Connector>>,
}

/// The part of [`Credentials`] that changes for all their clones.
#[derive(Default)]
struct Renewable {
    /// Token that is sent with each request.
    token: Mutex<Option<MetadataValue<Ascii>>>,
    generation: AtomicU64,
    renewed: Notify,
}

impl fmt::Debug for Credentials {
    /// Omits the token, which is secret.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Credentials")
            .field("encrypted", &self.is_encrypted())
            .field("token", &self.token().is_some())
            .finish()
    }
}

impl Credentials {
    /// Creates credentials without TLS. `token` is the value of the `authorization` header.
    #[must_use]
    pub fn with_token(token: Option<MetadataValue<Ascii>>) -> Self {
        let renewable = Renewable { token: Mutex::new(token), ..Renewable::default() };
        Self { renewable: Arc::new(renewable), ..Self::default() }
    }

    /// Sets the token of all clones, and makes their users reconnect. Call it also after the
    /// certificate or the CA of the connector has changed.
    pub fn renew(&self, token: Option<MetadataValue<Ascii>>) {
        *self.renewable.token.lock() = token;
        self.renewable.generation.fetch_add(1, Ordering::SeqCst);
        self.renewable.renewed.notify_waiters();
    }

    /// Number of renewals so far.
    pub(crate) fn generation(&self) -> u64 {
        self.renewable.generation.load(Ordering::SeqCst)
    }

    /// Completes at the first renewal after this call, even one before the future is polled.
    pub(crate) fn renewed(&self) -> impl Future<Output = ()> + Send + use<> {
        let access = self.clone();
        let generation = self.generation();
        async move {
            let woken = access.renewable.renewed.notified();
            if access.generation() == generation {
                woken.await;
            }
        }
    }

    fn token(&self) -> Option<MetadataValue<Ascii>> {
        self.renewable.token.lock().clone()
    }

    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.connector.as_ref().is_some_and(|connector| connector.is_encrypted())
    }

    /// Whether a request to an address would send the token in plain text over the network.
    pub(crate) fn would_leak_token(&self, address: &str) -> bool {
        let is_allowed = self.is_encrypted() || self.allows_plain_token || is_loopback(address);
        self.token().is_some() && !is_allowed
    }

    /// Returns the endpoint for an address, `HOST:PORT`.
    ///
    /// # Errors
    /// Fails if the address is not valid in a URI.
    pub fn endpoint(&self, address: &str) -> Result<Endpoint, tonic::transport::Error> {
        match &self.connector {
            Some(connector) => connector.endpoint(address),
            None => Endpoint::from_shared(format!("http://{address}")),
        }
    }

    /// Returns the TLS error in a chain of errors, if there is one.
    #[must_use]
    pub fn tls_error(&self, error: &(dyn std::error::Error + 'static)) -> Option<String> {
        self.connector.as_ref()?.tls_error(error)
    }

    /// Wraps a message in a request, with the token if there is one.
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = self.token() {
            request.metadata_mut().insert("authorization", token);
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_reaches_loopback() {
        for inside in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "localhost:1"] {
            assert!(is_loopback(inside), "{inside}");
        }
        for outside in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "localhost.example.org:1", "node-1:1"]
        {
            assert!(!is_loopback(outside), "{outside}");
        }
    }

    #[test]
    fn token_stays_on_this_machine_without_tls() {
        let access = Credentials::with_token(Some(MetadataValue::from_static("Bearer secret")));
        assert!(access.would_leak_token("10.0.0.1:7001"));
        assert!(!access.would_leak_token("127.0.0.1:7001"));
        assert!(!Credentials::default().would_leak_token("10.0.0.1:7001"));
    }
}
