//! File locks. The kernel keeps them, and a waiting thread tries again now and then.
//!
//! A file outside the directory of the run is one file for all machines, and for all runs. So each
//! machine locks its own [`Window`] of offsets, far beyond the end of any file. The kernel still
//! decides who owns a lock, and when it ends.

use std::ops::Range;
use std::os::fd::OwnedFd;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rustix::fs::{FlockOperation, OFlags, fcntl_getfl, fstat, minor, tell};
use syscalls::Sysno;

use crate::abi::{Fd, MILLISECOND, Ptr};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::files::seen_path;
use crate::tracee::thread::{Event, OnSignal, Wait};

const POLL_INTERVAL: u64 = 2 * MILLISECOND;

/// Bytes of a window. Its first half stands for the file, and larger offsets for its last byte.
const WINDOW_BYTES: i64 = 1 << 42;
const FILE_BYTES: i64 = WINDOW_BYTES / 2;

/// `struct flock`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct Lock {
    kind: i16,
    whence: i16,
    padding: u32,
    start: i64,
    /// 0 means up to any offset, and a negative one the bytes before `start`.
    length: i64,
    pid: i32,
    end_padding: u32,
}

/// The offsets at which one machine locks a file.
struct Window {
    file: OwnedFd,
    start: i64,
}

impl Window {
    /// `None` if the locks of the file are shared.
    fn of(call: &mut Call, fd: Fd) -> Result<Option<Self>, Failure> {
        let Some(device) = call.machine().private_device() else { return Ok(None) };
        let file = call.copy(fd)?;
        let is_shared = seen_path(&file).starts_with(&call.cluster.seen_directory);

        // No other machine of any run has these 20 bits now.
        let start = (1 << 62) + i64::from(minor(device)) * WINDOW_BYTES;
        Ok((!is_shared).then_some(Self { file, start }))
    }

    /// Moves a lock of a program into the window.
    fn map(&self, lock: Lock) -> Result<Lock, Failure> {
        let origin = match lock.whence.into() {
            libc::SEEK_SET => 0,
            libc::SEEK_CUR => tell(&self.file)?.cast_signed(),
            libc::SEEK_END => fstat(&self.file)?.st_size,
            _ => return Err(Errno::EINVAL.into()),
        };
        let from = origin.saturating_add(lock.start);
        let to = if lock.length == 0 { i64::MAX } else { from.saturating_add(lock.length) };

        let start = from.min(to).min(FILE_BYTES - 1);
        if start < 0 {
            return Err(Errno::EINVAL.into());
        }
        let length = from.max(to).min(FILE_BYTES) - start;
        Ok(Lock { whence: libc::SEEK_SET as i16, start: self.start + start, length, ..lock })
    }

    /// A lock that overlaps the window, as programs see it.
    fn unmap(&self, lock: Lock) -> Lock {
        let start = (lock.start - self.start).max(0);
        let length = if lock.length >= FILE_BYTES - start { 0 } else { lock.length };
        Lock { start, length, ..lock }
    }

    /// Performs a command of `fcntl` that does not block.
    fn fcntl(
        &self,
        call: &mut Call,
        fd: Fd,
        command: i32,
        pointer: Ptr<Lock>,
    ) -> Result<i64, Failure> {
        let request = call.read(pointer)?;

        // The request may be a constant, but the stack is free beyond its red zone. The window
        // differs between runs, so no trace of it may stay there.
        let scratch: Ptr<Lock> =
            Ptr::new(call.attempt.registers.rsp - 128 - size_of::<Lock>() as u64);
        let saved = call.read(scratch)?;
        call.write(scratch, self.map(request)?)?;
        let result = call.perform_as(Sysno::fcntl, &[fd as u64, command as u64, scratch.address]);
        let reply = call.read(scratch)?;
        call.write(scratch, saved)?;

        if result.is_ok() && matches!(command, libc::F_GETLK | libc::F_OFD_GETLK) {
            let is_free = reply.kind == libc::F_UNLCK as i16;
            let seen =
                if is_free { Lock { kind: reply.kind, ..request } } else { self.unmap(reply) };
            call.write(pointer, seen)?;
        }
        result
    }

