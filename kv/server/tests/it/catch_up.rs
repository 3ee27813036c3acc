//! Real nodes on real disks that lack entries which the others have removed from their logs. They
//! catch up by a snapshot, or by a repair from another member.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::support::shard::{Shard, kinds, source, timing};
use bytes::Bytes;
use kv::coordination::embedded::Embedded;
use kv::coordination::{Change, Coordination as _, registry};
use kv::engine;
use kv::engine::EngineKind;
use kv::error::{ClientError, NodeError};
use kv::fs::FileSystem;
use kv::fs::os::OsFileSystem;
use kv::operator::describe::Description;
use kv::operator::restore::{Lost, RestoreError, restore_records};
use kv_core::placement::Command;
use kv_core::{Event, Level, NodeId, ShardId, Version};
use kv_server::repair::repair;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_away_for_too_long_gets_a_snapshot_and_then_the_log() {
    for kind in kinds() {
        let mut shard = Shard::start(kind).await;
        let mut client = shard.client();
        shard.write(&mut client, 0, 20).await;

        let away = shard.follower().await;
        shard.stop_node(away).await;
        shard.write(&mut client, 20, 500).await;
        let files = shard.files((away + 1) % 3).list("wal").unwrap();
        assert!(
            !files.contains(&"0000000001".to_owned()),
            "the log has dropped its beginning: {files:?}"
        );

        shard.start_node(away).await.unwrap();
        shard.write(&mut client, 500, 520).await;
        shard.converge().await;
        let installed = |event: &Event| matches!(event, Event::Installed { .. });
        assert!(shard.events[away].has(installed), "{kind}");
        // Regression: a snapshot was offered again while it was being loaded. It was fetched into
        // the file that was removed at the end of the loading.
        let refused = |event: &Event| matches!(event, Event::SnapshotRefused { .. });
        assert!(!shard.events[away].has(refused), "{kind}: false alarm");

        // The node also continues from there after a restart.
        shard.stop_node(away).await;
        shard.start_node(away).await.unwrap();
        shard.write(&mut client, 520, 530).await;
        shard.converge().await;
        assert!(!shard.events[away].has(installed), "{kind}: once was enough");

        for number in 480..530 {
            let key = Bytes::from(format!("key-{}", number % 50));
            let read = client.get(key, Level::Lease).await.ok().unwrap();
            let value = read.value.unwrap();
            assert!(value.starts_with(format!("{number}-").as_bytes()));
        }
    }
}

/// Flips a bit in the middle of a file.
fn damage(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    std::fs::write(file, bytes).unwrap();
}

