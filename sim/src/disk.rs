//! Disk of one simulated node, with these faults:
//!
//! - **power loss**: unsynced data is lost in any order that real disks allow. Each 512-byte page
//!   written since the file's last sync independently reverts to its content at some moment since
//!   then, possibly with a part of the next write, torn at any byte. The file's length reverts
//!   independently too, so the file may have zeros where no data arrived, or hide data beyond a
//!   shorter length. A truncation takes effect with the length that it set. In half of the cases,
//!   pages and length revert to the same moment, which gives the usual prefix with a torn tail.
//!   Unsynced directory changes (create, rename, remove) are undone from a random point on, since
//!   journals preserve their order. A sync that had not returned has no effect;
//! - **power loss at a chosen moment**: after a given number of operations, on all files or on
//!   some, or in the middle of a write (`disk/power.rs`);
//! - **kill**: the process dies and the page cache survives, so nothing is lost, and nothing
//!   becomes durable either;
//! - **slow**: a sync takes a configured virtual time, and rarely much longer. `sync_now` takes no
//!   time, because a blocked caller stops the clock. A job, such as a checkpoint, is delayed before
//!   and after its work;
//! - **a failed sync**, once. The kernel may mark the pages as clean, so that they are readable
//!   until the next power loss and gone after it (Rebello et al., "Can Applications Recover from
//!   fsync Failures?", ATC 2020);
//! - **full**: a write that grows a file beyond the free space is cut short and fails; a length
//!   beyond it is refused;
//! - **low space**: as full, but the disk reports its free space, and removed files free some;
//! - **ignored syncs**: syncs return `Ok` and make nothing durable. No store survives that; it is a
//!   planted bug for tests;
//! - **a flipped bit** in durable bytes, of a file role that can be chosen (`disk/part.rs`);
//! - **a replaced disk**: empty, or with a copy of this disk's earlier files
//!   (`disk/replacement.rs`).
//!
//! Limits of the model: a page is torn at one position only, directory changes survive in order,
//! and a successful read never returns wrong data.
//!
//! The disk outlives the node. Each incarnation of the node mounts it again, and the file systems
//! of earlier ones fail. The simulator drops a crashed node's tasks after the crash, and their
//! destructors must not change the disk. All random decisions come from the generator passed to
//! [`SimDisk::new`]. Counters show whether an injected fault had an effect.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kv::fs::FileSystem;
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::watch;

mod audit;
mod inode;
mod mount;
mod names;
mod part;
mod power;
mod replacement;

pub(crate) use audit::DiskViolation;
pub use inode::PAGE_BYTES;
pub use part::{ENGINE, FileRole, LOG, SNAPSHOT};
pub use replacement::DiskCopy;

use inode::{Inode, Survivors};
use mount::Mount;
use names::Names;
use power::ScheduledPowerLoss;

use crate::tail::Tail;

/// Handle of a disk for fault injection. Clones share the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

/// Counts of what happened to a disk. They show whether an injected fault had an effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounters {
    /// Syncs of files that returned `Ok`, including ignored ones.
    pub syncs: u64,
    /// Syncs that failed because of an injected fault.
    pub syncs_failed: u64,
    /// Syncs that returned `Ok` without persisting the pending data.
    pub syncs_ignored: u64,
    /// Operations that an ignored sync had reported as durable and a power loss undid.
    pub promised_lost: u64,
    /// Writes refused because the disk was full.
    pub writes_refused: u64,
    /// Operations on files that a power loss undid, including torn writes.
    pub operations_lost: u64,
    /// Writes of which a power loss kept a part: some of the bytes, or some of the pages.
    pub writes_torn: u64,
    /// Files of which a power loss kept a newer page and lost an older one.
    pub files_out_of_order: u64,
    /// Bytes at the ends of files that a power loss left as zeros.
    pub hollow_bytes: u64,
    /// Directory changes that a power loss undid.
    pub names_undone: u64,
    pub bits_flipped: u64,
    /// Checks of the free space while the disk reports it.
    pub space_reports: u64,
    /// Power losses at a chosen moment.
    pub power_cuts: u64,
    pub power_losses: u64,
}

/// Tail latency of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tails {
    /// Additional time of a sync.
    pub sync: Tail,
    /// Time before the work of a job, and again after it.
    pub job: Tail,
}

/// Effect of a failed sync on the dirty pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirtyPages {
    /// They stay dirty; a later sync would write them.
    Kept,
    /// They are marked clean: they are readable until the next power loss.
    Dropped,
}

/// Operations to count: changes of files and names, and syncs. Reads change nothing and are never
/// counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationFilter {
    Everything,
    /// Operations on files whose names begin with this prefix.
    OfFiles(String),
    /// Operations on the engine's files, and all removals of files. In a checkpoint, these remove
    /// the old part of the log.
    OfCheckpoints,
}

/// Location of a flipped bit: the file's name, and the byte offset in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flip {
    pub file: String,
    pub byte: u64,
}

