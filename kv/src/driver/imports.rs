//! The target's side of a migration: the writer requests the data of the slots and replicates it
//! through its own log (R25).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_core::migration::{Migration, MigrationId, SlotChange, SlotState};
use kv_core::{Epoch, Input, NodeId, Offset, SlotRange};
use rand::RngExt as _;
use tokio::time::Instant;

use super::Driver;
use super::transfer::Transfer;
use crate::error::NodeError;
use crate::message::{Copied, CopyPosition, CopyReply, CopyRequest, PeerMessage};
use crate::status::{ImportProgress, ShardView};
use crate::store::{decode_copied, slot_of_row};

/// Longest pause for clients, as a multiple of a part's time. A part costs more than that time,
/// since checkpoints write it later.
const PAUSE_FACTOR_MAX: u32 = 8;
/// Interval of the requests while the source has nothing new.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The migrations that bring slots to this writer's shard.
#[derive(Default)]
pub(super) struct Imports {
    running: BTreeMap<MigrationId, Import>,
}

/// A migration that brings slots. This state is volatile: a new writer continues from its log, or
/// starts over.
struct Import {
    begun: Instant,
    /// The last row of the snapshot that the log has. `None` if the snapshot has to start over.
    last_row: Option<Bytes>,
    /// The position in the request that has no reply yet.
    requested: Option<CopyPosition>,
    /// Whether the target had everything that was committed at the source.
    is_caught_up: bool,
    /// Whether the source's log no longer has the entries after the snapshot.
    must_start_over: bool,
    transfer: Transfer,
    /// The time at which the last rows were requested. Present until the pause for clients that
    /// follows those rows has been computed.
    rows_requested_at: Option<Instant>,
    /// The requests per second of the source's clients.
    source_rate: u32,
    /// The last appended entry. The next request waits until it is committed.
    appended: Offset,
    /// Number of requests without a reply.
    unanswered: usize,
    /// Whether the import waits for disk space. Its progress is not reported then.
    lacks_space: bool,
    /// Size of the rows that were appended so far.
    bytes: u64,
}

impl Import {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            begun: now,
            last_row: None,
            requested: None,
            is_caught_up: false,
            must_start_over: false,
            transfer: Transfer::new(),
            rows_requested_at: None,
            source_rate: 0,
            appended: Offset::ZERO,
            unanswered: 0,
            lacks_space: false,
            bytes: 0,
        }
    }

    /// The data that the log needs next.
    fn next(&self, state: SlotState) -> CopyPosition {
        let rows_after = |after: &Bytes| CopyPosition::Rows { after: after.clone() };
        match state {
            SlotState::Importing { is_complete: true, copied, .. } if !self.must_start_over => {
                CopyPosition::Entries { after: copied }
            }
            SlotState::Importing { is_complete: false, .. } => {
                rows_after(self.last_row.as_ref().unwrap_or(&Bytes::new()))
            }
            _ => rows_after(&Bytes::new()),
        }
    }

    /// The member of the source that gets the next request.
    fn member_to_ask(&self, source: Option<&ShardView>) -> Option<NodeId> {
        let members: Vec<NodeId> = source
            .into_iter()
            .flat_map(|source| source.writer.into_iter().chain(source.voters.iter().copied()))
            .collect();

        // Any member has the data, so each unanswered request moves on to the next one. But only
        // the writer, which comes first, can freeze the slots.
        let index = if self.is_caught_up { 0 } else { self.unanswered % members.len().max(1) };
        members.get(index).copied()
    }
}

impl Imports {
    /// Forgets all progress. After a truncation, the log may lack parts of a snapshot.
    pub(super) fn forget(&mut self) {
        self.running.clear();
    }

    pub(super) fn transfers(&mut self) -> impl Iterator<Item = &mut Transfer> {
        self.running.values_mut().map(|import| &mut import.transfer)
    }

    /// Time of the next request.
    pub(super) fn next_at(&self, committed: Offset) -> Option<Instant> {
        self.running
            .values()
            .filter(|import| import.appended <= committed)
            .map(|import| import.transfer.next_at)
            .min()
    }
}

