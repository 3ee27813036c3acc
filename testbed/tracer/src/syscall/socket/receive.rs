//! The calls that receive.

use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::net::RecvFlags;
use world::{Readiness, SocketId};

use super::endpoint::{Endpoint, Kind};
use super::message::{BatchEntry, Control, Header};
use super::{address, control, netlink, unix};
use crate::abi::{Fd, IoVec, Ptr, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome};

/// Bytes that the tracer takes from a socket of the kernel in one step.
const STEP_BYTES: usize = 64 << 10;

/// Where the caller wants to learn more about a message than its bytes.
#[derive(Clone, Copy)]
enum Details {
    None,
    Sender { address: Ptr<u8>, length: Ptr<u32> },
    Header(Ptr<Header>),
}

/// A datagram, or a part of a stream.
#[derive(Default)]
struct Message {
    bytes: Vec<u8>,
    /// Number of further bytes of a datagram, which did not fit.
    truncated: usize,
    /// The encoded address of its sender.
    sender: Vec<u8>,
    controls: Vec<Control>,
}

/// `read` and `readv`.
pub(in crate::syscall) fn read(call: &mut Call, fd: Fd, buffers: &[IoVec]) -> Handled {
    if IoVec::total(buffers) == 0 {
        return Ok(Outcome::Return(0));
    }
    receive(call, fd, buffers, Details::None, 0)
}

pub(in crate::syscall) fn recvfrom(
    call: &mut Call,
    fd: Fd,
    buffer: Ptr<u8>,
    size: usize,
    flags: i32,
    address: Ptr<u8>,
    length: Ptr<u32>,
) -> Handled {
    let details =
        if address.is_null() { Details::None } else { Details::Sender { address, length } };
    receive(call, fd, &[IoVec::new(buffer, size)], details, flags)
}

pub(in crate::syscall) fn recvmsg(
    call: &mut Call,
    fd: Fd,
    header: Ptr<Header>,
    flags: i32,
) -> Handled {
    let buffers = call.read(header)?.buffers(call)?;
    receive(call, fd, &buffers, Details::Header(header), flags)
}

fn receive(call: &mut Call, fd: Fd, buffers: &[IoVec], details: Details, flags: i32) -> Handled {
    let endpoint = Endpoint::of(call, fd)?;
    check_queue(call, &endpoint, flags)?;

    // Without `MSG_WAITALL`, the first byte ends the wait.
    let wants_all = flags & (libc::MSG_WAITALL | libc::MSG_PEEK) == libc::MSG_WAITALL;
    let wanted = if wants_all && endpoint.is_stream(call)? { IoVec::total(buffers) } else { 1 };
    let wants_only_bytes = matches!(details, Details::None) && flags & libc::MSG_PEEK == 0;
    let is_taken_over = wants_only_bytes && call.held(fd).is_some();

    endpoint.transfer(call, PollFlags::IN, flags, wanted, |call, done| match &endpoint.kind {
        // The tracer adds only the rest of a stream that was not there at once.
        Kind::Kernel(copy) if done == 0 && !is_taken_over => {
            let length = perform_if_ready(call, &endpoint, copy)?;
            if let Details::Header(header) = details {
                unix::on_rights_received(call, &call.read(header)?.rights(call)?, flags)?;
            }
            Ok(length)
        }
        _ if done == 0 => receive_part(call, &endpoint, buffers, 0, details, flags),
        _ => receive_part(call, &endpoint, buffers, done, Details::None, flags),
    })
}

pub(in crate::syscall) fn recvmmsg(
    call: &mut Call,
    fd: Fd,
    entries: Ptr<BatchEntry>,
    count: u32,
    mut flags: i32,
    timeout: Ptr<TimeSpec>,
) -> Handled {
    let endpoint = Endpoint::of(call, fd)?;
    check_queue(call, &endpoint, flags)?;
    if count == 0 {
        return Ok(Outcome::Return(0));
    }

    if let Kind::Kernel(copy) = &endpoint.kind {
        return endpoint.transfer(call, PollFlags::IN, flags, 1, |call, _| {
            let received = perform_if_ready(call, &endpoint, copy)?;
            for index in 0..received {
                let header: Header = call.read(entries.at(index).cast())?;
                unix::on_rights_received(call, &header.rights(call)?, flags)?;
            }
            Ok(received)
        });
    }

    // Linux checks the timeout only after a datagram, so it merely limits the size of a batch.
    if !timeout.is_null() {
        flags |= libc::MSG_WAITFORONE;
    }
    endpoint.transfer(call, PollFlags::IN, flags, count as usize, |call, done| {
        let header = entries.at(done).cast::<Header>();
        let buffers = call.read(header)?.buffers(call)?;
        let length = receive_part(call, &endpoint, &buffers, 0, Details::Header(header), flags)?;
        BatchEntry::set_length(call, entries.at(done), length)?;
        Ok(1)
    })
}

