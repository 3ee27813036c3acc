//! The calls that send.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::net::SendFlags;
use world::SocketId;

use super::address::Address;
use super::endpoint::{Endpoint, Kind};
use super::message::{BatchEntry, Control, Header};
use super::options::stored_value;
use super::{control, dns, netlink, unix};
use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Failure, Handled};
use crate::interface::ETHERNET_MTU;
use crate::syscall::file;

/// Bytes that one step offers to a socket whose room is unknown.
const STEP_BYTES: usize = 64 << 10;

const URGENT_DATA: &str = "urgent data (MSG_OOB)";

/// The payload of a datagram that fills a frame of Ethernet, after the headers of IPv4 and UDP.
const UNFRAGMENTED_MAX: usize = ETHERNET_MTU as usize - 28;

#[derive(Default)]
pub(super) struct Message {
    buffers: Vec<IoVec>,
    destination: Option<Address>,
    /// The descriptors that it passes.
    rights: Vec<Fd>,
    controls: Vec<Control>,
}

impl Message {
    fn read(call: &mut Call, header: Ptr<Header>) -> Result<Self, Errno> {
        let header = call.read(header)?;
        Ok(Self {
            buffers: header.buffers(call)?,
            destination: read_destination(call, Ptr::new(header.name), header.name_length)?,
            rights: header.rights(call)?,
            controls: header.controls(call)?,
        })
    }

    /// Checks what a socket of the kernel is about to send.
    fn check(&self, call: &mut Call) -> Result<(), Failure> {
        unix::check_rights(call, &self.rights)?;
        let Some(address) = &self.destination else { return Ok(()) };
        unix::check_destination(call, address)
    }
}

fn read_destination(
    call: &mut Call,
    address: Ptr<u8>,
    length: u32,
) -> Result<Option<Address>, Errno> {
    if address.is_null() || length == 0 {
        return Ok(None);
    }
    Address::read(call, address, length).map(Some)
}

/// `write` and `writev`.
pub(in crate::syscall) fn write(call: &mut Call, fd: Fd, buffers: &[IoVec]) -> Handled {
    send(call, fd, &Message { buffers: buffers.to_vec(), ..Message::default() }, 0)
}

pub(in crate::syscall) fn sendto(
    call: &mut Call,
    fd: Fd,
    buffer: Ptr<u8>,
    size: usize,
    flags: i32,
    address: Ptr<u8>,
    length: u32,
) -> Handled {
    let buffers = vec![IoVec::new(buffer, size)];
    let destination = read_destination(call, address, length)?;
    send(call, fd, &Message { buffers, destination, ..Message::default() }, flags)
}

pub(in crate::syscall) fn sendmsg(
    call: &mut Call,
    fd: Fd,
    header: Ptr<Header>,
    flags: i32,
) -> Handled {
    let message = Message::read(call, header)?;
    send(call, fd, &message, flags)
}

fn send(call: &mut Call, fd: Fd, message: &Message, flags: i32) -> Handled {
    let endpoint = Endpoint::of(call, fd)?;
    let total = IoVec::total(&message.buffers);
    let has_only_bytes = message.destination.is_none() && message.controls.is_empty();
    let is_taken_over = has_only_bytes && call.held(fd).is_some();

    endpoint.transfer(call, PollFlags::OUT, flags, total, |call, done| match &endpoint.kind {
        // The tracer adds only the rest of a stream that did not fit at once.
        Kind::Kernel(copy) if done == 0 && !is_taken_over => {
            message.check(call)?;
            if flags & libc::MSG_OOB != 0 {
                call.note_unmodelled(URGENT_DATA);
            }
            let sent = unix::perform_without_blocking(call, copy)?;
            unix::on_rights_sent(call, &message.rights)?;
            Ok(sent)
        }
        _ => send_part(call, &endpoint, message, done, flags),
    })
}

pub(in crate::syscall) fn sendmmsg(
    call: &mut Call,
    fd: Fd,
    entries: Ptr<BatchEntry>,
    count: u32,
    flags: i32,
) -> Handled {
    let endpoint = Endpoint::of(call, fd)?;
    let mut messages = Vec::new();
    for index in 0..count.min(libc::UIO_MAXIOV as u32) as usize {
        messages.push(Message::read(call, entries.at(index).cast())?);
    }

    if let Kind::Kernel(copy) = &endpoint.kind {
        for message in &messages {
            message.check(call)?;
        }
        return endpoint.transfer(call, PollFlags::OUT, flags, 1, |call, _| {
            let sent = unix::perform_without_blocking(call, copy)?;
            for message in &messages[..sent] {
                unix::on_rights_sent(call, &message.rights)?;
            }
            Ok(sent)
        });
    }

    // Nothing may follow a message of which a stream has taken only a part.
    let mut is_whole = true;
    endpoint.transfer(call, PollFlags::OUT, flags, messages.len(), |call, done| {
        if !is_whole {
            return Ok(0);
        }

        let Some(message) = messages.get(done) else { return Ok(0) };
        let sent = send_part(call, &endpoint, message, 0, flags)?;
        is_whole = sent == IoVec::total(&message.buffers);
        BatchEntry::set_length(call, entries.at(done), sent)?;
        Ok(1)
    })
}

