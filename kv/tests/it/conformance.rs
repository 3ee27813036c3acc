//! The file systems and the engines of this crate and of its tests pass their conformance suites.

use std::sync::Arc;

use kv::engine::EngineKind;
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

#[test]
fn memory_keeps_the_contract() {
    kv_conformance::engine::check(EngineKind::MEMORY);
}

#[test]
#[ignore = "long"]
fn redb_keeps_the_contract() {
    kv_conformance::engine::check(EngineKind::REDB);
}

#[cfg(feature = "sled")]
#[test]
#[ignore = "long"]
fn sled_keeps_the_contract() {
    kv_conformance::engine::check(EngineKind::SLED);
}

#[cfg(feature = "rocksdb")]
#[test]
#[ignore = "long"]
fn rocksdb_keeps_the_contract() {
    kv_conformance::engine::check(EngineKind::ROCKSDB);
}
