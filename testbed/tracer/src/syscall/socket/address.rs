//! `struct sockaddr` and its variants.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use bytemuck::{Pod, Zeroable, bytes_of};
use nix::errno::Errno;
use nix::libc;
use world::network::{Family, Protocol};
use world::{Network, SocketId};

use crate::abi::Ptr;
use crate::call::Call;

/// `struct sockaddr_in`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Inet4 {
    family: u16,
    port: [u8; 2],
    ip: [u8; 4],
    padding: [u8; 8],
}

/// `struct sockaddr_in6`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Inet6 {
    family: u16,
    port: [u8; 2],
    flow: u32,
    ip: [u8; 16],
    scope: u32,
}

/// An address that a program has given to a call.
pub(super) enum Address {
    Unspecified,
    Inet(SocketAddr),
    /// A Unix socket in the file system.
    Path(PathBuf),
    Netlink,
    /// An abstract Unix socket, or an address of another family.
    Other,
}

impl Address {
    /// Reads an address, and adds it to the log.
    pub(super) fn read(call: &mut Call, address: Ptr<u8>, length: u32) -> Result<Self, Errno> {
        if length as usize > size_of::<libc::sockaddr_storage>() {
            return Err(Errno::EINVAL);
        }

        let address = Self::decode(&call.read_array(address, length as usize)?)?;
        match &address {
            Self::Inet(address) => call.cluster.log.path(address.to_string().as_bytes()),
            Self::Path(path) => call.cluster.log.path(path.as_os_str().as_bytes()),
            _ => {}
        }
        Ok(address)
    }

    fn decode(bytes: &[u8]) -> Result<Self, Errno> {
        Ok(match i32::from(leading::<u16>(bytes)?) {
            libc::AF_UNSPEC => Self::Unspecified,
            libc::AF_NETLINK => Self::Netlink,
            libc::AF_INET => {
                let Inet4 { ip, port, .. } = leading(bytes)?;
                Self::Inet((ip, u16::from_be_bytes(port)).into())
            }
            libc::AF_INET6 => {
                let Inet6 { ip, port, .. } = leading(bytes)?;
                Self::Inet((ip, u16::from_be_bytes(port)).into())
            }
            libc::AF_UNIX => match until_nul(&bytes[size_of::<u16>()..]) {
                [] => Self::Other,
                path => Self::Path(OsStr::from_bytes(path).into()),
            },
            _ => Self::Other,
        })
    }

    pub(super) fn of_family(&self, family: Family) -> Result<SocketAddr, Errno> {
        match *self {
            Self::Inet(address) if address.is_ipv6() == (family == Family::V6) => Ok(address),
            _ => Err(Errno::EAFNOSUPPORT),
        }
    }

    /// A UDP socket of IPv6 also takes plain IPv4 destinations. glibc's `getaddrinfo` needs that.
    pub(super) fn as_destination(
        &self,
        network: &Network,
        socket: SocketId,
    ) -> Result<SocketAddr, Errno> {
        match (self, network.protocol(socket)) {
            (Self::Inet(address @ SocketAddr::V4(_)), Protocol::Udp) => Ok(*address),
            _ => self.of_family(network.family(socket)),
        }
    }
}

pub(super) fn encode(address: SocketAddr) -> Vec<u8> {
    let port = address.port().to_be_bytes();
    match address {
        SocketAddr::V4(address) => {
            let family = libc::AF_INET as u16;
            bytes_of(&Inet4 { family, port, ip: address.ip().octets(), ..Inet4::zeroed() }).to_vec()
        }
        SocketAddr::V6(address) => {
            let family = libc::AF_INET6 as u16;
            bytes_of(&Inet6 { family, port, ip: address.ip().octets(), ..Inet6::zeroed() }).to_vec()
        }
    }
}

/// Returns an encoded address to the caller. `length` has the room, and gets the full length.
pub(super) fn write(
    call: &Call,
    encoded: &[u8],
    address: Ptr<u8>,
    length: Ptr<u32>,
) -> Result<(), Errno> {
    let room = call.read(length)? as usize;
    call.write_array(address, &encoded[..encoded.len().min(room)])?;
    call.write(length, encoded.len() as u32)
}

/// The value at the start of some bytes, or `EINVAL` if they are too few.
pub(super) fn leading<T: Pod>(bytes: &[u8]) -> Result<T, Errno> {
    bytes.get(..size_of::<T>()).map(bytemuck::pod_read_unaligned).ok_or(Errno::EINVAL)
}

/// The string in a field of fixed length.
pub(super) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
