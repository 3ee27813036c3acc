//! The kinds of sockets, and how a call waits for any of them.

use std::os::fd::{AsFd as _, OwnedFd};

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::FileType;
use rustix::net::SocketType;
use rustix::net::sockopt::{Timeout, socket_timeout, socket_type};
use world::network::{Protocol, SocketError};
use world::{Network, SocketId};

use crate::abi::{Fd, MILLISECOND};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::error::Error;
use crate::sys;
use crate::tracee::descriptor::Description;
use crate::tracee::thread::{Event, OnSignal, Wait};

/// Time after which a call is tried again if `poll` cannot tell when it would succeed.
const RETRY_INTERVAL: u64 = MILLISECOND;

/// The socket of a call.
pub(super) struct Endpoint {
    pub(super) fd: Fd,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    Inet(SocketId),
    Netlink,
    /// A copy of the descriptor.
    Kernel(OwnedFd),
}

impl Call<'_> {
    pub(super) fn network(&mut self) -> &mut Network {
        self.cluster.network.as_mut().expect("an emulated socket has a network")
    }

    pub(super) fn inet_socket(&mut self, fd: Fd) -> Option<SocketId> {
        if let Description::Socket(socket) = self.description(fd)? { Some(*socket) } else { None }
    }
}

impl Endpoint {
    pub(super) fn of(call: &mut Call, fd: Fd) -> Result<Self, Failure> {
        let kind = match call.description(fd) {
            Some(Description::Socket(socket)) => Kind::Inet(*socket),
            Some(Description::Netlink(_)) => Kind::Netlink,
            _ => {
                if call.examine(fd)?.file_type() != FileType::Socket {
                    return Err(Errno::ENOTSOCK.into());
                }
                Kind::Kernel(call.copy(fd)?)
            }
        };
        Ok(Self { fd, kind })
    }

    pub(super) fn is_stream(&self, call: &mut Call) -> Result<bool, Failure> {
        Ok(match &self.kind {
            Kind::Inet(socket) => call.network().protocol(*socket) == Protocol::Tcp,
            Kind::Netlink => false,
            Kind::Kernel(copy) => socket_type(copy)? == SocketType::STREAM,
        })
    }

    /// What `poll` would report now.
    pub(super) fn events(&self, call: &Call, wanted: PollFlags) -> Result<PollFlags, Failure> {
        Ok(match &self.kind {
            Kind::Kernel(copy) => sys::events(copy.as_fd(), wanted),
            _ => call.poller().events(&call.watch(self.fd, wanted)?),
        })
    }

    /// Repeats a step that never blocks until the call has transferred `wanted` bytes or messages,
    /// and waits whenever the step fails with `EAGAIN`. The step runs at least once. It gets the
    /// amount so far, and returns its own, which is zero at the end of a stream.
    pub(super) fn transfer(
        &self,
        call: &mut Call,
        direction: PollFlags,
        flags: i32,
        wanted: usize,
        mut step: impl FnMut(&mut Call, usize) -> Result<usize, Failure>,
    ) -> Handled {
        loop {
            // After partial success, an error is left for the next call.
            let done = call.attempt.progress;
            if done > 0
                && (done >= wanted || self.events(call, direction)?.contains(PollFlags::ERR))
            {
                break;
            }

            match step(call, done) {
                Ok(0) => break,
                Ok(amount) => {
                    call.attempt.progress += amount;
                    if direction == PollFlags::OUT && matches!(self.kind, Kind::Kernel(_)) {
                        call.copied += amount;
                    }
                    call.made_progress();
                }
                Err(Failure::Errno(Errno::EAGAIN)) => return self.wait(call, direction, flags),
                Err(Failure::Errno(_)) if done > 0 => break,
                Err(failure) => return Err(failure),
            }
        }
        Ok(Outcome::Return(call.attempt.progress as i64))
    }

