//! Syncs, which take virtual time, and shared mappings.

use std::ops::Range;

use nix::errno::Errno;
use nix::libc;
use rustix::fs::{OFlags, fcntl_getfl};

use super::outside::is_in_memory;
use super::target::{Target, with_disk};
use crate::abi::{Fd, MILLISECOND, Ptr, SECOND};
use crate::call::{Call, Handled, Outcome};
use crate::disk::{PAGE, PendingSync, SyncKind, WHOLE_FILE};
use crate::inodes::Origin;
use crate::mapping::Mapping;
use crate::sys;
use crate::syscall::random;
use crate::tracee::thread::Wait;

/// The flag that an open file has in place of `O_SYNC` or `O_DSYNC`. On a regular file it has no
/// effect and cannot be changed, and the kernel carries it through `dup`, `fork` and `exec`.
pub(super) const SYNCS_WRITES: OFlags = OFlags::ASYNC;

/// Poll interval of a sync on a disk that has stalled.
const STALL_INTERVAL: u64 = MILLISECOND;

/// A disk that has stalled loses its power long before this time.
const STALL_MAX: u64 = 3600 * SECOND;

/// Waits for the sync of a part of a file, or else of the whole disk. Then returns the progress of
/// the call. The range and the kind count only when the sync begins.
fn wait_for_sync(
    call: &mut Call,
    machine: Option<usize>,
    file: Option<&Target>,
    range: Range<u64>,
    kind: SyncKind,
) -> Handled {
    let done = Outcome::Return(call.attempt.progress as i64);
    let wait = |call: &Call, nanos| Ok(Outcome::Block(Wait::delay(call.clock().now() + nanos)));

    // The first run of the handler begins the sync, and a later one ends it.
    let Some(sync) = call.attempt.sync.clone() else {
        let serial = file.map(|file| file.info.inode.serial);
        let Some(sync) = with_disk(call, machine, |cache| cache.begin_sync(serial, range, kind))
        else {
            return Ok(done);
        };
        let nanos = sync.duration.as_nanos() as u64;
        call.attempt.sync = Some(sync);
        call.made_progress();
        return wait(call, nanos);
    };

    if with_disk(call, machine, |cache| cache.is_stalled()) == Some(true) {
        return wait(call, STALL_INTERVAL);
    }
    end_sync(call, machine, sync, file)?;
    Ok(done)
}

/// Ends a sync. As on Linux, each open file reports a failure once, whichever sync has met it.
fn end_sync(
    call: &Call,
    machine: Option<usize>,
    sync: PendingSync,
    file: Option<&Target>,
) -> Result<(), Errno> {
    let has_failed = || with_disk(call, machine, |cache| cache.has_failed_sync()) == Some(true);
    let had_failed = has_failed();
    let ended = with_disk(call, machine, |cache| cache.end_sync(sync, file.map(Target::open_file)));
    let result = ended.unwrap_or(Ok(()));
    let Some(target) = file.filter(|_| had_failed || result.is_err()) else { return result };

    if !had_failed {
        for open_file in call.tracee.open_files(target.info.id) {
            sys::replace_mark(&open_file, true);
        }
    }
    if sys::replace_mark(&target.file, false) { Err(Errno::EIO) } else { result }
}

/// Syncs a part of a file for a call that cannot wait first. Returns the nanoseconds that it takes.
pub(super) fn sync_at_once(
    call: &Call,
    target: &Target,
    range: Range<u64>,
    kind: SyncKind,
) -> Result<u64, Errno> {
    let begun = target.on_disk(call, |cache, file| {
        (cache.begin_sync(Some(file.serial), range, kind), cache.is_stalled())
    });
    match begun {
        None => Ok(0),
        Some((_, true)) => Ok(STALL_MAX),
        Some((sync, false)) => {
            let length = sync.duration.as_nanos() as u64;
            end_sync(call, target.info.machine, sync, Some(target)).map(|()| length)
        }
    }
}

