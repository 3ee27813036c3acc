//! The status of files and file systems. The kernel answers, and the handler replaces what would
//! differ between runs: numbers, times, and the space that is used or free.

use std::os::unix::fs::MetadataExt as _;

use bytemuck::{Pod, Zeroable};
use nix::libc::{self, AT_FDCWD};
use root::Owner;
use rustix::fs::{major, makedev, minor};

use super::target::{Reference, file_time};
use crate::abi::{Fd, Ptr, SECOND};
use crate::call::{Call, Handled, Outcome};
use crate::disk::{DiskFailure, PAGE};
use crate::files::seen_path;
use crate::identity::ONLY_USER;
use crate::inodes::{FileId, Origin, Times};

/// Pages of every file system. Three quarters of them are free, and as many inodes.
const PAGES: u64 = (256 << 30) / PAGE;
const FREE: u64 = PAGES / 4 * 3;

/// Bytes of the unit of `st_blocks`.
const BLOCK: u64 = 512;

/// `struct timespec`, and `struct statx_timestamp`. It may be before 1970.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct Timestamp {
    seconds: i64,
    nanos: i64,
}

impl Timestamp {
    fn new(nanos: i64) -> Self {
        let second = SECOND.cast_signed();
        Self { seconds: nanos.div_euclid(second), nanos: nanos.rem_euclid(second) }
    }

    fn total(self) -> i64 {
        self.seconds.saturating_mul(SECOND.cast_signed()).saturating_add(self.nanos)
    }
}

/// The beginning of `struct stat`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct Stat {
    device: u64,
    inode: u64,
    links: u64,
    mode: u32,
    owner: [u32; 2],
    special_device: [u32; 3],
    size: u64,
    block_size: u64,
    blocks: u64,
    accessed: Timestamp,
    modified: Timestamp,
    changed: Timestamp,
}

/// The beginning of `struct statx`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct Statx {
    mask: u32,
    block_size: u32,
    attributes: u64,
    links: u32,
    owner: [u32; 2],
    mode: u32,
    inode: u64,
    size: u64,
    blocks: u64,
    attributes_mask: u64,
    accessed: Timestamp,
    created: Timestamp,
    changed: Timestamp,
    modified: Timestamp,
    special_device: [u32; 2],
    device_major: u32,
    device_minor: u32,
    mount: u64,
}

/// The beginning of `struct statfs`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(crate) struct StatFs {
    kind: u64,
    block_size: u64,
    blocks: u64,
    free_blocks: u64,
    available_blocks: u64,
    inodes: u64,
    free_inodes: u64,
    id: u64,
    name_max: u64,
    fragment_size: u64,
}

/// What `stat` and `statx` have in common.
struct Status {
    id: FileId,
    mode: u32,
    links: u64,
    size: u64,
}

impl Status {
    /// Replaces the kernel's values, and returns the owner and the times of the file.
    fn make_repeatable(&mut self, call: &mut Call, file: &Reference) -> (Owner, Times) {
        let info = call.cluster.files.find(self.id, self.links).unwrap_or_else(|| {
            let path = file.open(call).map(|file| seen_path(&file)).unwrap_or_default();
            call.cluster.files.add_existing(self.id, &path)
        });
        self.id = call.cluster.files.seen_id(info);

        // The size of a directory tells of its history, and its links count what is in it. One
        // link means that they are not counted, as on Btrfs.
        if self.mode & libc::S_IFMT == libc::S_IFDIR {
            self.size = if info.inode.origin == Origin::Kernel { 0 } else { PAGE };
            if matches!(info.inode.origin, Origin::Host { .. } | Origin::Kernel) {
                self.links = 1;
            }
        }

        let owner = match call.credentials() {
            None => ONLY_USER,
            Some(caller) if info.inode.origin == Origin::Kernel => caller.owner(),
            Some(_) => info.inode.owner,
        };
        (owner, info.inode.times)
    }

    /// The real number depends on when the kernel allocates.
    fn blocks(&self) -> u64 {
        self.size.div_ceil(PAGE) * (PAGE / BLOCK)
    }
}

pub(in crate::syscall) fn stat(call: &mut Call, path: Ptr<u8>, buffer: Ptr<Stat>) -> Handled {
    newfstatat(call, AT_FDCWD, path, buffer, 0)
}

pub(in crate::syscall) fn lstat(call: &mut Call, path: Ptr<u8>, buffer: Ptr<Stat>) -> Handled {
    newfstatat(call, AT_FDCWD, path, buffer, libc::AT_SYMLINK_NOFOLLOW)
}

pub(in crate::syscall) fn fstat(call: &mut Call, fd: Fd, buffer: Ptr<Stat>) -> Handled {
    newfstatat(call, fd, Ptr::NULL, buffer, 0)
}

pub(in crate::syscall) fn newfstatat(
    call: &mut Call,
    directory: Fd,
    path: Ptr<u8>,
    buffer: Ptr<Stat>,
    flags: i32,
) -> Handled {
    let file = Reference::read(call, directory, path, flags)?;
    call.perform()?;

    let real = call.read(buffer)?;
    let id = FileId { device: real.device, inode: real.inode };
    let mut status = Status { id, mode: real.mode, links: real.links, size: real.size };
    let (owner, times) = status.make_repeatable(call, &file);

    let seen = Stat {
        device: status.id.device,
        inode: status.id.inode,
        links: status.links,
        owner: [owner.user, owner.group],
        size: status.size,
        block_size: PAGE,
        blocks: status.blocks(),
        accessed: Timestamp::new(times.accessed),
        modified: Timestamp::new(times.modified),
        changed: Timestamp::new(times.changed),
        ..real
    };
    call.write(buffer, seen)?;
    Ok(Outcome::Return(0))
}

