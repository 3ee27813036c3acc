//! Conformance suites for the traits of `kv` that have several implementations. Each suite asserts
//! the numbered contract of its trait, and panics at the first violation. [`fs`] also has the file
//! systems with which tests inject faults, and [`agent`] runs an agent without its node. Only tests
//! depend on this crate.
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use kv::engine::EngineKind;
//! use kv::fs::FileSystem;
//! use kv::fs::memory::MemoryFileSystem;
//!
//! let dir: Arc<dyn FileSystem> = Arc::new(MemoryFileSystem::default());
//! kv_conformance::engine::check(EngineKind::Redb, &dir);
//! ```

pub mod agent;
pub mod coordination;
pub mod engine;
pub mod fs;
