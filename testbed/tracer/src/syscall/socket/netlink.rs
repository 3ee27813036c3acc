//! The queries of rtnetlink(7) with which programs list links, addresses and routes.
//!
//! The kernel would describe the network namespace of the machine, which is empty.

use std::collections::VecDeque;
use std::net::Ipv6Addr;

use bytemuck::{Pod, Zeroable, bytes_of};
use nix::errno::Errno;
use nix::libc;
use rustix::net::netlink::SOCK_DIAG;
use rustix::net::sockopt::socket_protocol;

use super::address::leading;
use crate::abi::Fd;
use crate::call::{Call, Failure};
use crate::interface::Interface;
use crate::tracee::descriptor::Description;

pub(super) const KERNEL_PORT: u32 = 0;

/// Messages and attributes begin at multiples of this.
const ALIGNMENT: usize = 4;

/// Maximum number of replies that wait in a socket.
const REPLIES_MAX: usize = 256;

/// `struct nlmsghdr`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Header {
    length: u32,
    kind: u16,
    flags: u16,
    sequence: u32,
    port: u32,
}

/// `struct ifinfomsg`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct LinkInfo {
    family: u16,
    hardware: u16,
    index: u32,
    flags: i32,
    changed: u32,
}

/// `struct ifaddrmsg`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct AddressInfo {
    family: u8,
    prefix_length: u8,
    flags: u8,
    scope: u8,
    index: u32,
}

/// `struct rtmsg`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct RouteInfo {
    family: u8,
    /// The prefix lengths and the type of service. With zeros, the route is the default one.
    selectors: [u8; 3],
    table: u8,
    protocol: u8,
    scope: u8,
    kind: u8,
    flags: u32,
}

/// A message of a reply, without its header.
struct Record {
    kind: u16,
    body: Vec<u8>,
}

impl Record {
    fn new(kind: u16, info: impl Pod) -> Self {
        Self { kind, body: bytes_of(&info).to_vec() }
    }

    fn with(mut self, kind: u16, value: &[u8]) -> Self {
        self.body.extend(attribute(kind, value));
        self.body.resize(self.body.len().next_multiple_of(ALIGNMENT), 0);
        self
    }
}

/// `struct rtattr` and its value.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (size_of::<[u16; 2]>() + value.len()) as u16;
    [bytes_of(&[length, kind]), value].concat()
}

/// The port of the caller's sockets. Linux would draw that of a second socket at random.
pub(super) fn port(call: &Call) -> u32 {
    call.process().inner_id.cast_unsigned()
}

/// `struct sockaddr_nl` without groups.
pub(super) fn address(port: u32) -> Vec<u8> {
    bytes_of(&[libc::AF_NETLINK as u32, port, 0]).to_vec()
}

fn replies<'c>(call: &'c mut Call, fd: Fd) -> &'c mut VecDeque<Vec<u8>> {
    match call.description(fd) {
        Some(Description::Netlink(replies)) => replies,
        _ => unreachable!("the descriptor is a netlink socket"),
    }
}

pub(super) fn receive(call: &mut Call, fd: Fd, peeks: bool) -> Result<Vec<u8>, Errno> {
    let replies = replies(call, fd);
    let reply = if peeks { replies.front().cloned() } else { replies.pop_front() };
    reply.ok_or(Errno::EAGAIN)
}

/// Takes a request, and queues its reply.
pub(super) fn send(call: &mut Call, fd: Fd, bytes: &[u8]) -> Result<usize, Failure> {
    let request: Header = leading(bytes)?;
    let body = &bytes[size_of::<Header>()..];
    if replies(call, fd).len() >= REPLIES_MAX {
        return Err(Errno::ENOBUFS.into());
    }

    let interfaces = Interface::of(call.machine().address);
    let is_dump = i32::from(request.flags) & libc::NLM_F_ROOT != 0;
    let flags = if is_dump { libc::NLM_F_MULTI as u16 } else { 0 };
    let records = if socket_protocol(call.copy(fd)?)? == Some(SOCK_DIAG) {
        // As on a kernel without the modules of sock_diag(7). `ss` then reads `/proc/net`.
        vec![error(Errno::ENOENT, request)]
    } else if is_dump {
        dump(request.kind, body.first().copied().unwrap_or(0), &interfaces)
    } else {
        vec![look_up(request.kind, body, &interfaces).unwrap_or_else(|errno| error(errno, request))]
    };

    let port = port(call);
    let reply = records.into_iter().flat_map(|Record { kind, body }| {
        let length = (size_of::<Header>() + body.len()) as u32;
        [bytes_of(&Header { length, kind, flags, port, ..request }), &body].concat()
    });
    replies(call, fd).push_back(reply.collect());
    Ok(bytes.len())
}

