//! The disk of a machine: a real directory, and the knowledge of what in it is not durable yet.
//!
//! Programs work on real files, which play the part of the page cache. Before each change, an undo
//! log saves what the change destroys. A sync, or write-back by age, drops the log. A power loss
//! applies it. So a change that the model cannot follow counts as durable, and a power loss that
//! meets it says what it has [spared](Spared). `testbed/tracer/docs/disks.md` states the model for
//! users, and `tests/it/ext4.rs` compares it with a real ext4.
//!
//! | file | content |
//! |---|---|
//! | `cache.rs` | changes, and the faults that they trigger |
//! | `durability.rs` | syncs and write-back |
//! | `journal.rs`, `drive.rs` | the ways of metadata and of data to the disk |
//! | `sync.rs` | a sync or a transfer that has begun |
//! | `change.rs`, `undo.rs` | one change, and the undo log of one file |
//! | `shadow.rs` | the search for stores to a mapped file |
//! | `crash.rs` | the choice of what survives a power loss |
//! | `names.rs` | the undo log of creations, renames, removals and attributes |
//! | `damage.rs` | power losses and bit flips |
//! | `confined.rs` | the refusal to damage a file outside the run |
//! | `hermetic.rs` | a disk on which only a sync makes anything durable |
//! | `loss.rs` | the report of what was lost |
//! | `outside.rs` | the files of the machine that no fault reaches |

mod cache;
mod change;
mod confined;
mod crash;
mod damage;
mod drive;
mod durability;
mod hermetic;
mod journal;
mod loss;
mod names;
mod outside;
mod shadow;
mod sync;
#[cfg(test)]
mod tests;
mod undo;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

pub(crate) use self::cache::{Cache, OpenFile};
pub use self::cache::{DiskConfig, DiskFailure};
pub(crate) use self::change::{PAGE, WHOLE_FILE};
pub use self::crash::Survival;
pub use self::loss::{BitFlip, Loss, LossKind, Spared};
pub(crate) use self::names::{NameChange, RemovedFile};
pub use self::outside::Outside;
pub(crate) use self::sync::{PendingSync, SyncKind, SyncResult};

/// Handle of a disk. It outlives programs and tracers, and its clones are the same disk.
///
/// A fault that could change a file outside the run fails with [`io::ErrorKind::CrossesDevices`].
///
/// Times are those of the run. Paths are relative to the disk's directory.
#[derive(Clone, Debug)]
pub struct Disk(Arc<Mutex<Cache>>);

impl Disk {
    /// Creates a disk on which every change is durable at once, until [`track`](Self::track).
    #[must_use]
    pub fn new(config: DiskConfig) -> Self {
        Self(Arc::new(Mutex::new(Cache::new(config))))
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.lock()
    }

    /// Changes to another random stream.
    pub(crate) fn reseed(&self, salt: u64) {
        self.cache().rng.set_stream(salt);
    }

    /// From now on, changes can be lost. All earlier ones are durable.
    pub fn track(&self) {
        self.cache().is_tracking = true;
    }

    /// Sets the time that is added to each sync.
    pub fn set_delay(&self, delay: Duration) {
        self.cache().delay = delay;
    }

    /// The time at which the last sync with a delay ends.
    #[must_use]
    pub fn delayed_until(&self) -> Duration {
        self.cache().delayed_until
    }

    /// Lets the disk fail at the next opportunity, unless this failure is armed already.
    pub fn arm(&self, failure: DiskFailure, now: Duration) {
        self.cache().arm(failure, now);
    }

    /// Arms a [`DiskFailure::TornWrite`] that takes the very next change of a file.
    pub fn tear_next_write(&self, now: Duration) {
        let mut cache = self.cache();
        cache.arm(DiskFailure::TornWrite, now);
        cache.armed.entry(DiskFailure::TornWrite).and_modify(|armed| armed.is_urgent = true);
    }

    /// Whether a failure is armed, and not repaired.
    #[must_use]
    pub fn is_armed(&self, failure: DiskFailure) -> bool {
        self.cache().is_armed(failure)
    }

    /// Whether a program has triggered a failure since it was armed.
    #[must_use]
    pub fn has_failed(&self, failure: DiskFailure) -> bool {
        self.cache().has_failed(failure)
    }

    /// Whether the last failed sync has covered stores to a mapping. They count as durable, since
    /// the disk cannot see whether a program repeats them.
    #[must_use]
    pub fn has_spared_stores(&self) -> bool {
        self.cache().failed_sync.is_some_and(|failed| failed.has_spared_stores)
    }

    /// The unsynced changes that power losses have spared, because the disk could not follow them.
    #[must_use]
    pub fn spared(&self) -> Vec<Spared> {
        self.cache().spared.iter().cloned().collect()
    }

    /// Ends a failure.
    pub fn repair(&self, failure: DiskFailure) {
        self.cache().armed.remove(&failure);
    }

    /// Undoes what is not durable, except what [`DiskConfig::survival`] selects. The programs of
    /// the machine must be dead. Returns the lost data in the order of the paths, and then the
    /// lost names from new to old.
    ///
    /// # Errors
    /// The real files cannot be changed.
    pub fn lose_power(&self, now: Duration) -> io::Result<Vec<Loss>> {
        self.cache().lose_power(now)
    }

    /// Makes all changes so far durable, as Linux does within a minute. A hermetic disk never does.
    pub fn write_back(&self) {
        self.cache().expire_all();
    }

    /// Writes everything back and empties the cache, as an orderly reboot does. Only the data of
    /// failed syncs is lost. The programs of the machine must be dead.
    ///
    /// # Errors
    /// The real files cannot be changed.
    pub fn remount(&self, now: Duration) -> io::Result<Vec<Loss>> {
        let mut cache = self.cache();
        cache.write_back_all();
        cache.lose_power(now)
    }

    /// The files that no fault reaches, of the programs that [may keep
    /// data](crate::Command::may_keep_data).
    #[must_use]
    pub fn outside(&self) -> Outside {
        self.cache().outside.clone()
    }

    /// Forgets those files. They count as a part of the installation.
    pub fn forget_outside(&self) {
        self.cache().outside = Outside::default();
    }

    /// Lets [`Outside::read_back`] have those of them that are read from now on. Only the first
    /// call counts: afterwards, what a program writes in each start could not be told from data.
    pub fn watch_outside(&self) {
        self.cache().outside.watch();
    }

    /// The regular files that are not empty, in the order of their paths.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        let files = self.cache().regular_files();
        files.into_iter().filter(|file| file.metadata.len() > 0).map(|file| file.name).collect()
    }

    /// Flips one bit of a file, which `draw` selects. The zeros at the end of a preallocated file
    /// are spared, since nothing reads them.
    ///
    /// # Errors
    /// The real file is empty, or cannot be changed.
    pub fn flip_bit(&self, file: &Path, draw: u64) -> io::Result<BitFlip> {
        damage::flip_bit(&self.cache().open(file)?, draw)
    }

    /// Announces that the caller will replace the content of a directory. Nothing that has happened
    /// until now will be undone.
    pub fn release(&self, dir: &Path) {
        self.cache().release(dir);
    }
}
