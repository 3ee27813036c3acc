//! Programs under the tracer. Each test of a call also runs natively, with the same result.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod aio;
mod calls;
mod clocks;
mod ext4;
mod files;
mod harness;
mod isolation;
mod loops;
mod sockets;
