//! Ports for tests that start servers, and restart them at the same address.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

/// No system assigns these to outgoing connections. Such a connection could take the port of a
/// stopped server, or connect to itself.
const PORTS: Range<u32> = 10_000..30_000;

/// Returns consecutive ports without listeners. Each call of a process returns other ports.
pub(crate) fn free_ports(count: u16) -> Range<u16> {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(199);
    loop {
        let given = GIVEN.fetch_add(count.into(), Ordering::Relaxed);
        let spread = begin.wrapping_add(given) % (PORTS.end - PORTS.start);
        let first = u16::try_from(PORTS.start + spread).expect("it is below 30,000");
        let ports = first..first + count;
        if ports.clone().all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return ports;
        }
    }
}

/// Returns addresses without listeners.
pub(crate) fn free_addresses(count: u16) -> Vec<String> {
    let ports = free_ports(count);
    ports.map(|port| format!("127.0.0.1:{port}")).collect()
}

/// Returns an address without a listener.
pub(crate) fn free_address() -> String {
    free_addresses(1).remove(0)
}
