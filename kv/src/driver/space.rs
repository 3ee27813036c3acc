//! Free space on the node's disk.
//!
//! Neither clients nor other nodes may fill the disk: the node could then neither restart nor
//! delete anything. So each kind of write leaves a part of the reserve free ([`Purpose`]), and
//! waits or is refused otherwise. The less urgent kinds stop first, and all continue as soon as
//! there is space again.
//!
//! A move writes to the disks of all members of its target. An entry that they had to refuse would
//! block the log, so a replica tells its writer before that, with `LowSpace`.

use std::collections::BTreeMap;

use kv_core::limits::ROWS_BYTES_MAX;
use kv_core::{Body, Epoch, Message, NodeId, Operation};
use tokio::time::Instant;

use super::Driver;
use crate::engine::BatchSize;
use crate::message::PeerMessage;
use crate::store::{ENGINE_FACTOR, Reserve};
use crate::wal::operation_bytes;

/// A kind of write, in the order in which they stop. A replica stops later than a writer, so that
/// it takes what a writer with the same disk has accepted.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    /// Data that no client waits for: moved rows, and the log for members that are behind.
    Background,
    Value,
    ReplicatedValue,
    /// An entry without a value. It frees space, or lets the shard elect a writer.
    Delete,
    ReplicatedDelete,
}

/// The space of the disk at one moment, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    /// Free space once the log has the writes that were accepted.
    free: u64,
    /// Space that the engine may need for those writes at its next checkpoints.
    owed: u64,
    /// Space that the engine needs temporarily in order to free space, by rewriting its files.
    rewrite: u64,
    reserve: u64,
}

impl Space {
    /// A disk that does not report its space.
    pub(super) const UNLIMITED: Self = Self { free: u64::MAX, owed: 0, rewrite: 0, reserve: 0 };

    /// The space after entries of this size.
    pub(super) fn after(self, bytes: u64) -> Self {
        Self {
            free: self.free.saturating_sub(bytes),
            owed: self.owed + ENGINE_FACTOR * bytes,
            ..self
        }
    }

    /// The space that a kind of write must leave free.
    pub(super) fn kept_by(self, purpose: Purpose) -> Reserve {
        Reserve(match purpose {
            Purpose::Background => self.owed + self.rewrite + 2 * self.reserve,
            Purpose::Value => self.owed + self.rewrite + self.reserve,
            // The engines of equal data differ in size. A replica that refuses a value would not
            // get the deletes behind it either.
            Purpose::ReplicatedValue => self.owed + (self.rewrite + self.reserve) / 2,
            Purpose::Delete => self.reserve / 4,
            Purpose::ReplicatedDelete => self.reserve / 8,
        })
    }

    /// The space that is left for a kind of write.
    pub(super) fn room(self, purpose: Purpose) -> u64 {
        self.free.saturating_sub(self.kept_by(purpose).0)
    }

    pub(super) fn allows(self, purpose: Purpose) -> bool {
        self.room(purpose) > 0
    }

    /// Whether the next part of a move fits, whatever its size, and leaves room for clients.
    pub(super) fn allows_moves(self) -> bool {
        self.allows(Purpose::Background) && self.after(ROWS_BYTES_MAX as u64).allows(Purpose::Value)
    }

    /// The space that a checkpoint of this many bytes leaves, if it fits. The engine stores a
    /// tombstone twice.
    pub(super) fn after_checkpoint(self, bytes: u64) -> Option<u64> {
        self.room(Purpose::ReplicatedDelete).checked_sub(2 * bytes).filter(|room| *room > 0)
    }

    /// Whether the disk is nearly full even without what is set aside for the next checkpoint.
    pub(super) fn stays_low(self) -> bool {
        !Self { owed: 0, ..self }.allows_moves()
    }

    /// Whether half of the reserve is gone, or may be after the next checkpoint.
    pub(super) fn is_critical(self) -> bool {
        !self.allows(Purpose::ReplicatedValue)
    }

