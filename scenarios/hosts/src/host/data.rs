//! The data of a node: where it is, which faults it can have in virtual time, and its replacement.

use std::path::{Path, PathBuf};
use std::{fs, io};

use testbed::spec::scenario::DiskFault;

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

/// Why the disks of virtual time cannot have a fault.
pub(crate) fn unsupported_in_virtual_time(fault: DiskFault) -> Option<String> {
    let instead = match fault {
        DiskFault::LowSpace => "`full`",
        DiskFault::PowerLossInCheckpoint | DiskFault::PowerLossInSnapshot => "`torn-tail`",
        DiskFault::BitFlip(_) => "a pattern such as files = \"*.wal\" in place of `where`",
        _ => return None,
    };

    let name = fault.name();
    Some(format!("only the simulator knows enough of a store for this `{name}`; use {instead}"))
}

/// Replaces the content of a directory by that of another one, or by nothing.
pub(crate) fn replace(dir: &Path, by: Option<&Path>) -> Result<(), Error> {
    clear(dir).map_err(unusable(dir))?;
    if let Some(source) = by {
        copy(source, dir).map_err(unusable(dir))?;
    }
    Ok(())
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
        eprintln!("warning: the data of the nodes is not kept: {error}");
    }
    kept.ok()
}

/// Empties a directory, or creates it. The directory itself stays: it may be a mount point.
fn clear(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Copies the content of a directory, except special files such as sockets.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let to = to.join(entry.file_name());

        if kind.is_dir() {
            // The permissions come last, since they may forbid writing.
            fs::create_dir(&to)?;
            copy(&entry.path(), &to)?;
            fs::set_permissions(&to, entry.metadata()?.permissions())?;
        } else if kind.is_symlink() {
            std::os::unix::fs::symlink(fs::read_link(entry.path())?, to)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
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
        replace(&backup, Some(&data)).unwrap();

        fs::write(data.join("engine/rows"), "new").unwrap();
        fs::write(data.join("wal-2"), "new").unwrap();
        replace(&data, Some(&backup)).unwrap();
        assert_eq!(fs::read(data.join("engine/rows")).unwrap(), b"old");
        assert_eq!(fs::read_dir(&data).unwrap().count(), 1);

        replace(&data, None).unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    }
}
