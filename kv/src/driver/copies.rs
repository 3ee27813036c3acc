//! The source's side of a migration: any member reads committed data for the target's writer (R25).
//!
//! ```text
//!   target's writer                                           member of the source
//!     ├──── CopyRequest: the rows after a key ─────────────────►│
//!     │◄─── CopyReply: a part of the snapshot ──────────────────┤  ... until all rows are in the target's log
//!     ├──── CopyRequest: the entries after an offset ──────────►│
//!     │◄─── CopyReply: the writes among them ───────────────────┤  ... up to the `Freeze`
//! ```
//!
//! A snapshot needs no copy of the engine: its parts are read one after the other, and the entries
//! since the first part repair what has changed meanwhile.
//!
//! Clients may write faster than the target copies, and the move would never end (R47). So the rows
//! stop yielding to clients that outpace them. And while the entries are being copied, the log may
//! grow by only half of what was copied, as in the live migration of virtual machines.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_core::migration::{Migration, MigrationId, SlotChange, SlotEntry, SlotState};
use kv_core::{Entry, Epoch, Input, NodeId, Offset, Operation};
use tokio::time::Instant;

use super::Driver;
use super::outbox::bytes_of;
use crate::error::NodeError;
use crate::message::{Copied, CopyPosition, CopyReply, CopyRequest, PeerMessage};
use crate::store::copied_entries;

/// The copying of rows stops pausing for clients once the log has grown by this many times their
/// size.
const OUTPACED_FACTOR: u64 = 3;
/// Bytes that clients may write between the last part of a move and its `Freeze`. The target copies
/// them while the slots are frozen.
const CREDIT_AT_END: i64 = 16 * 1024;
/// Time after a part for which clients wait for the target, plus twice the time of the part before.
/// After that they continue, because the target may have failed.
const CREDIT_LASTS: Duration = Duration::from_millis(500);
const CREDIT_LASTS_MAX: Duration = Duration::from_secs(5);
/// Size from which a value is worth a look-up, to find out whether it was overwritten.
const LARGE_VALUE_BYTES: usize = 1024;

/// The migrations that copy data of this member.
#[derive(Default)]
pub(super) struct Copies {
    known: BTreeMap<MigrationId, Export>,
    /// Present while a target copies entries.
    credit: Option<Credit>,
    /// The migrations for which rows are being read, with the nodes that will get them.
    pub(super) reading: BTreeMap<MigrationId, NodeId>,
}

/// The progress of one target.
struct Export {
    /// The last entry that it has.
    copied: Offset,
    /// Size of the rows that it was sent, in bytes.
    row_bytes: u64,
    asked_at: Instant,
}

/// The bytes by which the log may grow.
struct Credit {
    bytes: i64,
    granted_at: Instant,
    lasts: Duration,
}

impl Credit {
    fn applies(&self) -> bool {
        self.granted_at.elapsed() < self.lasts
    }
}

impl Copies {
    /// Whether writes have to wait, so that a target can catch up.
    pub(super) fn are_outpaced(&self) -> bool {
        self.credit.as_ref().is_some_and(|credit| credit.bytes < 0 && credit.applies())
    }

    pub(super) fn on_appended(&mut self, bytes: usize) {
        if let Some(credit) = self.credit.as_mut().filter(|credit| credit.applies()) {
            credit.bytes -= bytes as i64;
        }
    }

    /// Lets the log grow further, after a target has received `copied` more bytes of it.
    fn grant(&mut self, copied: usize, is_caught_up: bool) {
        let mut credit =
            Credit { bytes: CREDIT_AT_END, granted_at: Instant::now(), lasts: CREDIT_LASTS };
        if let Some(last) = self.credit.take().filter(|_| !is_caught_up) {
            credit.bytes = last.bytes + copied as i64 / 2;
            credit.lasts = (CREDIT_LASTS + 2 * last.granted_at.elapsed()).min(CREDIT_LASTS_MAX);
        }
        self.credit = Some(credit);
    }

    /// The last entry that every active target has. The log after it is kept for them. A target is
    /// active if it has sent a request within `timeout`.
    pub(super) fn needed_from(&mut self, timeout: Duration) -> Option<Offset> {
        self.known.retain(|_, export| export.asked_at.elapsed() < timeout);
        self.known.values().map(|export| export.copied).min()
    }

    /// Notes a target's request, and the last entry that the target has, if the request shows it.
    fn note(&mut self, migration: MigrationId, copied: Option<Offset>) -> &mut Export {
        let asked_at = Instant::now();
        let new = Export { copied: Offset::ZERO, row_bytes: 0, asked_at };
        let export = self.known.entry(migration).or_insert(new);

        export.asked_at = asked_at;
        export.copied = copied.unwrap_or(export.copied);
        export
    }
}

impl Driver {
    /// Replies to a request for data, if this member may give it.
    pub(super) fn on_copy_request(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        request: CopyRequest,
    ) -> Result<(), NodeError> {
        let migration = &request.migration;
        if !self.is_voter_of_target(from, migration) || !self.gives_copies(migration) {
            return Ok(());
        }

        if request.is_caught_up {
            self.step(Input::FreezeRequested(migration.id))?;
        }

        let part_bytes = self.config.store.part_bytes.min(request.bytes_max);
        match request.from {
            CopyPosition::Rows { .. } => self.copy_rows(from, epoch, request, part_bytes),
            CopyPosition::Entries { after } => {
                let copied = self.copy_entries(migration, after, part_bytes)?;
                self.send_copy(from, epoch, request, copied);
                Ok(())
            }
        }
    }

