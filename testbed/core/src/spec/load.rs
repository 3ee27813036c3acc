//! Reads a system file. It is checked against the table of faults, which scenarios define.

use std::path::Path;

use super::scenario::fault_names;
use super::system::{System, SystemError, is_reserved};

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

    /// Reads a system from a text that stands for the file `source`, which is in `dir`.
    ///
    /// # Errors
    /// As [`System::find`].
    pub fn parse_in(
        dir: Option<&Path>,
        name: &str,
        source: &str,
        text: &str,
    ) -> Result<Self, SystemError> {
        let faults = fault_names();
        let system = Self::parse_for(&faults, name, source, &[text])?;
        let system = Self { dir: dir.map(Path::to_owned), text: Some(text.to_owned()), ..system };
        system.include(&faults, text, &[source.into()])
    }

    /// Whether a word has a meaning of its own, so that no kind and no service may have it as name.
    #[must_use]
    pub fn reserves(word: &str) -> bool {
        is_reserved(word, &fault_names())
    }
}
