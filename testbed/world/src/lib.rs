//! The world around the programs of a run: what happens next, when a message arrives, and what the
//! clock of a machine shows.
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.
//!
//! This crate is pure. It has no runtime, no processes and no format of messages, and it knows the
//! time only as an argument. A time is a [`Duration`](std::time::Duration) since the start of the
//! run.

#![warn(missing_docs)]

mod clock;
mod flows;
mod link;
pub mod network;
mod queue;

pub use self::clock::Clock;
pub use self::flows::{Flow, Flows};
pub use self::link::{Arrivals, Capacity, Conditions, Latency, Link, Loss};
pub use self::network::{Network, Readiness, SocketId};
pub use self::queue::{Queue, Ticket};
