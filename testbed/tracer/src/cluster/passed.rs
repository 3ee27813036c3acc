//! Emulated sockets that are on their way over a Unix socket (`SCM_RIGHTS`).
//!
//! The kernel passes the placeholder. Meanwhile this list keeps the socket open, and afterwards it
//! recognizes the placeholder by its inode.

use std::os::fd::{AsFd as _, OwnedFd};

use rustix::event::{PollFlags, epoll};
use rustix::fs::fstat;
use rustix::io::Result;
use world::{Network, SocketId};

use crate::inodes::FileId;
use crate::sys;

#[derive(Default)]
pub(crate) struct PassedSockets(Vec<PassedSocket>);

pub(crate) struct PassedSocket {
    pub(crate) socket: SocketId,
    /// The index of the socket's machine.
    pub(crate) machine: usize,
    placeholder: FileId,
    /// An epoll instance with the placeholder, which is always ready. Unlike a copy, it does not
    /// keep the placeholder open, so it is readable just as long as the placeholder exists.
    witness: OwnedFd,
}

impl PassedSockets {
    /// Takes over one reference to a socket.
    pub(crate) fn add(
        &mut self,
        placeholder: &OwnedFd,
        socket: SocketId,
        machine: usize,
    ) -> Result<()> {
        let witness = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&witness, placeholder, epoll::EventData::new_u64(0), epoll::EventFlags::OUT)?;

        let placeholder = FileId::of_status(&fstat(placeholder)?);
        self.0.push(PassedSocket { socket, machine, placeholder, witness });
        Ok(())
    }

    /// Gives the reference back, if a received file is a placeholder.
    pub(crate) fn take(&mut self, file: &OwnedFd) -> Option<PassedSocket> {
        let received = FileId::of_status(&fstat(file).ok()?);
        self.0.extract_if(.., |passed| passed.placeholder == received).next()
    }

    /// Closes the sockets that nobody can receive any more, as after the end of the receiver.
    pub(crate) fn close_lost(&mut self, network: &mut Network) {
        let is_lost = |passed: &mut PassedSocket| {
            sys::events(passed.witness.as_fd(), PollFlags::IN).is_empty()
        };
        for lost in self.0.extract_if(.., is_lost) {
            network.close(lost.socket);
        }
    }
}
