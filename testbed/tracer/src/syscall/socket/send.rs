//! The calls that send.

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::{FileType, SeekFrom, seek, tell};
use rustix::net::SendFlags;

use super::address::Address;
use super::endpoint::{Endpoint, Kind};
use super::message::{BatchEntry, Header};
use super::{dns, netlink, unix};
use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Failure, Handled, unsupported};
use crate::syscall::file;

/// Bytes that one step offers to a socket whose room is unknown.
const STEP_BYTES: usize = 64 << 10;

#[derive(Default)]
struct Message {
    buffers: Vec<IoVec>,
    destination: Option<Address>,
    /// The descriptors that it passes.
    rights: Vec<Fd>,
}

impl Message {
    fn read(call: &mut Call, header: Ptr<Header>) -> Result<Self, Errno> {
        let header = call.read(header)?;
        Ok(Self {
            buffers: header.buffers(call)?,
            destination: read_destination(call, Ptr::new(header.name), header.name_length)?,
            rights: header.rights(call)?,
        })
    }

    fn check_destination(&self, call: &Call) -> Result<(), Failure> {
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

    endpoint.transfer(call, PollFlags::OUT, flags, total, |call, done| match &endpoint.kind {
        // The tracer adds only the rest of a stream that did not fit at once.
        Kind::Kernel(copy) if done == 0 => {
            message.check_destination(call)?;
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
            message.check_destination(call)?;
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
    input: Fd,
    offset: Ptr<u64>,
    count: usize,
) -> Handled {
    if call.examine(output)?.file_type() == FileType::RegularFile {
        return file::copy_file_range(call, input, offset.cast(), output, Ptr::NULL, count as u64);
    }

    // After `EINVAL`, programs copy with `read` and `write`, as the manual page advises.
    let endpoint = match Endpoint::of(call, output) {
        Err(Failure::Errno(Errno::ENOTSOCK)) => return Err(Errno::EINVAL.into()),
        endpoint => endpoint?,
    };
    let source = call.examine(input)?;
    if source.file_type() != FileType::RegularFile {
        return Err(Errno::EINVAL.into());
    }

    endpoint.transfer(call, PollFlags::OUT, 0, count, |call, done| {
        let position = if offset.is_null() { tell(&source.copy)? } else { call.read(offset)? };
        let mut bytes = vec![0; step_limit(call, &endpoint).min(count - done)];
        let length = rustix::io::pread(&source.copy, &mut bytes[..], position)?;
        if length == 0 {
            return Ok(0);
        }

        call.cluster.log.bytes(&bytes[..length]);
        let sent = send_bytes(call, &endpoint, &bytes[..length], None, 0)?;
        if offset.is_null() {
            seek(&source.copy, SeekFrom::Start(position + sent as u64))?;
        } else {
            call.write(offset, position + sent as u64)?;
        }
        Ok(sent)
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
    send_bytes(call, endpoint, &bytes, message.destination.as_ref(), flags)
}

fn send_bytes(
    call: &mut Call,
    endpoint: &Endpoint,
    bytes: &[u8],
    destination: Option<&Address>,
    flags: i32,
) -> Result<usize, Failure> {
    if flags & libc::MSG_OOB != 0 {
        return unsupported("sends urgent data (MSG_OOB)");
    }
    // As on a kernel where TCP Fast Open is turned off.
    if flags & libc::MSG_FASTOPEN != 0 {
        return Err(Errno::EOPNOTSUPP.into());
    }

    let is_stream = endpoint.is_stream(call)?;
    let sent = match &endpoint.kind {
        Kind::Inet(socket) => {
            let to = match destination {
                Some(address) if !is_stream => {
                    Some(address.as_destination(call.network(), *socket)?)
                }
                _ => None,
            };
            if !is_stream
                && to.or_else(|| call.network().peer_address(*socket).ok()) == Some(dns::SERVER)
            {
                call.tracee.looked_up.extend(dns::queried_name(bytes));
            }
            call.network().send(*socket, bytes, to).map_err(Failure::from)
        }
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