impl Driver {
    /// Requests the data that the writer's log needs next.
    pub(super) fn request_copies(&mut self) {
        let Some(epoch) = self.replica.role_of() else {
            return self.imports.forget();
        };
        let wanted: Vec<(Migration, SlotState)> = self
            .replica
            .imports()
            .into_iter()
            .map(|(migration, state)| (migration.clone(), state))
            .collect();
        if wanted.is_empty() {
            return self.imports.forget();
        }

        let has_space = self.has_space_for_moves();
        let is_stalled = self.is_shard_stalled();
        let own_rate = self.client_rate();
        let running = &mut self.imports.running;
        running.retain(|id, _| wanted.iter().any(|(migration, _)| migration.id == *id));

        let now = Instant::now();
        let committed = self.replica.committed();
        for (migration, state) in wanted {
            let import = running.entry(migration.id).or_insert_with(Import::new);
            if committed < import.appended {
                continue;
            }

            if let Some(at) = import.rows_requested_at.take() {
                let client_rate = own_rate.saturating_add(import.source_rate);
                import.transfer.yield_to_clients(now - at, client_rate, PAUSE_FACTOR_MAX);
            }
            if now < import.transfer.next_at {
                continue;
            }

            if let Some((to, ping)) = import.transfer.ping(epoch) {
                self.transport.send(to, ping);
                continue;
            }

            import.transfer.next_at = now + self.config.timing.heartbeat_interval;
            import.lacks_space = !has_space;
            if !has_space {
                // Without requests, the source neither freezes the slots nor keeps its log for
                // them.
                import.is_caught_up = false;
                continue;
            }
            // The last entries are few, and frozen slots may be waiting for them.
            if is_stalled && !import.is_caught_up {
                continue;
            }

            import.unanswered += usize::from(import.requested.is_some());
            let from = import.next(state);
            import.requested = Some(from.clone());

            let cluster = self.cluster.borrow();
            if let Some(to) = import.member_to_ask(cluster.shards.get(&migration.source)) {
                let bytes_max = import.transfer.request(to, self.rng.random());
                let request =
                    CopyRequest { migration, from, is_caught_up: import.is_caught_up, bytes_max };
                let request = PeerMessage::CopyRequest { epoch, request };
                self.transport.send(to, request);
            }
        }
    }

    /// Appends the data, if the log needs it next.
    pub(super) fn on_copy_reply(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        reply: CopyReply,
    ) -> Result<(), NodeError> {
        let id = reply.migration;
        if !self.can_be_from_source(from, &reply) {
            return Ok(());
        }
        if !self.has_space_for_moves() {
            return Ok(()); // It is requested again when there is space.
        }

        // Only the reply to the pending request counts, and only once.
        let Some(import) = self.imports.running.get_mut(&id) else {
            return Ok(());
        };
        if self.replica.role_of() != Some(epoch) || import.requested.as_ref() != Some(&reply.from) {
            return Ok(());
        }
        import.requested = None;

        if let CopyPosition::Entries { .. } = reply.from {
            // Only the writer, which is asked first, can slow its clients down.
            import.unanswered = 0;
        }
        import.source_rate = reply.client_rate;

        let bytes = match (&reply.from, &reply.copied) {
            // The source has read a full part of its log, whatever it has left out.
            (CopyPosition::Entries { .. }, Some(copied)) if !copied.is_caught_up => {
                import.transfer.part_bytes()
            }
            (_, copied) => copied.as_ref().map_or(0, |copied| copied.entry.rows.len()),
        };
        let took = import.transfer.on_part(bytes.min(self.config.store.part_bytes));
        let requested_at = Instant::now() - took;

        let Some(copied) = reply.copied else {
            import.must_start_over = true;
            import.last_row = None;
            return Ok(());
        };
        import.is_caught_up = copied.is_caught_up;

        // Clients that outpace the move get no pause, or it would never end (R47).
        let pause_from = (!reply.is_outpaced).then_some(requested_at);
        self.append_copied(id, copied, pause_from)
    }