pub(in crate::syscall) fn sendfile(
    call: &mut Call,
    output: Fd,
    source: &OwnedFd,
    offset: Ptr<u64>,
    count: usize,
) -> Handled {
    let endpoint = Endpoint::of(call, output)?;
    endpoint.transfer(call, PollFlags::OUT, 0, count, |call, done| {
        let limit = step_limit(call, &endpoint).min(count - done);
        file::read_for_sendfile(call, source, offset, limit, |call, bytes| {
            send_bytes(call, &endpoint, bytes, &Message::default(), 0)
        })
    })
}

/// The number of bytes that are worth fetching for one step.
fn step_limit(call: &mut Call, endpoint: &Endpoint) -> usize {
    match endpoint.kind {
        Kind::Inet(socket) => call.network().send_limit(socket),
        Kind::Netlink | Kind::Kernel(_) => STEP_BYTES,
    }
}

/// Sends what fits of a message after its first `skip` bytes.
fn send_part(
    call: &mut Call,
    endpoint: &Endpoint,
    message: &Message,
    skip: usize,
    flags: i32,
) -> Result<usize, Failure> {
    let limit = step_limit(call, endpoint);
    let bytes = call.gather(&message.buffers, skip, limit)?;
    send_bytes(call, endpoint, &bytes, message, flags)
}

pub(super) fn send_bytes(
    call: &mut Call,
    endpoint: &Endpoint,
    bytes: &[u8],
    message: &Message,
    flags: i32,
) -> Result<usize, Failure> {
    if flags & libc::MSG_OOB != 0 {
        if endpoint.is_stream(call)? {
            call.note_unmodelled(URGENT_DATA);
        }
        return Err(Errno::EOPNOTSUPP.into());
    }
    // As on a kernel where TCP Fast Open is turned off.
    if flags & libc::MSG_FASTOPEN != 0 {
        return call.deny("send (MSG_FASTOPEN)", Errno::EOPNOTSUPP);
    }

    let is_stream = endpoint.is_stream(call)?;
    let sent = match &endpoint.kind {
        Kind::Inet(socket) if is_stream => {
            call.network().send(*socket, bytes, None).map_err(Failure::from)
        }
        Kind::Inet(socket) => send_datagram(call, *socket, bytes, message, flags),
        Kind::Netlink => netlink::send(call, endpoint.fd, bytes),
        Kind::Kernel(copy) => {
            rustix::net::send(copy, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)
                .map_err(Failure::from)
        }
    };

    // A call that has sent a part returns its length, without an error or a signal.
    let is_broken = matches!(sent, Err(Failure::Errno(Errno::EPIPE)));
    if is_broken && is_stream && call.attempt.progress == 0 && flags & libc::MSG_NOSIGNAL == 0 {
        call.raise(libc::SIGPIPE);
    }
    sent
}

fn send_datagram(
    call: &mut Call,
    socket: SocketId,
    bytes: &[u8],
    message: &Message,
    flags: i32,
) -> Result<usize, Failure> {
    let own_address = call.machine().address;
    let network = call.network();
    let to = match (network.corked_for(socket), &message.destination) {
        (Some(to), _) => to,
        (None, Some(address)) => address.as_destination(network, socket)?,
        (None, None) => network.peer_address(socket).map_err(|_| Errno::EDESTADDRREQ)?,
    };
    let to = call.machine().forwarded(to, true);
    let network = call.network();
    let options = network.options(socket);
    let framing = control::framing(options, to.ip(), &message.controls, flags)?;

    let ip = to.ip().to_canonical();
    let forbids_fragments = matches!(
        stored_value(options, libc::SOL_IP, libc::IP_MTU_DISCOVER)?,
        libc::IP_PMTUDISC_DO | libc::IP_PMTUDISC_PROBE
    );
    let longest = framing.segment.map_or(bytes.len(), |segment| bytes.len().min(segment.get()));
    if forbids_fragments && longest > UNFRAGMENTED_MAX && !ip.is_loopback() && ip != own_address {
        return Err(Errno::EMSGSIZE.into());
    }

    // Servers name the address at which a request has arrived, which the route nearly always has.
    let bound = network.local_address(socket).ip().to_canonical();
    let of_route = if ip.is_loopback() { Ipv4Addr::LOCALHOST } else { own_address };
    if control::source(&message.controls).is_some_and(|ip| ip != of_route && ip != bound) {
        call.note_unmodelled("another source address for one datagram (IP_PKTINFO)");
    }

    let send = |call: &mut Call| Ok(call.network().send_with(socket, bytes, Some(to), framing)?);
    if to == call.machine().dns().into() {
        dns::serve(call, socket, bytes, send)
    } else {
        send(call)
    }
}
