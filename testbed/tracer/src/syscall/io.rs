//! `read` and `write`: what they do depends on the kind of the file.

use std::os::fd::{AsFd as _, OwnedFd};

use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::FileType;

use super::{file, random, socket, timer};
use crate::abi::{Fd, IoVec, MILLISECOND, Ptr};
use crate::call::{Call, Handled, Outcome, TRANSFER_MAX};
use crate::sys;
use crate::tracee::descriptor::Description;
use crate::tracee::stdio::Output;
use crate::tracee::thread::Wait;

/// After one in this many writes to stdout, a thread is delayed, so that others overtake it.
const DELAYED_ONE_IN: u64 = 4;
const DELAY_MAX: u64 = MILLISECOND / 4;

pub(super) fn read(call: &mut Call, fd: Fd, buffer: Ptr<u8>, count: usize) -> Handled {
    read_into(call, fd, &[IoVec::new(buffer, count)])
}

pub(super) fn readv(call: &mut Call, fd: Fd, buffers: Ptr<IoVec>, count: usize) -> Handled {
    read_into(call, fd, &call.read_buffers(buffers, count)?)
}

pub(super) fn write(call: &mut Call, fd: Fd, buffer: Ptr<u8>, count: usize) -> Handled {
    write_from(call, fd, &[IoVec::new(buffer, count)])
}

pub(super) fn writev(call: &mut Call, fd: Fd, buffers: Ptr<IoVec>, count: usize) -> Handled {
    write_from(call, fd, &call.read_buffers(buffers, count)?)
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
        return call.block_on(fd, PollFlags::IN);
    }
    // A pipe at its end is ready for ever, which is no progress.
    if events.contains(PollFlags::IN) {
        call.made_progress();
    }
    Ok(Outcome::Pass)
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
        FileType::Fifo if call.is_blocking(fd)? => write_in_parts(call, fd, &target.copy, buffers),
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

    // A debug print must change nothing else.
    if output == Output::Stderr {
        call.tracee.stdio.streams.stderr.extend(bytes);
        return Ok(Outcome::Return(length));
    }

    call.tracee.stdio.streams.stdout.extend(bytes);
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

/// Writes to a blocking pipe as far as it has room, and lets the thread wait for more.
fn write_in_parts(call: &mut Call, fd: Fd, copy: &OwnedFd, buffers: &[IoVec]) -> Handled {
    while call.attempt.progress < IoVec::total(buffers) {
        if sys::events(copy.as_fd(), PollFlags::OUT).is_empty() {
            return call.block_on(fd, PollFlags::OUT);
        }

        // A writable pipe takes this much without blocking.
        let part = call.gather(buffers, call.attempt.progress, libc::PIPE_BUF)?;
        match rustix::io::write(copy, &part) {
            Ok(length) => call.attempt.progress += length,
            // The kernel reports the error, and sends `SIGPIPE`.
            Err(_) if call.attempt.progress == 0 => return Ok(Outcome::Pass),
            Err(_) => break,
        }
    }
    Ok(Outcome::Return(call.attempt.progress as i64))
}
