//! Conformance suites for the traits of `kv` that have several implementations. Each suite asserts
//! the numbered contract of its trait, and panics at the first violation. [`fs`] also has the file
//! systems with which tests inject faults, and [`agent`] runs an agent without its node. Only tests
//! depend on this crate.
//!
//! ```no_run
//! kv_conformance::engine::check(kv::engine::EngineKind::REDB);
//! ```

pub mod agent;
pub mod coordination;
pub mod engine;
pub mod fs;
