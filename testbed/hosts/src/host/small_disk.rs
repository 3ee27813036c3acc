//! A full disk in real time: a small file system in memory, with a file that takes all the
//! remaining space.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use testbed::cluster::Endpoint;
use testbed::nemesis::effect::tells_of_full_disk;
use testbed::spec::scenario::{DiskFault, Fault, Scenario, Target};

use crate::error::{Error, unusable};
use crate::host::layout::Layout;
use crate::host::process::tail;

/// Default size of a small disk: much more than a run writes.
const DISK_BYTES: u64 = 256 << 20;
/// Sizes of writes in bytes, from large to small, so that no space is left in the end.
const PIECES: [usize; 3] = [1024 * 1024, 4096, 1];

/// Maximum number of bytes at the end of a log that are searched for a full disk.
const LOG_BYTES_MAX: u64 = 1 << 20;

/// Whether a host needs a small disk. A role may stand for any node, so all nodes are alike.
pub(crate) fn is_filled(scenario: &Scenario, host: Target) -> bool {
    let may_be_host = |target: &Target| target.service() == host.service();
    scenario.faults.iter().any(|scheduled| match &scheduled.fault {
        Fault::Disk { node, fault: DiskFault::Full } => node.0.iter().any(may_be_host),
        _ => false,
    })
}

/// Size of a small disk in bytes.
pub(crate) fn size(scenario: &Scenario) -> u64 {
    // To tmpfs, a size of 0 means no limit.
    scenario.variant().disk.size.map_or(DISK_BYTES, |size| size.0.max(1))
}

/// Small file system of one node. Dropping it unmounts it.
#[cfg(target_os = "linux")]
pub(crate) struct SmallDisk(File);

#[cfg(target_os = "linux")]
impl SmallDisk {
    pub(crate) fn mount(layout: &Layout, host: Endpoint, bytes: u64) -> Result<Self, Error> {
        let dir = layout.data(host);
        let options = format!("size={bytes},mode=700");
        let flags = nix::mount::MsFlags::empty();
        nix::mount::mount(Some("splitbrain"), &dir, Some("tmpfs"), flags, Some(&*options))
            .map_err(io::Error::from)
            .and_then(|()| layout.sandbox().adopt_mount(&dir))
            .map_err(unusable(&dir))?;
        File::open(&dir).map(Self).map_err(unusable(&dir))
    }
}

#[cfg(target_os = "linux")]
impl Drop for SmallDisk {
    fn drop(&mut self) {
        // By now, its path may lead to another mount.
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&self.0));
        let _ = nix::mount::umount2(path.as_str(), nix::mount::MntFlags::MNT_DETACH);
    }
}

/// A file without a name, which takes the free space of a small disk until it is dropped.
pub(crate) struct Ballast(File);

impl Ballast {
    pub(crate) fn new(layout: &Layout, host: Endpoint) -> Result<Self, Error> {
        let data = layout.data(host);
        let dir = layout.sandbox().open().and_then(|sandbox| sandbox.descend(&data));
        let dir = dir.map_err(unusable(&data))?;

        // Anywhere else, it would fill a disk of the user.
        if !dir.is_on_own_device() {
            return Err(Error::NoSmallDisk(host));
        }
        dir.nameless_file(".ballast").map(Self).map_err(unusable(&data))
    }

    /// Takes the space that is free now.
    pub(crate) fn grow(&self) {
        for piece in PIECES.map(|bytes| vec![0; bytes]) {
            while (&self.0).write_all(&piece).is_ok() {}
        }
    }
}

/// Looks for evidence that a write has met a full disk. The kernel does not count such writes.
///
/// One sign needs no help from the system: a write that appends fills the last page of its file,
/// and is cut short there. The other sign is the error in the node's log.
pub(crate) struct FullDiskDetector {
    /// The directory with the logs of the node.
    logs: PathBuf,
    data: PathBuf,
    /// The logs and the data at the last look.
    files: BTreeMap<PathBuf, Metadata>,
}

impl FullDiskDetector {
    /// Takes the first look. What happened earlier is no evidence.
    pub(crate) fn new(logs: PathBuf, data: PathBuf) -> Self {
        let mut witness = Self { logs, data, files: BTreeMap::new() };
        witness.files = witness.look();
        witness
    }

    /// The files beside the logs, and all files below the data directory.
    fn look(&self) -> BTreeMap<PathBuf, Metadata> {
        let mut files = BTreeMap::new();
        let mut dirs = BTreeSet::from([self.logs.clone(), self.data.clone()]);
        while let Some(dir) = dirs.pop_first() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let path = entry.path();
                let Ok(metadata) = entry.metadata() else { continue };
                if metadata.is_dir() && path.starts_with(&self.data) {
                    dirs.insert(path);
                } else if metadata.is_file() {
                    files.insert(path, metadata);
                }
            }
        }
        files
    }

    /// Whether there is new evidence since the last look.
    pub(crate) fn has_seen_a_failed_write(&mut self) -> bool {
        let files = self.look();
        let earlier = std::mem::replace(&mut self.files, files);

        self.files.iter().any(|(path, now)| {
            let Some(before) = earlier.get(path).filter(|before| before.len() < now.len()) else {
                return false;
            };
            if path.starts_with(&self.data) {
                return now.len() == before.len().next_multiple_of(now.blksize());
            }

            let is_log = path.extension().is_some_and(|extension| extension == "log");
            let added = File::open(path).map(|log| tail(&log, before.len(), LOG_BYTES_MAX));
            is_log && tells_of_full_disk(&String::from_utf8_lossy(&added.unwrap_or_default()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_is_cut_short_or_a_new_error_shows_a_full_disk() {
        let sandbox = tempfile::tempdir().unwrap();
        let data = sandbox.path().join("data");
        let log = sandbox.path().join("n1.log");
        let wal = data.join("wal");
        fs::create_dir(&data).unwrap();
        fs::write(&wal, "a").unwrap();
        fs::write(&log, "No space left\n").unwrap();
        let mut witness = FullDiskDetector::new(sandbox.path().to_owned(), data);

        fs::write(&wal, "ab").unwrap();
        fs::write(&log, "No space left\nall is well\n").unwrap();
        assert!(!witness.has_seen_a_failed_write());

        fs::write(&wal, vec![0; wal.metadata().unwrap().blksize() as usize]).unwrap();
        assert!(witness.has_seen_a_failed_write());
        assert!(!witness.has_seen_a_failed_write());

        fs::write(&log, "No space left\nall is well\nwrite: ENOSPC\n").unwrap();
        assert!(witness.has_seen_a_failed_write());
    }
}
