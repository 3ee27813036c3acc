//! Finds out which file a program means, and on whose disk it is.
//!
//! A disk has the table of its own files, so their numbers and times survive a new tracer. One more
//! table has all other files. Hermetic machines each have their own, since its numbers and times
//! would show what the others do.
//!
//! A container sees a volume at another path than its source has. Paths are those of the machine
//! whose program is running.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use root::{Container, Owner, Owners, RUN, Root, is_temporary};
use siphasher::sip::SipHasher13;

use crate::abi::SECOND;
use crate::config::Config;
use crate::disk::Disk;
use crate::identity::owners_beneath;
use crate::inodes::{FileId, Inode, Inodes, Origin, Times};
use crate::sys;

/// The files of the run get inode numbers from here on, above those of the host.
const FIRST_NUMBER: u64 = 1 << 44;

/// The device of what is only in memory: pipes, `/proc`, and the temporary directories.
/// MariaDB does not sync files that are on the same device as `/dev/shm`.
const MEMORY_DEVICE: u64 = 255;

/// The device of all other files, so that they seem to be on the file system of `/`.
const DISK_DEVICE: u64 = 0x801;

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

/// The root of a machine with an image.
struct ImageRoot {
    root: Root,
    /// The owners that its programs have given to the paths that no other machine has.
    owners: Owners,
}

/// The files of a tracer.
pub(crate) struct Files {
    disks: Vec<MountedDisk>,
    others: Inodes,
    /// The hermetic machine whose table `others` is, and the tables of the rest.
    viewer: usize,
    unused_tables: BTreeMap<usize, Inodes>,
    /// The root of any machine without an image. All have the host's files at the same paths.
    root: Root,
    /// The machines with an image.
    images: BTreeMap<usize, ImageRoot>,
    /// The machine whose program is running.
    pub(crate) running: usize,
    /// The owners that programs have given to paths in the directory of the run. An entry outlives
    /// its file, which a fault of the disk may bring back.
    pub(crate) owners: Owners,
    /// The times of the files that have no others.
    date: Times,
}

/// The path of an open file as programs see it, without symbolic links.
pub(crate) fn seen_path(file: &impl AsRawFd) -> PathBuf {
    fs::read_link(sys::path_of(file)).unwrap_or_default()
}

/// The inode number of a file of the host.
pub(crate) fn number_of(path: &Path) -> u64 {
    SipHasher13::new().hash(path.as_os_str().as_encoded_bytes()) % (FIRST_NUMBER - 1) + 1
}

impl Files {
    /// Finds the directories of the machines' disks.
    ///
    /// # Panics
    /// If there is no machine, or a disk is not in the directory of the run.
    pub(crate) fn new(config: &Config) -> Self {
        let mut disks = Vec::new();
        for (machine, disk) in config.machines.iter().map(|machine| &machine.disk).enumerate() {
            let Some(disk) = disk.clone() else { continue };
            disk.cache().run_directory.clone_from(&config.directory);
            let real = disk.cache().config.directory.clone();
            let below = real.strip_prefix(&config.directory).expect("a disk is in the directory");
            disks.push(MountedDisk { machine, disk, seen: Path::new(RUN).join(below) });
        }

        let of_host = config.machines.iter().find(|machine| !machine.has_image());
        let mut files = Self {
            disks,
            others: Inodes::default(),
            viewer: 0,
            unused_tables: BTreeMap::new(),
            root: of_host.unwrap_or(&config.machines[0]).root.clone(),
            images: BTreeMap::new(),
            running: 0,
            owners: config.owners.clone(),
            date: Times::all(config.date.as_nanos() as i64),
        };
        for (index, machine) in config.machines.iter().enumerate() {
            files.set_root(index, &machine.root);
        }
        files
    }

    /// Notes the root that a machine gets.
    pub(crate) fn set_root(&mut self, machine: usize, root: &Root) {
        if root.container.is_some() {
            self.images.insert(machine, ImageRoot { root: root.clone(), owners: Owners::new() });
        }
    }

    fn container(&self) -> Option<&Container> {
        self.images.get(&self.running)?.root.container.as_ref()
    }

