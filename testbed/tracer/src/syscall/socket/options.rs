//! `getsockopt` and `setsockopt` of TCP and UDP sockets.
//!
//! An option has an effect on the network, or is stored for other handlers, or fails with
//! `ENOPROTOOPT` as on a kernel without it. Only one that merely tunes Linux may be ignored.

use std::mem::offset_of;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytemuck::{Pod, Zeroable, bytes_of};
use nix::errno::Errno;
use nix::libc::{self, SOL_IP, SOL_IPV6, SOL_SOCKET, SOL_TCP, SOL_UDP};
use world::network::{Family, MSS, Options, Protocol, Status, TcpState};
use world::{Network, SocketId};

use super::address::leading;
use crate::abi::{Fd, Ptr, TimeVal};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::interface::ETHERNET_MTU;

/// No option has a longer value.
const VALUE_MAX: usize = 256;

/// The sizes that a buffer can be given, in bytes.
const BUFFER_BYTES: RangeInclusive<usize> = 4608..=8 << 20;

/// Linux's limits of the times of keep-alive, in seconds, and of the numbers of probes and SYNs.
const SECONDS: RangeInclusive<i32> = 1..=32767;
const COUNTS: RangeInclusive<i32> = 1..=127;

/// The congestion control that sockets claim, and its window in segments.
const CONGESTION_CONTROL: &[u8; 16] = b"cubic\0\0\0\0\0\0\0\0\0\0\0";
const CONGESTION_WINDOW: u32 = 10;

/// `struct linger`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Linger {
    is_on: i32,
    seconds: u32,
}

/// The type of an option that is stored by its name.
enum OptionType {
    /// It is off by default.
    Flag,
    Number {
        default: i32,
    },
    /// A field of the IP header. -1 restores its default.
    Byte {
        default: i32,
        least: i32,
    },
}

fn stored(level: i32, name: i32) -> Result<OptionType, Errno> {
    use libc::*;

    Ok(match (level, name) {
        (SOL_SOCKET, SO_DEBUG | SO_DONTROUTE | SO_OOBINLINE | SO_TIMESTAMP | SO_TIMESTAMPNS)
        | (SOL_SOCKET, SO_NO_CHECK | SO_RXQ_OVFL)
        | (SOL_TCP, TCP_NODELAY | TCP_CORK | TCP_THIN_LINEAR_TIMEOUTS)
        | (SOL_UDP, UDP_CORK)
        | (SOL_IP, IP_PKTINFO | IP_RECVERR | IP_RECVTOS | IP_RECVTTL)
        | (SOL_IPV6, IPV6_RECVHOPLIMIT | IPV6_RECVHOPOPTS | IPV6_RECVDSTOPTS | IPV6_RECVRTHDR)
        | (SOL_IPV6, IPV6_RECVPATHMTU | IPV6_FREEBIND | IPV6_FLOWINFO_SEND)
        | (SOL_IP, IP_RECVOPTS | IP_FREEBIND | IP_BIND_ADDRESS_NO_PORT)
        | (SOL_IPV6, IPV6_RECVPKTINFO | IPV6_RECVERR | IPV6_RECVTCLASS | IPV6_DONTFRAG) => {
            OptionType::Flag
        }

        (SOL_SOCKET, SO_PRIORITY | SO_MARK | SO_BUSY_POLL | SO_INCOMING_CPU)
        | (SOL_TCP, TCP_DEFER_ACCEPT | TCP_FASTOPEN | TCP_NOTSENT_LOWAT | TCP_WINDOW_CLAMP)
        | (SOL_UDP, UDP_SEGMENT)
        | (SOL_IP, IP_TOS | IP_MULTICAST_IF)
        | (SOL_IPV6, IPV6_MULTICAST_IF) => OptionType::Number { default: 0 },

        (SOL_SOCKET, SO_SNDLOWAT)
        | (SOL_TCP, TCP_QUICKACK)
        | (SOL_IP, IP_MTU_DISCOVER | IP_MULTICAST_ALL)
        | (SOL_IPV6, IPV6_MTU_DISCOVER | IPV6_MULTICAST_ALL) => OptionType::Number { default: 1 },

        (SOL_IP, IP_TTL) => OptionType::Byte { default: 64, least: 1 },
        (SOL_IPV6, IPV6_UNICAST_HOPS) => OptionType::Byte { default: 64, least: 0 },
        (SOL_IPV6, IPV6_TCLASS) => OptionType::Byte { default: 0, least: 0 },
        (SOL_IP, IP_MULTICAST_TTL) | (SOL_IPV6, IPV6_MULTICAST_HOPS) => {
            OptionType::Byte { default: 1, least: 0 }
        }

        (SOL_TCP, TCP_LINGER2) => OptionType::Number { default: 60 },
        (SOL_TCP, TCP_MAXSEG) => OptionType::Number { default: MSS as i32 },
        _ => return Err(Errno::ENOPROTOOPT),
    })
}

