//! `splice` between a socket and a pipe that is ready.

use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;

use super::endpoint::{Endpoint, Kind};
use super::send::{Message, send_bytes};
use super::unix;
use crate::abi::Fd;
use crate::call::{Call, Handled};
use crate::sys;

pub(in crate::syscall) fn splice_from(
    call: &mut Call,
    fd: Fd,
    pipe: &OwnedFd,
    length: usize,
) -> Handled {
    let endpoint = Endpoint::of(call, fd)?;
    endpoint.transfer(call, PollFlags::IN, 0, 1, |call, _| match endpoint.kind {
        Kind::Kernel(ref copy) => unix::perform_without_blocking(call, copy),
        Kind::Inet(socket) if endpoint.is_stream(call)? => {
            // Only what fits into the pipe may leave the socket.
            let bytes = call.network().receive(socket, length, true)?.bytes;
            let written = sys::without_blocking(pipe, || rustix::io::write(pipe, &bytes))?;
            if written == Err(rustix::io::Errno::PIPE) {
                call.raise(libc::SIGPIPE);
            }
            Ok(call.network().receive(socket, written?, false)?.bytes.len())
        }
        _ => Err(Errno::EINVAL.into()),
    })
}

pub(in crate::syscall) fn splice_to(
    call: &mut Call,
    pipe: &OwnedFd,
    fd: Fd,
    length: usize,
) -> Handled {
    let endpoint = Endpoint::of(call, fd)?;
    let available = length.min(rustix::io::ioctl_fionread(pipe)? as usize);

    endpoint.transfer(call, PollFlags::OUT, 0, 1, |call, _| match endpoint.kind {
        Kind::Kernel(ref copy) => unix::perform_without_blocking(call, copy),
        Kind::Inet(socket) if endpoint.is_stream(call)? => {
            // Only what the socket takes may leave the pipe. An empty write shows its error.
            send_bytes(call, &endpoint, &[], &Message::default(), 0)?;
            let room = call.network().send_limit(socket) - 1;
            if room == 0 {
                return Err(Errno::EAGAIN.into());
            }

            let mut bytes = vec![0; available.min(room)];
            let taken = rustix::io::read(pipe, &mut bytes[..])?;
            call.cluster.log.bytes(&bytes[..taken]);
            send_bytes(call, &endpoint, &bytes[..taken], &Message::default(), 0)
        }
        _ => Err(Errno::EINVAL.into()),
    })
}
