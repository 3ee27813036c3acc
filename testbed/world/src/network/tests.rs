//! The network under faults. What one healthy host shows is compared with Linux in
//! `testbed/tracer/tests`.

mod bandwidth;
mod calls;
mod datagrams;
mod fates;
mod recovery;

use std::net::{Shutdown, SocketAddr};

use super::*;
use crate::{Capacity, Conditions};

const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
const SERVICE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(SERVER), 80);
const MOMENT: Duration = Duration::from_millis(5);
const SECOND: Duration = Duration::from_secs(1);

struct Pair {
    network: Network,
    listener: SocketId,
    client: SocketId,
    server: SocketId,
}

fn pair(seed: u64) -> Pair {
    let mut network = Network::new(seed);
    network.add_host(CLIENT);
    network.add_host(SERVER);

    let listener = network.open(SERVER, Family::V6, Protocol::Tcp);
    network.bind(listener, "[::]:80".parse().unwrap()).unwrap();
    network.listen(listener, 1).unwrap();

    let client = network.dial();
    let (server, _) = network.accept(listener).unwrap();
    Pair { network, listener, client, server }
}

impl Network {
    fn wait(&mut self, time: Duration) {
        self.advance(self.now + time);
    }

    fn step(&mut self) {
        self.advance(self.next_event().expect("something is still to happen"));
    }

    fn dial(&mut self) -> SocketId {
        let id = self.open(CLIENT, Family::V4, Protocol::Tcp);
        assert_eq!(self.connect(id, SERVICE), Err(SocketError::InProgress));
        self.wait(MOMENT);
        id
    }

    /// A UDP socket that is bound to an address.
    fn udp(&mut self, host: Ipv4Addr, local: &str) -> SocketId {
        let id = self.open(host, Family::V4, Protocol::Udp);
        self.bind(id, address(local)).unwrap();
        id
    }

    /// Reads all datagrams that wait, and returns their number.
    fn drain(&mut self, id: SocketId) -> usize {
        std::iter::from_fn(|| self.read(id).ok()).count()
    }

    fn events(&self, id: SocketId) -> u32 {
        self.readiness(id).events
    }

    fn read(&mut self, id: SocketId) -> Result<Vec<u8>, SocketError> {
        self.receive(id, usize::MAX, false).map(|received| received.bytes)
    }

