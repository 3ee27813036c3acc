//! What the calls on TCP sockets return, as tcp(7), ip(7) and socket(7) describe it.

use super::*;

const AT_END: u32 = Readiness::READABLE | Readiness::READ_CLOSED | Readiness::WRITABLE;

impl Network {
    fn tcp(&mut self, host: Ipv4Addr, family: Family, options: Options) -> SocketId {
        let id = self.open(host, family, Protocol::Tcp);
        self.set_options(id, options);
        id
    }

    fn states(&self, ids: [SocketId; 2]) -> [TcpState; 2] {
        ids.map(|id| self.status(id).state)
    }
}

#[test]
fn each_direction_ends_by_itself() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.shutdown(client, Shutdown::Write).unwrap();
    assert_eq!(network.send(client, b"a", None), Err(SocketError::BrokenPipe));
    network.wait(MOMENT);
    assert_eq!(network.states([client, server]), [TcpState::FinWait2, TcpState::CloseWait]);
    assert_eq!([client, server].map(|id| network.events(id)), [Readiness::WRITABLE, AT_END]);

    network.send(server, b"reply", None).unwrap();
    network.shutdown(server, Shutdown::Both).unwrap();
    network.wait(MOMENT);
    assert_eq!(network.states([client, server]), [TcpState::Closed; 2]);
    assert_eq!(network.events(client), AT_END | Readiness::CLOSED);
    assert_eq!(network.read(client).unwrap(), b"reply");
    assert_eq!(network.shutdown(client, Shutdown::Both), Err(SocketError::NotConnected));
}

#[test]
fn both_ends_may_close_at_once_and_lose_the_last_acknowledgement() {
    let Pair { mut network, client, server, .. } = pair(1);
    for id in [client, server] {
        network.shutdown(id, Shutdown::Write).unwrap();
    }
    network.link(SERVER, CLIENT).is_cut = true;
    network.wait(MOMENT);
    assert_eq!(network.states([client, server]), [TcpState::Closing, TcpState::Closed]);

    network.link(SERVER, CLIENT).is_cut = false;
    network.wait(SECOND);
    assert_eq!(network.events(client), AT_END | Readiness::CLOSED);
}

#[test]
fn closing_resets_with_unread_bytes_or_without_lingering() {
    for (unread, linger) in [(&b"a"[..], None), (b"", Some(Duration::ZERO))] {
        let Pair { mut network, client, server, .. } = pair(1);
        network.set_options(server, Options { linger, ..Options::default() });
        network.send(client, unread, None).unwrap();
        network.wait(MOMENT);

        network.close(server);
        network.wait(MOMENT);
        assert_eq!(network.events(client), AT_END | Readiness::CLOSED | Readiness::ERROR);
        assert_eq!(network.read(client), Err(SocketError::Reset));
    }
}

#[test]
fn the_last_reference_closes_a_socket_and_a_write_to_it_breaks_the_pipe() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.retain(server);
    for expected in [Err(SocketError::WouldBlock), Ok(Vec::new())] {
        network.close(server);
        network.wait(MOMENT);
        assert_eq!(network.read(client), expected);
    }

    network.send(client, b"a", None).unwrap();
    network.wait(MOMENT);
    assert_eq!(network.take_error(client), Some(SocketError::BrokenPipe));
}

#[test]
fn a_listener_that_ends_resets_its_backlog_and_refuses_others() {
    let Pair { mut network, listener, .. } = pair(1);
    network.shutdown(listener, Shutdown::Write).unwrap();
    let waiting = network.dial();
    assert_eq!(network.events(listener), Readiness::READABLE);

    network.shutdown(listener, Shutdown::Read).unwrap();
    let late = network.dial();
    assert_eq!(network.read(waiting), Err(SocketError::Reset));
    assert_eq!(network.peer_address(late), Err(SocketError::NotConnected));
    assert_eq!(network.connect(late, SERVICE), Err(SocketError::Refused));
    assert_eq!(network.events(late), Readiness::WRITABLE | Readiness::CLOSED);

    network.listen(listener, 1).unwrap();
    let again = network.dial();
    assert_eq!(network.connect(again, SERVICE), Ok(()));
    assert_eq!(network.connect(again, SERVICE), Err(SocketError::AlreadyConnected));
}

