//! How TCP deals with single packets that are lost or late, and when it gives up.

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);

impl Network {
    /// Sends bytes from the client, and loses their first transmission.
    fn lose(&mut self, client: SocketId, bytes: &[u8]) {
        self.link(CLIENT, SERVER).is_cut = true;
        self.send(client, bytes, None).unwrap();
        self.link(CLIENT, SERVER).is_cut = false;
    }

    /// The number of packets that a host sends until nothing is left to happen.
    fn packets_until_idle(&mut self, host: Ipv4Addr) -> usize {
        self.set_capturing(true);
        self.wait(7200 * SECOND);
        assert_eq!(self.next_event(), None);
        self.take_captured().iter().filter(|(_, packet)| packet.from == host).count()
    }
}

#[test]
fn a_gap_is_filled_once_and_without_a_timeout() {
    for (later, ends) in [(&b"bcd"[..], false), (b"", true)] {
        let Pair { mut network, client, server, .. } = pair(1);
        network.lose(client, b"a");
        for byte in later {
            network.send(client, &[*byte], None).unwrap();
        }
        if ends {
            network.shutdown(client, Shutdown::Write).unwrap();
        }

        network.set_capturing(true);
        network.wait(MOMENT);
        assert_eq!(network.read(server).unwrap(), [b"a", later].concat());
        assert_eq!(network.status(client).unacknowledged, 0);
        assert_eq!(
            network.take_captured().iter().filter(|(_, sent)| sent.from == CLIENT).count(),
            1
        );
    }
}

#[test]
fn one_timeout_recovers_all_that_was_in_flight() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.lose(client, &vec![0; 200_000]);
    network.wait(195 * MILLISECOND);
    assert_eq!(network.status(server).unread, 0);
    network.wait(20 * MILLISECOND);
    assert_eq!(network.status(server).unread, 200_000);
}

#[test]
fn the_timeout_follows_the_round_trip_time() {
    let Pair { mut network, client, .. } = pair(1);

    // Each acknowledgement waits 40 ms for a reply, and a sample has a weight of an eighth.
    for (messages, round_trip_ms) in [(1, 5), (60, 40)] {
        for _ in 0..messages {
            network.send(client, b"a", None).unwrap();
            network.wait(SECOND);
        }
        let Status { round_trip, timeout, .. } = network.status(client);
        assert_eq!(round_trip.as_millis(), round_trip_ms);
        assert_eq!(timeout, round_trip + 200 * MILLISECOND);
    }
}

#[test]
fn each_kind_of_wait_has_its_number_of_retries() {
    let Pair { mut network, client, .. } = pair(1);
    network.power_off(SERVER);
    network.close(client);
    assert_eq!(network.packets_until_idle(CLIENT), 8, "tcp_orphan_retries");

    let Pair { mut network, .. } = pair(1);
    network.link(SERVER, CLIENT).is_cut = true;
    network.dial();
    network.power_off(CLIENT);
    assert_eq!(network.packets_until_idle(SERVER), 5, "tcp_synack_retries");

    let Pair { mut network, client, .. } = pair(1);
    network.send(client, &vec![0; 1 << 20], None).unwrap();
    network.wait(60 * SECOND);
    network.power_off(SERVER);
    assert_eq!(network.packets_until_idle(CLIENT), 15, "tcp_retries2, for a full window");

    let Pair { mut network, client, .. } = pair(1);
    network.close(client);
    assert_eq!(network.packets_until_idle(CLIENT), 0, "tcp_fin_timeout");
}

#[test]
fn the_user_timeout_replaces_the_count_of_probes_but_allows_one() {
    for (limit, expected) in [(1, 12), (29, 30)] {
        let Pair { mut network, client, .. } = pair(1);
        network.set_options(client, Options { user_timeout: Some(limit * SECOND), ..keep_alive() });
        network.power_off(SERVER);
        assert_eq!(network.seconds_to_timeout(client), expected);
    }
}

#[test]
fn an_inherited_keep_alive_continues_after_a_suspension() {
    let Pair { mut network, listener, .. } = pair(1);
    network.set_options(listener, keep_alive());
    network.dial();
    let (server, _) = network.accept(listener).unwrap();
    network.power_off(CLIENT);

    network.set_suspended(SERVER, true);
    network.wait(60 * SECOND);
    network.set_suspended(SERVER, false);
    assert_eq!(network.seconds_to_timeout(server), 10 + 3 * 2);
}

#[test]
fn simultaneous_handshakes_do_not_overfill_the_backlog() {
    let Pair { mut network, listener, .. } = pair(1);
    for _ in 0..3 {
        let id = network.open(CLIENT, Family::V4, Protocol::Tcp);
        network.connect(id, SERVICE).unwrap_err();
    }

    for (time, accepted) in [(MOMENT, 2), (2 * SECOND, 1)] {
        network.wait(time);
        assert_eq!(std::iter::from_fn(|| network.accept(listener).ok()).count(), accepted);
    }
}

