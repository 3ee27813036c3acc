//! Goal: no acknowledged write is lost if the coordination service loses all records while slots
//! move (R32).
//! Method: clients write while slots move between two shards. At a moment that differs in each run,
//! all processes are killed and the service loses its data. The records are restored from the
//! directories of two of three members of each shard.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv::client::{Client, ClientConfig};
use kv::config::{ClusterConfig, PlacementMode, Timing};
use kv::error::Outcome;
use kv::operator::placement::{Placement, Request, request};
use kv::operator::restore::restore_records;
use kv_core::{Fencing, Level, ShardId, SlotRange};
use sim::cluster::{Cluster, SimConfig, Storage};
use sim::recorder::Recorder;

const RUNS: u64 = 100;
const KEYS: u64 = 24;

/// The latest acknowledged number of each key.
type Acknowledged = Arc<Mutex<BTreeMap<u64, u64>>>;

fn key(number: u64) -> Bytes {
    Bytes::from(format!("k{number}"))
}

/// Writes all keys again and again.
async fn write(mut client: Client, acknowledged: Acknowledged) {
    for number in 1.. {
        let written = client.set(key(number % KEYS), Bytes::from(number.to_string())).await;
        if let Outcome::Ok(_) = written {
            let mut acknowledged = acknowledged.lock().expect("no test panics with the lock");
            acknowledged.insert(number % KEYS, number);
        }
    }
}

/// Returns whether slots were moving when the records were lost.
async fn lose_records(seed: u64) -> bool {
    let recorder = Recorder::new();
    let mut config = ClusterConfig::new(2, 3, 2, None, Fencing::Epoch).expect("valid");
    config.placement = PlacementMode::OnRequest;
    let config = SimConfig {
        seed,
        nodes: 6,
        clients: 2,
        cluster: config,
        timing: Timing::default(),
        storage: Storage::default(),
        holds_messages: false,
        grpc_links: false,
        vary_addresses: false,
    };
    let mut cluster = Cluster::start(config, recorder.clone());
    let addresses: Vec<String> = cluster.addresses().into_values().collect();
    let options = ClientConfig {
        timeout: Duration::from_secs(10),
        connect_each_time: true,
        ..ClientConfig::default()
    };
    let acknowledged = Acknowledged::default();
    let client = Client::new(addresses.clone(), options.clone());
    drop(cluster.spawn_client(0, write(client, Arc::clone(&acknowledged))));
    while recorder.writer(ShardId(0)).is_none() || recorder.writer(ShardId(1)).is_none() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let operator = cluster.coordination().operator();
    let slots = vec![SlotRange::new(0, 300).expect("valid")];
    let moves = Request::Move { slots, to: ShardId(1) };
    request(&operator, &moves, false).await.expect("the slots can move");
    let is_moving = async || {
        let placement = Placement::read(&operator).await.expect("it answers");
        !placement.migrations().is_empty()
    };
    while !is_moving().await {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tokio::time::sleep(Duration::from_millis(2 * seed)).await; // A migration takes about 150 ms.
    let is_moving = is_moving().await;
    drop(operator);

    cluster.kill_coordination();
    for node in cluster.nodes() {
        cluster.kill(node);
    }
    cluster.coordination().lose_data();
    let operator = cluster.coordination().operator();
    for shard in [0, 1] {
        let members = recorder.configuration(ShardId(shard)).expect("it is known").voters;
        let known = members.iter().skip(usize::from(seed.is_multiple_of(2))).take(2);
        let directories: Vec<_> =
            known.map(|node| cluster.disk(*node).expect("it has a disk").mount()).collect();
        let restored = restore_records(&operator, &directories, false, seed).await;
        let restored = restored.expect("the directories are intact");
        assert_eq!(restored.is_complete(), shard == 1, "{restored:?}");
    }
    drop(operator);
    cluster.restart_coordination();
    for node in cluster.nodes() {
        cluster.restart(node);
    }
    let acknowledged: BTreeMap<u64, u64> =
        acknowledged.lock().expect("no test panics with the lock").clone();
    assert!(acknowledged.len() > 5, "vacuous: {acknowledged:?}");
    let read = async move {
        let mut client = Client::new(addresses, options);
        for (number, written) in acknowledged {
            let answer = client.get(key(number), Level::Lease).await;
            let value = answer.ok().expect("every slot has an owner").value;
            let value = String::from_utf8(value.expect("it was written").to_vec());
            let value: u64 = value.expect("it is text").parse().expect("it is a number");
            assert!(value >= written, "{number}: {value} is older than {written}");
        }
    };
    cluster.spawn_client(1, read).await.expect("no write is lost");
    is_moving
}

#[test]
fn records_that_are_lost_while_slots_move_are_restored_from_the_logs() {
    let mut moving = 0;
    for seed in 1..=RUNS {
        let config = madsim::Config::default();
        let runtime = madsim::runtime::Runtime::with_seed_and_config(seed, config);
        moving += u64::from(runtime.block_on(lose_records(seed)));
    }
    assert!(moving > RUNS / 4, "vacuous: slots moved in {moving} runs");
}
