//! File locks. The kernel keeps them, and a waiting thread tries again now and then.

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
    let at_once = match operation {
        libc::LOCK_SH => FlockOperation::NonBlockingLockShared,
        libc::LOCK_EX => FlockOperation::NonBlockingLockExclusive,
        _ => return Ok(Outcome::Pass),
    };

    // The lock belongs to the open file, which the copy shares.
    let result = rustix::fs::flock(call.copy(fd)?, at_once).map(|()| 0).map_err(Failure::from);
    conclude(call, result)
}

/// The commands of `fcntl` that set or test a lock, which is at the address `lock`.
pub(in crate::syscall) fn lock_range(call: &mut Call, fd: Fd, command: i32, lock: u64) -> Handled {
    let at_once = match command {
        libc::F_SETLKW => libc::F_SETLK,
        libc::F_OFD_SETLKW => libc::F_OFD_SETLK,
        _ => return Ok(Outcome::Pass),
    };

    let result = call.perform_as(Sysno::fcntl, &[fd as u64, at_once as u64, lock]);
    conclude(call, result)
}

/// Returns the result of an attempt, or waits if the lock is taken.
fn conclude(call: &mut Call, result: Result<i64, Failure>) -> Handled {
    match result {
        Err(Failure::Errno(Errno::EAGAIN | Errno::EACCES)) => try_again(call),
        result => result.map(Outcome::Return),
    }
}
