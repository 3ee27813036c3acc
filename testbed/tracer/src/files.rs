//! Finds out which file a program means, and on whose disk it is.
//!
//! A disk has the table of its own files, so their numbers and times survive a new tracer. One more
//! table has all other files. Hermetic machines each have their own, since its numbers and times
//! would show what the others do.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::abi::SECOND;
use crate::clock::WALL;
use crate::config::Config;
use crate::disk::Disk;
use crate::inodes::{FileId, Inode, Inodes, Origin, Times};
use crate::sys;

/// The files of the run get inode numbers from here on, above those of real files.
const FIRST_NUMBER: u64 = 1 << 44;

/// The device of what is only in memory: pipes, `/proc`, and the private directories.
/// MariaDB does not sync files that are on the same device as `/dev/shm`.
const MEMORY_DEVICE: u64 = 255;

/// A registered file.
#[derive(Clone, Copy)]
pub(crate) struct FileInfo {
    pub(crate) id: FileId,
    /// The machine on whose disk it is.
    pub(crate) machine: Option<usize>,
    pub(crate) inode: Inode,
}

/// A path on a disk.
pub(crate) struct Place {
    pub(crate) machine: usize,
    /// Relative to the disk's directory.
    pub(crate) path: PathBuf,
}

/// The disk of a machine.
struct MountedDisk {
    machine: usize,
    disk: Disk,
    /// Its directory, as programs see it.
    seen: PathBuf,
}

/// The files of a tracer.
pub(crate) struct Files {
    disks: Vec<MountedDisk>,
    others: Inodes,
    /// The hermetic machine whose table `others` is, and the tables of the rest.
    viewer: usize,
    unused_tables: BTreeMap<usize, Inodes>,
    /// The directory of the run, as programs see it.
    seen_directory: PathBuf,
    /// The device of `/`. The files of the run claim to be on it, so that a program finds their
    /// mount point.
    device: u64,
    /// The device on which they really are.
    real_device: u64,
    /// The directories that some machine sees through an overlay.
    overlays: Vec<PathBuf>,
}

/// The path of an open file as programs see it, without symbolic links.
pub(crate) fn seen_path(file: &impl AsRawFd) -> PathBuf {
    fs::read_link(sys::path_of(file)).unwrap_or_default()
}

impl Files {
    /// Finds the directories of the machines' disks.
    ///
    /// # Panics
    /// If a disk is not in the directory of the run.
    pub(crate) fn new(config: &Config, seen_directory: PathBuf) -> Self {
        let seen_directory = seen_directory.canonicalize().unwrap_or(seen_directory);

        let mut disks = Vec::new();
        for (machine, disk) in config.machines.iter().map(|machine| &machine.disk).enumerate() {
            let Some(disk) = disk.clone() else { continue };
            disk.cache().run_directory.clone_from(&config.directory);
            let real = disk.cache().config.directory.clone();
            let below = real.strip_prefix(&config.directory).expect("a disk is in the directory");
            disks.push(MountedDisk { machine, disk, seen: seen_directory.join(below) });
        }

        let device = fs::metadata("/").map_or(1, |root| root.dev());
        let real_device = fs::metadata(&config.directory).map_or(device, |run| run.dev());
        let overlays = config
            .machines
            .iter()
            .filter_map(|machine| Some(machine.overlay.as_ref()?.directory.clone()))
            .collect();
        Self {
            disks,
            others: Inodes::default(),
            viewer: 0,
            unused_tables: BTreeMap::new(),
            seen_directory,
            device,
            real_device,
            overlays,
        }
    }

    /// Changes to the table that a hermetic machine has for the files that are on no disk.
    pub(crate) fn use_table_of(&mut self, machine: usize) {
        if machine != self.viewer {
            let own = self.unused_tables.remove(&machine).unwrap_or_default();
            self.unused_tables.insert(self.viewer, std::mem::replace(&mut self.others, own));
            self.viewer = machine;
        }
    }

    /// Empties that table.
    pub(crate) fn clear_table(&mut self) {
        self.others = Inodes::default();
    }

    pub(crate) fn disk(&self, machine: Option<usize>) -> Option<&Disk> {
        let mounted = self.disks.iter().find(|mounted| Some(mounted.machine) == machine)?;
        Some(&mounted.disk)
    }

    /// Sets the time of all disks. One whose files are only mapped gets no call that would.
    pub(crate) fn advance(&self, now: Duration) {
        for mounted in &self.disks {
            mounted.disk.cache().advance(now);
        }
    }

    fn with_table<T>(&mut self, machine: Option<usize>, work: impl FnOnce(&mut Inodes) -> T) -> T {
        match self.disk(machine) {
            Some(disk) => work(&mut disk.cache().inodes),
            None => work(&mut self.others),
        }
    }

