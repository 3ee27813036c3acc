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
pub(crate) use body::{PartialMessage, RequestBody};
pub use connection::{Connection, ConnectionInfo};
pub use handshake::Protocol;
pub use listener::Listener;

/// Whether a text has the form `HOST:PORT`. An IPv6 address is in brackets.
#[must_use]
pub fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };

    let fits_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    let fits_ipv6 = |letter: char| letter.is_ascii_hexdigit() || ":.%".contains(letter);
    let is_host = match host.strip_circumfix('[', ']') {
        Some(ipv6) => !ipv6.is_empty() && ipv6.chars().all(fits_ipv6),
        None => !host.is_empty() && host.chars().all(fits_name),
    };
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}
