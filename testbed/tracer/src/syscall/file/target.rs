//! The file that a descriptor or a path of the caller names, and its disk.

use std::fs::{File, Metadata};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::libc;

use super::outside;
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Failure};
use crate::disk::{Cache, NameChange, OpenFile, Outside, SyncKind};
use crate::files::{FileInfo, seen_path};
use crate::inodes::Origin;
use crate::sys;

/// [`sys::resolve`] for the caller.
pub(super) fn resolve(call: &Call, path: &Path, flags: i32) -> Option<File> {
    sys::resolve(call.pid, path, flags)
}

/// The file of a call that ends in `at`, before it is looked up.
pub(super) enum Reference {
    Descriptor(Fd),
    Path { path: PathBuf, flags: i32 },
}

impl Reference {
    /// Without a path, the call is about `directory` itself.
    pub(super) fn read(
        call: &mut Call,
        directory: Fd,
        path: Ptr<u8>,
        flags: i32,
    ) -> Result<Self, Failure> {
        if directory != libc::AT_FDCWD && (path.is_null() || call.read(path)? == 0) {
            return Ok(Self::Descriptor(directory));
        }
        Ok(Self::Path { path: call.read_path_at(directory, path)?, flags })
    }

    pub(super) fn open(&self, call: &Call) -> Option<File> {
        match self {
            Self::Descriptor(fd) => call.copy(*fd).ok().map(File::from),
            Self::Path { path, flags } => resolve(call, path, *flags),
        }
    }

    pub(super) fn target(&self, call: &mut Call) -> Option<Target> {
        Target::new(self.open(call)?, call).ok()
    }
}

/// The time that the caller's changes give to a file.
pub(super) fn file_time(call: &Call) -> i64 {
    (call.clock().wall_origin() + call.clock().now()).cast_signed()
}

/// Uses the disk of a machine at the present time, if there is one.
pub(super) fn with_disk<T>(
    call: &Call,
    machine: Option<usize>,
    work: impl FnOnce(&mut Cache) -> T,
) -> Option<T> {
    let mut cache = call.cluster.files.disk(machine)?.cache();
    cache.advance(call.cluster.now);
    Some(work(&mut cache))
}

/// A file, as it was when the handler found it.
pub(super) struct Target {
    pub(super) file: File,
    pub(super) metadata: Metadata,
    pub(super) info: FileInfo,
}

impl Target {
    pub(super) fn new(file: impl Into<File>, call: &mut Call) -> Result<Self, Failure> {
        let file = file.into();
        let metadata = file.metadata()?;
        let info = call.cluster.files.register(&metadata, || seen_path(&file));
        Ok(Self { file, metadata, info })
    }

    pub(super) fn of(call: &mut Call, fd: Fd) -> Result<Self, Failure> {
        Self::new(call.copy(fd)?, call)
    }

    pub(super) fn at(call: &mut Call, path: &Path, flags: i32) -> Option<Self> {
        Self::new(resolve(call, path, flags)?, call).ok()
    }

    pub(super) fn open_file(&self) -> OpenFile<'_> {
        let serial = self.info.inode.serial;
        OpenFile { serial, descriptor: self.file.as_fd(), size: self.metadata.len() }
    }

    /// Uses the disk of the file, if it is on one.
    pub(super) fn on_disk<T>(
        &self,
        call: &Call,
        work: impl FnOnce(&mut Cache, OpenFile<'_>) -> T,
    ) -> Option<T> {
        with_disk(call, self.info.machine, |cache| work(cache, self.open_file()))
    }

    /// Moves the time of the last modification.
    pub(super) fn touch(&self, call: &mut Call) {
        let time = file_time(call);
        call.cluster.files.update(self.info, |inode| inode.times.modify(time));
    }

    /// Announces a change of the content. One that comes from another machine, such as an
    /// operator's, does not pass through the cache of the disk: it is durable at once.
    pub(super) fn change(&self, call: &mut Call, record: impl FnOnce(&mut Cache, OpenFile<'_>)) {
        self.touch(call);
        match self.info.machine {
            Some(machine) if machine == call.tracee.machine => {
                self.on_disk(call, record);
            }
            Some(_) => {
                self.on_disk(call, |cache, file| cache.write_back(file.serial));
                self.note_outside(call);
            }
            None => self.note_outside(call),
        }
    }

    /// Notes that a call has set attributes of the file, which was found before that. They enter
    /// the journal. With `is_new`, the permissions or the times differ from what a write would
    /// leave, and a power loss can undo that.
    pub(super) fn note_attributes(&self, call: &mut Call, is_new: bool) {
        let time = file_time(call);
        call.cluster.files.update(self.info, |inode| inode.times.changed = time);
        if self.info.machine != Some(call.tracee.machine) {
            return;
        }
        self.on_disk(call, |cache, file| cache.after_metadata_change(file.serial, SyncKind::Full));

        // A hermetic disk resets all attributes.
        let can_be_lost = is_new && self.metadata.nlink() > 0 && !call.cluster.is_hermetic;
        if can_be_lost && let Some(place) = call.cluster.files.place(&seen_path(&self.file)) {
            let change = NameChange::Attributes {
                path: place.path,
                permissions: self.metadata.permissions(),
                times: self.info.inode.times,
            };
            self.on_disk(call, |cache, file| cache.after_name_change(vec![file.serial], change));
        }
    }

    /// Announces a truncation.
    pub(super) fn truncate(&self, call: &mut Call, size: u64) {
        self.change(call, |cache, file| cache.before_resize(file, size));
        if size == 0 {
            call.tracee.note_emptied(self.info);
        }
    }

    /// Announces that the caller can change the content through a mapping.
    pub(super) fn map(&self, call: &Call) {
        if self.info.machine.is_none() && self.metadata.is_file() {
            self.note_outside(call);
        }
        self.on_disk(call, Cache::map);
    }

    /// Announces a change of the content that no power loss will undo.
    fn note_outside(&self, call: &Call) {
        if self.metadata.nlink() > 0 && self.info.inode.origin != Origin::Kernel {
            outside::note(call, &seen_path(&self.file), &self.metadata, Outside::note_written);
        }
    }
}
