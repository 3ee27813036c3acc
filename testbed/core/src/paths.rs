//! Paths that several parts of the test bed compute.

use std::path::{Path, PathBuf};

/// The way from the directory `base` to `path`. Both begin in the same directory, and have no `..`.
#[must_use]
pub fn relative(path: &Path, base: &Path) -> PathBuf {
    let shared = path.iter().zip(base).take_while(|(own, other)| own == other).count();
    let up = base.iter().skip(shared).map(|_| "..".as_ref());
    up.chain(path.iter().skip(shared)).collect()
}