    /// Waits as far as the socket and the `MSG_*` flags allow. Afterwards the call returns its
    /// progress, or else `EAGAIN`.
    pub(super) fn wait(&self, call: &mut Call, direction: PollFlags, flags: i32) -> Handled {
        let has_enough = flags & libc::MSG_WAITFORONE != 0 && call.attempt.progress > 0;
        if has_enough || flags & libc::MSG_DONTWAIT != 0 || !call.is_blocking(self.fd)? {
            return give_up(call);
        }

        // The timeout covers the whole call, however often it waits.
        if call.attempt.woken.is_none() {
            let timeout = self.timeout(call, direction)?;
            call.attempt.gives_up_at = call.deadline(timeout);
        }
        let deadline = call.attempt.gives_up_at;
        if call.clock().has_passed(deadline) {
            return give_up(call);
        }

        // A Unix socket is writable although the backlog or the queue of its destination is full.
        let wait = if self.events(call, direction)?.is_empty() {
            Wait::new(Event::Files(vec![call.watch(self.fd, direction)?]), deadline)
        } else {
            Wait::new(Event::None, call.clock().after(RETRY_INTERVAL))
        };
        let on_signal = if deadline.is_some() { OnSignal::Fail } else { OnSignal::Restart };
        call.made_progress();
        Ok(Outcome::Block(Wait { on_signal, ..wait }))
    }

    /// `SO_RCVTIMEO` or `SO_SNDTIMEO`, in nanoseconds.
    fn timeout(&self, call: &mut Call, direction: PollFlags) -> Result<Option<u64>, Failure> {
        let which = if direction == PollFlags::IN { Timeout::Recv } else { Timeout::Send };
        let timeout = match (&self.kind, which) {
            (Kind::Inet(socket), Timeout::Recv) => call.network().options(*socket).receive_timeout,
            (Kind::Inet(socket), Timeout::Send) => call.network().options(*socket).send_timeout,
            (Kind::Netlink, _) => socket_timeout(call.copy(self.fd)?, which)?,
            (Kind::Kernel(copy), _) => socket_timeout(copy, which)?,
        };
        Ok(timeout.and_then(|timeout| timeout.as_nanos().try_into().ok()))
    }
}

/// Ends a call that may wait no longer. Servers try many sockets in a row that are not ready, so
/// this counts as a query, and not as a poll that has found nothing.
fn give_up(call: &mut Call) -> Handled {
    match call.attempt.progress {
        0 => call.answer(-(Errno::EAGAIN as i64)),
        progress => Ok(Outcome::Return(progress as i64)),
    }
}

impl From<SocketError> for Failure {
    fn from(error: SocketError) -> Self {
        Self::Errno(match error {
            SocketError::Storm => return Error::Storm.into(),
            SocketError::WouldBlock => Errno::EAGAIN,
            SocketError::InProgress => Errno::EINPROGRESS,
            SocketError::StillInProgress => Errno::EALREADY,
            SocketError::AlreadyConnected => Errno::EISCONN,
            SocketError::NotConnected => Errno::ENOTCONN,
            SocketError::Refused => Errno::ECONNREFUSED,
            SocketError::Reset => Errno::ECONNRESET,
            SocketError::Aborted => Errno::ECONNABORTED,
            SocketError::TimedOut => Errno::ETIMEDOUT,
            SocketError::BrokenPipe => Errno::EPIPE,
            SocketError::AddressInUse => Errno::EADDRINUSE,
            SocketError::AddressNotAvailable => Errno::EADDRNOTAVAIL,
            SocketError::Unreachable => Errno::ENETUNREACH,
            SocketError::NoDestination => Errno::EDESTADDRREQ,
            SocketError::TooLong => Errno::EMSGSIZE,
            SocketError::Forbidden => Errno::EACCES,
            SocketError::Invalid => Errno::EINVAL,
            SocketError::WrongProtocol => Errno::EOPNOTSUPP,
        })
    }
}