    /// Returns the seconds until a socket times out, rounded.
    fn seconds_to_timeout(&mut self, id: SocketId) -> u64 {
        let start = self.now;
        while self.readiness(id).events & Readiness::ERROR == 0 {
            self.step();
        }
        assert_eq!(self.take_error(id), Some(SocketError::TimedOut));
        (self.now - start + SECOND / 2).as_secs()
    }
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn keep_alive() -> Options {
    Options {
        keeps_alive: true,
        keep_alive_idle: 10 * SECOND,
        keep_alive_interval: 2 * SECOND,
        keep_alive_count: 3,
        ..Options::default()
    }
}

/// Sends a stream through an echo server over bad links. Returns the packets.
fn echo_under_faults(seed: u64) -> Vec<(Duration, Packet)> {
    let Pair { mut network, client, server, .. } = pair(seed);
    let capacity =
        seed.is_multiple_of(3).then_some(Capacity { bits_per_second: 1_000_000, queue: MOMENT });
    let conditions = Conditions {
        loss: 0.1,
        duplicate: 0.2,
        reorder: 0.2,
        reorder_delay: None,
        delay: MOMENT,
        capacity,
    };
    network.link(CLIENT, SERVER).conditions = conditions;
    network.link(SERVER, CLIENT).conditions = conditions;
    let small = Options { send_buffer: 9000, receive_buffer: 5000, ..Options::default() };
    network.set_options(client, small);
    network.set_capturing(true);

    let stream: Vec<u8> = (0..251).collect::<Vec<u8>>().repeat(1300);
    let mut rest = &stream[..];
    let mut echoed = Vec::new();
    loop {
        rest = &rest[network.send(client, rest, None).unwrap_or(0)..];
        if rest.is_empty() {
            network.shutdown(client, Shutdown::Write).ok();
        }
        network.step();

        while let Ok(bytes) = network.read(server) {
            if bytes.is_empty() {
                network.shutdown(server, Shutdown::Write).ok();
                break;
            }
            assert_eq!(network.send(server, &bytes, None), Ok(bytes.len()));
        }
        echoed.extend(network.read(client).unwrap_or_default());
        if network.read(client) == Ok(Vec::new()) {
            assert!(echoed == stream, "seed {seed}");
            return network.take_captured();
        }
    }
}

#[test]
fn a_stream_survives_loss_duplication_and_reordering() {
    for seed in 0..30 {
        echo_under_faults(seed);
    }
}

#[test]
fn a_seed_repeats_the_packets_and_another_seed_does_not() {
    assert!(echo_under_faults(1) == echo_under_faults(1));
    assert!(echo_under_faults(1) != echo_under_faults(2));
}

#[test]
fn large_writes_are_always_read_in_parts_and_small_ones_rarely() {
    let Pair { mut network, client, server, .. } = pair(1);
    let mut count_splits = |length| {
        let is_split = |_: &u32| {
            network.send(client, &vec![0; length], None).unwrap();
            while network.status(server).unread == 0 {
                network.step();
            }
            let first = network.status(server).unread;
            network.wait(MOMENT);
            assert_eq!(network.read(server).unwrap().len(), length);
            first < length
        };
        (0..500).filter(is_split).count()
    };

    assert_eq!(count_splits(MSS + 1), 500);
    assert!((1..30).contains(&count_splits(100)));
}

#[test]
fn earlier_traffic_does_not_change_when_a_message_arrives() {
    let arrival = |earlier_messages| {
        let Pair { mut network, client, .. } = pair(1);
        for _ in 0..earlier_messages {
            network.send(client, b"earlier", None).unwrap();
        }
        network.wait(SECOND);
        network.send(client, b"later", None).unwrap();
        network.next_event()
    };
    assert_eq!(arrival(0), arrival(9));
}

#[test]
fn bytes_cross_a_healed_cut_with_the_next_retransmission() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.link(CLIENT, SERVER).is_cut = true;
    network.send(client, b"a", None).unwrap();
    network.wait(4 * SECOND);
    network.link(CLIENT, SERVER).is_cut = false;
    network.send(client, b"b", None).unwrap();

    // The retries come after 0.2, 0.6, 1.4, 3 and 6.2 s.
    network.wait(2 * SECOND);
    assert_eq!(network.read(server), Err(SocketError::WouldBlock));
    network.wait(SECOND);
    assert_eq!(network.read(server).unwrap(), b"ab");
}

#[test]
fn a_cut_of_the_way_back_stalls_the_sender_until_it_gives_up() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.link(SERVER, CLIENT).is_cut = true;
    network.send(client, b"a", None).unwrap();
    network.wait(SECOND);
    network.send(client, b"b", None).unwrap();

    assert_eq!(network.seconds_to_timeout(client) / 60, 15);
    assert_eq!(network.read(server).unwrap(), b"a");
}

#[test]
fn the_user_timeout_limits_retransmissions() {
    let Pair { mut network, client, .. } = pair(1);
    network.set_options(client, Options { user_timeout: Some(5 * SECOND), ..Options::default() });
    network.link(CLIENT, SERVER).is_cut = true;
    network.send(client, b"a", None).unwrap();

    assert_eq!(network.seconds_to_timeout(client), 5);
}

#[test]
fn connecting_to_a_silent_host_times_out_after_127_seconds() {
    let Pair { mut network, .. } = pair(1);
    network.power_off(SERVER);
    let client = network.dial();

    assert_eq!(network.seconds_to_timeout(client), 127);
}

#[test]
fn a_full_backlog_delays_a_client_until_there_is_room() {
    let Pair { mut network, listener, .. } = pair(1);
    let [_, second, third] = [(); 3].map(|()| network.dial());
    assert_eq!(network.connect(second, SERVICE), Ok(()));
    assert_eq!(network.connect(third, SERVICE), Err(SocketError::StillInProgress));

    network.accept(listener).unwrap();
    network.wait(SECOND);
    assert_eq!(network.connect(third, SERVICE), Ok(()));
}

#[test]
fn a_power_loss_leaves_the_peer_half_open_until_it_sends() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.power_off(SERVER);
    network.close(server);
    network.power_on(SERVER);
    network.wait(3600 * SECOND);
    assert_eq!(network.read(client), Err(SocketError::WouldBlock));

    network.send(client, b"a", None).unwrap();
    network.wait(MOMENT);
    assert_eq!(network.read(client), Err(SocketError::Reset));
}