/// The writer offered the damaged file for ever, to followers and to `kv repair`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_written_again() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    shard.write(&mut shard.client(), 0, 200).await;
    shard.converge().await;

    let [writer, broken, _] = shard.roles().await;
    shard.stop_node(broken).await;
    let files = shard.files(broken);
    let peer = source(&shard.addresses[writer]);
    let options = engine::EngineConfig::default();
    repair(&files, &peer, None, None, EngineKind::BUILT_IN, options).await.unwrap();

    let names = shard.files(writer).list("").unwrap();
    let name = names.iter().find(|name| name.starts_with("snapshot-")).unwrap();
    damage(&shard.dir.path().join(format!("{writer}/{name}")));
    repair(&files, &peer, None, None, EngineKind::BUILT_IN, options).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_is_damaged_before_its_tail_is_taken_from_a_peer() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 200).await;
    shard.converge().await;

    let broken = shard.follower().await;
    shard.stop_node(broken).await;
    let files = shard.files(broken);
    let sealed = files.list("wal").unwrap().remove(0);
    let path = shard.dir.path().join(format!("{broken}/wal/{sealed}"));
    damage(&path);
    let damaged = std::fs::read(&path).unwrap();

    let refused = shard.start_node(broken).await.unwrap_err().to_string();
    assert!(refused.contains(&sealed), "{refused}");
    assert!(refused.contains("kv repair --from PEER"), "{refused}");

    let options = engine::EngineConfig::default();
    let own = shard.addresses[broken].clone();
    let without_peers =
        repair(&files, &source(&own), None, None, EngineKind::BUILT_IN, options).await;
    let error = without_peers.unwrap_err();
    assert!(error.is::<ClientError>(), "{error:?}");

    let peer = shard.addresses[(broken + 1) % 3].clone();
    let done =
        repair(&files, &source(&peer), None, None, EngineKind::BUILT_IN, options).await.unwrap();
    assert!(done.at > Version::ZERO);
    let kept = done.aside.iter().find(|name| name.ends_with(&sealed)).unwrap();
    let kept = std::fs::read(shard.dir.path().join(format!("{broken}/{kept}"))).unwrap();
    assert_eq!(kept, damaged, "what was damaged is kept aside");

    shard.start_node(broken).await.unwrap();
    let started = |event: &Event| matches!(event, Event::Started { suspect: Some(_), .. });
    assert!(shard.events[broken].has(started), "it knows what it is");
    shard.write(&mut client, 200, 210).await;
    shard.converge().await;
    assert!(shard.events[broken].has(|event| matches!(event, Event::RepairFinished)));

    shard.stop_node(broken).await;
    shard.start_node(broken).await.unwrap();
    shard.converge().await;
    assert!(!shard.events[broken].has(started), "it is one no more");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_a_replaced_disk_does_not_vote_before_it_is_repaired() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let [writer, replaced, behind] = shard.roles().await;
    shard.converge().await;

    shard.stop_node(behind).await;
    let mut client = shard.client();
    let (key, value) = (Bytes::from("precious"), Bytes::from("gold"));
    let written = client.set(key.clone(), value.clone()).await;
    assert!(written.ok().is_some());

    shard.stop_node(replaced).await;
    shard.replace_disk(replaced);
    shard.stop_node(writer).await;
    shard.start_node(replaced).await.unwrap();
    shard.start_node(behind).await.unwrap();

    let read = client.get(key.clone(), Level::Lease).await;
    assert!(
        read.ok().is_none(),
        "only the writer's disk has the value: there is no answer without it"
    );
    assert!(shard.status(replaced).await.unwrap().is_repairing);

    shard.start_node(writer).await.unwrap();
    shard.roles().await;
    let read = client.get(key, Level::Lease).await.ok().unwrap();
    assert_eq!(read.value, Some(value));
    shard.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_disk_is_repaired_without_a_failover() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let [writer, replaced, _] = shard.roles().await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 30).await;
    shard.converge().await;

    shard.stop_node(replaced).await;
    let old = shard.replace_disk(replaced);
    shard.start_node(replaced).await.unwrap();
    shard.write(&mut client, 30, 60).await;
    shard.converge().await;
    assert_eq!(shard.roles().await[0], writer);

    // The old disk returns. It has its id, and lacks the entries of the other disk.
    shard.stop_node(replaced).await;
    let disk = shard.dir.path().join(replaced.to_string());
    std::fs::remove_dir_all(&disk).unwrap();
    std::fs::rename(old, disk).unwrap();
    shard.start_node(replaced).await.unwrap();
    shard.write(&mut client, 60, 70).await;
    shard.converge().await;
    assert!(shard.events[replaced].has(|event| matches!(event, Event::RepairFinished)));
}

