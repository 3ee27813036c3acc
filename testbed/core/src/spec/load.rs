//! Reads a system file. It is checked against the table of faults, which scenarios define.

use super::scenario::fault_names;
use super::system::{System, SystemError};

impl System {
    /// Returns the shipped system of that name. If there is none, reads the file with that path.
    ///
    /// # Errors
    /// One line that names the file, the line, the invalid value and the allowed ones.
    pub fn find(name_or_file: &str) -> Result<Self, SystemError> {
        Self::find_for(&fault_names(), name_or_file, &[])
    }

    /// Reads a system from texts, each of which is merged into those before it.
    ///
    /// # Errors
    /// As [`System::find`].
    pub fn parse(name: &str, source: &str, texts: &[&str]) -> Result<Self, SystemError> {
        let faults = fault_names();
        Self::parse_for(&faults, name, source, texts)?.include(&faults, &texts.concat(), &[])
    }
}
