//! The file systems and the engines of this crate and of its tests pass their conformance suites.

use std::sync::Arc;

use kv::engine::EngineKind;
use kv::fs::FileSystem;
use kv::fs::memory::MemoryFileSystem;
use kv::fs::os::OsFileSystem;
use kv_conformance::fs::{HookedFileSystem, Recorder, Step};

#[tokio::test]
async fn a_dir_in_memory_keeps_the_contract() {
    let dir = MemoryFileSystem::default();
    kv_conformance::fs::check(&|| Arc::new(dir.clone())).await;
}

#[tokio::test]
async fn the_operating_system_keeps_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    kv_conformance::fs::check(&|| Arc::new(OsFileSystem::open(&path).unwrap())).await;
}

#[tokio::test]
async fn a_recorded_dir_keeps_the_contract() {
    let dir = Recorder::default();
    kv_conformance::fs::check(&|| Arc::new(dir.clone())).await;
}

#[tokio::test]
async fn a_hooked_dir_keeps_the_contract() {
    let hook = Arc::new(|_: Step| Ok(()));
    let dir = HookedFileSystem::new(Arc::new(MemoryFileSystem::default()), hook);
    kv_conformance::fs::check(&|| Arc::new(dir.clone())).await;
}

fn check(kind: EngineKind, file_system: Arc<dyn FileSystem>) {
    kv_conformance::engine::check(kind, &file_system);
    kv_conformance::engine::check_readers(kind, &file_system);
    assert!(
        file_system.list("").unwrap().iter().all(|name| !name.contains(kind.name())),
        "a removed engine leaves nothing"
    );
}

fn check_in_a_real_dir(kind: EngineKind) {
    let dir = tempfile::tempdir().unwrap();
    check(kind, Arc::new(OsFileSystem::open(dir.path()).unwrap()));
}

#[test]
fn memory_keeps_the_contract() {
    check(EngineKind::Memory, Arc::new(MemoryFileSystem::default()));
    check_in_a_real_dir(EngineKind::Memory);
}

#[test]
fn redb_keeps_the_contract() {
    check(EngineKind::Redb, Arc::new(MemoryFileSystem::default()));
    check_in_a_real_dir(EngineKind::Redb);
}

#[cfg(feature = "sled")]
#[test]
fn sled_keeps_the_contract() {
    check_in_a_real_dir(EngineKind::Sled);
}

#[cfg(feature = "rocksdb")]
#[test]
fn rocksdb_keeps_the_contract() {
    check_in_a_real_dir(EngineKind::Rocksdb);
}
