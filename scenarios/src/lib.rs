//! The program `splitbrain`: its command line, and the project of the course.
//!
//! The work is done by the crates `testbed` (`core/`), `hosts` and `clients`. The simulator of our
//! store uses this command line with a backend of its own; see [`cli::Simulator`].

pub mod cli;
#[cfg(not(madsim))]
mod project;
