//! What is tested: a [`system`] file says which programs run, and a [`scenario`] says which faults
//! they meet.

pub mod known_failure;
mod load;
pub mod pattern;
pub mod scenario;
pub mod system;