/// Syncs a part of a file. When the wait ends, the handler must begin with [`resume_sync`].
pub(super) fn sync_file(
    call: &mut Call,
    target: Target,
    range: Range<u64>,
    kind: SyncKind,
) -> Handled {
    let handled = wait_for_sync(call, target.info.machine, Some(&target), range, kind);
    call.attempt.file = Some(target.file.into());
    handled
}

/// Continues a sync, if one has begun. Another thread may have closed its descriptor meanwhile.
pub(super) fn resume_sync(call: &mut Call) -> Option<Handled> {
    let file = call.attempt.file.take()?;
    Some(
        Target::new(file, call)
            .and_then(|target| sync_file(call, target, WHOLE_FILE, SyncKind::Full)),
    )
}

/// Whether a file was opened with `O_PATH`. Every kind of sync then fails.
fn is_only_a_path(target: &Target) -> bool {
    fcntl_getfl(&target.file).is_ok_and(|flags| flags.contains(OFlags::PATH))
}

pub(in crate::syscall) fn fsync(call: &mut Call, fd: Fd) -> Handled {
    sync_descriptor(call, fd, SyncKind::Full)
}

pub(in crate::syscall) fn fdatasync(call: &mut Call, fd: Fd) -> Handled {
    sync_descriptor(call, fd, SyncKind::Data)
}

fn sync_descriptor(call: &mut Call, fd: Fd, kind: SyncKind) -> Handled {
    if let Some(handled) = resume_sync(call) {
        return handled;
    }

    let target = Target::of(call, fd)?;
    let can_be_synced = target.metadata.is_file() || target.metadata.is_dir();
    if !can_be_synced || is_only_a_path(&target) {
        return Ok(Outcome::Pass); // It fails.
    }
    sync_file(call, target, WHOLE_FILE, kind)
}

pub(in crate::syscall) fn sync(call: &mut Call) -> Handled {
    wait_for_sync(call, Some(call.tracee.machine), None, WHOLE_FILE, SyncKind::Full)
}

/// To a program, all files are on one file system, except those in memory and of the kernel.
pub(in crate::syscall) fn syncfs(call: &mut Call, fd: Fd) -> Handled {
    let target = Target::of(call, fd)?;
    if is_only_a_path(&target) {
        return Ok(Outcome::Pass);
    }

    let is_stored = (target.metadata.is_file() || target.metadata.is_dir())
        && !is_in_memory(call, &target.metadata)
        && target.info.inode.origin != Origin::Kernel;
    if is_stored { sync(call) } else { Ok(Outcome::Return(0)) }
}

/// By itself it makes nothing durable: it neither commits the journal nor flushes the drive.
pub(in crate::syscall) fn sync_file_range(
    call: &mut Call,
    fd: Fd,
    offset: i64,
    length: i64,
    flags: u32,
) -> Handled {
    let target = Target::of(call, fd)?;
    if is_only_a_path(&target) {
        return Ok(Outcome::Pass);
    }

    let waits = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let has_unknown_flags = flags & !(waits | libc::SYNC_FILE_RANGE_WRITE) != 0;
    if has_unknown_flags || offset < 0 || length < 0 || offset.checked_add(length).is_none() {
        return Err(Errno::EINVAL.into());
    }
    let range = offset as u64..if length == 0 { WHOLE_FILE.end } else { (offset + length) as u64 };

    let sync = target.on_disk(call, |cache, file| {
        // A wait takes as long as a sync.
        let sync = (flags & waits != 0)
            .then(|| cache.begin_sync(Some(file.serial), range.clone(), SyncKind::Data));
        if flags & libc::SYNC_FILE_RANGE_WAIT_BEFORE != 0 {
            cache.wait_for_transfers(file.serial, &range);
        }
        if flags & libc::SYNC_FILE_RANGE_WRITE != 0 {
            cache.start_transfer(file.serial, &range);
        }
        if flags & libc::SYNC_FILE_RANGE_WAIT_AFTER != 0 {
            cache.wait_for_transfers(file.serial, &range);
        }
        sync
    });
    let Some(sync) = sync.flatten() else { return Ok(Outcome::Return(0)) };

    let end = call.clock().now() + sync.duration.as_nanos() as u64;
    Ok(Outcome::ReturnAfter(0, Wait::delay(end)))
}