pub(super) fn stored_value(options: &Options, level: i32, name: i32) -> Result<i32, Errno> {
    Ok(match (options.others.get(&(level, name)), stored(level, name)?) {
        (Some(value), _) => *value,
        (None, OptionType::Flag) => 0,
        (None, OptionType::Number { default } | OptionType::Byte { default, .. }) => default,
    })
}

/// Whether a socket may be bound to an address of another machine.
pub(super) fn binds_freely(options: &Options) -> bool {
    let flags = [(SOL_IP, libc::IP_FREEBIND), (SOL_IPV6, libc::IPV6_FREEBIND)];
    flags.into_iter().any(|(level, name)| stored_value(options, level, name) == Ok(1))
}

/// Whether an option selects the senders of a multicast group, or joins one in the newer way.
fn is_source_filter(level: i32, name: i32) -> bool {
    let of_both = libc::MCAST_JOIN_GROUP..=libc::MCAST_MSFILTER;
    let of_ipv4 = libc::IP_UNBLOCK_SOURCE..=libc::IP_MSFILTER;
    (matches!(level, SOL_IP | SOL_IPV6) && of_both.contains(&name))
        || (level == SOL_IP && of_ipv4.contains(&name))
}

fn has_level(network: &Network, socket: SocketId, level: i32) -> bool {
    match level {
        SOL_TCP => network.protocol(socket) == Protocol::Tcp,
        SOL_UDP => network.protocol(socket) == Protocol::Udp,
        SOL_IPV6 => network.family(socket) == Family::V6,
        _ => true,
    }
}

pub(in crate::syscall) fn setsockopt(
    call: &mut Call,
    fd: Fd,
    level: i32,
    name: i32,
    value: Ptr<u8>,
    length: u32,
) -> Handled {
    let Some(socket) = call.inet_socket(fd) else { return Ok(Outcome::Pass) };
    let value = call.read_array(value, VALUE_MAX.min(length as usize))?;
    let network = call.network();

    if !has_level(network, socket, level) {
        return Err(Errno::ENOPROTOOPT.into());
    }
    if (level, name) == (SOL_IPV6, libc::IPV6_V6ONLY) && network.local_address(socket).port() != 0 {
        return Err(Errno::EINVAL.into());
    }

    let mut options = network.options(socket).clone();
    match set(&mut options, level, name, &value) {
        Ok(()) => network.set_options(socket, options),
        Err(errno @ Errno::ENOPROTOOPT) if is_source_filter(level, name) => {
            call.note_unmodelled("multicast with a filter of sources (MCAST_JOIN_GROUP)");
            return Err(errno.into());
        }
        Err(errno @ Errno::ENOPROTOOPT) => {
            return call.deny(format!("setsockopt (level {level}, option {name})"), errno);
        }
        Err(errno) => return Err(errno.into()),
    }

    // Without the cork, a write of nothing sends what waits. Linux reports no error of that.
    let network = call.network();
    if (level, name) == (SOL_UDP, libc::UDP_CORK)
        && stored_value(network.options(socket), level, name) == Ok(0)
        && network.corked_for(socket).is_some()
    {
        let _ = network.send(socket, &[], None);
    }
    Ok(Outcome::Return(0))
}

