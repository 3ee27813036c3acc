//! The program `splitbrain`: its command line, and the project of the course.
//!
//! The work is done by the crates `testbed` (`core/`), `hosts` and `clients`. The simulator of our
//! store uses this command line with a backend of its own; see [`cli::Simulator`]. A Rust
//! test runs scenarios through `Test`.

#![warn(clippy::print_stderr, reason = "`eprintln!` can panic; use `notice!`")]
#![cfg_attr(madsim, allow(dead_code, reason = "the commands of `cli::native` use the rest"))]

pub mod cli;
#[cfg(not(madsim))]
mod compose;
#[cfg(not(madsim))]
mod project;
mod test;
pub mod workload;

pub use checker;
pub use rand;
pub use testbed::error::Error;
pub use testbed::judge::{Judgement, Outcome};
pub use testbed::output::report::{Case, Report};

pub use self::test::{Test, TestError};

/// The files that Compose looks for, in its order.
const COMPOSE_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
