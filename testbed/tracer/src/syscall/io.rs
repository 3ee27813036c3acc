//! `read`, `write` and `sendfile`: what they do depends on the kind of the file.

use std::os::fd::AsFd as _;

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::{FileType, OFlags, fcntl_getfl};

use super::{file, pipe, random, socket, terminal, timer};
use crate::abi::{Fd, IoVec, MILLISECOND, Ptr};
use crate::call::{Call, Handled, Outcome, TRANSFER_MAX};
use crate::sys;
use crate::tracee::descriptor::{Description, Handle};
use crate::tracee::stdio::Output;
use crate::tracee::thread::{Event, Wait};

/// After one in this many writes to stdout, a thread is delayed, so that others overtake it.
const DELAYED_ONE_IN: u64 = 4;
const DELAY_MAX: u64 = MILLISECOND / 4;

pub(super) fn read(call: &mut Call, fd: Fd, buffer: Ptr<u8>, count: usize) -> Handled {
    read_into(call, fd, &[IoVec::new(buffer, count)])
}

pub(super) fn readv(call: &mut Call, fd: Fd, buffers: Ptr<IoVec>, count: usize) -> Handled {
    read_into(call, fd, &call.read_buffers(buffers, count)?)
}

pub(super) fn preadv2(
    call: &mut Call,
    fd: Fd,
    buffers: Ptr<IoVec>,
    count: usize,
    offset: i64,
    _high_offset: u64,
    flags: i32,
) -> Handled {
    match offset {
        // Its result would depend on the cache of the real machine.
        _ if flags & libc::RWF_NOWAIT != 0 => Err(Errno::EOPNOTSUPP.into()),
        -1 => readv(call, fd, buffers, count),
        _ => Ok(Outcome::Pass),
    }
}

pub(super) fn write(call: &mut Call, fd: Fd, buffer: Ptr<u8>, count: usize) -> Handled {
    write_from(call, fd, &[IoVec::new(buffer, count)])
}

pub(super) fn writev(call: &mut Call, fd: Fd, buffers: Ptr<IoVec>, count: usize) -> Handled {
    write_from(call, fd, &call.read_buffers(buffers, count)?)
}

pub(super) fn sendfile(
    call: &mut Call,
    output: Fd,
    input: Fd,
    offset: Ptr<u64>,
    count: usize,
) -> Handled {
    let target = call.examine(output)?;
    if target.file_type() == FileType::RegularFile {
        return file::copy_file_range(call, input, offset.cast(), output, Ptr::NULL, count as u64);
    }

    // After `EINVAL`, programs copy with `read` and `write`, as the manual page advises.
    let source = call.examine(input)?;
    if source.file_type() != FileType::RegularFile {
        return Err(Errno::EINVAL.into());
    }

    if let Some(stream) = call.tracee.stdio.output_of(&target.status) {
        let limit = count.min(pipe::STEP_BYTES);
        let length = file::read_for_sendfile(call, &source.copy, offset, limit, |call, bytes| {
            call.tracee.stdio.append(stream, bytes);
            Ok(bytes.len())
        })?;
        return Ok(Outcome::Return(length as i64));
    }

    match target.file_type() {
        FileType::Socket => socket::sendfile(call, output, &source.copy, offset, count),
        FileType::Fifo if sys::events(target.copy.as_fd(), PollFlags::OUT).is_empty() => {
            call.block_on(output, PollFlags::OUT)
        }
        FileType::Fifo => Ok(Outcome::Pass),
        _ if target.is_memory_device() => Ok(Outcome::Pass),
        _ => Err(Errno::EINVAL.into()),
    }
}

