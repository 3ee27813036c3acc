//! The start of one request of Linux AIO.
//!
//! As on Linux, a malformed request makes `io_submit` fail, while an error of the transfer, such
//! as a full disk, is the result in its event.

use std::ops::Range;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::{OFlags, fcntl_getfl};

use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Failure, TRANSFER_MAX, unsupported};
use crate::disk::{SyncKind, WHOLE_FILE};
use crate::hook::Effect;
use crate::syscall::file::target::Target;
use crate::syscall::file::write::{Write, with_aligned};
use crate::tracee::aio::State;
use crate::tracee::thread::Number;

/// The commands `IOCB_CMD_*`.
const PREAD: u16 = 0;
const PWRITE: u16 = 1;
const FSYNC: u16 = 2;
const FDSYNC: u16 = 3;
const POLL: u16 = 5;
const PREADV: u16 = 7;
const PWRITEV: u16 = 8;

/// `IOCB_FLAG_RESFD`.
const HAS_COUNTER: u32 = 1;

const TRANSFER_FLAGS: i32 =
    libc::RWF_HIPRI | libc::RWF_DSYNC | libc::RWF_SYNC | libc::RWF_NOWAIT | libc::RWF_APPEND;

/// With `O_DIRECT`, offsets, addresses and lengths are multiples of this.
const DIRECT_ALIGNMENT: u64 = 512;

/// `struct iocb`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Iocb {
    pub(super) data: u64,
    key: u32,
    transfer_flags: i32,
    command: u16,
    priority: i16,
    pub(super) fd: Fd,
    /// The address of a buffer or of a list of buffers, or the events of a poll.
    buffer: u64,
    count: usize,
    offset: u64,
    reserved: u64,
    flags: u32,
    counter: Fd,
}

impl Iocb {
    /// The eventfd that counts the completion, if there is one.
    pub(super) fn counter(&self) -> Option<Fd> {
        (self.flags & HAS_COUNTER != 0).then_some(self.counter)
    }

    pub(super) fn effect(&self) -> Option<Effect> {
        match self.command {
            PWRITE | PWRITEV => Some(Effect::Write),
            FSYNC | FDSYNC => Some(Effect::Sync),
            _ => None,
        }
    }

    pub(super) fn start(&self, call: &mut Call) -> Result<State, Failure> {
        if self.reserved != 0 || self.count.cast_signed() < 0 {
            return Err(Errno::EINVAL.into());
        }
        let copy = call.copy(self.fd)?;
        let flags = fcntl_getfl(&copy)?;
        if flags.contains(OFlags::PATH) {
            return Err(Errno::EBADF.into());
        }

        let has_no_transfer = self.count == 0 && self.offset == 0 && self.transfer_flags == 0;
        match self.command {
            PREAD | PREADV | PWRITE | PWRITEV => {
                let target = Target::new(copy, call)?;
                self.transfer(call, &target, flags)
            }
            FSYNC | FDSYNC if has_no_transfer && self.buffer == 0 => {
                let target = Target::new(copy, call)?;
                if !target.metadata.is_file() && !target.metadata.is_dir() {
                    return Err(Errno::EINVAL.into());
                }
                let kind = if self.command == FSYNC { SyncKind::Full } else { SyncKind::Data };
                Ok(begin_sync(call, &target, WHOLE_FILE, kind, 0, None))
            }
            POLL if has_no_transfer => {
                let events = u16::try_from(self.buffer).map_err(|_| Errno::EINVAL)?;
                Ok(State::Polling(call.watch(self.fd, PollFlags::from_bits_retain(events))?))
            }
            _ => Err(Errno::EINVAL.into()),
        }
    }

    /// Reads or writes. `flags` are those of the open file.
    fn transfer(&self, call: &mut Call, target: &Target, flags: OFlags) -> Result<State, Failure> {
        let is_write = self.effect() == Some(Effect::Write);
        let wrong_mode = if is_write { OFlags::RDONLY } else { OFlags::WRONLY };
        if self.transfer_flags & !TRANSFER_FLAGS != 0 {
            return Err(Errno::EOPNOTSUPP.into());
        }
        if flags & OFlags::RWMODE == wrong_mode {
            return Err(Errno::EBADF.into());
        }
        if target.metadata.is_dir() || self.offset.cast_signed() < 0 {
            return Err(Errno::EINVAL.into());
        }
        if !target.metadata.is_file() {
            return unsupported("reads or writes a pipe, a socket or a device with io_submit");
        }

        let buffers = match self.command {
            PREADV | PWRITEV => call.read_buffers(Ptr::new(self.buffer), self.count)?,
            _ => vec![IoVec { base: self.buffer, length: self.count }],
        };
        let started = if IoVec::total(&buffers) == 0 {
            Ok(State::Done(Ok(0)))
        } else if flags.contains(OFlags::DIRECT) && !self.is_aligned(&buffers) {
            Err(Errno::EINVAL.into())
        } else if is_write {
            self.write(call, target, flags, &buffers)
        } else {
            self.read(call, target, &buffers)
        };

        match started {
            Err(Failure::Errno(errno)) => Ok(State::Done(Err(errno))),
            other => other,
        }
    }

    fn is_aligned(&self, buffers: &[IoVec]) -> bool {
        let numbers = buffers.iter().flat_map(|buffer| [buffer.base, buffer.length as u64]);
        numbers.chain([self.offset]).all(|number| number.is_multiple_of(DIRECT_ALIGNMENT))
    }

    fn read(&self, call: &Call, target: &Target, buffers: &[IoVec]) -> Result<State, Failure> {
        with_aligned(IoVec::total(buffers).min(TRANSFER_MAX), |memory| {
            let length = rustix::io::pread(&target.file, &mut *memory, self.offset)?;
            call.scatter(buffers, 0, &memory[..length])?;
            Ok(State::Done(Ok(length as i64)))
        })
    }

    fn write(
        &self,
        call: &mut Call,
        target: &Target,
        flags: OFlags,
        buffers: &[IoVec],
    ) -> Result<State, Failure> {
        let write = Write::new(target, flags, buffers, Some(self.offset), self.transfer_flags);

        // As on ext4, only a direct write within the file can do without waiting.
        if self.transfer_flags & libc::RWF_NOWAIT != 0 {
            if !write.is_direct {
                return Err(Errno::EOPNOTSUPP.into());
            }
            if write.range.end > target.metadata.len() {
                return Err(Errno::EAGAIN.into());
            }
        }

        let range = write.perform(call, target, buffers)?;
        let written = (range.end - range.start).cast_signed();
        if !write.syncs {
            return Ok(State::Done(Ok(written)));
        }

        // Without `O_DIRECT`, Linux makes the whole write within `io_submit`.
        let submitter = (!write.is_direct).then_some(call.number);
        Ok(begin_sync(call, target, range, write.sync_kind(call, target), written, submitter))
    }
}

/// Begins the sync of a part of a file. That of a file on no disk ends at once.
fn begin_sync(
    call: &Call,
    target: &Target,
    range: Range<u64>,
    kind: SyncKind,
    written: i64,
    submitter: Option<Number>,
) -> State {
    let begun = target.on_disk(call, |cache, file| {
        let sync = cache.begin_sync(Some(file.serial), range, kind);
        let deadline = call.clock().now() + sync.duration.as_nanos() as u64;
        State::Syncing { result: cache.end_in_background(sync, file), deadline, written, submitter }
    });
    begun.unwrap_or(State::Done(Ok(written)))
}