    /// The space that the engine leaves free while it rewrites its files.
    pub(super) fn kept_by_reclaim(self) -> Reserve {
        Reserve(self.reserve * 3 / 8)
    }

    /// Maximum size of the log for members that are behind. A full writer keeps some: a replica
    /// that missed deletes would need a snapshot, for which neither has the space.
    pub(super) fn retained_log_max(self, is_writer: bool) -> u64 {
        if self.allows_moves() {
            u64::MAX
        } else if is_writer && self.free > self.reserve / 2 {
            self.reserve
        } else {
            0
        }
    }

    /// Whether a checkpoint would release enough of the space that is set aside for it.
    pub(super) fn is_worth_a_checkpoint(self) -> bool {
        self.owed >= self.reserve / 4
    }
}

/// What a member knows about the lack of space in its shard.
#[derive(Default)]
pub(super) struct Shortages {
    /// Time of the last `LowSpace` of each replica.
    of_replicas: BTreeMap<NodeId, Instant>,
    /// Time of this member's last `LowSpace`.
    told_at: Option<Instant>,
    /// Whether this member had no space for the last entries or snapshot of its writer.
    pub(super) falls_behind: bool,
}

impl Driver {
    /// Measures the free space, less what the accepted writes will take, and remembers it.
    pub(super) fn check_space(&mut self) -> Space {
        self.space = self.jobs.file_system.disk_space().map_or(Space::UNLIMITED, |disk| {
            let held = self.backlog.bytes();
            let applied = self.store.applied().version.offset;
            let unapplied = self.log.recent_bytes_after(applied);
            let entries = self.replica.log().end().offset.0.saturating_sub(applied.0);
            let coming_rows = entries + self.backlog.len() as u64;
            let rewrite = self.store.engine().rewrite_bytes(self.engine_bytes);

            let space = Space {
                free: disk.free.saturating_sub(self.config.wal.preallocate_bytes),
                owed: self.store.checkpoint_growth(self.engine_bytes, coming_rows),
                rewrite: rewrite.saturating_sub(self.reclaims.taken_bytes(disk.free)),
                reserve: self.config.store.reserve(Some(disk)).0,
            };
            space.after(held as u64 + unapplied)
        });
        self.space
    }

    /// Whether new entries must wait for the running job. Deletes may use the reserve, so their
    /// next checkpoint has to stay small enough for it.
    pub(super) fn waits_for_job(&self) -> bool {
        // A writer stops at half of a replica's limits, since only it can tell clients to wait.
        let is_writer = self.replica.role_of().is_some();
        let times = if is_writer { 1 } else { 2 };
        let values = if is_writer { Purpose::Value } else { Purpose::ReplicatedValue };

        let has_backlog = self.space.owed > self.space.room(Purpose::Delete) / 4 * times;
        self.jobs.is_busy && has_backlog && !self.space.allows(values)
    }

    /// Whether a client's write must wait for a job that runs, or is about to.
    pub(super) fn waits_for_space(&self, write: &Operation) -> bool {
        if self.waits_for_job() {
            return true;
        }
        if has_values(write) || self.space.allows(Purpose::Value) {
            return false;
        }

        // A job may use the reserve, and returns it at its end. A client that got `DiskFull` for a
        // delete would give up.
        if self.jobs.is_busy {
            return !self.space_after(write).allows(Purpose::Delete);
        }

        // Many deletes can arrive before their checkpoint begins.
        self.space.is_worth_a_checkpoint()
            && self.space.owed > self.space.room(Purpose::Delete) / 4
            && self.space.after_checkpoint(self.store.unwritten_bytes()).is_some()
    }

    /// Sets space aside for a client's write. Returns whether the last check found enough.
    pub(super) fn claim_space(&mut self, write: &Operation) -> bool {
        let after = self.space_after(write);
        let fits = after.allows(if has_values(write) { Purpose::Value } else { Purpose::Delete });
        if fits {
            self.space = after;
        }
        fits
    }

