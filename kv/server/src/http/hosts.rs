//! Validation of the `Host` header, against DNS rebinding.
//!
//! A web page can make a browser send requests to this node by resolving its own host name to the
//! node's address. The browser treats them as same-origin requests. They still carry the page's
//! host name, so the node refuses them.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::HOST;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

use super::refused;
use crate::net::ConnectionInfo;

/// The names of a node, besides its addresses and those of loopback.
#[derive(Clone, Debug, Default)]
pub struct KnownHosts(Arc<[String]>);

impl KnownHosts {
    /// These names. Ports, if there are any, do not count.
    #[must_use]
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        Self(names.into_iter().map(|name| host_of(name).to_lowercase()).collect())
    }

    /// Whether a request to this host may be meant for the node. `local` is the address that the
    /// connection has reached.
    fn contains(&self, host: &str, local: IpAddr) -> bool {
        let host = host_of(host).to_lowercase();
        let is_own = |address: IpAddr| address.is_loopback() || address.to_canonical() == local;
        host == "localhost" || host.parse().is_ok_and(is_own) || self.0.contains(&host)
    }
}

/// The host of `HOST`, `HOST:PORT` or `[HOST]:PORT`.
fn host_of(text: &str) -> &str {
    if let Some((host, _)) = text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        return host;
    }
    match text.split_once(':') {
        // A text with several colons is an IPv6 address without a port.
        Some((host, port)) if !port.contains(':') => host,
        _ => text,
    }
}

/// Refuses requests to other hosts. A request of HTTP/1.0 need not name one.
pub(super) async fn check(
    State(known): State<KnownHosts>,
    Extension(info): Extension<ConnectionInfo>,
    request: Request,
    next: Next,
) -> Response {
    let in_headers = request.headers().get_all(HOST).into_iter().map(HeaderValue::as_bytes);
    let in_uri = request.uri().authority().map(Authority::as_str);
    let unknown = in_headers
        .chain(in_uri.map(str::as_bytes))
        .map(String::from_utf8_lossy)
        .find(|host| !known.contains(host, info.local));

    match unknown {
        None => next.run(request).await,
        Some(host) => {
            let message = format!(
                "`{host}` is not a known name of this node; use its address, or add the name to http.hosts"
            );
            refused(StatusCode::MISDIRECTED_REQUEST, "unknown-host", &message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_names_and_addresses_are_known() {
        let known = KnownHosts::new(["Node-1.lan:7001", "db.example"]);
        let local = "10.0.0.1".parse().unwrap();

        for host in [
            "localhost",
            "LOCALHOST:8001",
            "127.0.0.1:8001",
            "127.0.0.9",
            "[::1]:8001",
            "::1",
            "10.0.0.1:8001",
            "node-1.lan:8001",
            "db.example",
        ] {
            assert!(known.contains(host, local), "{host}");
        }

        for host in [
            "",
            "evil.example",
            "evil.example:8001",
            "10.0.0.2",
            "localhost.evil.example",
            "node-1.lan.evil.example",
            "[evil.example]",
            "127.0.0.1.evil.example",
        ] {
            assert!(!known.contains(host, local), "{host}");
        }
    }
}
