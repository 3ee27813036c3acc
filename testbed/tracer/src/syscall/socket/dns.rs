//! Reads the name in a DNS query (RFC 1035, section 4.1), so that a message can show it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The server in every machine's `resolv.conf`. Nothing listens there.
pub(super) const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 53);

const HEADER_BYTES: usize = 12;

/// The name in a query, unless that asks for the name of an address.
pub(super) fn queried_name(query: &[u8]) -> Option<String> {
    let mut rest = query.get(HEADER_BYTES..)?;
    let mut labels = Vec::new();
    while let [length @ 1..=63, tail @ ..] = rest {
        let (label, after) = tail.split_at_checked(usize::from(*length))?;
        labels.push(str::from_utf8(label).ok()?);
        rest = after;
    }
    (*labels.last()? != "arpa").then(|| labels.join("."))
}