#[test]
fn keep_alive_ends_a_connection_only_if_the_peer_is_silent() {
    let Pair { mut network, client, .. } = pair(1);
    network.set_options(client, keep_alive());
    network.wait(101 * SECOND);
    assert_eq!(network.read(client), Err(SocketError::WouldBlock));

    network.power_off(SERVER);
    assert_eq!(network.seconds_to_timeout(client), 9 + 3 * 2);
}

#[test]
fn a_suspended_host_receives_nothing_and_its_timers_wait() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.set_options(server, keep_alive());
    network.set_suspended(SERVER, true);
    network.send(client, b"a", None).unwrap();
    network.wait(60 * SECOND);
    assert_eq!(network.read(server), Err(SocketError::WouldBlock));

    network.set_suspended(SERVER, false);
    network.wait(60 * SECOND);
    assert_eq!(network.read(server).unwrap(), b"a");
}

#[test]
fn a_reader_may_pause_for_hours_and_its_window_update_may_be_lost() {
    let Pair { mut network, client, server, .. } = pair(1);
    network.send(client, &vec![0; 1 << 20], None).unwrap();
    network.wait(7200 * SECOND);

    network.link(SERVER, CLIENT).is_cut = true;
    assert_eq!(network.read(server).unwrap().len(), Options::default().receive_buffer);
    network.link(SERVER, CLIENT).is_cut = false;
    network.wait(121 * SECOND);
    assert!(!network.read(server).unwrap().is_empty());
}

#[test]
fn nothing_remains_of_closed_sockets_whatever_was_lost() {
    let Pair { mut network, listener, client, server } = pair(1);
    let conditions = Conditions { loss: 0.3, duplicate: 0.3, reorder: 0.1, ..Default::default() };
    network.link(CLIENT, SERVER).conditions = conditions;
    network.link(SERVER, CLIENT).conditions = conditions;

    for _ in 0..1000 {
        let client = network.dial();
        network.send(client, b"request", None).ok();
        network.close(client);
        while let Ok((server, _)) = network.accept(listener) {
            network.close(server);
        }
    }
    for id in [listener, client, server] {
        network.close(id);
    }
    network.wait(600 * SECOND);

    assert!(network.sockets.is_empty() && network.next_event().is_none());
    assert!(network.hosts.values().all(|host| host.ports.len() + host.connections.len() == 0));
}

#[test]
fn only_a_server_replies_and_a_broken_connection_is_held_until_it_is_closed() {
    let Pair { mut network, client, server, .. } = pair(1);
    let upstream = Upstream { client: CLIENT, server: SERVER, port: 80 };
    network.send(client, b"request", None).unwrap();
    assert_eq!(Vec::from_iter(network.replies()), [(upstream, 0)]);
    network.send(server, b"reply", None).unwrap();
    assert_eq!(Vec::from_iter(network.replies()), [(upstream, 1)]);
    assert_eq!(Vec::from_iter(network.uses()), [(CLIENT, SERVER)]);

    network.reset(network.exchange(client).unwrap().path);
    network.wait(SECOND);
    assert_eq!(Vec::from_iter(network.held_connections()), [client]);
    network.close(client);
    assert_eq!(network.held_connections().count(), 0);
}

#[test]
fn a_broadcast_reaches_all_hosts_and_a_multicast_its_members() {
    let Pair { mut network, .. } = pair(1);
    let group: SocketAddr = "239.1.1.1:53".parse().unwrap();
    let [sender, member] = [CLIENT, SERVER].map(|host| network.udp(host, "0.0.0.0:53"));
    network.set_options(sender, Options { may_broadcast: true, ..Options::default() });
    network.set_options(member, Options { groups: [group.ip()].into(), ..Options::default() });

    network.send(sender, b"members", Some(group)).unwrap();
    network.send(sender, b"all", Some((broadcast_address(CLIENT), 53).into())).unwrap();
    network.wait(MOMENT);

    assert_eq!(network.read(member).unwrap(), b"members");
    assert_eq!(network.read(member).unwrap(), b"all");
    assert_eq!(network.read(sender).unwrap(), b"all");
}
