//! Calls that copy or close descriptors. The kernel performs them, and the table of emulated files
//! follows.

use nix::libc;

use super::{file, socket};
use crate::abi::Fd;
use crate::call::{Call, Handled, Outcome};

const F_SETOWN_EX: i32 = 15;

/// The commands of `fcntl` that need a stop.
pub(super) const COMMANDS: &[i32] = &[
    libc::F_DUPFD,
    libc::F_DUPFD_CLOEXEC,
    libc::F_GETLK,
    libc::F_SETLK,
    libc::F_SETLKW,
    libc::F_OFD_GETLK,
    libc::F_OFD_SETLK,
    libc::F_OFD_SETLKW,
    libc::F_SETOWN,
    F_SETOWN_EX,
];

pub(super) fn close(call: &mut Call, fd: Fd) -> Handled {
    call.tracee.note_closing(call.process().pid, Some(fd), call.cluster);
    call.set_descriptor(fd, None);
    Ok(Outcome::Pass)
}

pub(super) fn close_range(call: &mut Call, first: u32, last: u32, flags: u32) -> Handled {
    call.cluster.copies.close_all(call.process().pid);
    call.perform()?;

    if flags & libc::CLOSE_RANGE_CLOEXEC == 0 {
        let open = call.process().descriptors.keys().copied();
        let closed: Vec<Fd> = open.filter(|fd| (first..=last).contains(&(*fd as u32))).collect();
        for fd in closed {
            call.set_descriptor(fd, None);
        }
    }
    Ok(Outcome::Return(0))
}

/// Also `dup3`.
pub(super) fn dup2(call: &mut Call, old: Fd, new: Fd) -> Handled {
    if old != new {
        let process = call.thread().process;
        call.tracee.hold_file(process, new);
        call.tracee.note_closing(call.process().pid, Some(new), call.cluster);
    }
    dup(call, old)
}

/// Any call whose result is a copy of a descriptor.
pub(super) fn dup(call: &mut Call, old: Fd) -> Handled {
    // Without emulated files there is no table to update, which saves a stop.
    if call.process().descriptors.is_empty() {
        call.cluster.copies.close_all(call.process().pid);
        return Ok(Outcome::Pass);
    }

    let new = call.perform()?;
    let description = call.description_id(old);
    if let Some(description) = description {
        call.tracee.descriptions.retain(description);
    }
    call.set_descriptor(new as Fd, description);
    Ok(Outcome::Return(new))
}

pub(super) fn fcntl(call: &mut Call, fd: Fd, command: i32, argument: u64) -> Handled {
    match command {
        libc::F_DUPFD | libc::F_DUPFD_CLOEXEC => dup(call, fd),
        libc::F_SETOWN | F_SETOWN_EX => socket::set_owner(call, fd),
        _ if COMMANDS.contains(&command) => file::lock_range(call, fd, command, argument),
        _ => Ok(Outcome::Pass),
    }
}
