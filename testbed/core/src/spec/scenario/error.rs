//! Errors of scenario files.

use std::io;
use std::path::PathBuf;

use crate::problem::LineError;

/// Error that prevents the use of a scenario.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// A scenario file cannot be read.
    #[error(
        "cannot read {}: {source}; name a scenario file, or a scenario of the suite: {known}",
        path.display()
    )]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
        /// Names of the suite's scenarios.
        known: String,
    },
    /// A line of a scenario file is invalid.
    #[error(transparent)]
    Line(#[from] LineError),
    /// No scenario has this name.
    #[error(
        "there is no scenario \"{name}\"; the suite has {known}, and a file is named by its path"
    )]
    Unknown {
        /// The name as given.
        name: String,
        /// Names of the known scenarios.
        known: String,
    },
}