    /// The place of a path that has no symbolic links, if the faults of a disk affect it.
    pub(crate) fn place(&self, path: &Path) -> Option<Place> {
        self.disks.iter().find_map(|MountedDisk { machine, disk, seen }| {
            let path = path.strip_prefix(seen).ok()?;
            let is_exempt = disk.cache().config.exempt.contains(path);
            (!is_exempt).then(|| Place { machine: *machine, path: path.to_owned() })
        })
    }

    /// Whether a path is in the directory of a disk, even if it is exempt from faults.
    pub(crate) fn is_in_a_disk(&self, path: &Path) -> bool {
        self.disks.iter().any(|mounted| path.starts_with(&mounted.seen))
    }

    /// Finds a registered file that has this number of names now.
    pub(crate) fn find(&mut self, id: FileId, links: u64) -> Option<FileInfo> {
        if let Some(inode) = self.others.find(id, links) {
            return Some(FileInfo { id, machine: None, inode });
        }
        self.disks.iter().find_map(|mounted| {
            let inode = mounted.disk.cache().inodes.find(id, links)?;
            Some(FileInfo { id, machine: Some(mounted.machine), inode })
        })
    }

    /// Finds a file, or adds it under its [`seen_path`].
    pub(crate) fn register(
        &mut self,
        metadata: &Metadata,
        path: impl FnOnce() -> PathBuf,
    ) -> FileInfo {
        let id = FileId::of(metadata);
        self.find(id, metadata.nlink()).unwrap_or_else(|| self.add_existing(id, &path()))
    }

    /// Adds a file that no program of this tracer has created. The real clock plays no part in
    /// finding its origin, since its readings are too coarse to compare.
    pub(crate) fn add_existing(&mut self, id: FileId, path: &Path) -> FileInfo {
        let mut times = Times::all(WALL.cast_signed());

        let origin = if path.starts_with(&self.seen_directory) {
            Origin::Run
        } else if path.is_relative() || path.starts_with("/proc") {
            Origin::Kernel
        } else if let Ok(real) = fs::symlink_metadata(path)
            && (FileId::of(&real) == id || self.overlays.iter().any(|dir| path.starts_with(dir)))
        {
            // Caches of compiled code depend on the times of files. Those of a directory change
            // whenever anybody puts a file in it.
            if real.is_file() {
                let seconds = real.mtime().saturating_mul(SECOND.cast_signed());
                times = Times::all(seconds.saturating_add(real.mtime_nsec()));
            }

            // Each mount of an overlay has other numbers.
            if FileId::of(&real) == id { Origin::Host } else { Origin::Run }
        } else {
            Origin::Run // Only programs see it there, as in a private `/tmp`.
        };
        self.add(id, path, origin, times)
    }

    /// Adds a file, in place of an earlier one that had its id.
    pub(crate) fn add(
        &mut self,
        id: FileId,
        path: &Path,
        origin: Origin,
        times: Times,
    ) -> FileInfo {
        self.others.forget(id);
        for mounted in &self.disks {
            mounted.disk.cache().inodes.forget(id);
        }

        let machine = self.place(path).map(|place| place.machine);
        let inode = self.with_table(machine, |table| table.add(id, origin, times));
        FileInfo { id, machine, inode }
    }

    /// Forgets the files of a file system that ends. The next one may get the same numbers.
    pub(crate) fn forget_device(&mut self, device: u64) {
        self.others.forget_device(device);
    }

    /// The inode number that programs see of a socket or a pipe.
    pub(crate) fn seen_inode(&mut self, id: FileId) -> u64 {
        let file = self.find(id, 1).unwrap_or_else(|| self.add_existing(id, Path::new("")));
        self.seen_id(file).inode
    }

    pub(crate) fn update(&mut self, file: FileInfo, change: impl FnOnce(&mut Inode)) {
        self.with_table(file.machine, |table| table.get_mut(file.id).map(change));
    }

    /// The numbers of the device and the inode that programs see.
    pub(crate) fn seen_id(&self, file: FileInfo) -> FileId {
        if file.inode.origin == Origin::Host {
            return file.id;
        }

        // Tools such as `ss` expect the number of a socket to have 32 bits.
        let is_stored = [self.device, self.real_device].contains(&file.id.device);
        if file.inode.origin == Origin::Kernel && !is_stored {
            return FileId { device: MEMORY_DEVICE, inode: file.inode.serial.0 };
        }

        // Serials are unique only within a table, so each table has its own range of numbers.
        let table = file.machine.map_or(0, |machine| machine as u64 + 1);
        let device = if is_stored { self.device } else { MEMORY_DEVICE };
        FileId { device, inode: FIRST_NUMBER + (table << 32) + file.inode.serial.0 }
    }
}