fn dump(kind: u16, family: u8, [loopback, ethernet]: &[Interface; 2]) -> Vec<Record> {
    let mut records = match kind {
        libc::RTM_GETLINK => vec![link(loopback), link(ethernet)],
        libc::RTM_GETADDR => vec![ipv4(loopback), ipv4(ethernet), ipv6(loopback)],
        libc::RTM_GETROUTE => vec![default_route(ethernet)],
        _ => Vec::new(),
    };

    // Addresses and routes begin with their family.
    if kind != libc::RTM_GETLINK && matches!(family.into(), libc::AF_INET | libc::AF_INET6) {
        records.retain(|record| record.body[0] == family);
    }
    records.push(Record::new(libc::NLMSG_DONE as u16, 0_i32));
    records
}

fn look_up(kind: u16, body: &[u8], interfaces: &[Interface; 2]) -> Result<Record, Errno> {
    let [_, ethernet] = interfaces;
    match kind {
        libc::RTM_GETLINK => {
            let LinkInfo { index, .. } = leading(body)?;
            let is_meant = |interface: &&Interface| {
                let name = attribute(libc::IFLA_IFNAME, &name(interface));
                interface.index == index || body.windows(name.len()).any(|part| part == name)
            };
            interfaces.iter().find(is_meant).map(link).ok_or(Errno::ENODEV)
        }
        libc::RTM_GETROUTE => Ok(default_route(ethernet)),
        _ => Err(Errno::EPERM),
    }
}

fn error(errno: Errno, request: Header) -> Record {
    let body = [bytes_of(&-(errno as i32)), bytes_of(&request)].concat();
    Record { kind: libc::NLMSG_ERROR as u16, body }
}

fn name(interface: &Interface) -> Vec<u8> {
    format!("{}\0", interface.name).into_bytes()
}

fn link(interface: &Interface) -> Record {
    let Interface { hardware, index, flags, .. } = *interface;
    Record::new(libc::RTM_NEWLINK, LinkInfo { hardware, index, flags, ..LinkInfo::zeroed() })
        .with(libc::IFLA_IFNAME, &name(interface))
        .with(libc::IFLA_MTU, &interface.mtu.to_ne_bytes())
        .with(libc::IFLA_OPERSTATE, &[libc::IF_OPER_UP as u8])
        .with(libc::IFLA_ADDRESS, &interface.hardware_address)
}

fn address_record(interface: &Interface, family: i32, prefix_length: u32) -> Record {
    let is_loopback = interface.address.is_loopback();
    let info = AddressInfo {
        family: family as u8,
        prefix_length: prefix_length as u8,
        flags: libc::IFA_F_PERMANENT as u8,
        scope: if is_loopback { libc::RT_SCOPE_HOST } else { libc::RT_SCOPE_UNIVERSE },
        index: interface.index,
    };
    Record::new(libc::RTM_NEWADDR, info)
}

fn ipv4(interface: &Interface) -> Record {
    let record = address_record(interface, libc::AF_INET, interface.netmask.to_bits().count_ones())
        .with(libc::IFA_ADDRESS, &interface.address.octets())
        .with(libc::IFA_LOCAL, &interface.address.octets())
        .with(libc::IFA_LABEL, &name(interface));

    match interface.broadcast {
        Some(broadcast) => record.with(libc::IFA_BROADCAST, &broadcast.octets()),
        None => record,
    }
}

fn ipv6(loopback: &Interface) -> Record {
    address_record(loopback, libc::AF_INET6, Ipv6Addr::BITS)
        .with(libc::IFA_ADDRESS, &Ipv6Addr::LOCALHOST.octets())
}

fn default_route(interface: &Interface) -> Record {
    let info = RouteInfo {
        family: libc::AF_INET as u8,
        table: libc::RT_TABLE_MAIN,
        protocol: libc::RTPROT_BOOT,
        scope: libc::RT_SCOPE_LINK,
        kind: libc::RTN_UNICAST,
        ..RouteInfo::zeroed()
    };
    Record::new(libc::RTM_NEWROUTE, info)
        .with(libc::RTA_OIF, &interface.index.to_ne_bytes())
        .with(libc::RTA_PREFSRC, &interface.address.octets())
}
