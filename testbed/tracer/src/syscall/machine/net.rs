//! The files in `/proc/net`, from which `ss`, `netstat` and `lsof` list a machine's sockets.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use world::network::{Family, NETMASK, Protocol, SocketEntry};

use crate::call::Call;
use crate::inodes::FileId;

/// The column of `/proc/net/unix` that has the inode. The name follows it.
const UNIX_INODE: usize = 6;

/// The content of a file, unless it is that of the kernel's file `real`.
pub(super) fn content(call: &mut Call, file: &str, real: &Path) -> Option<String> {
    let header = |lines| -> Option<String> {
        Some(fs::read_to_string(real).ok()?.split_inclusive('\n').take(lines).collect())
    };

    // Without a network, the kernel would describe the real machine.
    let has_namespace = call.cluster.network.is_some();
    Some(match file {
        "tcp" => header(1)? + &inet_sockets(call, Protocol::Tcp, Family::V4),
        "tcp6" => header(1)? + &inet_sockets(call, Protocol::Tcp, Family::V6),
        "udp" => header(1)? + &inet_sockets(call, Protocol::Udp, Family::V4),
        "udp6" => header(1)? + &inet_sockets(call, Protocol::Udp, Family::V6),
        "unix" if has_namespace => header(1)? + &unix_sockets(call, real)?,
        "dev" => format!("{}    lo:{zeros}\n  eth0:{zeros}\n", header(2)?, zeros = " 0".repeat(16)),
        "route" => {
            let route = |to: &str, mask: &str| {
                format!("eth0\t{to}\t00000000\t0001\t0\t0\t0\t{mask}\t0\t0\t0\n")
            };
            let subnet = hex((call.machine().address & NETMASK).into());
            header(1)? + &route("00000000", "00000000") + &route(&subnet, &hex(NETMASK.into()))
        }
        "arp" | "netlink" | "packet" | "raw" | "raw6" | "unix" => header(1)?,
        // No packet passes through the namespace, so its counters stay at zero.
        "netstat" | "snmp" | "snmp6" if has_namespace => return None,
        _ => String::new(),
    })
}

fn inet_sockets(call: &mut Call, protocol: Protocol, family: Family) -> String {
    let host = call.machine().address;
    let Some(network) = &call.cluster.network else { return String::new() };
    let address = |address: SocketAddr| format!("{}:{:04X}", hex(address.ip()), address.port());

    let mut lines = String::new();
    for (slot, entry) in network.entries(host, protocol, family).enumerate() {
        let SocketEntry { local, peer, status, inode } = entry;
        lines += &format!(
            "{slot:4}: {} {} {:02X} {:08X}:{:08X} 00:00000000 {:08X}     0        0 {inode} 1 \
             0000000000000000 0\n",
            address(local),
            address(peer),
            status.state as u8,
            status.unacknowledged,
            status.unread,
            status.retries
        );
    }
    lines
}

/// An address as words of 32 bits, in the byte order of the processor.
fn hex(address: IpAddr) -> String {
    let bytes = match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    bytes.chunks(4).flat_map(|word| word.iter().rev()).map(|byte| format!("{byte:02X}")).collect()
}

/// The Unix sockets that have a name. The others include the placeholders of TCP and UDP.
fn unix_sockets(call: &mut Call, real: &Path) -> Option<String> {
    // All sockets are on one device.
    let device = rustix::fs::fstat(UnixDatagram::unbound().ok()?).ok()?.st_dev;
    let real = fs::read_to_string(real).ok()?;

    let mut sockets = Vec::new();
    for line in real.lines().skip(1) {
        let columns: Vec<&str> = line.split_whitespace().collect();
        if let Some([inode, name @ ..]) = columns.get(UNIX_INODE..)
            && !name.is_empty()
        {
            sockets.push((name.join(" "), columns[2..UNIX_INODE].join(" "), inode.parse().ok()?));
        }
    }

    // The kernel's order is that of a hash table.
    sockets.sort();
    let lines = sockets.into_iter().map(|(name, state, inode)| {
        let inode = call.cluster.files.seen_inode(FileId { device, inode });
        format!("0000000000000000: 00000002 {state} {inode} {name}\n")
    });
    Some(lines.collect())
}
