//! Real nodes behind links that are slow or cut (R43, R45 to R47).

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kv::admission::ClientAddress;
use kv::client::{Client, ClientConfig};
use kv::engine::EngineKind;
use kv::error::ClientError;
use kv::forward::Forwarder;
use kv::request::{Reply, Request};
use kv_core::{Epoch, Event, Level, Outcome, Refusal};

use crate::support::eventually;
use crate::support::shard::Shard;

const VALUE_BYTES: usize = 64 * 1024;

/// Starts a shard. Also returns the indexes of its writer and its replicas.
async fn start() -> (Shard, [usize; 3]) {
    let shard = Shard::start_behind_proxies(EngineKind::MEMORY).await;
    shard.write(&mut shard.client(), 0, 1).await;
    let roles = shard.roles().await;
    (shard, roles)
}

/// Writes `count` values at once, which is more than the links carry within a timeout.
async fn burst_succeeds_or_is_refused(shard: &Shard, count: u64) {
    let config =
        ClientConfig { streams: true, timeout: Duration::from_secs(8), ..ClientConfig::default() };
    let client = Client::connect(shard.addresses.clone(), config).await.unwrap();
    let value = Bytes::from(vec![0; VALUE_BYTES]);
    let write = async |seed| client.new_session(seed).set("key".into(), value.clone()).await;

    are_ok_or_busy(shard, join_all((0..count).map(write)).await);
}

fn are_ok_or_busy(shard: &Shard, outcomes: Vec<kv::error::Outcome<Reply>>) {
    let count = outcomes.len();
    let mut ok = 0;
    for outcome in outcomes {
        match outcome {
            Outcome::Ok(_) => ok += 1,
            Outcome::Fail(ClientError::Refused(Refusal::Busy)) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!((2..count).contains(&ok), "{ok} writes were ok");

    let is_upset = |event: &Event| matches!(event, Event::Demoted(_) | Event::RolledBack { .. });
    assert!(!shard.events.iter().any(|events| events.has(is_upset)));
}

/// Regression: the writer stepped down again and again, and most outcomes were unknown.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saturated_links_to_replicas_cause_no_election_and_no_unknown_outcome() {
    let (shard, [_, replicas @ ..]) = start().await;
    for replica in replicas {
        shard.links[replica].limit(1_000_000);
    }
    burst_succeeds_or_is_refused(&shard, 160).await;
}

/// Regression: the backlog was one queue, and refused most of the small writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn light_client_is_not_refused_beside_a_heavy_one() {
    let (shard, [writer, replicas @ ..]) = start().await;
    for replica in replicas {
        shard.links[replica].limit(1_000_000);
    }

    let node = shard.nodes[writer].as_ref().unwrap().handle();
    let write = async |port: u16, bytes: usize| {
        let client = ClientAddress(Some(([127, 0, 0, 1], port).into()));
        let set = Request::Set { key: "key".into(), value: vec![0; bytes].into() };
        node.request_of(client, set, Duration::from_secs(8)).await.0
    };
    let heavy = join_all((0..100).map(async |_| {
        loop {
            let _ = write(1, VALUE_BYTES).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }));
    let light = async {
        for _ in 0..15 {
            let outcome = write(2, 100).await;
            assert_matches!(outcome, Outcome::Ok(_));
        }
    };

    tokio::select! {
        biased;
        _ = heavy => {}
        () = light => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saturated_link_of_a_client_causes_no_unknown_outcome() {
    let (shard, [writer, ..]) = start().await;
    shard.links[writer].limit(2_000_000);
    burst_succeeds_or_is_refused(&shard, 320).await;
}

/// Regression: a replica sent all writes of its HTTP and gRPC clients at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saturated_link_of_a_forwarding_node_causes_no_unknown_outcome() {
    let (shard, [writer, replica, _]) = start().await;
    shard.links[writer].limit(1_000_000);
    let node = shard.nodes[replica].as_ref().unwrap().handle();
    let forwarder = Forwarder::new(node.clone(), shard.client());

    let set = Request::Set { key: "key".into(), value: vec![0; VALUE_BYTES].into() };
    let write = async |_| {
        forwarder.perform(ClientAddress::default(), set.clone(), Duration::from_secs(8)).await.0
    };
    are_ok_or_busy(&shard, join_all((0..160).map(write)).await);
}

/// Regression: each heartbeat asked again for the chunk that was on its way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_over_a_slow_link_sends_one_copy() {
    const VALUES: usize = 24;
    let (mut shard, [writer, replica, _]) = start().await;
    shard.stop_node(replica).await;
    shard.replace_disk(replica);

    let mut client = shard.client();
    for number in 0..VALUES {
        client.set(format!("big-{number}").into(), vec![0; VALUE_BYTES].into()).await.ok().unwrap();
    }

    eventually(async || {
        shard.write(&mut client, 0, 10).await;
        shard.status(writer).await.unwrap().gauges.log_bytes < 4 * VALUE_BYTES as u64
    })
    .await;

    let before = shard.links[replica].carried();
    shard.links[replica].limit(1_000_000);
    shard.start_node(replica).await.unwrap();
    shard.converge().await;

    assert!(shard.events[replica].has(|event| matches!(event, Event::Installed { .. })));
    let copies = (shard.links[replica].carried() - before) as f64 / (VALUES * VALUE_BYTES) as f64;
    assert!((1.0..1.2).contains(&copies), "{copies}");
}

/// Regression: a replica that had restarted and heard from no writer said that keys were absent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_is_cut_off_says_so_and_answers_no_read_from_data_that_it_lacks() {
    let (mut shard, [writer, replica, _]) = start().await;
    shard.converge().await;
    shard.links[replica].cut();
    shard.stop_node(replica).await;
    shard.start_node(replica).await.unwrap();

    let [writer, node] =
        [writer, replica].map(|index| shard.nodes[index].as_ref().unwrap().handle());
    let why = format!("{} gets no messages from its writer {}", node.node, writer.node);
    let warnings = async || writer.commands().unwrap().overview().await.unwrap().warnings;
    let get =
        Request::Get { key: "key-0".into(), level: Level::Replica, token: None, since: Epoch(0) };
    let read = async || node.request(get.clone(), Duration::from_secs(5)).await.0;

    eventually(async || warnings().await.contains(&why)).await;
    assert_eq!(node.readiness().await, Err(why.clone()));
    assert!(node.metrics().await.contains(r#"splitbrain_unhealthy{state="cut off"} 1"#));
    assert_eq!(read().await, Outcome::Fail(Refusal::Behind));

    shard.links[replica].heal();
    eventually(async || node.readiness().await.is_ok() && warnings().await.is_empty()).await;
    assert!(node.metrics().await.contains(r#"splitbrain_unhealthy{state="cut off"} 0"#));
    assert!(read().await.ok().unwrap().value.is_some());
}
