//! Calls that change the content or the size of a regular file.

use std::ops::Range;
use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::libc;
use rustix::fs::{OFlags, SeekFrom, fcntl_getfl, seek, tell};

use super::hermetic;
use super::sync::{SYNCS_WRITES, resume_sync, sync_at_once, sync_file};
use super::target::Target;
use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Failure, Handled, Outcome, TRANSFER_MAX};
use crate::disk::{PAGE, SyncKind};
use crate::files::seen_path;
use crate::tracee::thread::Wait;

/// Bytes at the start of a write that the log of calls covers. Larger writes mostly fill a file
/// with zeros.
const LOGGED_MAX: usize = 64 << 10;

impl Target {
    /// The flags of the descriptor, if it can change a regular file. If not, the call fails.
    fn flags_for_writing(&self) -> Option<OFlags> {
        let flags = fcntl_getfl(&self.file).ok()?;
        let is_writable = flags.intersects(OFlags::WRONLY | OFlags::RDWR);
        (self.metadata.is_file() && is_writable).then_some(flags)
    }

    fn is_append_only(&self, call: &Call) -> bool {
        call.tracee.append_only.contains(&seen_path(&self.file))
    }

    /// The end of the part of a range for which there is space.
    fn space_for(&self, call: &Call, range: &Range<u64>) -> u64 {
        self.on_disk(call, |cache, file| cache.space_for(file, range.clone())).unwrap_or(range.end)
    }
}

fn unsigned(offset: i64) -> Result<u64, Errno> {
    u64::try_from(offset).map_err(|_| Errno::EINVAL)
}

/// `write` and `writev`.
pub(in crate::syscall) fn write(call: &mut Call, copy: OwnedFd, buffers: &[IoVec]) -> Handled {
    write_at(call, copy, buffers, None, 0)
}

pub(in crate::syscall) fn pwrite64(
    call: &mut Call,
    fd: Fd,
    buffer: Ptr<u8>,
    count: usize,
    offset: i64,
) -> Handled {
    write_at(call, call.copy(fd)?, &[IoVec::new(buffer, count)], Some(unsigned(offset)?), 0)
}

pub(in crate::syscall) fn pwritev(
    call: &mut Call,
    fd: Fd,
    buffers: Ptr<IoVec>,
    count: usize,
    offset: i64,
) -> Handled {
    write_at(call, call.copy(fd)?, &call.read_buffers(buffers, count)?, Some(unsigned(offset)?), 0)
}

pub(in crate::syscall) fn pwritev2(
    call: &mut Call,
    fd: Fd,
    buffers: Ptr<IoVec>,
    count: usize,
    offset: i64,
    _unused: u64,
    flags: i32,
) -> Handled {
    // The C library then uses `writev`, which knows pipes and sockets.
    let target = Target::of(call, fd)?;
    if !target.metadata.is_file() {
        return Err(Errno::ENOSYS.into());
    }
    if flags & !(libc::RWF_APPEND | libc::RWF_DSYNC | libc::RWF_SYNC) != 0 {
        return Err(Errno::EOPNOTSUPP.into());
    }

    let offset = if offset == -1 { None } else { Some(unsigned(offset)?) };
    write_at(call, target.file.into(), &call.read_buffers(buffers, count)?, offset, flags)
}

/// Writes at an offset, or else at the position of the file. `extra` are the flags of `pwritev2`.
fn write_at(
    call: &mut Call,
    copy: OwnedFd,
    buffers: &[IoVec],
    offset: Option<u64>,
    extra: i32,
) -> Handled {
    if let Some(handled) = resume_sync(call) {
        return handled;
    }

    let target = Target::new(copy, call)?;
    let Some(flags) = target.flags_for_writing() else { return Ok(Outcome::Pass) };
    let write = Write::new(&target, flags, buffers, offset, extra);
    if write.range.is_empty() {
        return Ok(Outcome::Pass);
    }

    // The usual write needs no second stop.
    if !write.syncs && target.space_for(call, &write.range) == write.range.end {
        call.gather(buffers, 0, LOGGED_MAX)?;
        write.announce(call, &target, write.range.end);
        return Ok(Outcome::Pass);
    }

    // The write is cut short, or must wait for its sync. So the tracer makes it for the caller.
    let written = write.perform(call, &target, buffers)?;
    if offset.is_none() {
        seek(&target.file, SeekFrom::Start(written.end))?;
    }

    call.attempt.progress = (written.end - written.start) as usize;
    if write.syncs {
        let kind = write.sync_kind(call, &target);
        sync_file(call, target, written, kind)
    } else {
        Ok(Outcome::Return(call.attempt.progress as i64))
    }
}

