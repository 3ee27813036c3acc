//! File locks. The kernel keeps them, and a waiting thread tries again now and then.

use std::ops::Range;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use nix::unistd::Pid;
use procfs_core::{FromRead as _, Lock, LockKind, LockType, Locks};
use rustix::fs::{FlockOperation, fstat, tell};
use syscalls::Sysno;

use crate::abi::{Fd, MILLISECOND, Ptr};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::sys;
use crate::tracee::Process;
use crate::tracee::thread::{Attempt, Event, OnSignal, Wait};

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

    // The kernel looks for a deadlock only among the threads that wait in it.
    let begins_to_wait = call.attempt.woken.is_none()
        && matches!(result, Err(Failure::Errno(Errno::EAGAIN | Errno::EACCES)));
    if command == libc::F_SETLKW && begins_to_wait && closes_cycle(call) {
        return Err(Errno::EDEADLK.into());
    }
    conclude(call, result)
}

/// Whether the caller would wait for a process that waits for it, directly or through others.
fn closes_cycle(call: &Call) -> bool {
    let tracee = &call.tracee;
    let waits = tracee.threads.values().filter_map(|thread| {
        Request::of(&tracee.processes[&thread.process], thread.attempt.as_ref()?)
    });
    let mut waits = Vec::from_iter(waits);
    if waits.is_empty() {
        return false;
    }

    let Ok(Locks(locks)) = Locks::from_file("/proc/locks") else { return false };
    let mut unvisited = Vec::from_iter(Request::of(call.process(), &call.attempt));
    while let Some(request) = unvisited.pop() {
        for holder in locks.iter().filter_map(|lock| request.conflicting_holder(lock)) {
            if holder == call.process().pid {
                return true;
            }
            unvisited.extend(waits.extract_if(.., |wait| wait.process == holder));
        }
    }
    false
}

/// `struct flock`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct RangeLock {
    kind: i16,
    whence: i16,
    padding: u32,
    start: i64,
    length: i64,
    process: u64,
}

/// The lock that a call of `F_SETLKW` asks for.
struct Request {
    process: Pid,
    inode: u64,
    is_exclusive: bool,
    bytes: Range<i64>,
}

impl Request {
    /// `None` for any other call.
    fn of(process: &Process, attempt: &Attempt) -> Option<Self> {
        let [fd, command, address, ..] = attempt.arguments();
        if attempt.registers.orig_rax != libc::SYS_fcntl as u64 || command as i32 != libc::F_SETLKW
        {
            return None;
        }

        let lock: RangeLock = sys::read(process.pid, Ptr::new(address)).ok()?;
        let file = process.copy(fd as Fd).ok()?;
        let status = fstat(&file).ok()?;
        let start = lock.start.saturating_add(match lock.whence.into() {
            libc::SEEK_CUR => tell(&file).ok()?.cast_signed(),
            libc::SEEK_END => status.st_size,
            _ => 0,
        });
        let end = if lock.length == 0 { i64::MAX } else { start.saturating_add(lock.length) };

        Some(Self {
            process: process.pid,
            inode: status.st_ino,
            is_exclusive: i32::from(lock.kind) == libc::F_WRLCK,
            bytes: start.min(end)..start.max(end),
        })
    }

    /// The process that has a lock, if this request must wait for that lock.
    fn conflicting_holder(&self, lock: &Lock) -> Option<Pid> {
        let holder = Pid::from_raw(lock.pid?);
        let overlaps = lock.offset_first.cast_signed() < self.bytes.end
            && lock.offset_last.is_none_or(|last| self.bytes.start <= last.cast_signed());
        let is_of_file = lock.lock_type == LockType::Posix && lock.inode == self.inode;
        let excludes = self.is_exclusive || matches!(lock.kind, LockKind::Write);
        (holder != self.process && is_of_file && overlaps && excludes).then_some(holder)
    }
}

/// Returns the result of an attempt, or waits if the lock is taken.
fn conclude(call: &mut Call, result: Result<i64, Failure>) -> Handled {
    match result {
        Err(Failure::Errno(Errno::EAGAIN | Errno::EACCES)) => try_again(call),
        result => result.map(Outcome::Return),
    }
}