    /// The space after a client's write. Most of what a delete takes is what the engine copies.
    fn space_after(&self, write: &Operation) -> Space {
        let bytes = operation_bytes(write) as u64;
        let mut after = self.space.after(bytes);
        if let Operation::Delete { key } = write {
            let batch = BatchSize { pairs: 1, key_bytes: key.len() as u64, bytes };
            after.owed += self.store.engine().copied_bytes(self.engine_bytes, batch);
        }
        after
    }

    /// Whether a message carries data that the disk has no space for. The writer sends it again.
    pub(super) fn has_no_space_for(&mut self, from: NodeId, message: &PeerMessage) -> bool {
        let PeerMessage::Protocol(Message { epoch, body: Body::Prepare { prev, entries, .. } }) =
            message
        else {
            return false;
        };
        if *epoch < self.replica.promised() || !self.replica.accepts_from(from) {
            return false; // The replica appends none of it.
        }

        // Only entries that the replica would append need space.
        let log = self.replica.log();
        let follows_log = log.holds(*prev);
        let mut new = entries
            .iter()
            .filter(|entry| follows_log && !log.holds(entry.version))
            .map(|entry| &entry.operation);
        let bytes: usize = new.clone().map(operation_bytes).sum();
        let purpose =
            if new.any(has_values) { Purpose::ReplicatedValue } else { Purpose::ReplicatedDelete };

        let after = self.check_space().after(bytes as u64);
        if !after.allows_moves() {
            self.send_low_space(from, *epoch);
        }
        if bytes == 0 {
            return false;
        }

        self.shortages.falls_behind = !after.allows(purpose);
        self.shortages.falls_behind || self.waits_for_job()
    }

    /// Whether this member is a replica that has no space for what its writer sends.
    pub(super) fn falls_behind(&self) -> bool {
        self.shortages.falls_behind
            && self.replica.role_of().is_none()
            && self.replica.observed().is_some_and(|seen| seen.record.has_member(self.config.id))
    }

    /// Tells the writer that this member is low on space, about once for each heartbeat.
    pub(super) fn send_low_space(&mut self, writer: NodeId, epoch: Epoch) {
        let interval = self.config.timing.heartbeat_interval / 2;
        if self.shortages.told_at.is_none_or(|at| at.elapsed() >= interval) {
            self.shortages.told_at = Some(Instant::now());
            self.transport.send(writer, PeerMessage::LowSpace { epoch });
        }
    }

    pub(super) fn on_low_space(&mut self, from: NodeId) {
        self.shortages.of_replicas.insert(from, Instant::now());
    }

    /// Whether a replica has recently said that it is low on space.
    pub(super) fn is_low_on_space(&self, replica: NodeId) -> bool {
        let told_at = self.shortages.of_replicas.get(&replica);
        told_at.is_some_and(|at| at.elapsed() < self.config.timing.quorum_timeout)
    }

    /// Whether every member has space for the next part of a move, as far as this writer knows.
    pub(super) fn has_space_for_moves(&mut self) -> bool {
        self.check_space().allows_moves()
            && !self.replica.followers_known().any(|(replica, ..)| self.is_low_on_space(replica))
    }

    /// Whether this writer cannot even delete, while the other voters could serve without it.
    pub(super) fn should_leave_for_space(&self) -> bool {
        let Some(seen) = self.replica.observed() else { return false };
        let is_fit =
            |voter: &&NodeId| self.is_responsive(**voter) && !self.is_low_on_space(**voter);
        let needed = seen.record.write_quorum.max(seen.record.election_quorum);

        !self.space.allows(Purpose::Delete)
            && seen.record.voters.iter().filter(is_fit).count() >= needed
    }
}

fn has_values(operation: &Operation) -> bool {
    match operation {
        Operation::Set { .. } => true,
        Operation::Slots(entry) => !entry.rows.is_empty(),
        Operation::Delete { .. } | Operation::EpochStart => false,
    }
}
