//! Admission of writes by how long they would wait (R46).
//!
//! ```text
//!   client ──▶ backlog ──────────────▶ log: uncommitted ──▶ committed
//!                 │                     (one window)
//!                 └──▶ Busy
//! ```
//!
//! A write in the log can only succeed, be rolled back, or end as unknown, and a long queue there
//! looks like a failed quorum. A write in the backlog can still be refused at no cost. So the log
//! gets only what commits within a fraction of a second, and all other waiting happens here. This
//! removes the feedback from overload to timeouts to more work, which Bronson et al. describe in
//! "Metastable Failures in Distributed Systems" (HotOS 2021).
//!
//! Each connection gets an equal share of the bytes, so that large writes do not crowd out small
//! ones.
//!
//! The engine is the last stage that can be too slow. A member is *stalled* while its memtable is
//! full, and the backlog waits while the writer or its quorum is.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_core::{Body, Message, NodeId, Operation, Outcome, Refusal, RequestId};
use tokio::time::Instant;

use super::Driver;
use super::fair_queue::FairQueue;
use super::outbox::bytes_of;
use crate::admission::ClientAddress;
use crate::error::NodeError;
use crate::message::PeerMessage;
use crate::wal::operation_bytes;
use crate::window::{self, Inflights};

/// Longest wait in the backlog of a congested writer. Its queue is gone this soon after a burst.
const WAIT_MAX: Duration = Duration::from_millis(1500);

/// Wait from which the backlog counts as a standing queue, and no longer as a short burst. The
/// throughput has been measured by then.
const STANDING_AFTER: Duration = Duration::from_millis(250);

/// Time for which a writer counts as congested after a write has found no room.
const CONGESTED_FOR: Duration = Duration::from_secs(1);

/// Size of the backlog in bytes, beyond which it takes only the writes of light connections.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The longest time for which a request may wait for its turn.
pub(super) fn wait_max(arrived: Instant, deadline: Instant) -> Duration {
    WAIT_MAX.min(deadline.saturating_duration_since(arrived) / 2)
}

/// The writes that wait for the log, and the measurements that decide when they enter it.
#[derive(Default)]
pub(super) struct Backlog {
    /// Their cost is their size in bytes.
    writes: FairQueue<HeldWrite>,
    /// The entries that this writer has appended and not committed yet.
    pub(super) uncommitted: Inflights,
    /// The last time that a write had to wait for room.
    congested_at: Option<Instant>,
    /// The replicas that are stalled, with the last time that each said so.
    stalled: BTreeMap<NodeId, Instant>,
    /// Bytes of entries that this replica has accepted since it stalled.
    accepted_in_stall: usize,
}

struct HeldWrite {
    client: ClientAddress,
    operation: Operation,
    arrived: Instant,
    deadline: Instant,
}

impl HeldWrite {
    fn bytes(&self) -> usize {
        operation_bytes(&self.operation)
    }

    /// Half of its timeout. The rest is a margin for a commit that takes longer than expected.
    fn half_timeout(&self) -> Duration {
        self.deadline.saturating_duration_since(self.arrived) / 2
    }
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.writes.cost()
    }

    pub(super) fn contains(&self, request: RequestId) -> bool {
        self.writes.contains(request)
    }

    /// The write that is next.
    pub(super) fn first(&self) -> Option<RequestId> {
        self.writes.front().map(|(request, _)| request)
    }

    /// Whether clients have recently written more than the shard can commit.
    pub(super) fn is_congested(&self) -> bool {
        self.congested_at.is_some_and(|at| at.elapsed() < CONGESTED_FOR)
    }

    /// Whether a new write would wait for too long.
    fn is_too_long_for(&self, write: &HeldWrite) -> bool {
        let is_standing = |(_, first): (_, &HeldWrite)| first.arrived.elapsed() >= STANDING_AFTER;
        let ahead = || self.writes.cost_ahead(write.client, write.bytes());
        let is_slow = self.is_congested()
            && self.writes.front().is_some_and(is_standing)
            && self.uncommitted.time_for(ahead()) > wait_max(write.arrived, write.deadline);

        is_slow || (self.bytes() > BYTES_MAX && ahead() + write.bytes() > BYTES_MAX / 2)
    }

    /// Whether the first write of the backlog has waited for too long, or would not be committed by
    /// its deadline behind `ahead` bytes.
    fn is_too_late_for(&self, write: &HeldWrite, ahead: usize, now: Instant) -> bool {
        // The write shares a sync with the writes behind it that fit into the window.
        let with_batch = (ahead + self.bytes()).min(self.uncommitted.limit());
        let by_throughput = self.uncommitted.time_for(with_batch.max(ahead + write.bytes()));
        let commit_time = by_throughput.max(self.uncommitted.age());

        let waited = now.saturating_duration_since(write.arrived);
        waited > write.half_timeout().min(WAIT_MAX + commit_time)
            || now + commit_time * 3 / 2 > write.deadline
    }
}

