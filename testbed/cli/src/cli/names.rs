//! How the simulator names itself and the test bed in the commands that it prints.
//!
//! In a clone, both are aliases of cargo. The archive and `cargo install` have them as programs.

use std::path::Path;

/// File name of the simulator in the archive.
const OF_ARCHIVE: &str = "splitbrain-sim";

/// The name of this program, if it is an installed simulator.
fn installed_name() -> Option<&'static str> {
    if Path::new(&std::env::args_os().next()?).ends_with(OF_ARCHIVE) {
        return Some(OF_ARCHIVE);
    }
    // `cargo install` keeps the name that the program has in a build.
    std::env::current_exe().ok()?.ends_with("bin/sim").then_some("sim")
}

/// Whether this process is a simulator that runs without a clone.
pub(super) fn is_installed_simulator() -> bool {
    installed_name().is_some()
}

/// The command with which the user has started the simulator.
#[must_use]
pub fn simulator() -> &'static str {
    installed_name().unwrap_or("cargo sim")
}

/// The command with which the user of the simulator starts the test bed.
pub(super) fn test_bed() -> &'static str {
    if is_installed_simulator() { "splitbrain" } else { "cargo splitbrain" }
}
