//! How the simulator names itself and the test bed in the commands that it prints.
//!
//! In a clone, both are aliases of cargo. The archive has them as programs.

use std::path::Path;

/// File name of the simulator in the archive. Cargo builds it as `sim`.
const INSTALLED_SIMULATOR: &str = "splitbrain-sim";

/// Whether this process was started as the simulator of the archive.
pub(super) fn is_installed_simulator() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    Path::new(&program).ends_with(INSTALLED_SIMULATOR)
}

/// The command with which the user has started the simulator.
#[must_use]
pub fn simulator() -> &'static str {
    if is_installed_simulator() { INSTALLED_SIMULATOR } else { "cargo sim" }
}

/// The command with which the user of the simulator starts the test bed.
pub(super) fn test_bed() -> &'static str {
    if is_installed_simulator() { "splitbrain" } else { "cargo splitbrain" }
}
