//! Enumeration of the log's crashes with wider bounds than the tests have time for: millions of
//! crashes.
//!
//! ```text
//! cargo run --release -p kv --example wal_crashes -- 40
//! ```
//!
//! The argument is the number of workloads to try; each has entries of different sizes. The crashes
//! and the checks after them are defined in `kv/tests/it/wal_crashes/`, whose code this example
//! runs.

use std::process::ExitCode;

#[allow(dead_code, reason = "the example uses a part")]
#[path = "../tests/it/wal_crashes"]
mod crashes {
    pub(crate) mod enumeration;
    mod incarnation;
}

use crashes::enumeration::{Bounds, enumerate};

fn main() -> ExitCode {
    let rounds = match std::env::args().nth(1).map(|rounds| rounds.parse()) {
        None => 10,
        Some(Ok(rounds)) => rounds,
        Some(Err(error)) => {
            eprintln!("the number of workloads: {error}");
            return ExitCode::from(2);
        }
    };
    let bounds = Bounds { exhaustive: 12, exhaustive_in_recovery: 8, tear_step: 1, rounds };
    match enumerate(bounds, None) {
        Ok(counts) => {
            println!("the log recovers from every one: {counts:#?}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{failure}");
            ExitCode::FAILURE
        }
    }
}
