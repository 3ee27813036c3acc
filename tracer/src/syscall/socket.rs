//! Calls on sockets.

use nix::errno::Errno;
use nix::libc;
use world::SocketId;

use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Handled, Outcome, unsupported};

/// Runtimes create sockets to see which kinds exist. Only the use of an address leaves the program.
pub(super) fn connect(call: &mut Call, _fd: Fd, address: Ptr<u16>) -> Handled {
    match i32::from(call.read(address)?) {
        libc::AF_NETLINK => return Ok(Outcome::Pass),
        // The C library probes for the name service cache, and works without it.
        libc::AF_UNIX => {
            let path = call.read_path(address.at(1).cast())?;
            if path.starts_with("/var/run/nscd") || path.starts_with("/run/systemd") {
                return Err(Errno::ENOENT.into());
            }
        }
        _ => {}
    }
    unsupported("opens a socket")
}

pub(super) fn read(_call: &mut Call, _fd: Fd, _socket: SocketId, _: &[IoVec]) -> Handled {
    unsupported("opens a socket")
}

pub(super) fn write(_call: &mut Call, _fd: Fd, _socket: SocketId, _: &[IoVec]) -> Handled {
    unsupported("opens a socket")
}
