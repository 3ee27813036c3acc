//! Ports for tests that start servers, and restart them at the same address.

use std::net::TcpStream;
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
        // No trial bind: a process that another test is starting would inherit that socket for a
        // moment, and the port would be in use.
        if ports.clone().all(|port| TcpStream::connect(("127.0.0.1", port)).is_err()) {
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
