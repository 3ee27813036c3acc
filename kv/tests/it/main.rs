//! Tests of the log, the engines and the coordination agent. `hostile_bytes.rs` is a program of its
//! own, since it counts allocations.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bounded;
mod conformance;
mod coordination_agent;
mod coordination_embedded;
mod engine_damage;
mod engine_faults;
mod storage_crashes;
mod wal;
mod wal_checkpoint;
mod wal_crashes;
mod wal_recovery;
