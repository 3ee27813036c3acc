//! Tests of scenario files, the runner and the command line. Some need the simulator, and some the
//! real backends.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(not(madsim))]
mod backends;
mod command_line;
mod contradictions;
#[cfg(madsim)]
mod counterexamples;
#[cfg(madsim)]
mod disk_faults;
mod format;
mod hostile_text;
#[cfg(madsim)]
mod members;
mod node_events;
#[cfg(madsim)]
mod regressions;
#[cfg(madsim)]
mod resharding;
#[cfg(not(madsim))]
mod runner;
mod shrink;
#[cfg(madsim)]
mod slow;
#[cfg(madsim)]
mod suite;
