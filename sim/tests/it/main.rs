//! Tests of the simulated environment, and of real nodes and logs in it.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![cfg(madsim)]

mod cluster;
mod coordination;
mod coordination_agents;

mod replaced_disk;
mod storage;
