//! Performs the effects of a replica (see `kv_core`'s list of the driver's duties).

use std::collections::BTreeMap;

use kv_core::limits::BATCH_BYTES_MAX;
use kv_core::{Effect, Entry, Event, Fencing, Offset, Operation, Version};
use tokio::time::Instant;

use super::Driver;
use super::outbox::bytes_of;
use crate::agent::Command;
use crate::error::NodeError;
use crate::store::{Applied, Batch};

impl Driver {
    /// Performs one effect. Durable ones are only queued here; the log task reports their sync.
    pub(super) fn perform(&mut self, effect: Effect) -> Result<(), NodeError> {
        // Each of these effects is later counted by a `Synced`.
        if let Effect::Append(_)
        | Effect::Truncate { .. }
        | Effect::Promise(_)
        | Effect::ResetLog(_) = effect
        {
            self.pace.on_issued();
        }

        match effect {
            // The log.
            Effect::Append(entries) => self.perform_append(entries),
            Effect::Truncate { after } => {
                self.forget_in_flight();
                self.imports.forget();
                self.pace.on_truncated();
                self.unsynced.push_back(Some(self.replica.log().end()));
                self.log.truncate(after);
            }
            Effect::Promise(epoch) => {
                self.unsynced.push_back(None);
                self.log.promise(epoch);
            }
            Effect::ResetLog(versions) => {
                self.unsynced.push_back(Some(versions.end()));
                self.log.restart(versions);
            }
            Effect::FinishRepair => self.log.finish_repair(),

            // The other members.
            Effect::Send { to, message } => self.transport.send(to, message.into()),
            Effect::SendEntries { to, epoch, prev, last, is_probe, committed } => {
                self.perform_send_entries(to, epoch, prev, last, is_probe, committed)?;
            }
            Effect::Fetch { from, epoch, at, bytes } => {
                self.perform_fetch(from, epoch, at, bytes)?;
            }

            // The store and the clients.
            Effect::Apply { upto } => {
                self.perform_apply(upto)?;
                self.phases.on_committed(upto);
                self.backlog.uncommitted.acknowledge(upto);
            }
            Effect::Rewind { after } => self.store.rewind(self.chains.back_to(after)),
            Effect::Read { request, level } => self.perform_read(request, level)?,
            Effect::Reply { request, outcome } => self.perform_reply(request, outcome),

            // Timers.
            Effect::SetTimer(timer) => self.perform_set_timer(timer),
            Effect::CancelTimer(timer) => {
                self.timers.remove(&timer);
            }

            // The coordination service.
            Effect::Lock => {
                if self.elections.begin(Instant::now(), self.config.timing.election_backoff) {
                    self.ask_agent(Command::Lock);
                }
            }
            Effect::Unlock => {
                self.elections.waiting = None;
                self.ask_agent(Command::Unlock);
            }
            Effect::ReadRecord => self.ask_agent(Command::Read),
            Effect::SetRecord { revision, record, ends } => {
                self.ask_agent(Command::Set { revision, record, ends })
            }

            Effect::Emit(event) => {
                if matches!(event, Event::Demoted(_)) {
                    self.forget_in_flight();
                }
                self.record(event);
            }
        }
        Ok(())
    }

    /// Queues entries for the log. A writer also starts to measure how long their commit takes.
    fn perform_append(&mut self, entries: Vec<Entry>) {
        self.unsynced.push_back(entries.last().map(|entry| entry.version));

        let is_writer = self.replica.role_of().is_some();
        if is_writer && let Some(last) = entries.last() {
            let has_writes = last.operation.key().is_some();
            let bytes = bytes_of(&entries);
            self.backlog.uncommitted.push(last.version.offset, entries.len(), bytes);
            self.copies.on_appended(bytes);
            self.pace.on_appended(last.version.offset, has_writes, self.transmission_time());
            if has_writes {
                self.phases.on_appended(last.version.offset);
            }
        }

        self.log.append(entries);
    }

    /// Forgets the entries in flight, after the log was truncated or the writer role has ended.
    fn forget_in_flight(&mut self) {
        self.phases.forget();
        self.outboxes.values_mut().for_each(|outbox| outbox.restart(Offset::ZERO));
        self.backlog.uncommitted.clear();
    }

    /// Applies the entries up to `upto` to the store, in batches of bounded size.
    fn perform_apply(&mut self, upto: Offset) -> Result<(), NodeError> {
        loop {
            let applied = self.store.applied();
            let first = applied.version.offset.next();
            if first > upto {
                return Ok(());
            }

            // A batch ends where a view is wanted.
            let last = self.wanted_view.as_ref().map_or(upto, |(at, _)| upto.min(first.max(*at)));
            let entries = self.log.read(first, last, BATCH_BYTES_MAX)?;
            assert!(!entries.is_empty(), "the log has every committed entry");

            let mut chain = applied.chain;
            for entry in &entries {
                chain = chain_after(chain, entry);
                self.chains.note(entry.version, chain);
                self.record(Event::Committed { version: entry.version, chain });
            }
            self.store.apply(&Batch { entries, chain })?;
            self.send_wanted_view()?;
        }
    }
}

/// Returns the chained CRC-32 of a log after one more entry. Two logs with the same chain at an
/// offset are equal up to it.
fn chain_after(chain: u32, entry: &Entry) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&chain.to_le_bytes());
    hasher.update(&entry.version.epoch.0.to_le_bytes());
    hasher.update(&entry.version.offset.0.to_le_bytes());

    match &entry.operation {
        Operation::EpochStart => hasher.update(b"e"),
        Operation::Set { key, value } => {
            hasher.update(b"s");
            // The length marks where the key ends and the value begins.
            hasher.update(&(key.len() as u64).to_le_bytes());
            hasher.update(key);
            hasher.update(value);
        }
        Operation::Delete { key } => {
            hasher.update(b"d");
            hasher.update(key);
        }
        Operation::Slots(change) => {
            hasher.update(b"m");
            hasher.update(&crate::wal::record::encode_change(change));
            hasher.update(&change.rows);
        }
    }
    hasher.finalize()
}

/// The chain at every applied offset, for rewinds. Only the unfenced protocol rewinds, so it is
/// kept only there.
#[derive(Debug)]
pub(super) struct Chains {
    kept: Option<BTreeMap<Offset, Applied>>,
}

impl Chains {
    pub(super) fn new(fencing: Fencing) -> Self {
        Self { kept: (fencing == Fencing::None).then(BTreeMap::new) }
    }

    fn note(&mut self, version: Version, chain: u32) {
        if let Some(kept) = &mut self.kept {
            kept.insert(version.offset, Applied { version, chain });
        }
    }

    /// Forgets the entries above `after`, and returns the position there.
    fn back_to(&mut self, after: Offset) -> Applied {
        let Some(kept) = &mut self.kept else {
            return Applied::default();
        };

        kept.split_off(&after.next());
        kept.get(&after).copied().unwrap_or_default()
    }
}
