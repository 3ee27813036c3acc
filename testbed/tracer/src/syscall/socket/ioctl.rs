//! The requests of `ioctl` that need a stop. Most are about the queues of a socket, or about
//! interfaces (netdevice(7)).

use std::net::Ipv4Addr;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use world::network::TcpState;

use super::address::{self, leading, until_nul};
use super::endpoint::Endpoint;
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Handled, Outcome};
use crate::interface::Interface;

const UNREAD: i32 = libc::FIONREAD as i32;
const UNACKNOWLEDGED: i32 = libc::TIOCOUTQ as i32;
const UNSENT: i32 = libc::SIOCOUTQNSD as i32;
const LIST: i32 = libc::SIOCGIFCONF as i32;
const NAME: i32 = libc::SIOCGIFNAME as i32;
const INDEX: i32 = libc::SIOCGIFINDEX as i32;
const FLAGS: i32 = libc::SIOCGIFFLAGS as i32;
const MTU: i32 = libc::SIOCGIFMTU as i32;
const QUEUE_LENGTH: i32 = libc::SIOCGIFTXQLEN as i32;
const HARDWARE_ADDRESS: i32 = libc::SIOCGIFHWADDR as i32;
const ADDRESS: i32 = libc::SIOCGIFADDR as i32;
const NETMASK: i32 = libc::SIOCGIFNETMASK as i32;
const BROADCAST: i32 = libc::SIOCGIFBRDADDR as i32;
const SET_OWNER: i32 = 0x8901; // `FIOSETOWN`
const SET_GROUP: i32 = 0x8902; // `SIOCSPGRP`
const CLONE: i32 = libc::FICLONE as i32;
const CLONE_RANGE: i32 = libc::FICLONERANGE as i32;

/// The requests that need a stop. The placeholder handles the others, such as `FIONBIO`.
pub(in crate::syscall) const REQUESTS: &[i32] = &[
    UNREAD,
    UNACKNOWLEDGED,
    UNSENT,
    LIST,
    NAME,
    INDEX,
    FLAGS,
    MTU,
    QUEUE_LENGTH,
    HARDWARE_ADDRESS,
    ADDRESS,
    NETMASK,
    BROADCAST,
    SET_OWNER,
    SET_GROUP,
    CLONE,
    CLONE_RANGE,
];

/// `struct ifreq`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Entry {
    name: [u8; 16],
    value: [u8; 24],
}

/// `struct ifconf`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct List {
    bytes: u32,
    padding: u32,
    entries: u64,
}

impl Entry {
    fn new(interface: &Interface, value: &[u8]) -> Self {
        let mut entry = Self::zeroed();
        entry.name[..interface.name.len()].copy_from_slice(interface.name.as_bytes());
        entry.value[..value.len()].copy_from_slice(value);
        entry
    }
}

pub(in crate::syscall) fn ioctl(
    call: &mut Call,
    fd: Fd,
    request: i32,
    argument: Ptr<u8>,
) -> Handled {
    match request {
        UNREAD | UNACKNOWLEDGED | UNSENT => measure_queue(call, fd, request, argument.cast()),
        SET_OWNER | SET_GROUP => set_owner(call, fd),
        // As on ext4. The host's file system might share blocks behind the back of the disk.
        CLONE | CLONE_RANGE => Err(Errno::EOPNOTSUPP.into()),
        _ if call.cluster.network.is_none() || Endpoint::of(call, fd).is_err() => Ok(Outcome::Pass),
        LIST => list_interfaces(call, argument.cast()),
        _ => describe_interface(call, request, argument.cast()),
    }
}

/// Any call that names who gets the signals of a file. Those of an emulated socket never come.
pub(in crate::syscall) fn set_owner(call: &mut Call, fd: Fd) -> Handled {
    if call.inet_socket(fd).is_some() {
        call.note_unmodelled("the signals of a socket (F_SETOWN)");
    }
    Ok(Outcome::Pass)
}

fn measure_queue(call: &mut Call, fd: Fd, request: i32, result: Ptr<u32>) -> Handled {
    if let Some(socket) = call.inet_socket(fd) {
        let status = call.network().status(socket);
        if status.state == TcpState::Listen {
            return Err(Errno::EINVAL.into());
        }

        let bytes = match request {
            UNREAD => status.unread,
            UNSENT => status.unsent,
            _ => status.unacknowledged,
        };
        call.write(result, bytes as u32)?;
    } else {
        call.perform()?;
    }

    // A program may ask again and again until the queue changes.
    call.answer(0)
}

fn list_interfaces(call: &mut Call, pointer: Ptr<List>) -> Handled {
    let list = call.read(pointer)?;
    let all = Interface::of(call.machine().address)
        .map(|interface| Entry::new(&interface, &encode(interface.address)));

    // Without a buffer, the caller asks for the size that it needs.
    let mut entries = &all[..];
    if list.entries != 0 {
        entries = &all[..all.len().min(list.bytes as usize / size_of::<Entry>())];
        call.write_array(Ptr::new(list.entries), entries)?;
    }
    call.write(pointer, List { bytes: size_of_val(entries) as u32, ..list })?;
    Ok(Outcome::Return(0))
}

fn describe_interface(call: &mut Call, request: i32, pointer: Ptr<Entry>) -> Handled {
    let entry = call.read(pointer)?;
    let is_meant = |interface: &Interface| match request {
        NAME => leading(&entry.value) == Ok(interface.index),
        _ => until_nul(&entry.name) == interface.name.as_bytes(),
    };
    let interfaces = Interface::of(call.machine().address);
    let interface = interfaces.into_iter().find(is_meant).ok_or(Errno::ENODEV)?;

    let value = match request {
        NAME | INDEX => interface.index.to_ne_bytes().to_vec(),
        FLAGS => (interface.flags as u16).to_ne_bytes().to_vec(),
        MTU => interface.mtu.to_ne_bytes().to_vec(),
        QUEUE_LENGTH => 0_u32.to_ne_bytes().to_vec(),
        HARDWARE_ADDRESS => {
            [&interface.hardware.to_ne_bytes()[..], &interface.hardware_address].concat()
        }
        ADDRESS => encode(interface.address),
        NETMASK => encode(interface.netmask),
        BROADCAST => encode(interface.broadcast.unwrap_or(Ipv4Addr::UNSPECIFIED)),
        _ => return Ok(Outcome::Pass),
    };
    call.write(pointer, Entry::new(&interface, &value))?;
    Ok(Outcome::Return(0))
}

fn encode(ip: Ipv4Addr) -> Vec<u8> {
    address::encode((ip, 0).into())
}
