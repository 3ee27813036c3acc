//! Tests of the simulated environment and of real nodes in it, of scenario files, and of the
//! command line.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![cfg(madsim)]

mod cluster;
mod command_line;
mod contradictions;
mod coordination;
mod coordination_agents;
mod counterexamples;
mod disk_faults;
mod format;
mod hostile_text;
mod members;
mod node_events;
mod regressions;
mod replaced_disk;
mod resharding;
mod shrink;
mod slow;
mod storage;
mod suite;