/// A write that a program asks for.
pub(super) struct Write {
    pub(super) range: Range<u64>,
    pub(super) syncs: bool,
    /// Whether it has the flag `RWF_SYNC`.
    syncs_fully: bool,
    pub(super) is_direct: bool,
}

impl Write {
    /// `flags` are those of the open file. The other arguments are those of [`write_at`].
    pub(super) fn new(
        target: &Target,
        flags: OFlags,
        buffers: &[IoVec],
        offset: Option<u64>,
        extra: i32,
    ) -> Self {
        // On Linux, even `pwrite` obeys `O_APPEND`.
        let appends = flags.contains(OFlags::APPEND) || extra & libc::RWF_APPEND != 0;
        let position = || tell(&target.file).unwrap_or(0);
        let start = if appends { target.metadata.len() } else { offset.unwrap_or_else(position) };

        Self {
            range: start..start.saturating_add(IoVec::total(buffers) as u64),
            syncs: flags.contains(SYNCS_WRITES) || extra & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0,
            syncs_fully: extra & libc::RWF_SYNC != 0,
            is_direct: flags.contains(OFlags::DIRECT),
        }
    }

    /// The kind of its sync, if it has one.
    pub(super) fn sync_kind(&self, call: &Call, target: &Target) -> SyncKind {
        let of_file = target.on_disk(call, |cache, file| cache.journal.sync_of_writes(file.serial));
        of_file.filter(|_| !self.syncs_fully).unwrap_or(SyncKind::Full)
    }

    /// Tells the disk that the part before `end` is about to be written.
    fn announce(&self, call: &mut Call, target: &Target, end: u64) {
        target.change(call, |cache, file| cache.before_write(file, self.range.start..end));
        if self.is_direct && !self.syncs {
            target.on_disk(call, |cache, file| {
                cache.send_to_drive(file.serial, &(self.range.start..end))
            });
        }
    }

    /// Writes for the caller as far as there is space, without the sync. Returns that part.
    pub(super) fn perform(
        &self,
        call: &mut Call,
        target: &Target,
        buffers: &[IoVec],
    ) -> Result<Range<u64>, Failure> {
        let start = self.range.start;
        let space = target.space_for(call, &self.range) - start;
        if space == 0 {
            return Err(Errno::ENOSPC.into());
        }

        let bytes = call.gather(buffers, 0, TRANSFER_MAX.min(space as usize))?;
        self.announce(call, target, start + bytes.len() as u64);
        let written = with_aligned(bytes.len(), |memory| {
            memory.copy_from_slice(&bytes);
            rustix::io::pwrite(&target.file, memory, start)
        })?;
        Ok(start..start + written as u64)
    }
}

/// Lends memory that is aligned as `O_DIRECT` needs it.
pub(super) fn with_aligned<T>(length: usize, work: impl FnOnce(&mut [u8]) -> T) -> T {
    let mut memory = vec![0; length + PAGE as usize];
    let first = memory.as_ptr().align_offset(PAGE as usize);
    work(&mut memory[first..][..length])
}

/// Also `sendfile` between regular files. A null offset means the position of the file.
pub(in crate::syscall) fn copy_file_range(
    call: &mut Call,
    input: Fd,
    input_offset: Ptr<i64>,
    output: Fd,
    output_offset: Ptr<i64>,
    length: u64,
) -> Handled {
    let source = Target::of(call, input)?;
    if !source.metadata.is_file() {
        return Ok(Outcome::Pass);
    }

    let available = source.metadata.len().saturating_sub(position(call, &source, input_offset)?);
    pass_copy(call, output, output_offset, length.min(available))
}

