//! `open`, which may create a file, truncate it, or wait for the other end of a FIFO.

use std::fs::File;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::{Mode, OFlags, fcntl_getfl, fcntl_setfl};
use rustix::process::{getegid, geteuid};
use syscalls::Sysno;

use super::lock::try_again;
use super::name::note_created;
use super::sync::SYNCS_WRITES;
use super::target::{Target, resolve};
use super::{hermetic, outside};
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::sys;
use crate::syscall::machine;

/// The arguments of `openat`.
#[derive(Clone, Copy)]
struct Request {
    directory: Fd,
    name: Ptr<u8>,
    flags: i32,
    mode: u32,
}

impl Request {
    fn has(self, flags: i32) -> bool {
        self.flags & flags == flags
    }

    fn perform_with(self, call: &mut Call, flags: i32) -> Result<Fd, Failure> {
        let arguments = [self.directory as u64, self.name.address, flags as u64, self.mode.into()];
        Ok(call.perform_as(Sysno::openat, &arguments)? as Fd)
    }

    /// Opens a regular file so that its writes never wait for the real disk.
    fn perform(self, call: &mut Call) -> Result<Fd, Failure> {
        let mark = if self.has(libc::O_DSYNC) { SYNCS_WRITES.bits().cast_signed() } else { 0 };
        self.perform_with(call, (self.flags & !libc::O_SYNC) | mark)
    }

    /// Tells the disk about `O_SYNC`, which has the same mark as `O_DSYNC`.
    fn note_opened(self, call: &mut Call, fd: Fd) -> Handled {
        if self.has(libc::O_SYNC) {
            Target::of(call, fd)?
                .on_disk(call, |cache, file| cache.journal.sync_writes_fully(file.serial));
        }
        Ok(Outcome::Return(fd.into()))
    }
}

pub(in crate::syscall) fn creat(call: &mut Call, path: Ptr<u8>, mode: u32) -> Handled {
    open(call, path, libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC, mode)
}

pub(in crate::syscall) fn open(call: &mut Call, path: Ptr<u8>, flags: i32, mode: u32) -> Handled {
    openat(call, libc::AT_FDCWD, path, flags, mode)
}

pub(in crate::syscall) fn openat(
    call: &mut Call,
    directory: Fd,
    name: Ptr<u8>,
    flags: i32,
    mode: u32,
) -> Handled {
    let request = Request { directory, name, flags, mode };
    let path = call.read_path_at(directory, name)?;
    if call.cluster.is_hermetic {
        hermetic::check_process(call, &path)?;
    }

    // Scripts in images write to the log through process 1, which is our own here.
    let is_log = ["/proc/1/fd/1", "/proc/1/fd/2"].iter().any(|log| path == Path::new(log));
    if is_log && call.credentials().is_some() {
        let command =
            if request.has(libc::O_CLOEXEC) { libc::F_DUPFD_CLOEXEC } else { libc::F_DUPFD };
        let arguments = [libc::STDERR_FILENO as u64, command as u64, 0];
        return Ok(Outcome::Return(call.perform_as(Sysno::fcntl, &arguments)?));
    }

    call.tracee.has_terminal |= path.ends_with("ptmx");

    let only_reads_file = flags & (libc::O_ACCMODE | libc::O_DIRECTORY) == 0;
    if only_reads_file {
        if let Some(fd) = machine::open_substitute(call, &path, name, flags)? {
            return Ok(Outcome::Return(fd.into()));
        }
        call.cluster.note_opened(path.clone());
    }

    if call.cluster.is_hermetic {
        return hermetic::open(call, &path, flags, |call| open_path(call, request, &path));
    }
    open_path(call, request, &path)
}

