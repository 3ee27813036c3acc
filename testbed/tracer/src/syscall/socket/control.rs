//! The control messages of datagrams, as `ip(7)` and `ipv6(7)` describe them.

use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroUsize;

use bytemuck::bytes_of;
use nix::errno::Errno;
use nix::libc::{self, SOL_IP, SOL_IPV6, SOL_SOCKET, SOL_UDP};
use world::SocketId;
use world::network::{Framing, IpFields, Options, Received};

use super::address::leading;
use super::message::Control;
use super::options::stored_value;
use crate::abi::{TimeSpec, TimeVal};
use crate::call::Call;
use crate::interface::Interface;

/// How a write with these `MSG_*` flags becomes datagrams: as its control messages say, or else as
/// its socket does.
pub(super) fn framing(
    options: &Options,
    destination: IpAddr,
    controls: &[Control],
    flags: i32,
) -> Result<Framing, Errno> {
    let segment = match find(controls, SOL_UDP, libc::UDP_SEGMENT) {
        Some(data) => leading::<u16>(data)?,
        None => stored_value(options, SOL_UDP, libc::UDP_SEGMENT)? as u16,
    };
    let has_cork = stored_value(options, SOL_UDP, libc::UDP_CORK)? == 1;

    Ok(Framing {
        is_corked: has_cork || flags & libc::MSG_MORE != 0,
        segment: NonZeroUsize::new(segment.into()),
        fields: fields_to_send(options, destination, controls)?,
    })
}

/// The source address that the control messages of a datagram ask for, if they do.
pub(super) fn source(controls: &[Control]) -> Option<Ipv4Addr> {
    let [_interface, source] =
        leading::<[[u8; 4]; 2]>(find(controls, SOL_IP, libc::IP_PKTINFO)?).ok()?;
    Some(Ipv4Addr::from(source)).filter(|source| !source.is_unspecified())
}

fn find(controls: &[Control], level: i32, kind: i32) -> Option<&[u8]> {
    let given = controls.iter().rfind(|given| (given.level, given.kind) == (level, kind))?;
    Some(&given.data)
}

fn fields_to_send(
    options: &Options,
    destination: IpAddr,
    controls: &[Control],
) -> Result<IpFields, Errno> {
    let field = |level, kind, option| {
        let value = match find(controls, level, kind) {
            None => -1,
            Some(&[byte]) if (level, kind) == (SOL_IP, libc::IP_TOS) => byte.into(),
            Some(data) if data.len() == size_of::<i32>() => leading(data)?,
            Some(_) => return Err(Errno::EINVAL),
        };
        let value = if value == -1 { stored_value(options, level, option)? } else { value };
        u8::try_from(value).map_err(|_| Errno::EINVAL)
    };

    let destination = destination.to_canonical();
    Ok(if destination.is_ipv4() {
        let hops = if destination.is_multicast() { libc::IP_MULTICAST_TTL } else { libc::IP_TTL };
        IpFields {
            hop_limit: field(SOL_IP, libc::IP_TTL, hops)?,
            traffic_class: field(SOL_IP, libc::IP_TOS, libc::IP_TOS)?,
        }
    } else {
        let hops = if destination.is_multicast() {
            libc::IPV6_MULTICAST_HOPS
        } else {
            libc::IPV6_UNICAST_HOPS
        };
        IpFields {
            hop_limit: field(SOL_IPV6, libc::IPV6_HOPLIMIT, hops)?,
            traffic_class: field(SOL_IPV6, libc::IPV6_TCLASS, libc::IPV6_TCLASS)?,
        }
    })
}

/// The control messages of a received datagram for which its socket has asked.
pub(super) fn of_received(call: &mut Call, socket: SocketId, received: &Received) -> Vec<Control> {
    let Some(destination) = received.destination else { return Vec::new() };
    let IpFields { hop_limit, traffic_class } = received.fields;

    let [loopback, ethernet] = Interface::of(call.machine().address);
    let interface = if destination.is_loopback() { loopback } else { ethernet };
    let index = interface.index.to_ne_bytes();
    let age = call.cluster.now.saturating_sub(received.arrived).as_nanos() as u64;
    let arrival = (call.clock().wall_origin() + call.clock().now()).saturating_sub(age);

    let options = call.network().options(socket);
    let mut controls = Vec::new();
    let mut add = |level, option, kind, data: &[u8]| {
        if stored_value(options, level, option) == Ok(1) {
            controls.push(Control { level, kind, data: data.to_vec() });
        }
    };
    let as_int = |field: u8| i32::from(field).to_ne_bytes();

    add(
        SOL_SOCKET,
        libc::SO_TIMESTAMP,
        libc::SCM_TIMESTAMP,
        bytes_of(&TimeVal::from_nanos(arrival)),
    );
    add(
        SOL_SOCKET,
        libc::SO_TIMESTAMPNS,
        libc::SCM_TIMESTAMPNS,
        bytes_of(&TimeSpec::from_nanos(arrival)),
    );

    let mapped = match destination {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    let info = [&mapped.octets()[..], &index].concat();
    add(SOL_IPV6, libc::IPV6_RECVPKTINFO, libc::IPV6_PKTINFO, &info);

    if let IpAddr::V4(address) = destination {
        let local = if address.is_loopback() { address } else { interface.address };
        let info = [index, local.octets(), address.octets()].concat();
        add(SOL_IP, libc::IP_PKTINFO, libc::IP_PKTINFO, &info);
        add(SOL_IP, libc::IP_RECVTTL, libc::IP_TTL, &as_int(hop_limit));
        add(SOL_IP, libc::IP_RECVTOS, libc::IP_TOS, &[traffic_class]);
    } else {
        add(SOL_IPV6, libc::IPV6_RECVHOPLIMIT, libc::IPV6_HOPLIMIT, &as_int(hop_limit));
        add(SOL_IPV6, libc::IPV6_RECVTCLASS, libc::IPV6_TCLASS, &as_int(traffic_class));
    }
    controls
}
