//! Tests of the model checker and the playground.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cli;
mod play;
mod reductions;
mod resharding;
mod verdicts;