/// No socket has urgent data or queued errors, and a call never waits for those.
fn check_queue(call: &mut Call, endpoint: &Endpoint, flags: i32) -> Result<(), Errno> {
    if flags & libc::MSG_ERRQUEUE != 0
        && let Kind::Inet(socket) = endpoint.kind
        && call.network().has_queued_error(socket)
    {
        call.note_unmodelled("the queue of errors of a socket (MSG_ERRQUEUE)");
    }

    match flags & (libc::MSG_OOB | libc::MSG_ERRQUEUE) {
        0 => Ok(()),
        libc::MSG_OOB => Err(Errno::EINVAL),
        _ => Err(Errno::EAGAIN),
    }
}

/// A poll is much cheaper than a call that fails and must be made again.
fn perform_if_ready(
    call: &mut Call,
    endpoint: &Endpoint,
    copy: &OwnedFd,
) -> Result<usize, Failure> {
    let events = endpoint.events(call, PollFlags::IN | PollFlags::RDHUP)?;
    if events.is_empty() {
        return Err(Errno::EAGAIN.into());
    }

    // After `shutdown`, a datagram socket reports its end only to a call that may block.
    if events.contains(PollFlags::RDHUP) {
        unix::check_open(call)?;
        return Ok(call.perform()? as usize);
    }
    unix::perform_without_blocking(call, copy)
}

/// Fills some buffers after their first `skip` bytes with what is there. Returns the call's result.
fn receive_part(
    call: &mut Call,
    endpoint: &Endpoint,
    buffers: &[IoVec],
    skip: usize,
    details: Details,
    flags: i32,
) -> Result<usize, Failure> {
    let limit = IoVec::total(buffers) - skip;
    let message = match &endpoint.kind {
        Kind::Inet(socket) => take_from_network(call, endpoint, *socket, limit, flags)?,
        Kind::Netlink => {
            let mut bytes = netlink::receive(call, endpoint.fd, flags & libc::MSG_PEEK != 0)?;
            let truncated = bytes.split_off(limit.min(bytes.len())).len();
            let sender = netlink::address(netlink::KERNEL_PORT);
            Message { bytes, truncated, sender, ..Message::default() }
        }
        Kind::Kernel(copy) => {
            let mut bytes = vec![0; limit.min(STEP_BYTES)];
            let (length, _) = rustix::net::recv(copy, &mut bytes[..], RecvFlags::DONTWAIT)?;
            bytes.truncate(length);
            Message { bytes, ..Message::default() }
        }
    };

    // `MSG_TRUNC` discards the bytes of a stream, and asks for the full length of a datagram.
    let truncates = flags & libc::MSG_TRUNC != 0;
    if !(truncates && endpoint.is_stream(call)?) {
        call.scatter(buffers, skip, &message.bytes)?;
    }
    write_details(call, details, &message)?;
    Ok(message.bytes.len() + if truncates { message.truncated } else { 0 })
}

fn take_from_network(
    call: &mut Call,
    endpoint: &Endpoint,
    socket: SocketId,
    limit: usize,
    flags: i32,
) -> Result<Message, Failure> {
    if is_below_low_water(call, endpoint, socket, limit, flags)? {
        return Err(Errno::EAGAIN.into());
    }

    let peeks = flags & libc::MSG_PEEK != 0;
    let received = call.network().receive(socket, limit, peeks)?;

    // A peek cannot be continued, so one that waits for all bytes starts again.
    if peeks
        && flags & (libc::MSG_WAITALL | libc::MSG_DONTWAIT) == libc::MSG_WAITALL
        && received.bytes.len() < limit
        && call.network().readiness(socket).events & Readiness::READ_CLOSED == 0
        && endpoint.is_stream(call)?
        && call.is_blocking(endpoint.fd)?
    {
        return Err(Errno::EAGAIN.into());
    }

    Ok(Message {
        controls: control::of_received(call, socket, &received),
        bytes: received.bytes,
        truncated: received.truncated,
        sender: received.source.map(address::encode).unwrap_or_default(),
    })
}

/// Whether a read of at most `limit` bytes must wait for the bytes that `SO_RCVLOWAT` asks for.
fn is_below_low_water(
    call: &mut Call,
    endpoint: &Endpoint,
    socket: SocketId,
    limit: usize,
    flags: i32,
) -> Result<bool, Failure> {
    let network = call.network();
    let wanted = network.options(socket).receive_low_water.min(limit);
    Ok(wanted > 1
        && network.status(socket).unread < wanted
        && network.readiness(socket).events & Readiness::READ_CLOSED == 0
        && flags & libc::MSG_DONTWAIT == 0
        && !call.has_timed_out()
        && endpoint.is_stream(call)?
        && call.is_blocking(endpoint.fd)?)
}

fn write_details(call: &Call, details: Details, message: &Message) -> Result<(), Errno> {
    match details {
        Details::None => Ok(()),
        Details::Sender { address, length } => {
            address::write(call, &message.sender, address, length)
        }
        Details::Header(pointer) => {
            let mut header = call.read(pointer)?;
            if header.name != 0 {
                let room = IoVec { base: header.name, length: header.name_length as usize };
                call.scatter(&[room], 0, &message.sender)?;
                header.name_length = message.sender.len() as u32;
            }

            header.flags = if message.truncated > 0 { libc::MSG_TRUNC } else { 0 };
            header.set_controls(call, &message.controls)?;
            call.write(pointer, header)
        }
    }
}