pub(in crate::syscall) fn statx(
    call: &mut Call,
    directory: Fd,
    path: Ptr<u8>,
    flags: i32,
    _mask: u32,
    buffer: Ptr<Statx>,
) -> Handled {
    let file = Reference::read(call, directory, path, flags)?;
    call.perform()?;

    let real = call.read(buffer)?;
    let id = FileId { device: makedev(real.device_major, real.device_minor), inode: real.inode };
    let mut status = Status { id, mode: real.mode, links: real.links.into(), size: real.size };
    let (owner, times) = status.make_repeatable(call, &file);

    let seen = Statx {
        mask: libc::STATX_BASIC_STATS | libc::STATX_BTIME,
        device_major: major(status.id.device),
        device_minor: minor(status.id.device),
        inode: status.id.inode,
        links: status.links as u32,
        owner: [owner.user, owner.group],
        size: status.size,
        block_size: PAGE as u32,
        blocks: status.blocks(),
        accessed: Timestamp::new(times.accessed),
        created: Timestamp::new(times.created),
        modified: Timestamp::new(times.modified),
        changed: Timestamp::new(times.changed),
        mount: 0,
        ..real
    };
    call.write(buffer, seen)?;
    Ok(Outcome::Return(0))
}

pub(in crate::syscall) fn statfs(call: &mut Call, path: Ptr<u8>, buffer: Ptr<StatFs>) -> Handled {
    let file = Reference::read(call, AT_FDCWD, path, 0)?;
    report_space(call, &file, buffer)
}

pub(in crate::syscall) fn fstatfs(call: &mut Call, fd: Fd, buffer: Ptr<StatFs>) -> Handled {
    report_space(call, &Reference::Descriptor(fd), buffer)
}

fn report_space(call: &mut Call, file: &Reference, buffer: Ptr<StatFs>) -> Handled {
    call.perform()?;

    let real = call.read(buffer)?;
    let target = file.target(call);

    // Databases choose their way of writing by the type of the file system.
    let kind = match target.as_ref().map(|target| target.info.inode.origin) {
        Some(Origin::Host { .. } | Origin::Run) => libc::EXT4_SUPER_MAGIC as u64,
        _ => real.kind,
    };

    let is_full = target
        .and_then(|target| target.on_disk(call, |cache, _| cache.is_armed(DiskFailure::Full)));
    let free = if is_full == Some(true) { 0 } else { FREE };

    let seen = StatFs {
        kind,
        block_size: PAGE,
        fragment_size: PAGE,
        blocks: PAGES,
        free_blocks: free,
        available_blocks: free,
        inodes: PAGES,
        free_inodes: FREE,
        id: 0,
        ..real
    };
    call.write(buffer, seen)?;
    Ok(Outcome::Return(0))
}

/// Also `utime`.
pub(in crate::syscall) fn utimes(call: &mut Call, path: Ptr<u8>, times: Ptr<u8>) -> Handled {
    futimesat(call, AT_FDCWD, path, times)
}

pub(in crate::syscall) fn futimesat(
    call: &mut Call,
    directory: Fd,
    path: Ptr<u8>,
    times: Ptr<u8>,
) -> Handled {
    let file = Reference::read(call, directory, path, 0)?;
    let new = if times.is_null() { NewTime::Now } else { NewTime::Given };
    set_times(call, &file, new, new)
}

pub(in crate::syscall) fn utimensat(
    call: &mut Call,
    directory: Fd,
    path: Ptr<u8>,
    times: Ptr<[Timestamp; 2]>,
    flags: i32,
) -> Handled {
    let file = Reference::read(call, directory, path, flags)?;
    if times.is_null() {
        return set_times(call, &file, NewTime::Now, NewTime::Now);
    }

    let [access, modification] = call.read(times)?.map(|time| match time.nanos {
        libc::UTIME_NOW => NewTime::Now,
        libc::UTIME_OMIT => NewTime::Unchanged,
        _ => NewTime::Given,
    });
    set_times(call, &file, access, modification)
}

/// What a call does to one of the times of a file.
#[derive(Clone, Copy, PartialEq)]
enum NewTime {
    Now,
    Unchanged,
    /// The caller names the time. It is read back from the real file, whatever its format was.
    Given,
}

fn set_times(call: &mut Call, file: &Reference, access: NewTime, modification: NewTime) -> Handled {
    call.perform()?;
    let Some(target) = file.target(call) else { return Ok(Outcome::Return(0)) };

    let now = file_time(call);
    let choose = |request, old, seconds, nanos| match request {
        NewTime::Now => now,
        NewTime::Unchanged => old,
        NewTime::Given => Timestamp { seconds, nanos }.total(),
    };

    let real = &target.metadata;
    call.cluster.files.update(target.info, |inode| {
        let times = &mut inode.times;
        times.accessed = choose(access, times.accessed, real.atime(), real.atime_nsec());
        times.modified = choose(modification, times.modified, real.mtime(), real.mtime_nsec());
    });
    target.note_attributes(call, [access, modification].contains(&NewTime::Given));
    Ok(Outcome::Return(0))
}
