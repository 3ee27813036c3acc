//! What the calls on UDP sockets return, as udp(7) describes it.

use super::*;

/// A network, a sender, and the receiver to which that is connected.
fn connected() -> (Network, SocketId, SocketId) {
    let Pair { mut network, .. } = pair(1);
    let [sender, receiver] = [CLIENT, SERVER].map(|host| network.udp(host, "0.0.0.0:80"));
    network.connect(sender, SERVICE).unwrap();
    (network, sender, receiver)
}

#[test]
fn a_short_read_truncates_a_datagram_and_a_peek_keeps_it() {
    let (mut network, sender, receiver) = connected();
    network.send(sender, b"hello", None).unwrap();
    network.wait(MOMENT);

    for peeks in [true, false] {
        assert_eq!(network.events(receiver), Readiness::READABLE | Readiness::WRITABLE);
        assert_eq!(network.status(receiver).unread, 5);
        let Received { bytes, truncated, .. } = network.receive(receiver, 2, peeks).unwrap();
        assert_eq!((&bytes[..], truncated), (&b"he"[..], 3));
    }
    assert_eq!(network.events(receiver), Readiness::WRITABLE);
}

#[test]
fn a_full_receiver_drops_datagrams_until_it_is_read() {
    let (mut network, sender, receiver) = connected();
    network.set_options(receiver, Options { receive_buffer: 8192, ..Options::default() });

    // Each takes 2 KiB of the buffer.
    for _ in 0..3 {
        for _ in 0..9 {
            network.send(sender, &[0; 1536], None).unwrap();
        }
        network.wait(MOMENT);
        assert_eq!(network.drain(receiver), 4);
    }
}

#[test]
fn a_link_holds_eight_mebibytes_of_datagrams_and_their_copies() {
    let (mut network, sender, receiver) = connected();
    network.set_options(receiver, Options { receive_buffer: usize::MAX, ..Options::default() });

    for (duplicate, sent) in [(0.0, 300), (1.0, 150)] {
        network.link(CLIENT, SERVER).conditions.duplicate = duplicate;
        for _ in 0..sent {
            network.send(sender, &vec![0; 32 << 10], None).unwrap();
        }
        network.wait(MOMENT);
        assert_eq!(network.drain(receiver), 256);
    }
}

#[test]
fn only_a_connected_socket_learns_of_a_closed_port() {
    let (mut network, sender, receiver) = connected();
    let unconnected = network.udp(CLIENT, "0.0.0.0:0");
    network.close(receiver);
    for id in [sender, unconnected] {
        network.send(id, b"a", Some(SERVICE)).unwrap();
    }
    network.wait(MOMENT);

    assert_eq!(network.events(sender), Readiness::WRITABLE | Readiness::ERROR);
    assert_eq!(network.read(sender), Err(SocketError::Refused));
    assert_eq!(network.read(unconnected), Err(SocketError::WouldBlock));
}

#[test]
fn a_datagram_needs_a_route_and_must_fit_a_packet() {
    let (mut network, sender, _) = connected();
    let too_long = vec![0; network.send_limit(sender)];
    assert_eq!(network.send(sender, &too_long, None), Err(SocketError::TooLong));
    assert_eq!(network.send(sender, &too_long[1..], None), Ok(65_507));

    for (to, error) in [
        ("10.0.0.255:80", SocketError::Forbidden),
        ("192.0.2.1:80", SocketError::Unreachable),
        ("10.0.0.2:0", SocketError::Invalid),
    ] {
        assert_eq!(network.send(sender, b"a", Some(address(to))), Err(error));
    }
}

#[test]
fn a_shutdown_ends_each_direction() {
    let (mut network, sender, _) = connected();
    let at_end = Readiness::READABLE | Readiness::READ_CLOSED | Readiness::WRITABLE;
    network.shutdown(sender, Shutdown::Read).unwrap();
    assert_eq!(network.events(sender), at_end);

    network.shutdown(sender, Shutdown::Write).unwrap();
    assert_eq!(network.events(sender), at_end | Readiness::CLOSED);
    assert_eq!(network.send(sender, b"a", None), Err(SocketError::BrokenPipe));
}

#[test]
fn the_most_specific_sockets_of_a_port_share_its_senders() {
    let Pair { mut network, .. } = pair(1);
    let bindings = [
        (Family::V4, SERVICE),
        (Family::V4, SERVICE),
        (Family::V6, SERVICE),
        (Family::V4, address("0.0.0.0:80")),
    ];
    let receivers = bindings.map(|(family, local)| {
        let id = network.open(SERVER, family, Protocol::Udp);
        network.set_options(id, Options { reuses_port: true, ..Options::default() });
        network.bind(id, local).unwrap();
        id
    });

    for _ in 0..6 {
        let sender = network.udp(CLIENT, "0.0.0.0:0");
        network.send(sender, b"a", Some(SERVICE)).unwrap();
        network.close(sender);
    }
    network.wait(MOMENT);
    assert_eq!(receivers.map(|id| network.drain(id)), [3, 3, 0, 0]);
}

#[test]
fn a_read_frees_only_the_room_of_its_datagram() {
    let (mut network, sender, receiver) = connected();
    network.set_options(receiver, Options { receive_buffer: 2048, ..Options::default() });
    for _ in 0..9 {
        network.send(sender, b"", None).unwrap();
        network.send(sender, b"", None).unwrap();
        network.wait(MOMENT);
        network.read(receiver).unwrap();
    }
    assert_eq!(network.drain(receiver), 3);
}

#[test]
fn a_datagram_overtakes_one_that_is_held_back() {
    let (mut network, sender, receiver) = connected();
    for (reorder, bytes) in [(1.0, b"a"), (0.0, b"b")] {
        network.link(CLIENT, SERVER).conditions.reorder = reorder;
        network.send(sender, bytes, None).unwrap();
    }
    network.wait(SECOND);
    assert_eq!(network.read(receiver).unwrap(), b"b");
}

#[test]
fn a_sender_hears_its_own_multicast_unless_it_opts_out() {
    let group = address("239.1.1.1:80");
    for loops_multicast in [true, false] {
        let Pair { mut network, .. } = pair(1);
        let members = [CLIENT, SERVER].map(|host| network.udp(host, "0.0.0.0:80"));
        for id in members {
            let groups = [group.ip()].into();
            network.set_options(id, Options { groups, loops_multicast, ..Options::default() });
        }

        network.send(members[0], b"a", Some(group)).unwrap();
        network.wait(MOMENT);
        assert_eq!(members.map(|id| network.drain(id)), [loops_multicast.into(), 1]);
    }
}
