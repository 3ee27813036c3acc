//! Replicas of real nodes on real disks are added, removed and replaced while clients write (R18).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::support::shard::Shard;
use bytes::Bytes;
use kv::coordination::{Coordination as _, Session};
use kv::engine::EngineKind;
use kv::operator::members::{MemberChange, change_members, has_taken_effect};
use kv_core::{Event, Level, NodeId, ShardId, ShardRecord};

const SHARD: ShardId = ShardId(0);

fn node(index: usize) -> NodeId {
    NodeId(index as u64 + 1)
}

/// Requests a change, and waits until it is in effect.
async fn change(session: &dyn Session, change: MemberChange) -> ShardRecord {
    change_members(session, SHARD, change, false).await.unwrap();
    let started = std::time::Instant::now();
    loop {
        if let Some(record) = has_taken_effect(session, SHARD).await.unwrap() {
            return record;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "{change:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_of_a_shard_is_replaced_while_clients_write() {
    let mut shard = Shard::start(EngineKind::Redb).await;
    let [writer, dead, kept] = shard.roles().await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 500).await;
    let session = shard.service.connect().await.unwrap();
    let session = session.as_ref();
    let spare = shard.add_node().await;
    let another = shard.add_node().await;

    // The client goes on until all changes are done. `write` fails if a write is not acknowledged.
    let mut load = shard.client();
    let changes = async {
        shard.stop_node(dead).await;
        let replace =
            |old: usize, new: usize| MemberChange::Replace { node: node(old), with: node(new) };
        let record = change(session, replace(dead, spare)).await;
        assert_eq!(record.voters, [writer, kept, spare].map(node).into());
        let record = change(session, replace(writer, another)).await;
        assert_eq!(record.voters, [kept, spare, another].map(node).into());
        change(session, MemberChange::SetQuorum(3)).await;
        change(session, MemberChange::SetQuorum(2)).await;
        let record = change(session, MemberChange::Remove(node(kept))).await;
        assert_eq!(record.voters, [spare, another].map(node).into());
    };
    let load = async {
        for number in 500u32.. {
            let (key, value) = (format!("key-{}", number % 50), format!("{number}-"));
            let written = load.set(Bytes::from(key), Bytes::from(value)).await;
            assert!(written.ok().is_some(), "write {number}");
        }
    };
    tokio::select! {
        () = changes => {}
        () = load => {}
    }

    shard.write(&mut client, 100_000, 100_050).await;
    shard.converge_among(&[spare, another]).await;
    let installed = |event: &Event| matches!(event, Event::Installed { .. });
    assert!(shard.events[spare].has(installed), "the log was cut off");
    for number in 100_000..100_050 {
        let key = Bytes::from(format!("key-{}", number % 50));
        let read = client.get(key, Level::Lease).await.ok().unwrap();
        let value = read.value.unwrap();
        assert!(value.starts_with(format!("{number}-").as_bytes()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn impossible_changes_are_refused_with_the_reason() {
    let mut shard = Shard::start(EngineKind::Memory).await;
    shard.roles().await;
    let session = shard.service.connect().await.unwrap();
    let spare = node(shard.add_node().await);
    let n = NodeId;
    for (change, reason) in [
        (MemberChange::Add(n(1)), "n1 is already a replica of shard s0"),
        (MemberChange::Add(n(9)), "n9 is not running; start it first"),
        (MemberChange::Remove(spare), "n4 is not a replica of shard s0, which has n1, n2, n3"),
        (
            MemberChange::SetQuorum(4),
            "a write quorum of 4 is not possible with 3 replicas; allowed: 1 to 3",
        ),
        (MemberChange::SetQuorum(2), "the shard has had this write quorum already: 2"),
    ] {
        let refused = change_members(session.as_ref(), SHARD, change, false).await;
        assert_eq!(refused.unwrap_err().to_string(), reason);
    }
    let other = change_members(session.as_ref(), ShardId(5), MemberChange::Add(spare), false).await;
    assert_eq!(other.unwrap_err().to_string(), "there is no shard s5");
    let planned = change_members(session.as_ref(), SHARD, MemberChange::Add(spare), true);
    let voters: BTreeSet<NodeId> = [1, 2, 3, 4].map(NodeId).into();
    assert_eq!(planned.await.unwrap().after.voters, voters);
    let record = has_taken_effect(session.as_ref(), SHARD).await.unwrap();
    assert_eq!(record.unwrap().voters.len(), 3, "a dry run changes nothing");
}
