//! Tests of the checker and its page.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod browser;
mod brute_force;
mod database;
mod files;
mod formats;
mod garbage;
mod invariants;
mod isolation;
mod known;
mod maelstrom;
mod outcome;
mod proofs;
mod queue;
mod registry;
mod report;
mod simulation;
mod transactions;
mod whole_run;
