//! Calls on sockets. This file has those that create, name and connect one.
//!
//! TCP and UDP sockets are those of [`world::Network`], and an unconnected Unix socket is their
//! placeholder. Unix sockets are the kernel's. Without a network, all sockets are the kernel's, and
//! a program must not give one an address.
//!
//! | file | content |
//! |---|---|
//! | `send.rs`, `receive.rs`, `splice.rs`, `options.rs`, `ioctl.rs` | the other handlers |
//! | `unix.rs` | what keeps the kernel's sockets within the run and out of real time |
//! | `netlink.rs` | the interfaces of a machine |
//! | `endpoint.rs` | the kinds of sockets, and how a call waits for one |
//! | `control.rs` | what a datagram carries besides its bytes |
//! | `message.rs`, `address.rs` | `struct msghdr` and `struct sockaddr` |

mod address;
mod control;
mod dns;
mod endpoint;
mod ioctl;
mod message;
mod netlink;
mod options;
mod receive;
mod send;
mod splice;
mod unix;

use std::collections::VecDeque;
use std::net::Shutdown;

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::net::sockopt::socket_acceptconn;
use syscalls::Sysno;
use world::network::{Family, Protocol, SocketError, SocketId, TcpState};

use self::address::Address;
use self::endpoint::{Endpoint, Kind};
pub(super) use self::ioctl::{REQUESTS, ioctl, set_owner};
pub(super) use self::message::Header;
pub(super) use self::options::{getsockopt, setsockopt};
pub(super) use self::receive::{read, recvfrom, recvmmsg, recvmsg};
pub(super) use self::send::{sendfile, sendmmsg, sendmsg, sendto, write};
pub(super) use self::splice::{splice_from, splice_to};
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::error::Liberty;
use crate::inodes::FileId;
use crate::tracee::descriptor::Description;

/// The flags that `socket` takes in its type, and `accept4` as an argument.
const CREATION_FLAGS: i32 = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;

/// Number of notes from which no further outside address gets one.
const OUTSIDE_NOTED_MAX: usize = 5;

