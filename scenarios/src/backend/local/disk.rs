//! Faults of a node's data. A disk that can be filled is a small file system in memory, with a file
//! that takes all the remaining space. To replace a disk, another directory takes the place of the
//! node's data directory.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::backend::error::BackendError;
use crate::backend::real::sandbox::Sandbox;

/// Size of a small disk in MiB: much more than a run writes.
const DISK_MIB: u32 = 96;
/// File that takes the remaining space.
const BALLAST: &str = "ballast";
/// Sizes of writes in bytes, from large to small, so that no space is left in the end.
const PIECES: [usize; 3] = [1024 * 1024, 4096, 1];

/// Small file system of one node.
#[derive(Debug)]
pub(super) struct SmallDisk {
    path: PathBuf,
}

/// Tries to mount a small disk. Returns the reason if this machine cannot do that.
pub(super) fn missing(sites: &Path) -> Option<String> {
    let tried = fs::create_dir_all(sites).and_then(|()| {
        let dir = sites.join(format!(".trial-{}", std::process::id()));
        fs::create_dir(&dir)?;
        let mounted = mount(&dir);
        if mounted.is_ok() {
            let _ = Command::new("umount").arg(&dir).output();
        }
        fs::remove_dir(&dir)?;
        mounted
    });
    let why = tried.err()?;
    Some(format!(
        "`full` needs a small file system for each node, and none can be mounted here ({why}); run it as root, or in the backend sim"
    ))
}

fn mount(dir: &Path) -> io::Result<()> {
    let size = format!("size={DISK_MIB}m");
    let mut command = Command::new("mount");
    command.args(["-t", "tmpfs", "-o", &size, "splitbrain"]).arg(dir);
    let output = command.output()?;
    if output.status.success() {
        Ok(())
    } else {
        let said = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(said.trim().replace('\n', " ")))
    }
}

/// Copies a directory with all of its content. Replaces an older copy at that path.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), BackendError> {
    fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let to = to.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                copy_all(&entry.path(), &to)?
            } else {
                fs::copy(entry.path(), to)?;
            }
        }
        Ok(())
    }
    let copied = remove(to).and_then(|()| copy_all(from, to));
    copied.map_err(|source| BackendError::Unusable { path: to.to_owned(), source })
}

/// Replaces a directory by a copy, or by an empty directory.
pub(super) fn replace(dir: &Path, by: Option<&Path>) -> Result<(), BackendError> {
    match by {
        Some(copy) => self::copy(copy, dir),
        None => remove(dir)
            .and_then(|()| fs::create_dir(dir))
            .map_err(|source| BackendError::Unusable { path: dir.to_owned(), source }),
    }
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

impl SmallDisk {
    /// Mounts a small disk at that path.
    pub(super) fn mount(sandbox: &Sandbox, path: &Path) -> Result<Self, BackendError> {
        let made = fs::create_dir(path).and_then(|()| mount(path));
        made.map_err(|source| BackendError::Unusable { path: path.to_owned(), source })?;
        sandbox.add_mount(path)?;
        Ok(Self { path: path.to_owned() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Takes all the remaining space.
    pub(super) fn fill(&self) {
        let mut open = OpenOptions::new();
        let ballast = open.append(true).create(true).open(self.path.join(BALLAST));
        let Ok(mut ballast) = ballast else {
            return; // There is no space for the file itself.
        };
        for piece in PIECES {
            let piece = vec![0; piece];
            while ballast.write_all(&piece).is_ok() {}
        }
    }

    /// Frees the space that [`fill`](Self::fill) has taken.
    pub(super) fn free_space(&self) -> Result<(), BackendError> {
        let path = self.path.join(BALLAST);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(BackendError::Unusable { path, source })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_dir_holds_the_copy_or_nothing() {
        let sandbox = tempfile::tempdir().unwrap();
        let (data, backup) = (sandbox.path().join("data"), sandbox.path().join("copy"));
        fs::create_dir_all(data.join("engine")).unwrap();
        fs::write(data.join("engine/rows"), "old").unwrap();
        copy(&data, &backup).unwrap();
        fs::write(data.join("engine/rows"), "new").unwrap();
        fs::write(data.join("wal-2"), "new").unwrap();
        replace(&data, Some(&backup)).unwrap();
        assert_eq!(fs::read(data.join("engine/rows")).unwrap(), b"old");
        assert_eq!(fs::read_dir(&data).unwrap().count(), 1);
        replace(&data, None).unwrap();
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    }
}
