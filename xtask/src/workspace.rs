//! The one build that `test`, `check`, `bless` and the nightly share.
//!
//! It has all packages, whatever is tested. A narrower selection would give their dependencies
//! other features, and compile those again.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::rocksdb::Library;
use crate::steps::cargo;

/// A cargo command for all packages.
pub(crate) fn for_workspace(arguments: &[&str]) -> Command {
    with_tools(cargo(&[arguments, &["--workspace"]].concat()))
}

/// A cargo command for the packages of the store alone. They do not need the test bed.
pub(crate) fn for_store(arguments: &[&str]) -> Command {
    with_tools(cargo(&[arguments, &["--package", "kv*"]].concat()))
}

/// The program that compiles with lints, if it is installed.
pub(crate) fn clippy() -> Option<PathBuf> {
    Some(Path::new(env!("CARGO")).with_file_name("clippy-driver")).filter(|path| path.exists())
}

/// Adds what this machine has. A separate `cargo clippy` would take half as long again.
fn with_tools(mut command: Command) -> Command {
    if let Some(clippy) = clippy() {
        command.env("RUSTC_WORKSPACE_WRAPPER", clippy);
    }
    if let Some(library) = Library::for_tests() {
        library.link(command.args(["--features", "kv-server/rocksdb"]));
    }
    command
}