#[derive(Debug)]
struct State {
    name: String,
    /// Number of disks that the node has had before this one.
    replacements: u64,
    rng: StdRng,
    /// Number of the incarnation that may use the disk.
    incarnation: u64,
    /// The contents of the files, by inode number.
    inodes: Vec<Inode>,
    /// The directory, which maps names to inode numbers.
    names: Names,
    locked_by: Option<u64>,
    locks_given: u64,
    /// Each sync and each job in progress holds a clone.
    in_use: Arc<()>,
    sync_latency: RangeInclusive<Duration>,
    /// Rare long syncs and jobs, if there are any.
    tails: Option<Tails>,
    /// Time of one read of an engine's file.
    read_time: Duration,
    /// Time of the reads that their thread has not waited for yet.
    unpaid_read_time: Duration,
    /// Whether every sync waits.
    holds_syncs: bool,
    /// Whether a power loss undoes everything that was not synced, without random exceptions.
    is_strict: bool,
    /// Whether a power loss keeps the order in which pages were written.
    keeps_order: bool,
    /// The power loss that waits for its moment.
    scheduled_loss: Option<ScheduledPowerLoss>,
    /// Whether the scheduled power loss has happened and the machine has not been stopped yet.
    is_off: bool,
    /// File whose last write the next power loss tears.
    torn: Option<usize>,
    next_sync_fails: Option<DirtyPages>,
    ignores_syncs: bool,
    /// Capacity of a full disk, on which another program immediately takes any freed space.
    capacity_bytes: Option<u64>,
    /// Capacity of a disk that is low on space, and reports its free space.
    reported_capacity_bytes: Option<u64>,
    /// The first wrong write to the log.
    wrong_write: Option<DiskViolation>,
    counters: DiskCounters,
    published: watch::Sender<DiskCounters>,
}

