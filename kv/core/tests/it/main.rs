//! Tests of the protocol core, on a cluster in memory (`harness.rs`).
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod forgetful;
mod harness;
mod malformed_input;
mod random;
mod rules;
mod traces;