fn read_into(call: &mut Call, fd: Fd, buffers: &[IoVec]) -> Handled {
    let events = match call.description(fd) {
        Some(Description::Socket(_) | Description::Netlink(_)) => {
            return socket::read(call, fd, buffers);
        }
        Some(Description::Timer(_)) => return timer::read(call, fd, buffers),
        Some(Description::Epoll(_)) => return Ok(Outcome::Pass), // It fails.
        Some(Description::Signals(_)) => call.poller().events(&call.watch(fd, PollFlags::IN)?),
        None => {
            let source = call.examine(fd)?;
            match source.file_type() {
                FileType::RegularFile => return Ok(Outcome::Pass),
                FileType::Socket => return socket::read(call, fd, buffers),
                _ if random::is_device(&source.status) => return random::read(call, buffers),
                _ => sys::events(source.copy.as_fd(), PollFlags::IN),
            }
        }
    };

    if events.is_empty() && IoVec::total(buffers) > 0 {
        return wait_for_input(call, fd);
    }
    // A pipe at its end is ready for ever, which is no progress.
    if events.contains(PollFlags::IN) {
        call.made_progress();
    }

    let Some(Handle::Kernel(file)) = call.held(fd) else { return Ok(Outcome::Pass) };
    let mut bytes = vec![0; IoVec::total(buffers).min(TRANSFER_MAX)];
    let length = sys::without_blocking(file, || rustix::io::read(file, &mut bytes[..]))??;
    Ok(Outcome::Return(call.scatter(buffers, 0, &bytes[..length])? as i64))
}

fn wait_for_input(call: &mut Call, fd: Fd) -> Handled {
    let source = call.examine(fd)?;
    let flags = fcntl_getfl(&source.copy)?;
    if flags.contains(OFlags::WRONLY) {
        return Err(Errno::EBADF.into());
    }

    // Without data, the kernel knows the result: a FIFO that has never had a writer is at its end.
    let (timeout, in_vain) = if flags.contains(OFlags::NONBLOCK) {
        (Some(0), Outcome::Pass)
    } else {
        (terminal::read_timeout(&source), Outcome::Return(0))
    };
    let readable = Event::Files(vec![call.watch(fd, PollFlags::IN)?]);
    Ok(call.wait(readable, timeout).map_or(in_vain, Outcome::Block))
}

fn write_from(call: &mut Call, fd: Fd, buffers: &[IoVec]) -> Handled {
    if let Some(Description::Socket(_) | Description::Netlink(_)) = call.description(fd) {
        return socket::write(call, fd, buffers);
    }

    // A script may have sent these streams anywhere.
    if matches!(fd, libc::STDOUT_FILENO | libc::STDERR_FILENO)
        && let Some(length) = write_traceback(call, buffers)
    {
        return Ok(Outcome::Return(length));
    }

    let target = call.examine(fd)?;
    if let Some(output) = call.tracee.stdio.output_of(&target.status) {
        return write_output(call, output, buffers);
    }
    match target.file_type() {
        FileType::RegularFile => file::write(call, call.copy(fd)?, buffers),
        FileType::Socket => socket::write(call, fd, buffers),
        FileType::Fifo if IoVec::total(buffers) > libc::PIPE_BUF || call.is_blocking(fd)? => {
            pipe::write(call, fd, &target.copy, buffers)
        }
        _ if terminal::is_terminal(&target.status) => {
            terminal::write(call, fd, &target.copy, buffers)
        }
        _ => Ok(Outcome::Pass),
    }
}

/// Takes the output of a process that was asked for its stacks. Returns its length.
fn write_traceback(call: &mut Call, buffers: &[IoVec]) -> Option<i64> {
    if call.tracee.traceback.as_ref()?.process != call.tracee.threads[&call.number].process {
        return None;
    }

    let bytes = call.gather(buffers, 0, TRANSFER_MAX).ok()?;
    call.tracee.traceback.as_mut()?.append(&bytes);
    Some(bytes.len() as i64)
}

/// Takes a write to stdout or stderr from the caller's memory, so that it never blocks.
fn write_output(call: &mut Call, output: Output, buffers: &[IoVec]) -> Handled {
    let bytes = call.gather(buffers, 0, TRANSFER_MAX)?;
    let length = bytes.len() as i64;
    call.tracee.stdio.append(output, &bytes);

    // A debug print must change nothing else.
    if output == Output::Stderr {
        return Ok(Outcome::Return(length));
    }

    call.tracee.writes += 1;
    call.made_progress();

    let draw = call.tracee.draw(call.tracee.writes);
    let has_threads = call.tracee.threads.len() > call.tracee.processes.len();
    if has_threads && draw.is_multiple_of(DELAYED_ONE_IN) {
        let deadline = call.clock().now() + (draw >> 32) % DELAY_MAX;
        return Ok(Outcome::ReturnAfter(length, Wait::delay(deadline)));
    }
    Ok(Outcome::Return(length))
}