fn set(options: &mut Options, level: i32, name: i32, value: &[u8]) -> Result<(), Errno> {
    let timeout = || {
        let nanos = leading::<TimeVal>(value)?.nanos()?;
        Ok::<_, Errno>((nanos > 0).then(|| Duration::from_nanos(nanos)))
    };
    let group = || {
        let address = match level {
            SOL_IP => IpAddr::from(leading::<[u8; 4]>(value)?),
            _ => IpAddr::from(leading::<[u8; 16]>(value)?),
        };
        if address.is_multicast() { Ok(address) } else { Err(Errno::EINVAL) }
    };

    match (level, name) {
        (SOL_SOCKET, libc::SO_RCVTIMEO) => options.receive_timeout = timeout()?,
        (SOL_SOCKET, libc::SO_SNDTIMEO) => options.send_timeout = timeout()?,
        (SOL_SOCKET, libc::SO_LINGER) => {
            let Linger { is_on, seconds } = leading(value)?;
            options.linger = (is_on != 0).then(|| Duration::from_secs(seconds.into()));
        }
        (SOL_IP, libc::IP_ADD_MEMBERSHIP) | (SOL_IPV6, libc::IPV6_ADD_MEMBERSHIP) => {
            options.groups.insert(group()?);
        }
        (SOL_IP, libc::IP_DROP_MEMBERSHIP) | (SOL_IPV6, libc::IPV6_DROP_MEMBERSHIP) => {
            options.groups.remove(&group()?);
        }
        (SOL_SOCKET, libc::SO_BINDTODEVICE) | (SOL_TCP, libc::TCP_CONGESTION) => {}
        // The options of IPv4 also take a single byte.
        (SOL_IP, _) if value.len() == 1 => set_number(options, level, name, value[0].into())?,
        _ => set_number(options, level, name, leading(value)?)?,
    }
    Ok(())
}

fn set_number(options: &mut Options, level: i32, name: i32, value: i32) -> Result<(), Errno> {
    let is_on = value != 0;
    let within = |range: RangeInclusive<i32>| {
        if range.contains(&value) { Ok(value.cast_unsigned()) } else { Err(Errno::EINVAL) }
    };
    let seconds = || within(SECONDS).map(|seconds| Duration::from_secs(seconds.into()));
    // Linux doubles the size, for its own bookkeeping.
    let bytes = (2 * value as u32 as usize).clamp(*BUFFER_BYTES.start(), *BUFFER_BYTES.end());

    match (level, name) {
        (SOL_SOCKET, libc::SO_REUSEADDR) => options.reuses_address = is_on,
        (SOL_SOCKET, libc::SO_REUSEPORT) => options.reuses_port = is_on,
        (SOL_SOCKET, libc::SO_BROADCAST) => options.may_broadcast = is_on,
        (SOL_SOCKET, libc::SO_KEEPALIVE) => options.keeps_alive = is_on,
        (SOL_SOCKET, libc::SO_SNDBUF | libc::SO_SNDBUFFORCE) => options.send_buffer = bytes,
        (SOL_SOCKET, libc::SO_RCVBUF | libc::SO_RCVBUFFORCE) => options.receive_buffer = bytes,
        (SOL_SOCKET, libc::SO_RCVLOWAT) => {
            // Linux lets the buffer grow, since the bytes could otherwise never arrive.
            options.receive_low_water = (value as u32 as usize).clamp(1, BUFFER_BYTES.end() / 2);
            options.receive_buffer = options.receive_buffer.max(2 * options.receive_low_water);
        }
        (SOL_TCP, libc::TCP_KEEPIDLE) => options.keep_alive_idle = seconds()?,
        (SOL_TCP, libc::TCP_KEEPINTVL) => options.keep_alive_interval = seconds()?,
        (SOL_TCP, libc::TCP_KEEPCNT) => options.keep_alive_count = within(COUNTS)?,
        (SOL_TCP, libc::TCP_SYNCNT) => options.syn_retries = within(COUNTS)?,
        (SOL_TCP, libc::TCP_USER_TIMEOUT) => {
            let timeout = Duration::from_millis(within(0..=i32::MAX)?.into());
            options.user_timeout = is_on.then_some(timeout);
        }
        (SOL_IP, libc::IP_MULTICAST_LOOP) | (SOL_IPV6, libc::IPV6_MULTICAST_LOOP) => {
            options.loops_multicast = is_on;
        }
        (SOL_IPV6, libc::IPV6_V6ONLY) => options.is_v6_only = is_on,
        _ => {
            let value = match stored(level, name)? {
                OptionType::Flag => is_on.into(),
                OptionType::Number { .. } if (level, name) == (SOL_IP, libc::IP_TOS) => {
                    value & 0xff
                }
                OptionType::Number { .. } => value,
                OptionType::Byte { default, .. } if value == -1 => default,
                OptionType::Byte { least, .. } => within(least..=u8::MAX.into())?.cast_signed(),
            };
            options.others.insert((level, name), value);
            if matches!((level, name), (SOL_IP, libc::IP_RECVERR) | (SOL_IPV6, libc::IPV6_RECVERR))
            {
                options.reports_errors = is_on;
            }
        }
    }
    Ok(())
}

