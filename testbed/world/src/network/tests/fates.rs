//! What the journal says about writes under faults.

use super::*;
use crate::network::journal::Content;

#[test]
fn write_arrives_in_the_journal_when_its_last_byte_can_be_read() {
    for seed in 0..20 {
        let Pair { mut network, client, server, .. } = pair(seed);
        network.journal().take();
        network.link(CLIENT, SERVER).conditions =
            Conditions { loss: 0.2, duplicate: 0.2, reorder: 0.2, ..Conditions::default() };
        for _ in 0..10 {
            assert_eq!(network.send(client, &[0; 2000], None), Ok(2000));
        }

        let mut bytes = 0;
        let mut readable_at = Vec::new();
        while readable_at.len() < 10 {
            network.step();
            bytes += network.read(server).map_or(0, |read| read.len());
            readable_at.resize(bytes / 2000, Some(network.now));
        }
        let arrived: Vec<_> = network.journal().take().iter().map(|entry| entry.arrived).collect();
        assert_eq!(arrived, readable_at, "seed {seed}");
    }
}

#[test]
fn journal_names_what_has_held_up_or_dropped_a_write() {
    let Pair { mut network, client, .. } = pair(1);
    let datagrams = network.udp(CLIENT, "0.0.0.0:53");
    let send = |network: &mut Network, socket| {
        network.send(socket, b"x", Some(SERVICE)).unwrap();
        network.wait(SECOND);
    };

    network.link(CLIENT, SERVER).is_cut = true;
    for socket in [client, client, datagrams] {
        send(&mut network, socket);
    }
    network.link(CLIENT, SERVER).is_cut = false;
    network.wait(10 * SECOND);
    network.power_off(SERVER);
    send(&mut network, client);

    let entries = network.journal().take();
    assert_eq!(entries[0].content, Content::Connect);
    let fates: Vec<_> =
        entries.iter().map(|entry| (entry.obstacle, entry.arrived.is_some())).collect();
    let cut = Some(Obstacle::Cut);
    let down = Some(Obstacle::HostDown);
    assert_eq!(fates, [(None, true), (cut, true), (cut, true), (cut, false), (down, false)]);
}
