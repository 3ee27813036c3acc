//! The node's side of a real network.
//!
//! | file | content |
//! |---|---|
//! | `listener.rs` | accepts connections |
//! | `handshake.rs` | TLS, and the first bytes of the protocol |
//! | `connection.rs` | a connection that is served |
//! | `expiry.rs` | ends a connection when its certificate expires |
//! | `trust.rs` | checks open connections and streams again after a reload |
//! | `auth.rs` | admits requests to a service |
//! | `body.rs` | counts the bytes of requests and replies |
//!
//! A caller that has not authenticated costs the node a bounded amount of memory and time, and does
//! not keep others out. The limits are in `admission.rs`.

mod auth;
mod body;
mod connection;
mod expiry;
mod handshake;
mod listener;
mod trust;

pub use auth::AuthService;
pub(crate) use auth::{TOO_MANY_REQUESTS, admit, count_reply};
pub(crate) use body::{RequestBody, Unfinished};
pub use connection::{Connection, ConnectionInfo};
pub use handshake::Protocol;
pub use listener::Listener;

/// Whether a text has the form `HOST:PORT`. An IPv6 address is in brackets.
#[must_use]
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let is_six = |c: char| c.is_ascii_hexdigit() || ":.%".contains(c);
        let host_is_good = match host.strip_prefix('[').and_then(|h| h.strip_suffix(']')) {
            Some(six) => !six.is_empty() && six.chars().all(is_six),
            None => !host.is_empty() && host.chars().all(is_plain),
        };
        host_is_good && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}
