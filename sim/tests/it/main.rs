//! Tests of the simulated environment and of real nodes in it, of scenario files, and of the
//! command line.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

// These test the parser, so a plain `cargo test -p sim` runs them, too.
mod contradictions;
mod format;

#[cfg(madsim)]
mod cluster;
#[cfg(madsim)]
mod command_line;
#[cfg(madsim)]
mod coordination;
#[cfg(madsim)]
mod coordination_agents;
#[cfg(madsim)]
mod counterexamples;
#[cfg(madsim)]
mod disk_faults;
#[cfg(madsim)]
mod hostile_text;
#[cfg(madsim)]
mod members;
#[cfg(madsim)]
mod node_events;
#[cfg(madsim)]
mod regressions;
#[cfg(madsim)]
mod replaced_disk;
#[cfg(madsim)]
mod resharding;
#[cfg(madsim)]
mod shrink;
#[cfg(madsim)]
mod slow;
#[cfg(madsim)]
mod storage;
#[cfg(madsim)]
mod suite;
