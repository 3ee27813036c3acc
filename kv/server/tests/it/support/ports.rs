//! Ports for tests that start servers, and restart them at the same address.

use std::fs::File;
use std::net::TcpStream;
use std::ops::Range;

use parking_lot::Mutex;

/// No system assigns these to outgoing connections. Such a connection could take the port of a
/// stopped server, or connect to itself.
const PORTS: Range<u16> = 10_000..30_000;

/// Number of ports that a process claims at a time.
const BLOCK: u16 = 200;

/// Returns consecutive ports without listeners, which no other running test has got.
pub(crate) fn free_ports(count: u16) -> Range<u16> {
    static CLAIMED: Mutex<Range<u16>> = Mutex::new(0..0);
    assert!(count <= BLOCK);

    let mut claimed = CLAIMED.lock();
    loop {
        if claimed.len() < count.into() {
            *claimed = claim_block();
        }
        let ports = claimed.start..claimed.start + count;
        claimed.start = ports.end;

        // No trial bind: a process that another test is starting would inherit that socket for a
        // moment, and the port would be in use.
        if ports.clone().all(|port| TcpStream::connect(("127.0.0.1", port)).is_err()) {
            return ports;
        }
    }
}

/// Claims ports until this process ends. Under nextest, each test is a process of its own.
fn claim_block() -> Range<u16> {
    for first in PORTS.step_by(BLOCK.into()) {
        // The file of another user may not be writable.
        let path = std::env::temp_dir().join(format!("kv-test-ports-{first}"));
        if let Ok(file) = File::create(path)
            && file.try_lock().is_ok()
        {
            std::mem::forget(file);
            return first..first + BLOCK;
        }
    }
    panic!("all ports are claimed");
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
