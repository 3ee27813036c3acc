//! Faults of a node's data. A disk that can be filled is a small file system in memory, with a file
//! that takes all the remaining space. To replace a disk, the content of the node's data
//! directory is replaced.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use super::sandbox::unusable;
use testbed::spec::scenario::{DiskFault, Fault, Scenario};

/// Default size of a small disk: much more than a run writes.
const DISK_BYTES: u64 = 256 << 20;
/// Sizes of writes in bytes, from large to small, so that no space is left in the end.
const PIECES: [usize; 3] = [1024 * 1024, 4096, 1];

/// Whether the nodes of a scenario need small disks.
pub(super) fn is_filled(scenario: &Scenario) -> bool {
    scenario.faults.iter().any(|it| matches!(it.fault, Fault::Disk { fault: DiskFault::Full, .. }))
}

/// Size of each of them in bytes.
pub(super) fn size(scenario: &Scenario) -> u64 {
    // To tmpfs, a size of 0 means no limit.
    scenario.description().disk.size.map_or(DISK_BYTES, |size| size.0.max(1))
}

/// Small file system of one node. Dropping it unmounts it.
#[cfg(target_os = "linux")]
pub(super) struct SmallDisk(std::path::PathBuf);

#[cfg(target_os = "linux")]
impl SmallDisk {
    pub(super) fn mount(dir: std::path::PathBuf, bytes: u64) -> Result<Self, String> {
        let (options, flags) = (format!("size={bytes},mode=700"), nix::mount::MsFlags::empty());
        let mounted =
            nix::mount::mount(Some("splitbrain"), &dir, Some("tmpfs"), flags, Some(&*options));
        mounted.map_err(io::Error::from).map_err(unusable(&dir))?;
        Ok(Self(dir))
    }
}

#[cfg(target_os = "linux")]
impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

/// A file without a name, which takes the free space of a small disk until it is dropped.
pub(super) struct Ballast(File);

impl Ballast {
    pub(super) fn new(dir: &Path) -> Result<Self, String> {
        let path = dir.join(".ballast");
        let file = File::create(&path).and_then(|file| fs::remove_file(&path).map(|()| file));
        file.map(Self).map_err(unusable(&path))
    }

    /// Takes the space that is free now.
    pub(super) fn grow(&self) {
        for piece in PIECES.map(|bytes| vec![0; bytes]) {
            while (&self.0).write_all(&piece).is_ok() {}
        }
    }
}

/// Replaces the content of a directory by that of another one, or by nothing.
pub(crate) fn replace(dir: &Path, by: Option<&Path>) -> Result<(), String> {
    let replaced = || {
        fs::create_dir_all(dir)?;
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let remove =
                if entry.file_type()?.is_dir() { fs::remove_dir_all } else { fs::remove_file };
            remove(entry.path())?;
        }
        by.map_or(Ok(()), |by| copy(by, dir))
    };
    replaced().map_err(unusable(dir))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, to) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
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
        let (data, backup) = (sandbox.path().join("data"), sandbox.path().join("copy"));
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
