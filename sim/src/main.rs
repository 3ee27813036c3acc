//! `cargo sim`: the command line of `splitbrain`, with the store running in the simulator.

use std::process::ExitCode;

#[cfg(madsim)]
fn main() -> ExitCode {
    sim::main(&[])
}

/// Without `--cfg madsim`, the simulator is not compiled in.
#[cfg(not(madsim))]
fn main() -> ExitCode {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|flags| !flags.is_empty());
    match ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"].into_iter().find(is_set) {
        Some(name) => eprintln!(
            "error: {name} overrides the compiler flags of `cargo sim`, so this build \
             has no simulator; run `unset {name}`, then `cargo sim` again"
        ),
        None => eprintln!("error: this build has no simulator; run it with `cargo sim`"),
    }
    ExitCode::from(2)
}
