//! Goal: real nodes form a cluster in the simulator, serve requests, and survive the loss of a
//! writer. The same seed gives the same run.
//! Method: one client writes and reads during a power loss of the writer of shard 0. The events of
//! two runs are compared.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::client::{Client, ClientConfig};
use kv::config::{ClusterConfig, Timing};
use kv::environment::Clock as _;
use kv::error::Outcome;
use kv_core::{Fencing, Level, RecordedEvent, ShardId};
use sim::clock::SimClock;
use sim::cluster::{Cluster, SimConfig, Storage};
use sim::disk::DirtyPages;
use sim::recorder::Recorder;

fn run(seed: u64) -> (Vec<RecordedEvent>, Duration) {
    let work = move || {
        let runtime =
            madsim::runtime::Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.block_on(failover(seed))
    };
    std::thread::spawn(work).join().expect("the run does not panic")
}

/// Two shards of three nodes, and a client of them.
fn start(seed: u64, recorder: &Arc<Recorder>) -> (Cluster, Client) {
    let cluster = ClusterConfig::new(2, 3, 2, None, Fencing::Epoch).expect("valid");
    let config = SimConfig {
        seed,
        nodes: 6,
        clients: 1,
        cluster,
        timing: Timing::for_session_timeout(Duration::from_secs(4)),
        storage: Storage::default(),
        holds_messages: false,
        grpc_links: false,
        vary_addresses: false,
        tail_latency: true,
    };
    let cluster = Cluster::start(config, recorder.clone());

    let addresses = cluster.addresses().into_values().collect();
    let options = ClientConfig {
        timeout: Duration::from_secs(10),
        connect_each_time: true,
        seed,
        ..ClientConfig::default()
    };
    (cluster, Client::new(addresses, options))
}

async fn failover(seed: u64) -> (Vec<RecordedEvent>, Duration) {
    let recorder = Recorder::new();
    let (mut cluster, mut client) = start(seed, &recorder);

    for number in 0..100_u32 {
        if number == 50 {
            let (_, writer) = recorder.writer(ShardId(0)).expect("shard 0 has a writer");
            cluster.power_loss(writer);
        }

        let work = async move {
            let key = Bytes::from(format!("key-{}", number % 10));
            let value = Bytes::from(number.to_string());
            let written = client.set(key.clone(), value.clone()).await;
            assert!(matches!(written, Outcome::Ok(_)), "{number}: {written:?}");
            for level in [Level::Lease, Level::Quorum, Level::Replica] {
                let read = client.get(key.clone(), level).await;
                let Outcome::Ok(read) = read else { panic!("{number}, {level:?}: {read:?}") };
                assert_eq!(read.value, Some(value.clone()), "{number}, {level:?}");
            }
            client
        };
        client = cluster.spawn_client(0, work).await.expect("the client does not panic");
    }

    let (_, time) = recorder.stamp();
    (recorder.drain(), time)
}

#[test]
fn a_cluster_serves_and_survives_the_power_loss_of_a_writer() {
    for seed in 1..=5 {
        let (events, time) = run(seed);
        assert!(events.len() > 300, "seed {seed}: {} events", events.len());
        assert!(time > Duration::from_secs(3), "seed {seed}: a failover takes a session timeout");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let ((first, _), (second, _)) = (run(7), run(7));
    for (first, second) in first.iter().zip(&second) {
        assert_eq!(first, second);
    }
    assert_eq!(first.len(), second.len());
    assert_ne!(first, run(8).0, "another seed gives another run");
}

#[test]
fn stopped_clock_does_not_count_the_time_until_it_starts() {
    let runtime = madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default());
    runtime.block_on(async {
        let second = Duration::from_secs(1);
        let clock = SimClock::new(second, 0);
        tokio::time::sleep(second).await;
        clock.stop();
        let stopped = clock.now();
        tokio::time::sleep(5 * second).await;
        clock.set_drift(100);
        assert_eq!(clock.now(), stopped);

        clock.start();
        tokio::time::sleep(second).await;
        let passed = clock.now() - stopped;
        assert!((second..2 * second).contains(&passed), "{passed:?}");
    });
}

/// The node ends its session before it stops. So the others need not wait until the session times
/// out, which takes four seconds.
#[test]
fn a_writer_whose_disk_fails_is_replaced_at_once() {
    let runtime = madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default());
    runtime.block_on(async {
        let recorder = Recorder::new();
        let (cluster, mut client) = start(1, &recorder);
        tokio::time::sleep(Duration::from_secs(1)).await;

        let writers = || [0, 1].map(|shard| recorder.writer(ShardId(shard)).map(|(_, node)| node));
        let before = writers();
        for writer in before.into_iter().flatten() {
            let disk = cluster.disk(writer).expect("the node exists");
            disk.fail_next_sync(DirtyPages::Dropped);
        }

        let write = async move { client.set(Bytes::from("key"), Bytes::new()).await };
        drop(cluster.spawn_client(0, write)); // It continues.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_ne!(writers(), before);
    });
}

/// Regression test (`random`, seed 70012138): the agent had ended, so the node never learned of its
/// successor, and waited for it.
#[test]
fn a_node_whose_disk_is_full_does_not_wait_for_its_successor() {
    let runtime = madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default());
    runtime.block_on(async {
        let recorder = Recorder::new();
        let (mut cluster, _) = start(1, &recorder);
        tokio::time::sleep(Duration::from_secs(5)).await; // Some syncs take a second.

        let (_, writer) = recorder.writer(ShardId(0)).expect("shard 0 has a writer");
        let disk = cluster.disk(writer).expect("the node exists");
        disk.set_free_space(0);
        cluster.shut_down(writer);

        tokio::time::sleep(Duration::from_millis(500)).await;
        let failure = cluster.failure(writer);
        assert!(failure.is_some(), "the node still runs");
    });
}