fn position(call: &Call, side: &Target, offset: Ptr<i64>) -> Result<u64, Failure> {
    Ok(if offset.is_null() { tell(&side.file)? } else { unsigned(call.read(offset)?)? })
}

/// Lets the kernel perform a call that copies this many bytes into a file.
pub(in crate::syscall) fn pass_copy(
    call: &mut Call,
    output: Fd,
    offset: Ptr<i64>,
    length: u64,
) -> Handled {
    let target = Target::of(call, output)?;
    let flags = target.flags_for_writing().filter(|flags| !flags.contains(OFlags::APPEND));
    let Some(flags) = flags else { return Ok(Outcome::Pass) };

    let start = position(call, &target, offset)?;
    let range = start..start + length;
    if target.space_for(call, &range) < range.end {
        return Err(Errno::ENOSPC.into());
    }

    target.change(call, |cache, file| cache.before_write(file, range.clone()));
    if !flags.contains(SYNCS_WRITES) || range.is_empty() {
        return Ok(Outcome::Pass);
    }

    // The handler cannot run again after a wait, since the kernel has taken the bytes.
    let copied = call.perform()?;
    let kind = target.on_disk(call, |cache, file| cache.journal.sync_of_writes(file.serial));
    let length = sync_at_once(call, &target, range, kind.unwrap_or(SyncKind::Full))?;
    Ok(Outcome::ReturnAfter(copied, Wait::delay(call.clock().now() + length)))
}

pub(in crate::syscall) fn truncate(call: &mut Call, path: Ptr<u8>, length: i64) -> Handled {
    let length = unsigned(length)?;
    let path = call.read_path_at(libc::AT_FDCWD, path)?;
    match Target::at(call, &path, 0) {
        Some(target) if target.is_append_only(call) => return Ok(Outcome::Return(0)),
        Some(target) if target.metadata.is_file() => {
            hermetic::check_writable(call, &target.file, &path)?;
            target.truncate(call, length);
        }
        // The kernel might find the file, and the disk could not undo the change.
        None if call.cluster.is_hermetic => return Err(Errno::ENOENT.into()),
        _ => {}
    }
    Ok(Outcome::Pass)
}

pub(in crate::syscall) fn ftruncate(call: &mut Call, fd: Fd, length: i64) -> Handled {
    let length = unsigned(length)?;
    let target = Target::of(call, fd)?;
    if let Some(flags) = target.flags_for_writing() {
        if flags.contains(OFlags::APPEND) && target.is_append_only(call) {
            return Ok(Outcome::Return(0));
        }
        target.truncate(call, length);
    }
    Ok(Outcome::Pass)
}

pub(in crate::syscall) fn fallocate(
    call: &mut Call,
    fd: Fd,
    mode: i32,
    offset: i64,
    length: i64,
) -> Handled {
    let target = Target::of(call, fd)?;
    let start = unsigned(offset)?;
    let end = start + unsigned(length)?;
    if target.flags_for_writing().is_none() || length == 0 {
        return Ok(Outcome::Pass);
    }

    let operation = mode & !libc::FALLOC_FL_KEEP_SIZE;
    if matches!(operation, 0 | libc::FALLOC_FL_ZERO_RANGE) {
        if target.space_for(call, &(start..end)) < end {
            return Err(Errno::ENOSPC.into());
        }
        target.on_disk(call, |cache, file| cache.reserve(file.serial, start..end));
    }

    let keeps_size = mode & libc::FALLOC_FL_KEEP_SIZE != 0;
    let size = if keeps_size { target.metadata.len() } else { target.metadata.len().max(end) };
    target.change(call, |cache, file| match operation {
        0 => cache.before_resize(file, size),
        libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_ZERO_RANGE => {
            cache.before_hole(file, start..end.min(size));
        }
        libc::FALLOC_FL_UNSHARE_RANGE => {}
        _ => cache.give_up_content(file.serial), // The rest of the file moves.
    });
    Ok(Outcome::Pass)
}
