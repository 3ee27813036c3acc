//! Locks that block. The kernel keeps the locks, and a waiting thread tries again now and then.

use nix::errno::Errno;
use nix::libc;
use rustix::fs::FlockOperation;
use syscalls::Sysno;

use crate::abi::{Fd, MILLISECOND};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::tracee::thread::{Event, OnSignal, Wait};

const POLL_INTERVAL: u64 = 2 * MILLISECOND;

/// Waits for something of which the kernel gives no notice.
pub(super) fn try_again(call: &mut Call) -> Handled {
    let wait = Wait::new(Event::None, call.clock().after(POLL_INTERVAL));
    Ok(Outcome::Block(Wait { on_signal: OnSignal::Restart, ..wait }))
}

pub(in crate::syscall) fn flock(call: &mut Call, fd: Fd, operation: i32) -> Handled {
    let operation = match operation {
        libc::LOCK_SH => FlockOperation::NonBlockingLockShared,
        libc::LOCK_EX => FlockOperation::NonBlockingLockExclusive,
        _ => return Ok(Outcome::Pass),
    };

    // The lock belongs to the open file, which the copy shares.
    match rustix::fs::flock(call.copy(fd)?, operation) {
        Ok(()) => Ok(Outcome::Return(0)),
        Err(rustix::io::Errno::WOULDBLOCK) => try_again(call),
        Err(error) => Err(error.into()),
    }
}

/// `F_SETLKW` and `F_OFD_SETLKW` of `fcntl`. `command` is the one that does not block.
pub(in crate::syscall) fn wait_for_lock(
    call: &mut Call,
    fd: Fd,
    command: i32,
    lock: u64,
) -> Handled {
    match call.perform_as(Sysno::fcntl, &[fd as u64, command as u64, lock]) {
        Err(Failure::Errno(Errno::EAGAIN | Errno::EACCES)) => try_again(call),
        result => result.map(Outcome::Return),
    }
}