/// In the old format, disks had no ids, and the coordination service had no record of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_the_old_format_are_adopted_once() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 10).await;

    let session = shard.service.connect().await.unwrap();
    for index in 0..3 {
        shard.stop_node(index).await;
        let identity = shard.dir.path().join(format!("{index}/identity"));
        let text = std::fs::read_to_string(&identity).unwrap();
        let mut value: serde_json::Value = serde_json::from_str(&text).unwrap();
        value["format"] = 1.into();
        value.as_object_mut().unwrap().remove("disk").unwrap();
        std::fs::write(&identity, value.to_string()).unwrap();
        let path = format!("disks/{}", index + 1);
        let delete = Change::Delete { path, version: None };
        session.multi(vec![delete]).await.unwrap();
    }

    for index in 0..3 {
        shard.start_node(index).await.unwrap();
    }
    shard.write(&mut client, 10, 20).await;
    shard.converge().await;

    // From now on, a missing disk is detected.
    let [_, replaced, _] = shard.roles().await;
    shard.stop_node(replaced).await;
    shard.replace_disk(replaced);
    shard.start_node(replaced).await.unwrap();
    shard.write(&mut client, 20, 30).await;
    shard.converge().await;
    assert!(shard.events[replaced].has(|event| matches!(event, Event::DataLost { .. })));
}

