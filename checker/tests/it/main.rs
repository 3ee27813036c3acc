//! Tests of the checker, its command line and its page.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod browser;
mod brute_force;
mod cli;
mod corpora;
mod documentation;
mod formats;
mod garbage;
mod known;
mod report;
mod simulation;
mod transactions;
mod whole_run;
