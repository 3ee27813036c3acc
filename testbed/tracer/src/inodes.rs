//! The numbers and times that programs see of files.
//!
//! The kernel's inode numbers and times differ from run to run. So a file of the run is numbered
//! when a program first uses it, and its times follow the virtual clock.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

use root::Owner;
use rustix::fs::Stat;

/// Identity of a file for the kernel, which reuses it once the file is gone. It differs between
/// runs, so nothing that a program can notice may depend on its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileId {
    pub(crate) device: u64,
    pub(crate) inode: u64,
}

impl FileId {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }

    pub(crate) fn of_status(status: &Stat) -> Self {
        Self { device: status.st_dev, inode: status.st_ino }
    }
}

/// Identity of a file of the run within one [`Inodes`]. It repeats, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Serial(pub(crate) u64);

/// Times of a file, in nanoseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) created: i64,
    /// Reads leave it alone, as with the mount option `noatime`.
    pub(crate) accessed: i64,
    pub(crate) modified: i64,
    pub(crate) changed: i64,
}

impl Times {
    pub(crate) fn all(time: i64) -> Self {
        Self { created: time, accessed: time, modified: time, changed: time }
    }

    /// Notes a change of the content.
    pub(crate) fn modify(&mut self, time: i64) {
        self.modified = time;
        self.changed = time;
    }
}

/// Where a file comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It is older than the run. Its number is a hash of its path, and so the same on every host.
    Host { number: u64 },
    /// The runner or a program has created it.
    Run,
    /// The same in memory, as in a temporary directory.
    Temporary,
    /// The kernel makes it up: a pipe, a socket, or a file in `/proc`.
    Kernel,
}

/// What is known of one file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inode {
    pub(crate) serial: Serial,
    pub(crate) origin: Origin,
    /// Its owner, as the programs of an image see it.
    pub(crate) owner: Owner,
    pub(crate) times: Times,
    /// Its times at its creation or its last sync. Only a hermetic disk follows them.
    synced_times: Times,
    /// Whether it has lost its last name, so that another file may take its [`FileId`].
    pub(crate) is_unlinked: bool,
}

/// The files that programs have used.
#[derive(Debug, Default)]
pub(crate) struct Inodes {
    known: BTreeMap<FileId, Inode>,
    added: u64,
}

impl Inodes {
    /// Finds a file that has this number of names now.
    pub(crate) fn find(&mut self, id: FileId, links: u64) -> Option<Inode> {
        let inode = *self.known.get(&id)?;
        if inode.is_unlinked && links > 0 {
            self.forget(id); // This is another file.
            return None;
        }
        Some(inode)
    }

    pub(crate) fn get_mut(&mut self, id: FileId) -> Option<&mut Inode> {
        self.known.get_mut(&id)
    }

    pub(crate) fn add(&mut self, id: FileId, origin: Origin, owner: Owner, times: Times) -> Inode {
        // How many of the host's files a program looks at must not change the numbers of its own.
        if !matches!(origin, Origin::Host { .. }) {
            self.added += 1;
        }
        let serial = Serial(self.added);
        let inode = Inode { serial, origin, owner, times, synced_times: times, is_unlinked: false };
        self.known.insert(id, inode);
        inode
    }

    /// Makes the times of a file durable, or with `None` those of all files.
    pub(crate) fn sync_times(&mut self, file: Option<Serial>) {
        for inode in self.known.values_mut() {
            if file.is_none_or(|serial| serial == inode.serial) {
                inode.synced_times = inode.times;
            }
        }
    }

    /// Undoes the changes of times that are not durable.
    pub(crate) fn lose_times(&mut self) {
        for inode in self.known.values_mut() {
            inode.times = inode.synced_times;
        }
    }

    pub(crate) fn forget(&mut self, id: FileId) {
        self.known.remove(&id);
    }

    pub(crate) fn forget_device(&mut self, device: u64) {
        self.known.retain(|id, _| id.device != device);
    }
}
