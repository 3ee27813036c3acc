//! Which runs come next: seeds until one fails, and then ever smaller scenarios that fail alike.

pub mod batch;
pub mod bisect;
pub mod finding;
pub mod rate;
pub mod regression;
mod second_run;
pub mod shrink;
pub mod soak;
