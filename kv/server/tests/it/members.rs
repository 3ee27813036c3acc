//! Replicas of real nodes on real disks are added, removed and replaced while clients write (R39).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::support::shard::Shard;
use bytes::Bytes;
use kv::client::Client;
use kv::engine::EngineKind;
use kv_core::placement::{Command, ShardOverview};
use kv_core::{Event, Level, NodeId, ShardId};

fn node(index: usize) -> NodeId {
    NodeId(index as u64 + 1)
}

/// Runs a command until it is done. Returns the shard.
async fn change(operator: &mut Client, command: Command) -> ShardOverview {
    static TOKENS: AtomicU64 = AtomicU64::new(1);
    let token = TOKENS.fetch_add(1, Ordering::Relaxed);
    let request = operator.submit(&command, token, false).await.unwrap().request;
    let done = operator.wait_for(request, &command, Duration::from_secs(60), |_| {}).await;
    done.unwrap().shards.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_of_a_shard_is_replaced_while_clients_write() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let [writer, dead, kept] = shard.roles().await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 500).await;
    let operator = &mut shard.client();
    let spare = shard.add_node().await;
    let another = shard.add_node().await;

    // The client goes on until all changes are done. `write` fails if a write is not acknowledged.
    let mut load = shard.client();
    let changes = async {
        shard.stop_node(dead).await;
        let replace = |old: usize, new: usize| Command::Replace {
            shard: None,
            node: node(old),
            with: node(new),
        };
        let record = change(operator, replace(dead, spare)).await;
        assert_eq!(record.voters, [writer, kept, spare].map(node).into());
        let record = change(operator, replace(writer, another)).await;
        assert_eq!(record.voters, [kept, spare, another].map(node).into());

        change(operator, Command::SetQuorum { shard: None, quorum: 3 }).await;
        change(operator, Command::SetQuorum { shard: None, quorum: 2 }).await;
        let record = change(
            operator,
            Command::RemoveReplica { shard: None, node: node(kept), quorum: None },
        )
        .await;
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
    let mut shard = Shard::start(EngineKind::MEMORY).await;
    shard.roles().await;
    let mut operator = shard.client();
    let spare = node(shard.add_node().await);

    let add = |shard, node| Command::AddReplica { shard, node, quorum: None };
    for (command, reason) in [
        (add(None, NodeId(9)), "n9 is not running; start it first"),
        (add(Some(ShardId(5)), spare), "there is no shard s5"),
        (
            Command::RemoveReplica { shard: None, node: spare, quorum: None },
            "n4 is not a replica of any shard",
        ),
        (
            Command::SetQuorum { shard: None, quorum: 4 },
            "a write quorum of 4 is not possible with 3 replicas; allowed: 1 to 3",
        ),
    ] {
        assert_eq!(operator.submit(&command, 1, false).await.unwrap_err().to_string(), reason);
    }

    let planned = operator.submit(&add(None, spare), 1, true).await.unwrap();
    assert_eq!(planned.plan, ["change shard s0 to n1, n2, n3, n4 (write quorum 2)"]);
    assert_eq!(operator.overview().await.unwrap().requests, [], "a dry run changes nothing");
}
