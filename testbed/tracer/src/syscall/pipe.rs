//! Writes to pipes, and `splice`. The kernel has the pipes, and the tracer does the waiting.

use std::os::fd::{AsFd as _, OwnedFd};

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::FileType;

use super::{file, socket};
use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Handled, Outcome};
use crate::sys;

/// The usual capacity of a pipe.
pub(super) const STEP_BYTES: usize = 64 << 10;

/// Writes as far as there is room, and lets the thread wait for more.
pub(super) fn write(call: &mut Call, fd: Fd, copy: &OwnedFd, buffers: &[IoVec]) -> Handled {
    while call.attempt.progress < IoVec::total(buffers) {
        let part = call.gather(buffers, call.attempt.progress, STEP_BYTES)?;
        match sys::without_blocking(copy, || rustix::io::write(copy, &part))? {
            Ok(length) => {
                call.attempt.progress += length;
                call.copied += length;
            }
            Err(rustix::io::Errno::AGAIN) => return call.block_on(fd, PollFlags::OUT),
            Err(rustix::io::Errno::PIPE)
                if call.attempt.progress == 0 && call.held(fd).is_some() =>
            {
                call.raise(libc::SIGPIPE);
                return Err(Errno::EPIPE.into());
            }
            // The kernel reports the error, and sends `SIGPIPE`.
            Err(_) if call.attempt.progress == 0 => return Ok(Outcome::Pass),
            Err(_) => break,
        }
    }
    Ok(Outcome::Return(call.attempt.progress as i64))
}

pub(super) fn splice(
    call: &mut Call,
    input: Fd,
    _input_offset: Ptr<i64>,
    output: Fd,
    output_offset: Ptr<i64>,
    length: usize,
    flags: u32,
) -> Handled {
    let source = call.examine(input)?;
    let target = call.examine(output)?;

    // After `EINVAL`, programs copy with `read` and `write`.
    let has_pipe = [&source, &target].iter().any(|file| file.file_type() == FileType::Fifo);
    let stream = call.tracee.stdio.output_of(&target.status);
    if !has_pipe || (stream.is_some() && source.file_type() != FileType::Fifo) {
        return Err(Errno::EINVAL.into());
    }
    if length == 0 {
        return Ok(Outcome::Return(0));
    }

    for (fd, file, direction) in
        [(input, &source, PollFlags::IN), (output, &target, PollFlags::OUT)]
    {
        if file.file_type() == FileType::Fifo
            && sys::events(file.copy.as_fd(), direction).is_empty()
        {
            if flags & libc::SPLICE_F_NONBLOCK != 0 {
                return call.answer(-(Errno::EAGAIN as i64));
            }
            return call.block_on(fd, direction);
        }
    }

    // A program that has already filled its pipe cannot fall back any more.
    if let Some(stream) = stream {
        let mut bytes = vec![0; length.min(STEP_BYTES)];
        let taken = rustix::io::read(&source.copy, &mut bytes[..])?;
        call.tracee.stdio.append(stream, &bytes[..taken]);
        return Ok(Outcome::Return(taken as i64));
    }

    match (source.file_type(), target.file_type()) {
        (FileType::Socket, _) => socket::splice_from(call, input, &target.copy, length),
        (_, FileType::Socket) => socket::splice_to(call, &source.copy, output, length),
        (_, FileType::RegularFile) => {
            let available = rustix::io::ioctl_fionread(&source.copy)?;
            file::pass_copy(call, output, output_offset, available.min(length as u64))
        }
        (FileType::Fifo | FileType::RegularFile, FileType::Fifo) => Ok(Outcome::Pass),
        _ if target.is_memory_device() => Ok(Outcome::Pass),
        _ => Err(Errno::EINVAL.into()),
    }
}