pub(in crate::syscall) fn getsockopt(
    call: &mut Call,
    fd: Fd,
    level: i32,
    name: i32,
    value: Ptr<u8>,
    length: Ptr<u32>,
) -> Handled {
    let Some(socket) = call.inet_socket(fd) else {
        if (level, name) == (SOL_SOCKET, libc::SO_PEERCRED) && call.machine().has_image() {
            return super::unix::peer_credentials(call, Ptr::new(value.address));
        }
        return Ok(Outcome::Pass);
    };
    if !has_level(call.network(), socket, level) {
        return Err(Errno::EOPNOTSUPP.into());
    }

    let mut bytes = get(call.network(), socket, level, name)?;
    bytes.truncate(call.read(length)? as usize);
    call.write_array(value, &bytes)?;
    call.write(length, bytes.len() as u32)?;
    call.answer(0)
}

fn get(network: &mut Network, socket: SocketId, level: i32, name: i32) -> Result<Vec<u8>, Failure> {
    let options = network.options(socket);
    let timeout = |timeout: Option<Duration>| {
        bytes_of(&TimeVal::from_nanos(timeout.unwrap_or_default().as_nanos() as u64)).to_vec()
    };

    Ok(match (level, name) {
        (SOL_SOCKET, libc::SO_RCVTIMEO) => timeout(options.receive_timeout),
        (SOL_SOCKET, libc::SO_SNDTIMEO) => timeout(options.send_timeout),
        (SOL_SOCKET, libc::SO_LINGER) => {
            let seconds = options.linger.unwrap_or_default().as_secs() as u32;
            bytes_of(&Linger { is_on: options.linger.is_some().into(), seconds }).to_vec()
        }
        (SOL_SOCKET, libc::SO_BINDTODEVICE) | (SOL_IP, libc::IP_OPTIONS) => Vec::new(),
        (SOL_TCP, libc::TCP_CONGESTION) => CONGESTION_CONTROL.to_vec(),
        (SOL_TCP, libc::TCP_INFO) => tcp_info(network.status(socket)),
        _ => get_number(network, socket, level, name)?.to_ne_bytes().to_vec(),
    })
}