    /// `flock` without blocking. It has no offsets, but a lock of `F_OFD_SETLK` has the same owner.
    ///
    /// The kind of such a lock must fit the mode of the descriptor. So its place tells what it
    /// means: one byte is for the exclusive holder, and each shared holder takes a later one.
    fn flock(&self, operation: i32) -> Result<i64, Failure> {
        let exclusive = FILE_BYTES + 1;
        let all = exclusive..WINDOW_BYTES;
        let (conflicting, mut own) = match operation {
            libc::LOCK_EX => (all.clone(), exclusive),
            libc::LOCK_SH => (exclusive..exclusive + 1, exclusive + 1),
            libc::LOCK_UN => return self.set(libc::F_UNLCK, all),
            _ => return Err(Errno::EINVAL.into()),
        };

        // As on Linux, a conversion first gives up the old lock.
        self.set(libc::F_UNLCK, all)?;
        if self.is_locked(conflicting)? {
            return Err(Errno::EAGAIN.into());
        }
        while self.is_locked(own..own + 1)? {
            own += 1;
        }

        let only_writes = fcntl_getfl(&self.file)?.contains(OFlags::WRONLY);
        self.set(if only_writes { libc::F_WRLCK } else { libc::F_RDLCK }, own..own + 1)
    }

    fn set(&self, kind: i32, bytes: Range<i64>) -> Result<i64, Failure> {
        Ok(fcntl(&self.file, FcntlArg::F_OFD_SETLK(&self.request(kind, bytes)))?.into())
    }

    /// Whether another open file has locked one of these bytes of the window.
    fn is_locked(&self, bytes: Range<i64>) -> Result<bool, Errno> {
        let mut lock = self.request(libc::F_WRLCK, bytes);
        fcntl(&self.file, FcntlArg::F_OFD_GETLK(&mut lock))?;
        Ok(lock.l_type != libc::F_UNLCK as i16)
    }

    fn request(&self, kind: i32, bytes: Range<i64>) -> libc::flock {
        libc::flock {
            l_type: kind as i16,
            l_whence: libc::SEEK_SET as i16,
            l_start: self.start + bytes.start,
            l_len: bytes.end - bytes.start,
            l_pid: 0,
        }
    }
}

/// Waits for something of which the kernel gives no notice.
pub(super) fn try_again(call: &mut Call) -> Handled {
    let wait = Wait::new(Event::None, call.clock().after(POLL_INTERVAL));
    Ok(Outcome::Block(Wait { on_signal: OnSignal::Restart, ..wait }))
}

pub(in crate::syscall) fn flock(call: &mut Call, fd: Fd, operation: i32) -> Handled {
    let blocks = matches!(operation, libc::LOCK_SH | libc::LOCK_EX);
    let result = match Window::of(call, fd)? {
        Some(window) => window.flock(operation & !libc::LOCK_NB),
        None if blocks => {
            // The lock belongs to the open file, which the copy shares.
            let at_once = match operation {
                libc::LOCK_SH => FlockOperation::NonBlockingLockShared,
                _ => FlockOperation::NonBlockingLockExclusive,
            };
            rustix::fs::flock(call.copy(fd)?, at_once).map(|()| 0).map_err(Failure::from)
        }
        None => return Ok(Outcome::Pass),
    };
    conclude(call, result, blocks)
}

/// The commands of `fcntl` that set or test a lock.
pub(in crate::syscall) fn lock_range(
    call: &mut Call,
    fd: Fd,
    command: i32,
    lock: Ptr<Lock>,
) -> Handled {
    let at_once = match command {
        libc::F_SETLKW => libc::F_SETLK,
        libc::F_OFD_SETLKW => libc::F_OFD_SETLK,
        _ => command,
    };

    let blocks = at_once != command;
    let result = match Window::of(call, fd)? {
        Some(window) => window.fcntl(call, fd, at_once, lock),
        None if blocks => call.perform_as(Sysno::fcntl, &[fd as u64, at_once as u64, lock.address]),
        None => return Ok(Outcome::Pass),
    };
    conclude(call, result, blocks)
}

/// Returns the result of an attempt, unless the lock is taken and the caller waits for it.
fn conclude(call: &mut Call, result: Result<i64, Failure>, blocks: bool) -> Handled {
    match result {
        Err(Failure::Errno(Errno::EAGAIN | Errno::EACCES)) if blocks => try_again(call),
        result => result.map(Outcome::Return),
    }
}