    /// Passes copied data to the replica, and schedules the next request. `pause_from` is the time
    /// of the request, if a pause for clients should follow.
    fn append_copied(
        &mut self,
        id: MigrationId,
        copied: Copied,
        pause_from: Option<Instant>,
    ) -> Result<(), NodeError> {
        let bytes = copied.entry.rows.len() as u64;
        let change = copied.entry.change;

        let end_before = self.replica.log().end();
        self.step(Input::Copied(copied.entry))?;
        let end = self.replica.log().end();

        let Some(import) = self.imports.running.get_mut(&id) else {
            return Ok(());
        };
        if end == end_before {
            import.transfer.next_at += POLL_INTERVAL;
            return Ok(());
        }

        import.appended = end.offset;
        import.bytes += bytes;
        let rate = self.config.migration_bytes_per_second.max(1);
        import.transfer.next_at += Duration::from_micros(bytes.saturating_mul(1_000_000) / rate);

        if let SlotChange::Begin { .. } | SlotChange::Part { .. } = change {
            import.must_start_over = false;
            import.last_row = Some(copied.last);
            // Only the rows yield to clients. The entries have to catch up with them.
            import.rows_requested_at = pause_from;
        }
        Ok(())
    }

    fn can_be_from_source(&self, from: NodeId, reply: &CopyReply) -> bool {
        let cluster = self.cluster.borrow();
        self.migration(reply.migration)
            .and_then(|migration| cluster.shards.get(&migration.source))
            .is_some_and(|source| can_have_sent(source, from, reply))
    }

    fn migration(&self, id: MigrationId) -> Option<&Migration> {
        let record = &self.replica.observed()?.record;
        record.migrations.iter().find(|migration| migration.id == id)
    }

    /// Progress of the migrations that bring slots.
    pub(super) fn import_progress(&self) -> Vec<ImportProgress> {
        let progress = |(id, import): (&MigrationId, &Import)| {
            // Rows are copied in the order of their slots, so all slots below the last row are
            // done.
            let reached = import.last_row.as_ref().map_or(0, |row| slot_of_row(row));
            let slots =
                self.migration(*id).map(|migration| migration.slots.clone()).unwrap_or_default();
            let below = SlotRange::new(0, reached);
            let left = SlotRange::without(&slots, &below.into_iter().collect::<Vec<_>>());

            ImportProgress {
                migration: *id,
                slots_copied: SlotRange::count(&slots) - SlotRange::count(&left),
                bytes: import.bytes,
                elapsed_ms: import.begun.elapsed().as_millis() as u64,
            }
        };

        self.imports
            .running
            .iter()
            .filter(|(_, import)| !import.lacks_space)
            .map(progress)
            .collect()
    }
}

/// Whether the sender of a reply is a voter of the migration's source, and the reply names no epoch
/// that the source has not reached. A reply that is only ahead of this node's map is requested
/// again.
fn can_have_sent(source: &ShardView, from: NodeId, reply: &CopyReply) -> bool {
    let is_possible = |Copied { entry, .. }: &Copied| {
        let rows = decode_copied(entry.rows.clone()).unwrap_or_default();
        let mut epochs: Vec<Epoch> = rows.iter().map(|(_, row)| row.version.epoch).collect();
        if let SlotChange::Finish { frozen_in } = entry.change {
            epochs.push(frozen_in);
        }
        entry.migration == reply.migration && epochs.iter().all(|epoch| *epoch <= source.epoch)
    };

    source.voters.contains(&from) && reply.copied.as_ref().is_none_or(is_possible)
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use kv_core::ShardId;
    use kv_core::migration::SlotEntry;

    use super::*;
    use crate::server::mock::one_shard;

    #[test]
    fn reply_of_another_node_or_of_a_future_epoch_is_refused() {
        let source = &one_shard(&["a", "b"], Some(1), 7).shards[&ShardId(0)];
        let reply = |frozen_in| {
            let migration = MigrationId(1);
            let change = SlotChange::Finish { frozen_in };
            let entry = SlotEntry { migration, slots: Vec::new(), change, rows: Bytes::new() };
            let copied = Some(Copied { entry, last: Bytes::new(), is_caught_up: true });
            CopyReply {
                migration,
                from: CopyPosition::Entries { after: Offset(1) },
                copied,
                client_rate: 0,
                is_outpaced: false,
            }
        };

        assert!(can_have_sent(source, NodeId(2), &reply(Epoch(7))));
        assert!(!can_have_sent(source, NodeId(3), &reply(Epoch(7))));
        assert!(!can_have_sent(source, NodeId(2), &reply(Epoch(8))));
    }
}
