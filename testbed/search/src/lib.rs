//! Which runs come next: seeds until one fails, and then ever smaller scenarios that fail alike.
//!
//! ```text
//!  file ─► fit ─► survey ─► draw ─► plan ─► (the runner) ─► shrink ─► finding
//!                 └── planner ──┘
//! ```
//!
//! A [`batch`] runs the plans of given seeds, and a [`soak`] those of ever new ones.
//!
//! This crate is internal, and any release may change it. Programs use the crate `splitbrain`.

mod aborted;
pub mod batch;
pub mod bisect;
pub mod draw;
pub mod finding;
pub mod fit;
mod pace;
pub mod planner;
pub mod pool;
pub mod rate;
pub mod regression;
mod repertoire;
mod second_run;
pub mod shrink;
pub mod soak;
pub mod survey;
mod victims;
