//! Where programs run: the backends of the test bed for real servers, and for nodes on pipes.
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.

#![warn(clippy::print_stderr, reason = "`eprintln!` can panic; use `notice!`")]

mod client;
mod cluster;
pub mod error;
mod fingerprint;
mod host;
mod image;
pub mod real;
pub mod servers;
pub mod stdio;
pub mod traced;

pub use self::host::progress::postpone_progress;