fn get_number(
    network: &mut Network,
    socket: SocketId,
    level: i32,
    name: i32,
) -> Result<i32, Failure> {
    let options = network.options(socket);
    let is_tcp = network.protocol(socket) == Protocol::Tcp;

    Ok(match (level, name) {
        (SOL_SOCKET, libc::SO_ERROR) => match network.take_error(socket).map(Failure::from) {
            None => 0,
            Some(Failure::Errno(errno)) => errno as i32,
            Some(failure) => return Err(failure),
        },
        (SOL_SOCKET, libc::SO_TYPE) if is_tcp => libc::SOCK_STREAM,
        (SOL_SOCKET, libc::SO_TYPE) => libc::SOCK_DGRAM,
        (SOL_SOCKET, libc::SO_PROTOCOL) if is_tcp => libc::IPPROTO_TCP,
        (SOL_SOCKET, libc::SO_PROTOCOL) => libc::IPPROTO_UDP,
        (SOL_SOCKET, libc::SO_DOMAIN) if network.family(socket) == Family::V4 => libc::AF_INET,
        (SOL_SOCKET, libc::SO_DOMAIN) => libc::AF_INET6,
        (SOL_SOCKET, libc::SO_ACCEPTCONN) => {
            (network.status(socket).state == TcpState::Listen).into()
        }
        (SOL_SOCKET, libc::SO_REUSEADDR) => options.reuses_address.into(),
        (SOL_SOCKET, libc::SO_REUSEPORT) => options.reuses_port.into(),
        (SOL_SOCKET, libc::SO_BROADCAST) => options.may_broadcast.into(),
        (SOL_SOCKET, libc::SO_KEEPALIVE) => options.keeps_alive.into(),
        (SOL_SOCKET, libc::SO_SNDBUF) => options.send_buffer as i32,
        (SOL_SOCKET, libc::SO_RCVBUF) => options.receive_buffer as i32,
        (SOL_SOCKET, libc::SO_RCVLOWAT) => options.receive_low_water as i32,
        (SOL_TCP, libc::TCP_KEEPIDLE) => options.keep_alive_idle.as_secs() as i32,
        (SOL_TCP, libc::TCP_KEEPINTVL) => options.keep_alive_interval.as_secs() as i32,
        (SOL_TCP, libc::TCP_KEEPCNT) => options.keep_alive_count as i32,
        (SOL_TCP, libc::TCP_SYNCNT) => options.syn_retries as i32,
        (SOL_TCP, libc::TCP_USER_TIMEOUT) => {
            options.user_timeout.unwrap_or_default().as_millis() as i32
        }
        (SOL_IP, libc::IP_MULTICAST_LOOP) | (SOL_IPV6, libc::IPV6_MULTICAST_LOOP) => {
            options.loops_multicast.into()
        }
        (SOL_IP, libc::IP_MTU) | (SOL_IPV6, libc::IPV6_MTU) => ETHERNET_MTU as i32,
        (SOL_IPV6, libc::IPV6_V6ONLY) => options.is_v6_only.into(),
        _ => stored_value(options, level, name)?,
    })
}

/// `struct tcp_info`, with zero in the fields that the network does not model.
fn tcp_info(status: Status) -> Vec<u8> {
    use libc::tcp_info as Info;

    let mut info = vec![0; size_of::<Info>()];
    info[offset_of!(Info, tcpi_state)] = status.state as u8;
    info[offset_of!(Info, tcpi_retransmits)] = status.retries.try_into().unwrap_or(u8::MAX);

    let segments_in_flight = (status.unacknowledged - status.unsent).div_ceil(MSS);
    for (offset, value) in [
        (offset_of!(Info, tcpi_rto), status.timeout.as_micros() as u32),
        (offset_of!(Info, tcpi_rtt), status.round_trip.as_micros() as u32),
        (offset_of!(Info, tcpi_unacked), segments_in_flight as u32),
        (offset_of!(Info, tcpi_snd_mss), MSS as u32),
        (offset_of!(Info, tcpi_rcv_mss), MSS as u32),
        (offset_of!(Info, tcpi_pmtu), ETHERNET_MTU),
        (offset_of!(Info, tcpi_snd_cwnd), CONGESTION_WINDOW),
    ] {
        info[offset..][..size_of::<u32>()].copy_from_slice(&value.to_ne_bytes());
    }
    info
}