#[test]
fn a_new_connection_replaces_a_forgotten_one_and_ignores_its_late_segments() {
    let Pair { mut network, listener, client, server } = pair(1);
    let local = network.local_address(client);
    network.set_capturing(true);
    network.send(client, &vec![0; 2 << 20], None).unwrap();
    for _ in 0..10 {
        network.wait(MOMENT);
        network.read(server).ok();
    }
    let late = network.take_captured();

    network.power_off(CLIENT);
    network.close(client);
    network.power_on(CLIENT);
    let again = network.open(CLIENT, Family::V4, Protocol::Tcp);
    network.bind(again, local).unwrap();
    network.connect(again, SERVICE).unwrap_err();
    network.wait(2 * SECOND);
    assert_eq!(network.read(server), Err(SocketError::Reset));

    let (accepted, _) = network.accept(listener).unwrap();
    for (_, packet) in late {
        network.deliver(packet, None);
    }
    assert_eq!(network.read(accepted), Err(SocketError::WouldBlock));
}

#[test]
fn a_segment_outside_the_stream_and_an_old_reset_are_ignored() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.set_capturing(true);
    network.send(client, b"a", None).unwrap();
    let (_, packet) = network.take_captured().remove(0);
    let Body::Tcp(Segment { sequence, .. }) = packet.body else { panic!("{packet:?}") };
    network.wait(SECOND);

    let far = sequence + (1 << 30);
    for (sequence, rst) in [(sequence, true), (far, true), (far, false), (1, false)] {
        let body = Body::Tcp(Segment { sequence, rst, fin: !rst, ..Segment::default() });
        network.deliver(Packet { body, ..packet }, None);
        assert_eq!(network.status(server).state, TcpState::Established);
        assert_eq!(network.next_event(), None);
    }
}

#[test]
fn a_peer_that_talks_but_acknowledges_nothing_does_not_delay_a_retransmission() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.lose(client, b"a");
    for _ in 0..50 {
        network.send(server, b"b", None).unwrap();
        network.wait(MOMENT);
    }
    assert_eq!(network.read(server).unwrap(), b"a");
}

#[test]
fn the_user_timeout_ends_the_wait_for_a_full_window() {
    let Pair { mut network, client, .. } = pair(1);
    network.set_options(client, Options { user_timeout: Some(5 * SECOND), ..Options::default() });
    network.send(client, &vec![0; 1 << 20], None).unwrap();
    network.wait(6 * SECOND);

    assert_eq!(network.take_error(client), Some(SocketError::TimedOut));
    assert_eq!(network.status(client).unacknowledged, 0);
}

#[test]
fn a_window_reopens_once_half_of_the_buffer_is_read() {
    let Pair { mut network, client, server, .. } = pair(1);
    let buffer = Options::default().receive_buffer;
    network.send(client, &vec![0; 2 * buffer], None).unwrap();
    network.wait(60 * SECOND);

    for (read, unread) in [(buffer / 2 - 1, buffer / 2 + 1), (1, buffer)] {
        network.receive(server, read, false).unwrap();
        network.wait(MOMENT);
        assert_eq!(network.status(server).unread, unread);
    }
}

#[test]
fn the_handshake_gives_the_first_round_trip_time() {
    let Pair { mut network, .. } = pair(1);
    network.wait(SECOND);
    let client = network.dial();
    assert!(network.status(client).round_trip < MILLISECOND);
}

#[test]
fn the_user_timeout_does_not_shorten_the_first_wait() {
    let Pair { mut network, client, .. } = pair(1);
    network.set_options(client, Options { user_timeout: Some(MOMENT), ..Options::default() });
    network.send(client, b"a", None).unwrap();
    network.wait(SECOND);
    assert_eq!(network.take_error(client), None);
}

#[test]
fn bytes_that_are_written_after_a_timeout_do_not_count_as_lost() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.lose(client, &vec![0; 100_000]);
    network.wait(SECOND);
    network.send(client, b"a", None).unwrap();

    // This arrives before the acknowledgement of that byte.
    network.send(server, b"b", None).unwrap();
    assert_eq!(network.packets_until_idle(CLIENT), 1, "only an acknowledgement");
}

#[test]
fn a_retry_waits_for_the_queue_of_its_link_until_the_user_timeout() {
    let Pair { mut network, client, .. } = pair(1);
    network.set_options(client, Options { user_timeout: Some(5 * SECOND), ..Options::default() });
    network.power_off(SERVER);
    network.send(client, b"a", None).unwrap();

    let now = network.now;
    let link = network.link(CLIENT, SERVER);
    link.conditions.capacity = Some(Capacity { bits_per_second: 8000, queue: 10 * SECOND });
    link.enqueue(now, 10_000);
    assert_eq!(network.packets_until_idle(CLIENT), 1);
}

#[test]
fn streams_begin_far_apart_also_in_a_capture() {
    let mut network = Network::new(1);
    let [first, second] = [(); 2].map(|()| network.initial_sequence());
    assert!(second - first > 1 << 32);
    assert_ne!(first as u32, second as u32);
}

#[test]
fn a_reset_after_a_fin_at_the_end_of_a_full_window_counts() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.lose(client, &vec![0; Options::default().receive_buffer]);
    network.link(CLIENT, SERVER).is_cut = true;
    network.shutdown(client, Shutdown::Write).unwrap();
    network.link(CLIENT, SERVER).is_cut = false;

    network.disconnect(client);
    network.wait(MOMENT);
    assert_eq!(network.take_error(server), Some(SocketError::Reset));
}