/// Only a shared or an executable mapping has a stop.
pub(in crate::syscall) fn mmap(
    call: &mut Call,
    _address: Ptr<u8>,
    length: u64,
    _protection: i32,
    flags: i32,
    fd: Fd,
    offset: u64,
) -> Handled {
    if flags & libc::MAP_ANONYMOUS != 0 {
        return Ok(Outcome::Pass);
    }
    // The filter stops at a private mapping only if it is executable.
    if flags & libc::MAP_SHARED == 0 {
        return random::map_code(call, fd, offset..offset.saturating_add(length));
    }

    // The descriptor decides whether the mapping can become writable. `mprotect` has no stop.
    let target = Target::of(call, fd)?;
    if !target.metadata.is_file() || !fcntl_getfl(&target.file)?.contains(OFlags::RDWR) {
        return Ok(Outcome::Pass);
    }

    // A mapping that fails must not count. MariaDB probes for persistent memory with one.
    let address = call.perform()?;
    target.map(call);
    Ok(Outcome::Return(address))
}

pub(in crate::syscall) fn msync(
    call: &mut Call,
    address: Ptr<u8>,
    length: u64,
    flags: i32,
) -> Handled {
    if let Some(handled) = resume_sync(call) {
        return handled;
    }

    if flags & !libc::MS_INVALIDATE != libc::MS_SYNC || !address.address.is_multiple_of(PAGE) {
        return Ok(Outcome::Pass); // It fails, or does nothing.
    }

    let addresses = address.address..address.address.saturating_add(length);
    let mut parts = mapped_parts(call, &addresses);
    let Some((target, range)) = parts.pop() else { return Ok(Outcome::Pass) };

    // A call can wait for only one sync, so the others end at once.
    for (other, range) in parts {
        sync_at_once(call, &other, range, SyncKind::Data)?;
    }
    sync_file(call, target, range, SyncKind::Data)
}

/// Only `MADV_REMOVE` has a stop. It punches a hole into a mapped file.
pub(in crate::syscall) fn madvise(
    call: &mut Call,
    address: Ptr<u8>,
    length: u64,
    advice: i32,
) -> Handled {
    if advice != libc::MADV_REMOVE || !address.address.is_multiple_of(PAGE) {
        return Ok(Outcome::Pass);
    }

    let addresses = address.address..address.address.saturating_add(length);
    for (target, range) in mapped_parts(call, &addresses) {
        let hole = range.start..range.end.next_multiple_of(PAGE).min(target.metadata.len());
        target.change(call, |cache, file| cache.before_hole(file, hole));
    }
    Ok(Outcome::Pass)
}

/// The parts of files that the caller has mapped at some addresses. Those that it can write get a
/// new time of modification.
fn mapped_parts(call: &mut Call, addresses: &Range<u64>) -> Vec<(Target, Range<u64>)> {
    let mut parts = Vec::new();
    for mapping in Mapping::all(call.pid).into_iter().filter(|mapping| mapping.is_shared) {
        let Some(part) = mapping.part_at(addresses) else { continue };
        if !mapping.can_be_synced(call.pid) {
            continue;
        }

        // The name under which the file was opened may be gone, while another one remains.
        let target = Target::at(call, &mapping.path, 0).or_else(|| {
            let machine = Some(call.tracee.machine);
            let file = with_disk(call, machine, |cache| cache.mapped_file(mapping.inode))??;
            Target::new(file, call).ok()
        });
        let Some(target) = target else { continue };

        if mapping.is_writable {
            target.touch(call);
        }
        parts.push((target, part));
    }
    parts
}