/// Steps of an operator when one disk is dead, another was replaced, and the third member lags.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_loss_restores_writes_and_the_abandoned_disk_starts_over() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let [dead, replaced, behind] = shard.roles().await;
    let node = |index: usize| NodeId(index as u64 + 1);
    let mut client = shard.client();
    shard.write(&mut client, 0, 30).await;
    shard.converge().await;

    shard.stop_node(behind).await;
    shard.write(&mut client, 30, 40).await; // These writes are lost permanently.
    shard.stop_node(replaced).await;
    shard.replace_disk(replaced);
    shard.stop_node(dead).await;
    shard.start_node(behind).await.unwrap();

    let session = shard.service.connect().await.unwrap();
    let mut operator = shard.client();
    let mut accept = async |lost: &[usize], is_dry_run: bool| {
        let lost = lost.iter().map(|index| node(*index)).collect();
        let command = Command::AcceptLoss { shard: None, lost, at: 1 };
        let accepted = operator.submit(&command, u64::from(is_dry_run), is_dry_run).await;
        accepted.map_or_else(|error| error.to_string(), |accepted| accepted.plan.concat())
    };

    let both = [dead, replaced];
    shard.registered(behind).await;
    while !accept(&both, true).await.contains("start another one first") {
        // The sessions of the others have not ended yet.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    shard.start_node(replaced).await.unwrap();
    shard.registered(replaced).await;
    let other = accept(&[dead], false).await;
    assert!(other.contains("list exactly the nodes"), "{other}");

    let planned = accept(&both, true).await;
    assert!(registry::losses(session.as_ref(), ShardId(0)).await.unwrap().1.is_empty());
    assert_eq!(accept(&both, false).await, planned);
    shard.write(&mut client, 100, 140).await;
    let needless = accept(&both, true).await;
    assert!(needless.contains("has a writer"), "{needless}");

    shard.start_node(dead).await.unwrap();
    let stopped = shard.nodes[dead].as_mut().unwrap().stopped();
    let stopped = tokio::time::timeout(Duration::from_secs(10), stopped).await;
    assert_matches!(stopped, Ok(NodeError::Abandoned));

    shard.stop_node(dead).await;
    shard.start_node(dead).await.unwrap();
    shard.converge().await;
    let dirs = shard.files(dead).list("").unwrap();
    assert!(dirs.iter().any(|name| name.starts_with("abandoned-")), "{dirs:?}");

    let read = client.get(Bytes::from("key-35"), Level::Lease).await;
    let value = read.ok().unwrap().value.unwrap();
    assert!(value.starts_with(b"135-"), "the new writes count");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_a_lost_coordination_service_are_restored_from_the_nodes() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 30).await;

    for index in 0..3 {
        shard.stop_node(index).await;
    }

    shard.service = Embedded::in_memory(timing().session_timeout);
    shard.start_node(0).await.unwrap();
    let stopped = shard.nodes[0].as_mut().unwrap().stopped().await;
    assert!(matches!(stopped, NodeError::OtherCluster { .. }), "{stopped}");
    shard.stop_node(0).await;

    let session = shard.service.connect().await.unwrap();
    let mut described = Vec::new();
    for index in [0, 2] {
        described
            .push(Description::of(&shard.files(index), EngineKind::BUILT_IN, 7).await.unwrap());
    }
    let restore = async |described: &[Description]| {
        restore_records(session.as_ref(), described, &Lost::Nodes([].into()), false).await
    };

    let refused = restore(&described).await.unwrap_err();
    assert!(matches!(refused, RestoreError::MissingNodes(_)), "{refused}");
    described.push(Description::of(&shard.files(1), EngineKind::BUILT_IN, 7).await.unwrap());
    assert_eq!(restore(&described).await.unwrap().warnings, [""; 0]);

    for index in 0..3 {
        shard.start_node(index).await.unwrap();
    }
    let read = client.get(Bytes::from("key-29"), Level::Lease).await;
    assert!(read.ok().unwrap().value.unwrap().starts_with(b"29-"));
    shard.write(&mut client, 30, 40).await;
    shard.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_member_counts_again_before_its_earlier_session_has_timed_out() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let [_, replica, _] = shard.roles().await;
    shard.converge().await;

    let killed = std::time::Instant::now();
    shard.stop_node(replica).await;
    shard.start_node(replica).await.unwrap();
    shard.registered(replica).await;
    assert!(
        killed.elapsed() < timing().session_timeout,
        "it waited for the session: {:?}",
        killed.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_directory_is_repaired_for_the_node_that_is_named() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let [peer, replaced, _] = shard.roles().await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 100).await;
    shard.converge().await;

    shard.stop_node(replaced).await;
    shard.replace_disk(replaced);

    let (files, peer) = (shard.files(replaced), source(&shard.addresses[peer]));
    let node = NodeId(replaced as u64 + 1);
    let done = repair(
        &files,
        &peer,
        Some(node),
        None,
        EngineKind::BUILT_IN,
        engine::EngineConfig::default(),
    );
    let done = done.await.unwrap();
    assert_eq!(done.node, node);
    assert!(done.at > Version::ZERO);

    shard.start_node(replaced).await.unwrap();
    shard.write(&mut client, 100, 110).await;
    shard.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_asks_only_another_member_of_the_same_shard() {
    let shard = Shard::start(EngineKind::MEMORY).await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 5).await;

    let options = engine::EngineConfig::default();
    let dir = tempfile::tempdir().unwrap();
    let files: Arc<dyn FileSystem> = Arc::new(OsFileSystem::open(dir.path()).unwrap());
    let refusal = async |files: &Arc<dyn FileSystem>| {
        let done =
            repair(files, &source(&shard.addresses[0]), None, None, EngineKind::BUILT_IN, options)
                .await;
        done.unwrap_err().to_string()
    };

    let line = refusal(&files).await;
    assert!(line.contains("is not a data directory: it has no file"), "{line}");

    drop(kv::data_dir::lock_dir(files.as_ref(), NodeId(9)).await.unwrap());
    let line = refusal(&files).await;
    assert!(line.contains("n9 is not a member") && line.contains("n1, n2, n3"), "{line}");

    let in_use = shard.files(0);
    let line = refusal(&in_use).await;
    assert!(line.contains("in use by another process"), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dir_of_another_cluster_is_refused() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let mut client = shard.client();
    shard.write(&mut client, 0, 5).await;

    for index in 0..3 {
        shard.stop_node(index).await;
    }

    shard.service = Embedded::in_memory(timing().session_timeout);
    shard.start_node(0).await.unwrap();
    let stopped = shard.nodes[0].as_mut().unwrap().stopped();
    let stopped = tokio::time::timeout(Duration::from_secs(10), stopped).await;
    let error = stopped.unwrap();
    assert!(matches!(error, NodeError::OtherCluster { .. }), "{error}");
    let line = error.to_string();
    assert!(line.contains("belongs to cluster"), "{line}");
}
