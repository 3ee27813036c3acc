//! Links with a bandwidth.

use super::*;

const QUEUE: Duration = Duration::from_millis(50);
const MEGABIT: u64 = 1_000_000;

/// A pair with a limit on the way to the server, whose client has filled its send buffer.
fn busy_pair(bits_per_second: u64) -> Pair {
    let mut pair = pair(1);
    let capacity = Capacity { bits_per_second, queue: QUEUE };
    pair.network.link(CLIENT, SERVER).conditions.capacity = Some(capacity);
    pair.network.fill(pair.client);
    pair
}

impl Network {
    fn fill(&mut self, id: SocketId) {
        self.send(id, &vec![0; self.send_limit(id)], None).unwrap();
    }

    /// The number of bytes that each of some sockets reads within a time.
    fn count<const N: usize>(&mut self, ids: [SocketId; N], time: Duration) -> [usize; N] {
        let mut counts = [0; N];
        for _ in 0..100 {
            self.wait(time / 100);
            for (id, count) in ids.iter().zip(&mut counts) {
                *count += self.read(*id).unwrap_or_default().len();
            }
        }
        counts
    }
}

#[test]
fn a_stream_gets_the_bandwidth_less_its_headers() {
    for bits_per_second in [8000, MEGABIT, 100 * MEGABIT] {
        let Pair { mut network, server, .. } = busy_pair(bits_per_second);

        let time_of_a_megabyte = 8_000_000 * SECOND / bits_per_second as u32;
        let [bytes] = network.count([server], time_of_a_megabyte);
        assert!((930_000..960_000).contains(&bytes), "{bytes} at {bits_per_second} bit/s");
    }
}

#[test]
fn the_excess_waits_in_the_sender_and_flows_once_the_limit_ends() {
    let Pair { mut network, client, server, .. } = busy_pair(MEGABIT);
    let [early] = network.count([server], SECOND);
    assert_eq!(network.events(client), 0);

    network.link(CLIENT, SERVER).conditions.capacity = None;
    let [late] = network.count([server], 4 * QUEUE);
    assert_eq!(early + late, Options::default().send_buffer);
    assert_eq!(network.events(client), Readiness::WRITABLE);
}

#[test]
fn connections_share_a_link_evenly() {
    let Pair { mut network, listener, server, .. } = busy_pair(2 * MEGABIT);
    let second = network.dial();
    network.count([server], 4 * QUEUE);
    let (accepted, _) = network.accept(listener).unwrap();
    network.fill(second);

    let shares = network.count([server, accepted], 2 * SECOND);
    assert!(shares.iter().all(|bytes| (220_000..260_000).contains(bytes)), "{shares:?}");
}

#[test]
fn a_heartbeat_waits_for_the_queue_but_not_for_a_whole_transfer() {
    let Pair { mut network, .. } = busy_pair(MEGABIT);
    let [sender, receiver] = [CLIENT, SERVER].map(|host| network.udp(host, "0.0.0.0:80"));

    for _ in 0..10 {
        network.send(sender, b"alive", Some(SERVICE)).unwrap();
        network.wait(QUEUE);
        assert_eq!(network.drain(receiver), 0);
        network.wait(QUEUE);
        assert_eq!(network.drain(receiver), 1);
    }
}

#[test]
fn a_full_queue_drops_datagrams() {
    let Pair { mut network, .. } = pair(1);
    let capacity = Capacity { bits_per_second: MEGABIT, queue: QUEUE };
    network.link(CLIENT, SERVER).conditions.capacity = Some(capacity);
    let [sender, receiver] = [CLIENT, SERVER].map(|host| network.udp(host, "0.0.0.0:80"));

    // With its headers, each takes a millisecond. One is sent while the queue holds the others.
    for _ in 0..100 {
        network.send(sender, &[0; 83], Some(SERVICE)).unwrap();
    }
    network.wait(SECOND);
    assert_eq!(network.drain(receiver), 1 + 50);
}
