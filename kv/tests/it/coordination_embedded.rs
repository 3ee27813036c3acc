//! The embedded coordination service passes the conformance suite. Changes for which it has replied
//! survive a crash.

use std::assert_matches;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv::coordination::embedded::{Embedded, OpenError};
use kv::coordination::{Change, Coordination, CoordinationError, CreateMode};
use kv::fs::FileSystem;
use kv_conformance::coordination as conformance;
use kv_conformance::fs::{Hook, HookedFileSystem, Recorder, Step};

const TIMEOUT: Duration = Duration::from_millis(200);

/// The directory after a power loss that keeps only what was synced.
fn after_a_crash(dir: &Recorder) -> Recorder {
    Recorder::new(dir.disk().after_power_loss(|| false), None)
}

/// Fails every sync once the disk is broken.
#[derive(Default)]
struct SyncFault {
    is_broken: AtomicBool,
}

impl Hook for SyncFault {
    fn before(&self, step: Step) -> io::Result<()> {
        if matches!(step, Step::Sync | Step::SyncNames) && self.is_broken.load(Ordering::Relaxed) {
            return Err(io::Error::other("the disk is broken"));
        }
        Ok(())
    }
}

fn create(path: &str, data: &[u8], mode: CreateMode) -> Vec<Change> {
    vec![Change::Create { path: path.to_string(), data: data.to_vec(), mode }]
}

async fn check_conformance(service: Embedded) {
    let administrator = service.clone();
    let expire: conformance::Expire = Arc::new(move |session| {
        let administrator = administrator.clone();
        Box::pin(async move { administrator.expire(session).await })
    });
    conformance::check(Arc::new(service), expire).await;
}

#[tokio::test]
async fn the_embedded_service_in_memory_conforms() {
    check_conformance(Embedded::in_memory(TIMEOUT)).await;
}

#[tokio::test]
async fn the_embedded_service_in_a_dir_conforms() {
    let dir = Arc::new(Recorder::default());
    check_conformance(Embedded::open(TIMEOUT, dir).unwrap()).await;
}

#[tokio::test]
async fn acknowledged_changes_survive_a_crash_but_sessions_do_not() {
    let dir = Recorder::default();
    let service = Embedded::open(TIMEOUT, Arc::new(dir.clone())).unwrap();
    let session = service.connect().await.unwrap();
    let persistent = CreateMode::Persistent;
    session.multi(create("shards/0", b"text", persistent)).await.unwrap();
    session.multi(create("shards/1", &[0xff, 0], persistent)).await.unwrap();
    session.multi(create("nodes/1", b"", CreateMode::Ephemeral)).await.unwrap();

    let dir = after_a_crash(&dir);
    let service = Embedded::open(TIMEOUT, Arc::new(dir)).unwrap();
    let next = service.connect().await.unwrap();
    assert!(next.id() > session.id(), "an id is not used twice");
    let shards = next.children("shards").await.unwrap();
    assert_eq!(shards, ["0", "1"]);
    let data = next.read("shards/1").await.unwrap().unwrap().data;
    assert_eq!(data, [0xff, 0]);
    assert_eq!(next.read("nodes/1").await.unwrap(), None);
}

#[tokio::test]
async fn cancelled_call_is_saved_by_the_next_one() {
    let dir = Recorder::default();
    let service = Embedded::open(TIMEOUT, Arc::new(dir.clone())).unwrap();
    let session = service.connect().await.unwrap();
    let mut call = session.multi(create("a", b"", CreateMode::Persistent));
    assert!(futures::poll!(&mut call).is_pending(), "it waits for the disk");
    drop(call);
    assert!(session.read("a").await.unwrap().is_some());

    let service = Embedded::open(TIMEOUT, Arc::new(after_a_crash(&dir))).unwrap();
    let next = service.connect().await.unwrap();
    assert!(next.read("a").await.unwrap().is_some(), "what was seen is durable");
}

#[tokio::test]
async fn after_a_failed_sync_nothing_more_is_answered() {
    let fault = Arc::new(SyncFault::default());
    let dir = HookedFileSystem::new(Arc::new(Recorder::default()), fault.clone());
    let service = Embedded::open(TIMEOUT, Arc::new(dir)).unwrap();
    let session = service.connect().await.unwrap();
    fault.is_broken.store(true, Ordering::Relaxed);
    let failed = session.multi(create("a", b"", CreateMode::Persistent)).await;
    assert_eq!(failed, Err(CoordinationError::Unknown));
    let after = session.read("a").await;
    assert_eq!(after, Err(CoordinationError::Unreachable));
}

#[tokio::test]
async fn a_damaged_file_is_refused_by_name() {
    let dir = Recorder::default();
    let service = Embedded::open(TIMEOUT, Arc::new(dir.clone())).unwrap();
    let session = service.connect().await.unwrap();
    session.multi(create("a", b"here", CreateMode::Persistent)).await.unwrap();
    let file = dir.open("coordination.json").unwrap();
    let middle = file.len().unwrap() / 2;
    file.write_at(middle, b"#").unwrap();
    let refused = Embedded::open(TIMEOUT, Arc::new(dir)).err().unwrap();
    assert_matches!(refused, OpenError::Damaged { .. });
    assert!(refused.to_string().contains("coordination.json in a recorded directory"));
}
