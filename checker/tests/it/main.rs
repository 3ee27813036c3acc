//! Tests of the checker and its page.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod browser;
mod brute_force;
mod formats;
mod garbage;
mod known;
mod maelstrom;
mod outcome;
mod queue;
mod registry;
mod report;
mod simulation;
mod transactions;
mod whole_run;
