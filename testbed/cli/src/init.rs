//! `splitbrain init`: a first system file, from an example or from Compose files.
//!
//! [`compose`] reads what Docker would run, [`convert`] says how to run the same without
//! containers, and [`draft`] is the text of the result. Whatever has no equivalent becomes a note,
//! or a mark if it could change a verdict. A file does not run while it has marks.

mod compose;
mod convert;
mod draft;

use std::path::{Path, PathBuf};

use testbed::run::redaction::masked;
use testbed::schema::Format;

pub(crate) use self::compose::ComposeError;

/// A system that needs only Python.
const EXAMPLE: &str = include_str!("init/example.toml");

/// The text of a system file in `dir`. Without Compose files, it is the example.
pub(crate) fn system_file(compose_files: &[PathBuf], dir: &Path) -> Result<String, ComposeError> {
    let text = if compose_files.is_empty() {
        EXAMPLE.to_owned()
    } else {
        masked(&convert::draft(&compose::Project::read(compose_files)?, dir).to_string())
    };
    Ok(format!("#:schema ./{}\n\n{text}", Format::System.schema_file()))
}
