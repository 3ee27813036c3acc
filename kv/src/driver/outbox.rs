//! Flow control toward each follower (R45).
//!
//! The replica decides which entries a follower gets, and knows nothing of their size. The driver
//! sends them as fast as the follower acknowledges them. To the protocol, that is a slow link.
//!
//! ```text
//!   log:  ───────────┬─────────────────┬──────────────────────┬──────
//!      acknowledged  │    in flight    │  waits in the outbox │
//!                 matched             sent                 wanted
//! ```
//!
//! No timeout sends entries again, since they may only be slow. A heartbeat travels behind them on
//! the same connection, and the follower rejects it if they were lost (R4).

use std::time::Duration;

use kv_core::limits::BATCH_ENTRIES_MAX;
use kv_core::{Body, Entry, Epoch, Message, NodeId, Offset, Version};
use tokio::time::Instant;

use super::Driver;
use crate::error::NodeError;
use crate::message::PeerMessage;
use crate::wal::operation_bytes;
use crate::window::Inflights;

/// Maximum number of `Prepare`s with entries in flight. The queue of a link has room for them.
const PREPARES_MAX: usize = 128;
/// Maximum number of `Prepare`s in flight right after a probe.
const PREPARES_AT_FIRST: usize = 4;

/// Maximum size of the entries in a probe, in bytes. Each heartbeat repeats it.
const PROBE_BYTES_MAX: usize = 1024;

/// The entries on their way to one follower.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The last entry that was passed to the transport.
    sent: Offset,
    /// The last entry that the replica wants to be sent.
    wanted: Offset,
    pub(super) inflights: Inflights,
    /// The number of `Prepare`s that may be in flight. It doubles with each acknowledgement after a
    /// probe, so that a link which keeps losing them does not get a whole window for each loss.
    prepares_max: usize,
    /// The last progress of the follower: its matching offset, in the epoch of the reply.
    progress: Version,
    /// Present while entries that were sent after that progress are unacknowledged. It outlasts
    /// [`Outbox::restart`], since the link still carries them.
    awaited: Option<ProgressWait>,
}

/// The wait for a follower's next progress.
#[derive(Clone, Copy, Debug)]
struct ProgressWait {
    since: Instant,
    /// Time that a slow link needs for the entries ahead of that progress.
    transmission: Duration,
}

impl Outbox {
    /// Continues after this entry. The entries in flight were lost, or no longer matter.
    pub(super) fn restart(&mut self, after: Offset) {
        self.sent = after;
        self.wanted = after;
        self.inflights.clear();
        self.prepares_max = PREPARES_AT_FIRST;
    }

    /// Returns whether a reply has shown progress. Each epoch begins at zero, and so does a repair.
    fn note_progress(&mut self, progress: Version) -> bool {
        let previous = std::mem::replace(&mut self.progress, progress);
        previous != progress && progress.offset > Offset::ZERO
    }

    /// Whether entries may still be on their way, with `grace` for the follower's sync.
    fn is_transmitting(&self, grace: Duration) -> bool {
        self.awaited.is_some_and(|awaited| awaited.since.elapsed() < awaited.transmission + grace)
    }

    fn may_send(&self) -> bool {
        self.sent < self.wanted
            && self.inflights.len() < self.prepares_max
            && self.inflights.bytes() < self.inflights.limit()
    }
}

impl Driver {
    /// Sends the entries after `prev` up to `last`, now or when the follower has room for them.
    /// Sends a heartbeat if there are none. If the log no longer has them, offers a snapshot.
    pub(super) fn perform_send_entries(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        prev: Version,
        last: Offset,
        is_probe: bool,
        committed: Offset,
    ) -> Result<(), NodeError> {
        if is_probe || prev.offset == last {
            self.check_liveness(to, epoch);
        }

        let outbox = self.outboxes.entry(to).or_default();
        if is_probe || prev.offset != outbox.wanted {
            outbox.restart(prev.offset);
        }

        if prev.offset == last {
            self.send_heartbeat(to, epoch, prev, committed);
        } else if prev.offset.next() < self.log.first() {
            if self.is_responsive(to) {
                self.offer_snapshot(to, epoch);
            } else {
                // A snapshot, and the log after it, would wait on the disk for a member that may
                // never return. A heartbeat shows when it is back.
                self.send_heartbeat(to, epoch, prev, committed);
            }
        } else if is_probe {
            let mut entries = self.log.read(prev.offset.next(), last, PROBE_BYTES_MAX)?;
            if bytes_of(&entries) > PROBE_BYTES_MAX {
                // A follower without disk space accepts an empty probe, and drops the entries. If
                // it rejected a second `Prepare`, that would repeat without a pause.
                outbox.prepares_max = 1;
                entries.clear();
            }

            let body = Body::Prepare { prev, entries, committed };
            self.transport.send(to, Message { epoch, body }.into());
        } else {
            outbox.wanted = last;
            self.flush_outbox(to, epoch, committed)?;
        }
        Ok(())
    }

    /// Sends an empty `Prepare` behind the entries in flight. `prev` is the last one that is
    /// wanted.
    fn send_heartbeat(&self, to: NodeId, epoch: Epoch, prev: Version, committed: Offset) {
        let outbox = &self.outboxes[&to];
        let prev = if outbox.sent < prev.offset { self.version_at(outbox.sent) } else { prev };
        let body = Body::Prepare { prev, entries: Vec::new(), committed };
        self.transport.send(to, Message { epoch, body }.into());
    }

