//! The two interfaces that each machine shows.

use std::net::Ipv4Addr;

use nix::libc;
use world::network::{NETMASK, broadcast_address};

use crate::capture::hardware_address;

pub(crate) const ETHERNET_MTU: u32 = 1500;

pub(crate) struct Interface {
    pub(crate) index: u32,
    pub(crate) name: &'static str,
    /// Its `IFF_*` flags.
    pub(crate) flags: i32,
    pub(crate) mtu: u32,
    /// Its `ARPHRD_*` type.
    pub(crate) hardware: u16,
    pub(crate) hardware_address: [u8; 6],
    pub(crate) address: Ipv4Addr,
    pub(crate) netmask: Ipv4Addr,
    pub(crate) broadcast: Option<Ipv4Addr>,
}

impl Interface {
    /// The loopback and the Ethernet interface of the machine with this address.
    pub(crate) fn of(machine: Ipv4Addr) -> [Self; 2] {
        let up = libc::IFF_UP | libc::IFF_RUNNING | libc::IFF_LOWER_UP;
        let loopback = Self {
            index: 1,
            name: "lo",
            flags: up | libc::IFF_LOOPBACK,
            mtu: 1 << 16,
            hardware: libc::ARPHRD_LOOPBACK,
            hardware_address: [0; 6],
            address: Ipv4Addr::LOCALHOST,
            netmask: Ipv4Addr::new(255, 0, 0, 0),
            broadcast: None,
        };
        let ethernet = Self {
            index: 2,
            name: "eth0",
            flags: up | libc::IFF_BROADCAST | libc::IFF_MULTICAST,
            mtu: ETHERNET_MTU,
            hardware: libc::ARPHRD_ETHER,
            hardware_address: hardware_address(machine),
            address: machine,
            netmask: NETMASK,
            broadcast: Some(broadcast_address(machine)),
        };
        [loopback, ethernet]
    }
}