pub(super) fn socket(call: &mut Call, domain: i32, kind: i32, protocol: i32) -> Handled {
    // Runtimes create sockets to see which kinds exist, even if they never use one.
    if call.cluster.network.is_none() {
        return Ok(Outcome::Pass);
    }

    let family = match domain {
        libc::AF_UNIX => return Ok(Outcome::Pass),
        libc::AF_NETLINK if matches!(protocol, libc::NETLINK_ROUTE | libc::NETLINK_SOCK_DIAG) => {
            let fd = call.perform()?;
            call.install(fd as Fd, Description::Netlink(VecDeque::new()));
            return Ok(Outcome::Return(fd));
        }
        libc::AF_NETLINK => return Err(Errno::EPROTONOSUPPORT.into()),
        libc::AF_INET => Family::V4,
        libc::AF_INET6 => Family::V6,
        _ => return call.deny(format!("socket (family {domain})"), Errno::EAFNOSUPPORT),
    };
    let protocol = match (kind & !CREATION_FLAGS, protocol) {
        (libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) => Protocol::Tcp,
        (libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => Protocol::Udp,
        (libc::SOCK_RAW, _) => return call.deny("socket (SOCK_RAW)", Errno::EPERM),
        _ => return call.deny(format!("socket (protocol {protocol})"), Errno::EPROTONOSUPPORT),
    };

    let fd = create_placeholder(call, kind & CREATION_FLAGS)?;
    let host = call.machine().address;
    let socket = call.network().open(host, family, protocol);
    install(call, fd, socket)?;
    Ok(Outcome::Return(fd.into()))
}

fn create_placeholder(call: &mut Call, flags: i32) -> Result<Fd, Failure> {
    let arguments = [libc::AF_UNIX as u64, (libc::SOCK_STREAM | flags) as u64];
    Ok(call.perform_as(Sysno::socket, &arguments)? as Fd)
}

/// Connects a new socket with its placeholder.
fn install(call: &mut Call, placeholder: Fd, socket: SocketId) -> Result<(), Failure> {
    call.install(placeholder, Description::Socket(socket));

    let file = FileId::of_status(&call.examine(placeholder)?.status);
    let inode = call.cluster.files.seen_inode(file);
    call.network().set_inode(socket, inode);
    Ok(())
}

pub(super) fn bind(call: &mut Call, fd: Fd, address: Ptr<u8>, length: u32) -> Handled {
    let address = Address::read(call, address, length)?;
    match Endpoint::of(call, fd)?.kind {
        Kind::Inet(socket) => {
            let address = address.of_family(call.network().family(socket))?;

            // A server is spared this: after a kill, its supervisor would retry until it starts.
            if call.tracee.is_test && call.network().needs_reuse(socket, address) {
                return Err(Errno::EADDRINUSE.into());
            }

            let bound = call.network().bind(socket, address);
            if matches!(bound, Err(SocketError::AddressNotAvailable))
                && options::binds_freely(call.network().options(socket))
            {
                call.note_unmodelled("an address that its machine does not have (IP_FREEBIND)");
            }
            bound?;
        }
        Kind::Netlink => {}
        Kind::Kernel(_) => unix::bind(call, &address)?,
    }
    Ok(Outcome::Return(0))
}

pub(super) fn listen(call: &mut Call, fd: Fd, backlog: u32) -> Handled {
    let Some(socket) = call.inet_socket(fd) else { return Ok(Outcome::Pass) };
    call.network().listen(socket, backlog as usize)?;

    let address = call.network().local_address(socket);
    call.tracee.listened.insert(address);
    call.process_mut().lineage.has_listened = true;
    Ok(Outcome::Return(0))
}

pub(super) fn accept(call: &mut Call, fd: Fd, address: Ptr<u8>, length: Ptr<u32>) -> Handled {
    accept4(call, fd, address, length, 0)
}

pub(super) fn accept4(
    call: &mut Call,
    fd: Fd,
    address: Ptr<u8>,
    length: Ptr<u32>,
    flags: i32,
) -> Handled {
    let endpoint = Endpoint::of(call, fd)?;
    let is_listening = match &endpoint.kind {
        Kind::Inet(socket) if endpoint.is_stream(call)? => {
            call.network().status(*socket).state == TcpState::Listen
        }
        Kind::Inet(_) | Kind::Netlink => return Err(Errno::EOPNOTSUPP.into()),
        Kind::Kernel(copy) => socket_acceptconn(copy)?,
    };
    if !is_listening || flags & !CREATION_FLAGS != 0 {
        return Err(Errno::EINVAL.into());
    }

    if endpoint.events(call, PollFlags::IN)?.is_empty() {
        return endpoint.wait(call, PollFlags::IN, 0);
    }
    call.made_progress();
    call.process_mut().lineage.has_accepted = true;
    let Kind::Inet(listener) = endpoint.kind else {
        return unix::check_open(call).map(|()| Outcome::Pass);
    };

    // The descriptor comes first: after `EMFILE`, the connection must still be in the queue.
    let accepted = create_placeholder(call, flags)?;
    let (socket, peer) = call.network().accept(listener)?;
    install(call, accepted, socket)?;
    if !address.is_null() {
        address::write(call, &address::encode(peer), address, length)?;
    }
    Ok(Outcome::Return(accepted.into()))
}

pub(super) fn connect(call: &mut Call, fd: Fd, address: Ptr<u8>, length: u32) -> Handled {
    let address = Address::read(call, address, length)?;
    let endpoint = Endpoint::of(call, fd)?;
    let socket = match &endpoint.kind {
        Kind::Inet(socket) => *socket,
        Kind::Netlink => return Ok(Outcome::Return(0)),
        Kind::Kernel(copy) => {
            unix::check_destination(call, &address)?;
            return match unix::perform_without_blocking(call, copy) {
                Err(Failure::Errno(Errno::EAGAIN)) => endpoint.wait(call, PollFlags::OUT, 0),
                result => result.map(|_| Outcome::Return(0)),
            };
        }
    };

    if matches!(address, Address::Unspecified) {
        call.network().disconnect(socket);
        return Ok(Outcome::Return(0));
    }

    let peer = address.as_destination(call.network(), socket)?;
    let is_stream = endpoint.is_stream(call)?;
    let peer = call.machine().forwarded(peer, !is_stream);
    if is_stream
        && !call.network().is_inside(peer.ip())
        && call.cluster.liberties.len() < OUTSIDE_NOTED_MAX
    {
        call.cluster.liberties.insert(Liberty::Outside(peer));
    }

    match call.network().connect(socket, peer) {
        Ok(()) => Ok(Outcome::Return(0)),
        Err(SocketError::StillInProgress) if !call.is_blocking(fd)? => {
            // A program may ask again and again until the handshake is over.
            call.answer(-(Errno::EALREADY as i64))
        }
        Err(SocketError::InProgress | SocketError::StillInProgress) => {
            if call.has_timed_out() || !call.is_blocking(fd)? {
                return Err(Errno::EINPROGRESS.into());
            }
            endpoint.wait(call, PollFlags::OUT, 0)
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn shutdown(call: &mut Call, fd: Fd, how: i32) -> Handled {
    let Some(socket) = call.inet_socket(fd) else { return Ok(Outcome::Pass) };
    let how = match how {
        libc::SHUT_RD => Shutdown::Read,
        libc::SHUT_WR => Shutdown::Write,
        libc::SHUT_RDWR => Shutdown::Both,
        _ => return Err(Errno::EINVAL.into()),
    };

    call.network().shutdown(socket, how)?;
    Ok(Outcome::Return(0))
}

pub(super) fn getsockname(call: &mut Call, fd: Fd, address: Ptr<u8>, length: Ptr<u32>) -> Handled {
    let name = match Endpoint::of(call, fd)?.kind {
        Kind::Inet(socket) => address::encode(call.network().local_address(socket)),
        Kind::Netlink => netlink::address(netlink::port(call)),
        Kind::Kernel(_) => return Ok(Outcome::Pass),
    };
    address::write(call, &name, address, length)?;
    Ok(Outcome::Return(0))
}

pub(super) fn getpeername(call: &mut Call, fd: Fd, address: Ptr<u8>, length: Ptr<u32>) -> Handled {
    let Some(socket) = call.inet_socket(fd) else { return Ok(Outcome::Pass) };
    let peer = call.network().peer_address(socket)?;
    address::write(call, &address::encode(peer), address, length)?;
    Ok(Outcome::Return(0))
}