impl SimDisk {
    /// Creates an empty disk. A sync takes a random time from `sync_latency`. If that is zero, the
    /// sync still yields once, so that a crash may happen during it.
    pub fn new(
        name: impl Into<String>,
        rng: StdRng,
        sync_latency: RangeInclusive<Duration>,
    ) -> Self {
        let state = State {
            name: name.into(),
            replacements: 0,
            rng,
            incarnation: 0,
            inodes: Vec::new(),
            names: Names::default(),
            locked_by: None,
            locks_given: 0,
            in_use: Arc::default(),
            sync_latency,
            tails: None,
            read_time: Duration::ZERO,
            unpaid_read_time: Duration::ZERO,
            holds_syncs: false,
            is_strict: false,
            keeps_order: false,
            scheduled_loss: None,
            is_off: false,
            torn: None,
            next_sync_fails: None,
            ignores_syncs: false,
            capacity_bytes: None,
            reported_capacity_bytes: None,
            wrong_write: None,
            counters: DiskCounters::default(),
            published: watch::Sender::default(),
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Lets each read of an engine's file block its thread for this long. The log is read from the
    /// page cache.
    pub fn set_read_time(&self, time: Duration) {
        self.state().read_time = time;
    }

    /// File system for the current incarnation of the node. It fails after the next
    /// [`kill`](Self::kill) or [`power_loss`](Self::power_loss).
    pub fn mount(&self) -> Arc<dyn FileSystem> {
        let incarnation = self.state().incarnation;
        Arc::new(Mount { disk: self.clone(), incarnation })
    }

    /// Ends the current incarnation. The page cache survives, unless the power is off already.
    pub fn kill(&self) {
        if self.is_off() {
            return self.power_loss();
        }
        self.state().end_incarnation();
    }

    /// Cuts the power. Changes that were not synced are lost, except for a random part.
    pub fn power_loss(&self) {
        let is_strict = self.state().is_strict;
        self.lose_power(is_strict);
    }

    /// Cuts the power. All changes that were not synced are lost.
    pub fn strict_power_loss(&self) {
        self.lose_power(true);
    }

    fn lose_power(&self, is_strict: bool) {
        let mut state = self.state();
        state.counters.power_losses += 1;
        state.end_incarnation();
        state.lose_unsynced(is_strict);
        state.is_off = false;
        state.torn = None;
    }

    /// Sets the range of times that a sync takes.
    pub fn set_sync_latency(&self, range: RangeInclusive<Duration>) {
        self.state().sync_latency = range;
    }

    /// Adds tail latency to syncs and jobs from now on.
    pub fn set_tails(&self, tails: Tails) {
        self.state().tails = Some(tails);
    }

    /// Makes every sync wait from now on, or releases them.
    pub fn hold_syncs(&self, hold: bool) {
        self.state().holds_syncs = hold;
    }

    /// Sets whether a power loss undoes exactly the changes that were not synced.
    pub fn set_strict(&self, strict: bool) {
        self.state().is_strict = strict;
    }

    /// Sets whether a power loss preserves the write order within a file. If so, a prefix of the
    /// writes survives, and the next one may be torn.
    pub fn keep_order(&self, keep: bool) {
        self.state().keeps_order = keep;
    }

    /// Makes the next sync of a file fail.
    pub fn fail_next_sync(&self, pages: DirtyPages) {
        self.state().next_sync_fails = Some(pages);
    }

    /// Cancels [`fail_next_sync`](Self::fail_next_sync), if no sync has failed yet.
    pub fn cancel_sync_failure(&self) {
        self.state().next_sync_fails = None;
    }

    /// Sets whether syncs return `Ok` without making anything durable.
    pub fn ignore_syncs(&self, ignore: bool) {
        self.state().ignores_syncs = ignore;
    }

    /// Limits the free space to `bytes_left`. Removing files does not free any more.
    pub fn set_free_space(&self, bytes_left: u64) {
        let mut state = self.state();
        state.capacity_bytes = Some(state.used_bytes() + bytes_left);
    }

    /// Removes the limit on the disk's space.
    pub fn clear_space_limit(&self) {
        self.state().capacity_bytes = None;
    }

    /// Limits the free space to this many bytes, and reports it to the node. `None` removes this
    /// limit.
    pub fn set_reported_space(&self, bytes_left: Option<u64>) {
        let mut state = self.state();
        state.reported_capacity_bytes = bytes_left.map(|left| state.used_bytes() + left);
    }

    /// Flips a random bit among the durable bytes of the last file whose name begins with the
    /// prefix. Returns `None` if there is no such file, or it is empty.
    pub fn flip_bit(&self, prefix: &str) -> Option<Flip> {
        let mut state = self.state();
        let (file, inode) =
            state.names.list().into_iter().rev().find(|(name, _)| name.starts_with(prefix))?;
        let durable = state.inodes[inode].durable().len();
        state.flip(file, inode, 0..durable)
    }

    pub fn counters(&self) -> DiskCounters {
        self.state().counters
    }

    /// Subscribes to the counters. They are published whenever an injected fault takes effect.
    pub fn watch(&self) -> watch::Receiver<DiskCounters> {
        self.state().published.subscribe()
    }

    /// Whether neither a sync nor a job is in progress, so that no accepted write waits.
    pub fn is_idle(&self) -> bool {
        Arc::strong_count(&self.state().in_use) == 1
    }

    /// Total size of the files, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.state().used_bytes()
    }

    pub(crate) fn name(&self) -> String {
        self.state().name.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Invalidates the mounted file systems, and releases the lock of the directory.
    fn end_incarnation(&mut self) {
        self.incarnation += 1;
        self.locked_by = None;
    }

    /// Undoes unsynced changes, as a power loss does: all if `is_strict`, otherwise a random part.
    fn lose_unsynced(&mut self, is_strict: bool) {
        let rng = &mut self.rng;
        // The names come first, since they decide which files still exist.
        self.counters.names_undone += self.names.lose(rng, is_strict);

        let is_in_order = self.keeps_order || rng.random_bool(0.5);
        let usual = if is_strict {
            Survivors::Nothing
        } else if is_in_order {
            Survivors::SomePrefix
        } else {
            Survivors::SomePages
        };

        for (number, inode) in self.inodes.iter_mut().enumerate() {
            if !self.names.has(number) {
                *inode = Inode::default(); // No name refers to it any more.
                continue;
            }
            let is_torn = self.torn == Some(number) && !is_strict;
            let survivors = if is_torn { Survivors::TornWrite } else { usual };
            inode.lose(rng, survivors, &mut self.counters);
        }
    }

    /// Publishes the counters.
    fn notify(&self) {
        self.published.send_replace(self.counters);
    }

    /// The free space, if it is limited.
    fn free_bytes(&self) -> Option<u64> {
        let limits = [self.capacity_bytes, self.reported_capacity_bytes];
        let capacity = limits.into_iter().flatten().min()?;
        Some(capacity.saturating_sub(self.used_bytes()))
    }

    /// Applies a change without gaining free space, as if another program took it immediately.
    fn free_nothing(&mut self, change: impl FnOnce(&mut Self)) {
        let free = self.capacity_bytes.map(|capacity| capacity.saturating_sub(self.used_bytes()));
        change(self);
        self.capacity_bytes = free.map(|free| self.used_bytes() + free);
    }

    fn used_bytes(&self) -> u64 {
        self.names.list().iter().map(|(_, inode)| self.inodes[*inode].len()).sum()
    }

    /// Draws the duration of a sync.
    fn draw_latency(&mut self) -> Duration {
        let usual = self.rng.random_range(self.sync_latency.clone());
        let tail = self.tails.map(|tails| tails.sync.draw(&mut self.rng));
        usual + tail.unwrap_or_default()
    }

    /// Draws the delay before or after the work of a job.
    fn draw_job_time(&mut self) -> Duration {
        self.tails.map_or(Duration::ZERO, |tails| tails.job.draw(&mut self.rng))
    }
}