impl Driver {
    /// Holds a write for a later batch, unless it would wait for too long or the disk has no space
    /// for it. Only the writer checks that: any other node just redirects the client.
    pub(super) fn hold(&mut self, request: RequestId, operation: Operation) {
        let waiting = &self.waiting[&request];
        let write = HeldWrite {
            client: waiting.client(),
            operation,
            arrived: waiting.arrived(),
            deadline: waiting.deadline,
        };

        let is_writer = self.replica.role_of().is_some();
        let must_wait =
            || self.backlog.is_too_long_for(&write) || self.waits_for_space(&write.operation);
        if is_writer && must_wait() {
            self.perform_reply(request, Outcome::Fail(Refusal::Busy));
        } else if !is_writer || self.claim_space(&write.operation) {
            self.backlog.writes.push(request, write.client, write.bytes(), write);
        } else {
            self.perform_reply(request, Outcome::Fail(Refusal::DiskFull));
        }
    }

    /// Proposes the held writes that fit into the window as one batch, unless the log is being
    /// synced. A node that is not the writer refuses them all at once.
    pub(super) fn put_held(&mut self) -> Result<(), NodeError> {
        // A batch whose conditions fail takes no room, and no sync would start the next one.
        while !self.backlog.writes.is_empty() {
            let batch = if self.replica.role_of().is_some() {
                self.take_admitted()
            } else {
                std::iter::from_fn(|| self.backlog.writes.pop()).collect()
            };
            if batch.is_empty() {
                break;
            }

            let writes =
                batch.into_iter().map(|(request, write)| (request, write.operation)).collect();
            self.propose(writes)?;
        }
        Ok(())
    }

    /// Whether the oldest uncommitted write has waited for longer than the commit timeout.
    pub(super) fn is_commit_late(&self) -> bool {
        self.backlog.uncommitted.age() > self.config.timing.commit_timeout
    }

    /// Removes the writes that may enter the log now, and refuses those for which it is too late.
    fn take_admitted(&mut self) -> Vec<(RequestId, HeldWrite)> {
        let now = Instant::now();
        // While a needed replica catches up, even a small write would not commit in time.
        let is_stalled = self.is_shard_stalled()
            || (self.is_commit_late() && self.is_quorum_receiving())
            || self.copies.are_outpaced();
        let is_congested = self.backlog.is_congested();

        let mut ahead = self.backlog.uncommitted.bytes();
        let mut batch = Vec::new();
        while let Some((request, write)) = self.backlog.writes.front() {
            if is_congested && self.backlog.is_too_late_for(write, ahead, now) {
                self.refuse_held(request);
                continue;
            }

            // The window is rounded to whole writes, and has room for at least one.
            let fits = ahead == 0 || ahead + write.bytes() / 2 <= self.backlog.uncommitted.limit();
            if is_stalled || !fits {
                self.backlog.congested_at = Some(now);
                break;
            }

            // Group commit: the writes wait for the running sync, and then form one batch.
            if !self.unsynced.is_empty() {
                break;
            }

            ahead += write.bytes();
            batch.extend(self.backlog.writes.pop());
        }
        batch
    }

    /// Refuses a held write. It was never proposed, so it has not happened and will not.
    pub(super) fn refuse_held(&mut self, request: RequestId) {
        self.backlog.writes.remove(request);
        let why = if self.backlog.is_congested() { Refusal::Busy } else { Refusal::NotReady };
        self.perform_reply(request, Outcome::Fail(why));
    }

    /// Whether the memtable is full, and waits for the running job.
    pub(super) fn is_stalled(&self) -> bool {
        self.jobs.is_busy && self.store.is_full()
    }

    /// Whether this writer is stalled, or needs a replica that is.
    pub(super) fn is_shard_stalled(&self) -> bool {
        // A stalled replica says so after every `Prepare`, which includes the heartbeats.
        let report_lasts = 2 * self.config.timing.heartbeat_interval;
        let is_stalled = |replica| {
            self.backlog.stalled.get(&replica).is_some_and(|at| at.elapsed() < report_lasts)
        };

        let needs_stalled = self.backlog.stalled.keys().copied().any(is_stalled)
            && !self.has_quorum_of(|voter| self.is_responsive(voter) && !is_stalled(voter));
        self.is_stalled() || needs_stalled
    }

    pub(super) fn on_stalled(&mut self, replica: NodeId) {
        self.backlog.stalled.insert(replica, Instant::now());
    }

    /// Tells the writer if this replica is stalled. Returns whether it has no memory for the
    /// entries of a message, which the writer then sends again.
    pub(super) fn has_no_memory_for(&mut self, from: NodeId, message: &PeerMessage) -> bool {
        let PeerMessage::Protocol(Message { epoch, body: Body::Prepare { entries, .. } }) = message
        else {
            return false;
        };

        if !self.is_stalled() {
            self.backlog.accepted_in_stall = 0;
            return false;
        }
        self.transport.send(from, PeerMessage::Stalled { epoch: *epoch });

        // The writes that are in the writer's log by now must commit. If more follow, the writer
        // has a quorum without this replica.
        self.backlog.accepted_in_stall += bytes_of(entries);
        !entries.is_empty() && self.backlog.accepted_in_stall > 2 * window::BYTES_MAX
    }
}