fn open_path(call: &mut Call, request: Request, path: &Path) -> Handled {
    if request.has(libc::O_TMPFILE) || request.has(libc::O_CREAT | libc::O_EXCL) {
        return create(call, request, path);
    }
    if request.has(libc::O_PATH) || request.has(libc::O_DIRECTORY) {
        return Ok(Outcome::Pass);
    }

    let follow = if request.has(libc::O_NOFOLLOW) { libc::AT_SYMLINK_NOFOLLOW } else { 0 };
    let existing = resolve(call, path, follow);

    // Processes that share such a file must neither empty it nor write over each other.
    if request.flags & libc::O_ACCMODE != libc::O_RDONLY
        && call.tracee.append_only.iter().any(|file| file == path)
    {
        let request =
            Request { flags: (request.flags & !libc::O_TRUNC) | libc::O_APPEND, ..request };
        return match existing {
            Some(_) => Ok(Outcome::Return(request.perform(call)?.into())),
            None => create(call, request, path),
        };
    }

    match existing {
        Some(file) => open_existing(call, request, file),
        None if request.has(libc::O_CREAT) => create(call, request, path),
        // The kernel may find the file through a link of `/proc`, and its syncs must count.
        None if request.has(libc::O_DSYNC) => create(call, request, path),
        None => Ok(Outcome::Pass),
    }
}

fn create(call: &mut Call, request: Request, path: &Path) -> Handled {
    let fd = request.perform(call)?;

    // Otherwise the path leads through `/proc` to a file that is not new, as `/dev/stderr` does.
    if resolve(call, path, 0).is_some() {
        note_created(call, &call.copy(fd)?.into())?;
    }
    request.note_opened(call, fd)
}

fn open_existing(call: &mut Call, request: Request, file: File) -> Handled {
    let metadata = file.metadata()?;
    let kind = metadata.file_type();
    if kind.is_fifo() && !request.has(libc::O_NONBLOCK) && !request.has(libc::O_RDWR) {
        return open_fifo(call, request, &file);
    }

    if kind.is_file() && request.has(libc::O_TRUNC) {
        Target::new(file, call)?.truncate(call, 0);
    } else if kind.is_file() && metadata.len() > 0 && !request.has(libc::O_WRONLY) {
        outside::note_read(call, &file);
    }

    // An overlay may refuse to change the file of another user, which the tracer must see.
    let is_foreign =
        || (metadata.uid(), metadata.gid()) != (geteuid().as_raw(), getegid().as_raw());
    let may_be_refused = request.flags & libc::O_ACCMODE != libc::O_RDONLY && is_foreign();
    if kind.is_file() && (request.has(libc::O_DSYNC) || may_be_refused) {
        let fd = request.perform(call)?;
        return request.note_opened(call, fd);
    }
    Ok(Outcome::Pass)
}

/// Waits until the other end is open, too.
fn open_fifo(call: &mut Call, request: Request, fifo: &File) -> Handled {
    let open_end = |access| {
        let flags = access | OFlags::NONBLOCK | OFlags::CLOEXEC;
        rustix::fs::open(sys::path_of(fifo), flags, Mode::empty())
    };

    // The tracer stands in for a waiting reader, so that a writer finds one.
    let is_reader = !request.has(libc::O_WRONLY);
    if is_reader {
        let stand_in = match call.attempt.file.take() {
            Some(stand_in) => stand_in,
            None => open_end(OFlags::RDONLY)?,
        };
        if !has_had_writer(call.attempt.file.insert(stand_in)) {
            return try_again(call);
        }
    }

    // Without a reader, a writer that must not block gets `ENXIO`.
    let fd = match request.perform_with(call, request.flags | libc::O_NONBLOCK) {
        Err(Failure::Errno(Errno::ENXIO)) => return try_again(call),
        opened => opened?,
    };
    let copy = call.copy(fd)?;
    fcntl_setfl(&copy, fcntl_getfl(&copy)? - OFlags::NONBLOCK)?;

    // The writer may be gone already. `poll` reports that only to a reader that has seen one.
    if is_reader {
        drop(open_end(OFlags::WRONLY));
    }
    Ok(Outcome::Return(fd.into()))
}

fn has_had_writer(reader: &OwnedFd) -> bool {
    // A read of an empty FIFO fails if there is a writer, and returns 0 otherwise.
    !sys::events(reader.as_fd(), PollFlags::IN).is_empty()
        || rustix::io::read(reader, &mut [0]).is_err()
}