#[test]
fn a_socket_takes_nothing_during_its_handshake() {
    let Pair { mut network, .. } = pair(1);
    network.power_off(SERVER);
    let client = network.dial();
    assert_eq!(network.events(client), 0);
    assert_eq!(network.send(client, b"a", None), Err(SocketError::WouldBlock));

    network.shutdown(client, Shutdown::Both).unwrap();
    assert_eq!(network.status(client).state, TcpState::Closed);
}

#[test]
fn bytes_wake_their_reader_and_their_late_acknowledgement_wakes_nobody() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.take_woken();
    let wakeups = network.readiness(server).wakeups;
    network.send(client, &[0; MSS], None).unwrap();
    network.wait(MOMENT);
    assert_eq!(network.take_woken(), [SERVER].into());
    assert!(network.readiness(server).wakeups > wakeups);
    assert_eq!(network.events(server), Readiness::READABLE | Readiness::WRITABLE);

    network.read(server).unwrap();
    network.wait(MOMENT);
    assert_eq!(network.status(client).unacknowledged, MSS);
    network.wait(10 * MOMENT);
    assert_eq!(network.status(client).unacknowledged, 0);
    assert_eq!(network.take_woken(), [].into());
}

#[test]
fn a_writer_is_woken_when_a_third_of_its_buffer_is_free() {
    let Pair { mut network, client, server, .. } = pair(1);
    let Options { send_buffer, receive_buffer, .. } = Options::default();
    assert_eq!(network.send_limit(client), send_buffer + 1);
    assert_eq!(network.send(client, &vec![0; 2 * send_buffer], None), Ok(send_buffer));
    assert_eq!(network.send(client, b"a", None), Err(SocketError::WouldBlock));
    assert_eq!(network.status(client).unsent, send_buffer - receive_buffer);

    network.take_woken();
    for windows in 1..=5 {
        network.wait(MOMENT);
        let has_just_room = windows == (send_buffer / 3).div_ceil(receive_buffer);
        assert_eq!(network.take_woken().contains(&CLIENT), has_just_room);
        network.read(server).unwrap();
    }

    for (send_buffer, wakes) in [(send_buffer, false), (2 * send_buffer, true)] {
        network.set_options(client, Options { send_buffer, ..Options::default() });
        assert_eq!(network.take_woken().contains(&CLIENT), wakes);
    }
}

#[test]
fn a_port_is_shared_only_if_addresses_differ_or_both_sockets_agree() {
    let plain = Options::default;
    let port = || Options { reuses_port: true, ..plain() };
    let reuse = || Options { reuses_address: true, ..plain() };
    let v6_only = Options { is_v6_only: true, ..plain() };
    let cases = [
        ("127.0.0.1:9", plain(), "10.0.0.1:9", plain(), true),
        ("127.0.0.1:9", plain(), "0.0.0.0:9", plain(), false),
        ("[::]:9", plain(), "10.0.0.1:9", plain(), false),
        ("[::]:9", v6_only, "0.0.0.0:9", plain(), true),
        ("[::]:9", port(), "[::]:9", port(), true),
        ("[::]:9", reuse(), "[::]:9", reuse(), true),
        ("[::]:9", port(), "[::]:9", reuse(), false),
    ];

    for (index, (first, of_first, second, of_second, is_shared)) in cases.into_iter().enumerate() {
        let Pair { mut network, .. } = pair(1);
        let [one, other] = [of_first, of_second].map(|set| network.tcp(CLIENT, Family::V6, set));
        network.bind(one, address(first)).unwrap();
        assert_eq!(network.bind(other, address(second)).is_ok(), is_shared, "case {index}");
    }
}

#[test]
fn a_socket_is_bound_once_and_stays_within_the_network() {
    let Pair { mut network, .. } = pair(1);
    let id = network.tcp(CLIENT, Family::V4, Options::default());
    assert_eq!(network.bind(id, SERVICE), Err(SocketError::AddressNotAvailable));
    network.bind(id, address("127.0.0.1:0")).unwrap();
    assert_eq!(network.bind(id, address("127.0.0.1:9")), Err(SocketError::Invalid));

    assert_eq!(network.connect(id, SERVICE), Err(SocketError::Invalid));
    assert_eq!(network.connect(id, address("[::1]:80")), Err(SocketError::Unreachable));
}