    /// The path below the source of its volume, if a path is in one.
    fn at_source<'p>(&self, path: &'p Path) -> Cow<'p, Path> {
        let in_volume = self.container().and_then(|container| container.at_source(path));
        in_volume.map_or(Cow::Borrowed(path), Cow::Owned)
    }

    /// A path as a machine without an image sees it. `None` if it is in an image, or in a volume.
    pub(crate) fn without_image(&self, path: PathBuf) -> Option<PathBuf> {
        match self.images.get(&self.running) {
            Some(image) => {
                image.root.container.as_ref()?.volume_of(&path)?;
                Some(self.root.seen_path(&image.root.host_path(&path)?))
            }
            None => Some(path),
        }
    }

    fn is_temporary(&self, path: &Path) -> bool {
        self.container()
            .map_or_else(|| is_temporary(path), |container| container.is_in_memory(path))
    }

    /// The origin of a file that is created at a path.
    pub(crate) fn origin_of_new(&self, path: &Path) -> Origin {
        if self.is_temporary(path) { Origin::Temporary } else { Origin::Run }
    }

    /// The table that has the owner of a path, and its key there.
    fn owners_of(&mut self, path: &Path) -> Option<(&mut Owners, PathBuf)> {
        let source = self.at_source(path).into_owned();
        if source.starts_with(RUN) {
            return Some((&mut self.owners, source));
        }
        Some((&mut self.images.get_mut(&self.running)?.owners, source))
    }

    fn owner_at(&mut self, path: &Path) -> Owner {
        let given = self.owners_of(path).and_then(|(owners, key)| owners.get(&key).copied());
        given.or_else(|| Some(self.container()?.first_owner(path))).unwrap_or_default()
    }

    /// Gives a file, which has this path, to an owner.
    pub(crate) fn set_owner(&mut self, file: FileInfo, path: &Path, owner: Owner) {
        self.update(file, |inode| inode.owner = owner);
        if let Some((owners, key)) = self.owners_of(path) {
            owners.insert(key, owner);
        }
    }

    /// Notes that a file has a further name, or a new one. That of a directory changes the paths of
    /// the files in it.
    pub(crate) fn note_new_name(&mut self, file: FileInfo, old: Option<&Path>, new: &Path) {
        if self.container().is_none() {
            return;
        }

        let before = old.and_then(|old| self.owners_of(old));
        let moved = before.map(|(owners, key)| owners_beneath(owners, &key)).unwrap_or_default();
        if let Some((owners, key)) = self.owners_of(new) {
            owners.extend(
                moved.into_iter().map(|(rest, owner)| (key.iter().chain(&rest).collect(), owner)),
            );
        }
        self.set_owner(file, new, file.inode.owner);
    }

    /// As [`Root::host_path`].
    pub(crate) fn host_path(&self, seen: &Path) -> Option<PathBuf> {
        self.root.host_path(seen)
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
        let path = self.at_source(path);
        self.disks.iter().find_map(|MountedDisk { machine, disk, seen }| {
            let path = path.strip_prefix(seen).ok()?;
            let is_exempt = disk.cache().config.exempt.contains(path);
            (!is_exempt).then(|| Place { machine: *machine, path: path.to_owned() })
        })
    }

    /// Whether a path is in the directory of a disk, even if it is exempt from faults.
    pub(crate) fn is_in_a_disk(&self, path: &Path) -> bool {
        let path = self.at_source(path);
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
        let has_no_name = path.as_os_str().as_encoded_bytes().ends_with(b" (deleted)");
        if path.is_relative() || path.starts_with("/proc") {
            return self.add(id, path, Origin::Kernel, self.date);
        }
        if has_no_name && path.as_os_str().as_encoded_bytes().starts_with(b"/memfd:") {
            return self.add(id, path, Origin::Temporary, self.date);
        }
        if self.at_source(path).starts_with(RUN) || self.is_temporary(path) || has_no_name {
            return self.add(id, path, self.origin_of_new(path), self.date);
        }

        // Caches of compiled code depend on the times of files. Those of a directory change
        // whenever anybody puts a file in it.
        let root = self.images.get(&self.running).map_or(&self.root, |image| &image.root);
        let real = root.source_of(path).and_then(|real| real.symlink_metadata().ok());
        let times = real.filter(Metadata::is_file).map_or(self.date, |real| {
            let seconds = real.mtime().saturating_mul(SECOND.cast_signed());
            Times::all(seconds.saturating_add(real.mtime_nsec()))
        });
        self.add(id, path, Origin::Host { number: number_of(path) }, times)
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
        let owner = self.owner_at(path);
        let inode = self.with_table(machine, |table| table.add(id, origin, owner, times));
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
        // Serials are unique only within a table, so each table has its own range of numbers.
        let table = file.machine.map_or(0, |machine| machine as u64 + 1);
        let inode = FIRST_NUMBER + (table << 32) + file.inode.serial.0;

        match file.inode.origin {
            Origin::Host { number } => FileId { device: DISK_DEVICE, inode: number },
            Origin::Run => FileId { device: DISK_DEVICE, inode },
            Origin::Temporary => FileId { device: MEMORY_DEVICE, inode },
            // Tools such as `ss` expect the number of a socket to have 32 bits.
            Origin::Kernel => FileId { device: MEMORY_DEVICE, inode: file.inode.serial.0 },
        }
    }
}
