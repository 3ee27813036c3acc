//! Links between pages. They are relative, so that they survive a move of the directory.

use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use crate::paths::relative;

/// The bytes of a path that a link encodes.
const IN_LINK: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// The value of `href` for a relative path.
pub fn address(path: &Path) -> String {
    percent_encode(path.as_os_str().as_encoded_bytes(), IN_LINK).to_string()
}

/// The way from a directory to a page. `None` if one of them does not exist.
pub fn way(from: &Path, page: &Path) -> Option<PathBuf> {
    Some(relative(&page.canonicalize().ok()?, &from.canonicalize().ok()?))
}
