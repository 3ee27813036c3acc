//! Which files the value of `--system` names.

use std::io;
use std::path::{Path, PathBuf};

use testbed::paths::real_path;

use crate::COMPOSE_FILES;

/// The file that Compose adds to one of [`COMPOSE_FILES`] is the first of these.
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Separates several files, as in `COMPOSE_FILE`.
const SEPARATOR: char = ':';

/// Whether a value of `--system` names a Compose file, or several.
pub(crate) fn is_file(name: &str) -> bool {
    let extension = Path::new(name.trim_suffix(SEPARATOR)).extension();
    extension.is_some_and(|end| end == "yaml" || end == "yml")
}

/// Their absolute paths, the main file first.
pub(super) fn paths(name: &str) -> io::Result<Vec<PathBuf>> {
    // The name of a file may contain a colon, too.
    if name.contains(SEPARATOR) && !Path::new(name).exists() {
        return name.split_terminator(SEPARATOR).map(plain_path).collect();
    }

    let file = plain_path(name)?;
    let is_usual = COMPOSE_FILES.iter().any(|usual| file.ends_with(usual));
    let mut overrides = OVERRIDES.iter().map(|name| file.with_file_name(name));
    let added = overrides.find(|path| is_usual && path.exists());
    Ok([file].into_iter().chain(added).collect())
}

/// Mounts are named relative to the directory, so its path must have no `..` and no links.
fn plain_path(file: &str) -> io::Result<PathBuf> {
    let path = std::path::absolute(file)?;
    Ok(real_path(path.parent().unwrap_or(&path)).join(path.file_name().unwrap_or_default()))
}
