//! Tests of generated files.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod descriptors;
