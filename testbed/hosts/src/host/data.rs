//! The data of a node: where it is, and its replacement.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use testbed::notice;
use walkdir::WalkDir;
use walkdir::os::unix::{FileTypeExt as _, MetadataExt as _};

use super::confined::Dir;
use crate::error::{Error, unusable};

/// The directories of a node.
pub(crate) struct NodeDirs {
    /// All that is on its disk.
    pub(crate) root: PathBuf,
    /// The part that `replaced` and `old-copy` replace.
    pub(crate) data: PathBuf,
    /// The files that the test bed reads. No fault affects them.
    pub(crate) exempt: Vec<PathBuf>,
}

/// The files and the empty directories beneath a directory, by their relative paths.
#[derive(Default)]
pub(crate) struct Listing(BTreeMap<PathBuf, Version>);

/// What tells two states of a file apart.
#[derive(PartialEq)]
enum Version {
    Directory,
    File { size: u64, modified: (i64, i64) },
}

impl Listing {
    /// Lists a directory without following links. Sockets and pipes hold no data, and are left out.
    pub(crate) fn of(root: &Path, is_skipped: impl Fn(&Path) -> bool) -> Self {
        let entries = WalkDir::new(root).follow_root_links(false).into_iter();
        let mut files = BTreeMap::new();
        for entry in entries.filter_entry(|entry| !is_skipped(entry.path())).flatten() {
            let name = entry.relative_path();
            let Ok(file) = entry.metadata() else { continue };

            let is_empty = || fs::read_dir(entry.path()).is_ok_and(|mut dir| dir.next().is_none());
            // In the private layer of a root, a device stands for a file that was removed.
            if file.is_file() || file.is_symlink() || file.file_type().is_char_device() {
                let version =
                    Version::File { size: file.len(), modified: (file.mtime(), file.mtime_nsec()) };
                files.insert(name.to_owned(), version);
            } else if file.is_dir() && entry.depth() > 0 && is_empty() {
                files.insert(name.to_owned(), Version::Directory);
            }
        }
        Self(files)
    }

    /// Takes over the state of one file from a later listing.
    pub(crate) fn update(&mut self, name: &Path, mut later: Self) {
        self.0.extend(later.0.remove_entry(name));
    }

    /// Whether any file is not empty.
    pub(crate) fn has_content(&self) -> bool {
        self.0.values().any(|version| matches!(version, Version::File { size: 1.., .. }))
    }

    /// The paths that are new, or have another content.
    pub(crate) fn changes_since(mut self, earlier: &Self) -> Vec<PathBuf> {
        self.0.retain(|name, version| earlier.0.get(name) != Some(version));
        self.0.into_keys().collect()
    }
}

/// Whether a tree has a Unix socket.
pub(crate) fn has_socket(root: &Path) -> bool {
    WalkDir::new(root).into_iter().flatten().any(|entry| entry.file_type().is_socket())
}

/// Replaces the content of a directory beneath a root by that of another one, or by nothing. The
/// directory itself stays: it may be a small disk.
pub(crate) fn replace(root: io::Result<Dir>, dir: &Path, by: Option<&Path>) -> Result<(), Error> {
    let replaced = root.and_then(|root| {
        let dir = root.descend(dir)?;
        dir.clear()?;
        by.map_or(Ok(()), |source| dir.copy_from(source))
    });
    replaced.map_err(unusable(dir))
}

/// Copies the content of a directory into one whose path no program of the run controls.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    replace(fs::create_dir_all(to).and_then(|()| Dir::root(to)), to, Some(from))
}

/// Copies data that a fault will put back. If that would be refused, so is this.
pub(crate) fn back_up(root: io::Result<Dir>, data: &Path, to: &Path) -> Result<(), Error> {
    root.and_then(|root| root.descend(data)).map_err(unusable(data))?;
    copy(data, to)
}

/// Keeps the data of the nodes after a run, in a new directory in `parent` that `fill` writes.
/// Returns its path. An error is only a warning, since the verdict does not depend on the copy.
pub(crate) fn keep(
    parent: &Path,
    fill: impl FnOnce(&Path) -> Result<(), Error>,
) -> Option<PathBuf> {
    let created = tempfile::Builder::new().prefix(".data-").tempdir_in(parent);
    let kept = created.map_err(unusable(parent)).and_then(|dir| {
        fill(dir.path())?;
        Ok(dir.keep())
    });

    if let Err(error) = &kept {
        notice!("warning: the data of the nodes is not kept: {error}");
    }
    kept.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_dir_holds_the_copy_or_nothing() {
        let sandbox = tempfile::tempdir().unwrap();
        let data = sandbox.path().join("data");
        let backup = sandbox.path().join("copy");
        fs::create_dir_all(data.join("engine")).unwrap();
        fs::write(data.join("engine/rows"), "old").unwrap();
        copy(&data, &backup).unwrap();

        fs::write(data.join("engine/rows"), "new").unwrap();
        fs::write(data.join("wal-2"), "new").unwrap();
        replace(Dir::root(sandbox.path()), &data, Some(&backup)).unwrap();
        assert_eq!(fs::read(data.join("engine/rows")).unwrap(), b"old");
        assert_eq!(fs::read_dir(&data).unwrap().count(), 1);

        replace(Dir::root(sandbox.path()), &data, None).unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    }
}
