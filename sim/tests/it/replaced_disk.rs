//! Goal: a replaced disk loses no acknowledged write, at whichever operation the power fails while
//! the node starts on it.
//! Method: the writer and one replica acknowledge a write. The disk of that replica is replaced,
//! and its power fails one operation later in each run: while the directory is created, the log is
//! marked, the disk is recorded, or the node registers. Then the writer is stopped, and the other
//! members must not elect a writer without it.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use kv::client::{Client, ClientConfig};
use kv::config::{ClusterConfig, Timing};
use kv::error::Outcome;
use kv_core::{Fencing, Level, NodeId, ShardId};
use sim::cluster::{Cluster, SimConfig, Storage};
use sim::disk::{DiskCopy, OperationFilter};
use sim::recorder::Recorder;

/// Upper bound of the file operations during a start on an empty directory.
const OPERATIONS: u64 = 70;

fn run(operations: u64) -> bool {
    let work = move || {
        let config = madsim::Config::default();
        let runtime = madsim::runtime::Runtime::with_seed_and_config(operations, config);
        runtime.block_on(replace_disk(operations))
    };
    std::thread::spawn(work)
        .join()
        .unwrap_or_else(|_| panic!("failed where the power goes after {operations} operations"))
}

/// Returns whether the power failed while only the writer had the value.
async fn replace_disk(operations: u64) -> bool {
    let recorder = Recorder::new();
    let config = SimConfig {
        seed: operations,
        nodes: 3,
        clients: 1,
        cluster: ClusterConfig::new(1, 3, 2, None, Fencing::Epoch).expect("valid"),
        timing: Timing::for_session_timeout(Duration::from_secs(4)),
        storage: Storage::default(),
        holds_messages: false,
        grpc_links: false,
        vary_addresses: false,
        tail_latency: true,
    };
    let mut cluster = Cluster::start(config, recorder.clone());

    let options = ClientConfig {
        timeout: Duration::from_secs(10),
        connect_each_time: true,
        ..ClientConfig::default()
    };
    let addresses = cluster.addresses().into_values().collect();
    let mut client = Client::new(addresses, options);

    let (key, gold) = (Bytes::from("precious"), Bytes::from("gold"));
    let set = |mut client: Client, value: &'static str| {
        let key = key.clone();
        async move {
            let mut written = client.set(key.clone(), Bytes::from(value)).await;
            if let Outcome::Fail(_) = written {
                // One slow sync of the only other member is enough for a rollback.
                written = client.set(key, Bytes::from(value)).await;
            }
            assert_matches!(written, Outcome::Ok(_));
            client
        }
    };
    let read = |mut client: Client| {
        let key = key.clone();
        async move { (client.get(key, Level::Lease).await, client) }
    };

    let no_panic = "the client does not panic";
    client = cluster.spawn_client(0, set(client, "iron")).await.expect(no_panic);

    let (_, writer) = recorder.writer(ShardId(0)).expect("the shard has a writer");
    let replicas: Vec<NodeId> =
        cluster.nodes().into_iter().filter(|node| *node != writer).collect();
    let (replaced, behind) = (replicas[0], replicas[1]);
    cluster.kill(behind);
    client = cluster.spawn_client(0, set(client, "gold")).await.expect(no_panic);

    cluster.power_loss(replaced);
    let disk = cluster.disk(replaced).expect("it has a disk").clone();
    disk.replace(&DiskCopy::default());
    disk.power_off_after(operations, OperationFilter::Everything);
    cluster.restart(replaced);
    let mut counters = disk.watch();
    let is_off = counters.wait_for(|counters| counters.power_cuts > 0);
    let is_off = tokio::time::timeout(Duration::from_secs(6), is_off).await.is_ok();

    cluster.power_loss(replaced);
    cluster.kill(writer);
    cluster.restart(replaced);
    cluster.restart(behind);

    let (reply, again) = cluster.spawn_client(0, read(client)).await.expect(no_panic);
    let waits = reply.ok().is_none_or(|read| {
        // The writer had repaired the replica before it was stopped.
        assert_eq!(read.value, Some(gold.clone()));
        false
    });

    cluster.restart(writer);
    tokio::time::sleep(Duration::from_secs(10)).await;
    let (reply, _) = cluster.spawn_client(0, read(again)).await.expect(no_panic);
    let value = reply.ok().expect("the shard has a writer again").value;
    assert_eq!(value, Some(gold));
    is_off && waits
}

#[test]
fn power_loss_during_the_start_on_a_replaced_disk_loses_no_write() {
    let cut = (1..=OPERATIONS).filter(|operations| run(*operations)).count();
    assert!(cut > 30, "vacuous: the power went {cut} times");
}
