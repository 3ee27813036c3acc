//! Reads a system file. It is checked against the table of faults, which scenarios define.

use std::path::Path;

use super::scenario::fault_names;
use super::system::{SHIPPED, System, SystemError};

impl System {
    /// Returns the shipped system of that name. If there is none, reads the file with that path.
    ///
    /// # Errors
    /// One line that names the file, the line, the invalid value and the allowed ones.
    pub fn find(name_or_file: &str) -> Result<Self, SystemError> {
        if let Some((name, text)) = SHIPPED.iter().find(|(name, _)| *name == name_or_file) {
            return Ok(Self {
                text: Some((*text).to_owned()),
                ..Self::parse(name, name, &[text])?
            });
        }

        let path = Path::new(name_or_file);
        let unreadable = |source| SystemError::Unreadable { path: path.to_owned(), source };
        let text = std::fs::read_to_string(path).map_err(unreadable)?;
        let dir = std::path::absolute(path).map_err(unreadable)?.parent().map(Path::to_owned);

        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let system = Self::parse(&name, name_or_file, &[&text])?;
        Ok(Self { dir, text: Some(text), ..system })
    }

    /// Reads a system from texts, each of which is merged into those before it.
    ///
    /// # Errors
    /// As [`System::find`].
    pub fn parse(name: &str, source: &str, texts: &[&str]) -> Result<Self, SystemError> {
        Self::parse_for(&fault_names(), name, source, texts)
    }
}