    fn send_copy(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        request: CopyRequest,
        copied: Option<Copied>,
    ) {
        let migration = &request.migration;
        let export = &self.copies.known[&migration.id];
        let is_outpaced =
            self.log.bytes_from(export.copied.next()) > OUTPACED_FACTOR * export.row_bytes;
        let reply = CopyReply {
            is_outpaced,
            migration: migration.id,
            from: request.from,
            copied,
            client_rate: self.client_rate(),
        };

        self.transport.send(to, PeerMessage::CopyReply { epoch, reply });
    }

    /// Whether a node is a voter of a migration's target, as far as this node knows.
    fn is_voter_of_target(&self, node: NodeId, migration: &Migration) -> bool {
        let cluster = self.cluster.borrow();
        let target = cluster.shards.get(&migration.target);
        target.is_some_and(|target| target.voters.contains(&node))
    }

    /// The state of a migration's slots in the committed log. `None` if they differ, or if this
    /// shard is not the source.
    fn committed_state(&self, migration: &Migration) -> Option<SlotState> {
        let record = &self.replica.observed()?.record;
        let slots = self.replica.committed_slots();
        let state = slots.common_state(&migration.slots, record)?;
        (record.shard == migration.source).then_some(state)
    }

    fn gives_copies(&self, migration: &Migration) -> bool {
        let state = self.committed_state(migration);
        state.is_some_and(|state| state.gives_copies(migration.id, migration.since))
    }

    /// Reads the part of the snapshot that a target asks for, and sends it.
    fn copy_rows(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        request: CopyRequest,
        part_bytes: usize,
    ) -> Result<(), NodeError> {
        let CopyPosition::Rows { after } = request.from.clone() else { return Ok(()) };
        let id = request.migration.id;
        if self.copies.reading.contains_key(&id) || !self.reads.has_room_for_range() {
            return Ok(()); // The target asks again.
        }
        self.copies.reading.insert(id, to);

        // The target needs all entries since the first part, so the log is kept from there.
        let is_first = after.is_empty();
        let at = self.store.applied().version.offset;
        self.copies.note(id, is_first.then_some(at));

        let Migration { slots, source, .. } = request.migration.clone();
        self.read_range(
            move |view| view.copy(&slots, &after, source, part_bytes),
            move |driver, part| {
                driver.copies.reading.remove(&id);
                let Some(part) = part else { return driver.on_copy_request(to, epoch, request) };
                driver.copies.note(id, None).row_bytes += part.rows.len() as u64;

                let change = if is_first {
                    SlotChange::Begin { at }
                } else {
                    SlotChange::Part { at, is_last: part.is_last }
                };
                let entry = entry_of(&request.migration, change, part.rows);
                let copied = Copied { entry, last: part.last, is_caught_up: false };
                driver.send_copy(to, epoch, request, Some(copied));
                Ok(())
            },
        )
    }

    /// The writes after an entry, up to the `Freeze`. `None` if the log no longer has them.
    fn copy_entries(
        &mut self,
        migration: &Migration,
        after: Offset,
        part_bytes: usize,
    ) -> Result<Option<Copied>, NodeError> {
        self.copies.note(migration.id, Some(after));

        let committed = self.store.applied().version.offset;
        if after.next() < self.log.first() {
            return Ok(None);
        }

        let mut entries = if after < committed {
            self.log.read(after.next(), committed, part_bytes)?
        } else {
            Vec::new()
        };
        let upto = entries.last().map_or(after, |entry| entry.version.offset);
        let is_caught_up = upto >= committed;
        self.copies.grant(bytes_of(&entries), is_caught_up);

        // The writes before the `Freeze` are the last ones that move (R26).
        let is_freeze = |operation: &Operation| match operation {
            Operation::Slots(entry) => {
                entry.migration == migration.id && entry.change == SlotChange::Freeze
            }
            _ => false,
        };
        let freeze = entries.iter().position(|entry| is_freeze(&entry.operation));
        let change = match (freeze, self.committed_state(migration)) {
            (Some(index), _) => {
                let frozen_in = entries[index].version.epoch;
                entries.truncate(index);
                SlotChange::Finish { frozen_in }
            }
            // The snapshot was read after the `Freeze`.
            (None, Some(SlotState::Frozen { frozen_in, .. })) if is_caught_up => {
                SlotChange::Finish { frozen_in }
            }
            _ => SlotChange::Copy { upto },
        };

        if let SlotChange::Finish { .. } = change {
            self.copies.credit = None;
        }

        let entries = self.without_overwritten(entries);
        let rows = copied_entries(&entries, &migration.slots, migration.source);
        Ok(Some(Copied {
            entry: entry_of(migration, change, rows),
            last: Bytes::new(),
            is_caught_up,
        }))
    }

    /// Removes the large values that a later committed entry replaces. The target gets that entry,
    /// too, before it serves the key (R20). Only the memtables are asked, which saves the disk.
    fn without_overwritten(&self, mut entries: Vec<Entry>) -> Vec<Entry> {
        entries.retain(|entry| match &entry.operation {
            Operation::Set { key, value } if value.len() >= LARGE_VALUE_BYTES => {
                let recent = self.store.look_up(key).flatten();
                recent.is_none_or(|recent| recent.version <= entry.version)
            }
            _ => true,
        });
        entries
    }
}

fn entry_of(migration: &Migration, change: SlotChange, rows: Bytes) -> SlotEntry {
    SlotEntry { migration: migration.id, slots: migration.slots.clone(), change, rows }
}
