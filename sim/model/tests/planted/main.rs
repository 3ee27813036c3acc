//! Tests of the copy with planted bugs that `cargo xtask` makes (`course/grader/src/planted.rs`).
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod catalogue;
mod exam;
mod found;
mod simulated;
