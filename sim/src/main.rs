//! `cargo sim`: the commands of `splitbrain`, with our store in the simulator.

use std::process::ExitCode;

#[cfg(madsim)]
fn main() -> ExitCode {
    splitbrain::cli::main(Some(&sim::overview::Store))
}

/// The simulator is selected when the program is compiled.
#[cfg(not(madsim))]
fn main() -> ExitCode {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|flags| !flags.is_empty());
    match ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"].into_iter().find(is_set) {
        Some(name) => eprintln!(
            "error: {name} is set in the environment and replaces the flags that `cargo sim` passes, so this build \
             has no simulator in it; `unset {name}`, then run `cargo sim` again"
        ),
        None => eprintln!("error: this build has no simulator in it; run it as `cargo sim`"),
    }
    ExitCode::from(2)
}