    /// Pings a follower whose heartbeats wait behind entries. The ping overtakes them.
    fn check_liveness(&mut self, to: NodeId, epoch: Epoch) {
        let is_responsive = self.is_responsive(to);
        let Some(outbox) = self.outboxes.get_mut(&to) else { return };

        // The wait starts again when a silent follower returns.
        outbox.awaited.take_if(|_| !is_responsive);

        let interval = self.config.timing.heartbeat_interval;
        if outbox.is_transmitting(Duration::ZERO)
            && outbox.awaited.is_some_and(|awaited| awaited.since.elapsed() >= interval)
        {
            self.transport.send(to, PeerMessage::Ping { epoch, nonce: 0 });
        }
    }

    fn has_heard_from(&self, peer: NodeId, within: Duration) -> bool {
        self.heard_at.get(&peer).is_some_and(|at| at.elapsed() < within)
    }

    /// R45: whether the next commit waits for voters that are alive, and to which entries are on
    /// their way. After a rollback or an election, those entries would have to be sent again.
    pub(super) fn is_quorum_receiving(&self) -> bool {
        let timeout = self.config.timing.commit_timeout;
        let next = self.replica.committed().next().min(self.log.end().offset);

        let is_alive = |voter| self.has_heard_from(voter, timeout);
        let has_next = |voter| {
            self.replica
                .followers_known()
                .any(|(node, matched, _)| node == voter && matched >= next)
        };
        let is_receiving = |voter| {
            self.outboxes.get(&voter).is_some_and(|outbox| outbox.is_transmitting(timeout / 2))
                && !self.is_low_on_space(voter)
        };

        !self.has_quorum_of(|voter| is_alive(voter) && has_next(voter))
            && self
                .has_quorum_of(|voter| is_alive(voter) && (has_next(voter) || is_receiving(voter)))
    }

    /// Notes what a follower has acknowledged, and sends the entries for which that makes room.
    pub(super) fn on_acknowledged(&mut self, follower: NodeId) -> Result<(), NodeError> {
        let known = self.replica.followers_known().find(|(node, ..)| *node == follower);
        if let Some((_, matched, _)) = known
            && let Some(epoch) = self.replica.role_of()
            && let Some(outbox) = self.outboxes.get_mut(&follower)
            && outbox.note_progress(Version::new(epoch, matched))
        {
            outbox.awaited = None;
            if outbox.inflights.acknowledge(matched) {
                outbox.prepares_max = PREPARES_MAX.min(2 * outbox.prepares_max);
            }

            outbox.sent = matched.clamp(outbox.sent, outbox.wanted);
            self.flush_outbox(follower, epoch, self.replica.committed())?;
        }
        Ok(())
    }

    /// Sends waiting entries to a follower until its window is full.
    fn flush_outbox(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        committed: Offset,
    ) -> Result<(), NodeError> {
        while let Some(outbox) = self.outboxes.get_mut(&to).filter(|outbox| outbox.may_send()) {
            let after = outbox.sent;
            if after.next() < self.log.first() {
                // The follower rejects the next heartbeat, and is then offered a snapshot.
                outbox.restart(outbox.wanted);
                break;
            }

            let last = outbox.wanted.min(Offset(after.0 + BATCH_ENTRIES_MAX));
            let bytes_max = self.config.store.part_bytes.min(outbox.inflights.limit());
            let entries = self.log.read(after.next(), last, bytes_max)?;
            outbox.sent = entries.last().expect("the log has the wanted entries").version.offset;
            outbox.inflights.push(outbox.sent, entries.len(), bytes_of(&entries));

            let body = Body::Prepare { prev: self.version_at(after), entries, committed };
            self.transport.send(to, Message { epoch, body }.into());
        }

        if self.outboxes.get(&to).is_some_and(|outbox| !outbox.inflights.is_empty()) {
            let transmission = self.transmission_time();
            let outbox = self.outboxes.get_mut(&to).expect("it has entries in flight");
            let awaited = outbox
                .awaited
                .get_or_insert_with(|| ProgressWait { since: Instant::now(), transmission });
            awaited.transmission = awaited.transmission.max(transmission);
        }
        Ok(())
    }

    /// The last entry of the slowest follower that is catching up, among those for which the log
    /// is smaller than a snapshot. Without that log, it would need one snapshot after another.
    pub(super) fn catching_up_from(&self) -> Option<Offset> {
        let silence_max = 4 * self.config.timing.heartbeat_interval;
        let catches_up = |(follower, matched, _): &(NodeId, Offset, Offset)| {
            self.outboxes.get(follower).is_some_and(|outbox| !outbox.inflights.is_empty())
                && self.has_heard_from(*follower, silence_max)
                && !self.is_low_on_space(*follower)
                && matched.next() >= self.log.first()
        };

        let bytes_max = self.engine_bytes + crate::window::BYTES_MAX as u64;
        self.replica
            .followers_known()
            .filter(catches_up)
            .map(|(_, matched, _)| matched)
            .filter(|matched| self.log.bytes_from(matched.next()) <= bytes_max)
            .min()
    }

    fn version_at(&self, offset: Offset) -> Version {
        let epoch = self.log.epoch_at(offset).expect("a truncation empties the outboxes");
        Version::new(epoch, offset)
    }
}

/// The size of entries in bytes, as flow control counts it.
pub(super) fn bytes_of(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| operation_bytes(&entry.operation)).sum()
}
