//! The kernel's sockets. They must not wait in real time, nor reach a process outside the run.
//!
//! The caller itself makes each call, because the kernel resolves paths, passes descriptors and
//! reports credentials in its name. The network namespace confines abstract addresses, and the root
//! of the machine all others.

use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::libc;
use root::Owner;

use super::address::Address;
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Failure, Handled, Outcome, unsupported};
use crate::sys;
use crate::syscall::file::note_bound;
use crate::tracee::descriptor::Description;

/// Where the C library looks for services of names and users. It works without them.
const OPTIONAL_SERVICES: [&str; 2] = ["/var/run/nscd", "/run/systemd"];

pub(super) fn perform_without_blocking(call: &mut Call, copy: &OwnedFd) -> Result<usize, Failure> {
    check_open(call)?;
    Ok(sys::without_blocking(copy, || call.perform())?? as usize)
}

/// Without its descriptor, a call can only transfer bytes: the tracer does that in its place.
pub(super) fn check_open(call: &mut Call) -> Result<(), Failure> {
    if call.attempt.held.is_some() {
        return call.deny("a call on a Unix socket that was closed meanwhile", Errno::EBADF);
    }
    Ok(())
}

pub(super) fn bind(call: &mut Call, address: &Address) -> Result<(), Failure> {
    check_network(call, address)?;
    call.perform()?;
    if let Address::Path(path) = address {
        note_bound(call, path);
    }
    Ok(())
}

/// Answers `SO_PEERCRED` with the user that the peer has in its image.
pub(super) fn peer_credentials(call: &mut Call, value: Ptr<[u32; 3]>) -> Handled {
    call.perform()?;

    let [process, ..] = call.read(value)?;
    if let Some(peer) = call.machine().credentials.get(&process.cast_signed()) {
        let Owner { user, group } = peer.owner();
        call.write(value, [process, user, group])?;
    }
    Ok(Outcome::Return(0))
}

/// Checks the address of a `connect` or a send.
pub(super) fn check_destination(call: &Call, address: &Address) -> Result<(), Failure> {
    let Address::Path(path) = address else { return check_network(call, address) };
    if OPTIONAL_SERVICES.iter().any(|service| path.starts_with(service)) {
        return Err(Errno::ENOENT.into());
    }
    check_network(call, address)
}

fn check_network(call: &Call, address: &Address) -> Result<(), Failure> {
    if call.cluster.network.is_none() && !matches!(address, Address::Netlink) {
        return unsupported("opens a socket");
    }
    Ok(())
}

/// Of the emulated files, only sockets can be passed.
pub(super) fn check_rights(call: &mut Call, rights: &[Fd]) -> Result<(), Failure> {
    if rights.iter().any(|&fd| call.description_id(fd).is_some() && call.inet_socket(fd).is_none())
    {
        return call
            .deny("sendmsg (of an epoll, timer, signal or netlink descriptor)", Errno::EINVAL);
    }
    Ok(())
}

/// Follows descriptors that the caller has sent.
pub(super) fn on_rights_sent(call: &mut Call, rights: &[Fd]) -> Result<(), Failure> {
    for &fd in rights {
        if let Some(socket) = call.inet_socket(fd) {
            call.cluster.passed_sockets.add(&call.copy(fd)?, socket, call.tracee.machine)?;
            call.network().retain(socket);
        }
    }
    Ok(())
}

/// Follows descriptors that the caller has received with these `MSG_*` flags.
pub(super) fn on_rights_received(
    call: &mut Call,
    rights: &[Fd],
    flags: i32,
) -> Result<(), Failure> {
    for &fd in rights {
        let Some(passed) = call.cluster.passed_sockets.take(&call.copy(fd)?) else { continue };
        if passed.machine != call.tracee.machine {
            return unsupported("receives a socket of another machine over a Unix socket");
        }

        call.install(fd, Description::Socket(passed.socket));
        if flags & libc::MSG_PEEK != 0 {
            on_rights_sent(call, &[fd])?; // It is still on its way, too.
        }
    }
    Ok(())
}