#[test]
fn the_unspecified_address_leads_to_loopback() {
    for (target, seen) in [("0.0.0.0:80", "[::ffff:127.0.0.1]:80"), ("[::]:80", "[::1]:80")] {
        let Pair { mut network, listener, .. } = pair(1);
        let id = network.tcp(SERVER, Family::V6, Options::default());
        network.connect(id, address(target)).unwrap_err();
        assert_eq!(network.next_event(), Some(network.now));
        network.step();

        let (_, peer) = network.accept(listener).unwrap();
        assert_eq!(network.peer_address(id), Ok(address(seen)));
        assert_eq!((peer, peer.ip()), (network.local_address(id), address(seen).ip()));
    }
}

#[test]
fn the_table_lists_the_sockets_that_can_receive() {
    let Pair { mut network, listener, .. } = pair(1);
    network.set_inode(listener, 7);
    network.open(SERVER, Family::V6, Protocol::Tcp);
    network.open(SERVER, Family::V4, Protocol::Udp);
    network.udp(SERVER, "0.0.0.0:53");
    let connected = network.udp(SERVER, "0.0.0.0:54");
    network.connect(connected, SERVICE).unwrap();

    let list = |protocol, family| -> Vec<_> {
        let entries = network.entries(SERVER, protocol, family);
        entries.map(|entry| (entry.status.state, entry.inode)).collect()
    };
    let established = (TcpState::Established, 0);
    assert_eq!(list(Protocol::Tcp, Family::V4), []);
    assert_eq!(list(Protocol::Tcp, Family::V6), [(TcpState::Listen, 7), established]);
    assert_eq!(list(Protocol::Udp, Family::V4), [(TcpState::Closed, 0), established]);
}

#[test]
fn a_shutdown_for_reading_ends_only_the_wait_for_bytes() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.shutdown(client, Shutdown::Read).unwrap();
    assert_eq!(network.read(client), Ok(Vec::new()));

    network.send(server, b"a", None).unwrap();
    network.wait(MOMENT);
    assert_eq!(network.read(client).unwrap(), b"a");
}

#[test]
fn ephemeral_ports_take_turns_and_skip_those_in_use() {
    let Pair { mut network, client, .. } = pair(1);
    let first = network.local_address(client).port();
    network.udp(CLIENT, &format!("0.0.0.0:{}", first + 1));

    for port in first + 2..first + 5 {
        let id = network.udp(CLIENT, "0.0.0.0:0");
        assert_eq!(network.local_address(id).port(), port);
        network.close(id);
    }
}

#[test]
fn a_socket_does_not_connect_to_itself_and_keeps_only_a_port_that_it_has_named() {
    for (local, is_kept) in [(None, false), (Some(address("127.0.0.1:9")), true)] {
        let Pair { mut network, client, .. } = pair(1);
        let next = address(&format!("127.0.0.1:{}", network.local_address(client).port() + 1));
        let [id, other] = [(); 2].map(|()| network.open(CLIENT, Family::V4, Protocol::Tcp));
        if let Some(local) = local {
            network.bind(id, local).unwrap();
        }

        network.connect(id, next).unwrap_err();
        let used = network.local_address(id);
        assert_ne!(used, next);
        network.disconnect(id);
        assert_eq!(network.bind(other, used).is_err(), is_kept);
    }
}

#[test]
fn a_socket_for_ipv6_only_reaches_nothing_but_loopback() {
    let Pair { mut network, .. } = pair(1);
    let id = network.open(CLIENT, Family::V6, Protocol::Udp);
    network.set_options(id, Options { is_v6_only: true, ..Options::default() });
    for peer in [SERVICE, address("[2001:db8::1]:53")] {
        assert_eq!(network.connect(id, peer), Err(SocketError::Unreachable));
    }
}

#[test]
fn only_the_first_write_of_a_connection_does_not_count_for_a_storm() {
    let Pair { mut network, client, .. } = pair(1);
    while !network.storms.is_storm(network.now) {
        network.storms.count(1 << 20, false, network.now);
    }
    while network.storms.is_storm(network.now) {
        network.wait(SECOND / MESSAGES_PER_SECOND_MAX);
    }

    let results = [(); 3].map(|()| network.send(client, b"a", None));
    assert_eq!(results, [Ok(1), Ok(1), Err(SocketError::Storm)]);
}

#[test]
fn outside_address_is_silent() {
    let Pair { mut network, .. } = pair(1);
    let id = network.tcp(CLIENT, Family::V4, Options::default());
    let outside = address("192.0.2.1:80");
    assert_eq!(network.connect(id, outside), Err(SocketError::InProgress));

    network.wait(130 * SECOND);
    assert_eq!(network.connect(id, outside), Err(SocketError::TimedOut));
}
