//! `kv info --digest` on a real shard.
//!
//! Goal: equal members pass while clients write, and one with other data is named.

use std::process::Output;

use kv::engine::{self, Change, EngineConfig, EngineKind};
use kv::store::current_generation;

use crate::support::served::kv;
use crate::support::shard::Shard;

async fn compare(shard: &Shard) -> Output {
    let mut command = kv();
    command.args(["info", "--digest", "--node", &shard.addresses[0]]);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_have_all_lost_their_data_do_not_pass() {
    let mut shard = Shard::start(EngineKind::MEMORY).await;
    shard.write(&mut shard.client(), 0, 10).await;
    for node in 0..3 {
        shard.stop_node(node).await;
    }
    for node in 0..3 {
        shard.replace_disk(node);
        shard.start_node(node).await.unwrap();
    }

    let at_once = compare(&shard).await;
    assert!(!at_once.status.success(), "{at_once:?}");

    for node in 0..3 {
        shard.registered(node).await;
    }
    let later = compare(&shard).await;
    assert!(!later.status.success(), "{later:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn members_are_compared_under_load_and_the_odd_one_is_named() {
    let mut shard = Shard::start(EngineKind::REDB).await;
    let mut client = shard.client();
    client.set("cold".into(), "before".into()).await.ok().unwrap();
    shard.write(&mut client, 0, 600).await;

    let compared = tokio::select! {
        compared = compare(&shard) => compared,
        () = shard.write(&mut client, 0, u32::MAX) => unreachable!(),
    };
    assert!(compared.status.success(), "{compared:?}");

    // As a flaw of its memory would, this changes a value and keeps all checksums valid.
    let odd = shard.follower().await;
    shard.stop_node(odd).await;
    let files = shard.files(odd);
    let generation = current_generation(files.as_ref(), EngineKind::BUILT_IN).unwrap().unwrap();
    let engine =
        engine::open(generation.kind, EngineConfig::default(), &files, &generation.name()).unwrap();
    let rows = kv_conformance::engine::contents(engine.as_ref());
    let (key, value) = rows.into_iter().find(|(key, _)| key.ends_with(b"cold")).unwrap();
    engine.write(vec![Change { key, value: Some([&value[..], b"!"].concat().into()) }]).unwrap();
    drop(engine);

    assert!(!compare(&shard).await.status.success(), "a member that is down is not compared");
    shard.start_node(odd).await.unwrap();
    shard.write(&mut client, 0, 50).await;

    let named = format!("the data of n{} differs", odd + 1);
    let compared = loop {
        let compared = compare(&shard).await;
        if !String::from_utf8_lossy(&compared.stdout).contains("not compared") {
            break compared;
        }
    };
    assert_eq!(compared.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&compared.stdout).contains(&named), "{compared:?}");
}
