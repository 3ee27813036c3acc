//! How the caches notice that one of their entries is damaged.

use std::io;
use std::path::Path;

use testbed::run::repeat::hash;
use walkdir::WalkDir;
use walkdir::os::unix::MetadataExt as _;

/// A hash of the names, modes, sizes and times in a tree. It shows that a cached copy has lost or
/// changed a file, without reading any.
pub(crate) fn fingerprint(root: &Path) -> io::Result<String> {
    let mut entries = Vec::new();
    for entry in WalkDir::new(root) {
        let entry = entry?;
        let file = entry.metadata()?;
        let content = file.is_file().then(|| (file.len(), file.mtime(), file.mtime_nsec()));
        entries.push((entry.relative_path().as_os_str().to_owned(), file.mode(), content));
    }

    entries.sort();
    Ok(hash(entries))
}
