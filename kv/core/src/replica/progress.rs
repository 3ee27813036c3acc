//! The writer's knowledge of one follower's log, and the entries that it sends next (R4).

use crate::limits::{BATCH_ENTRIES_MAX, IN_FLIGHT_ENTRIES_MAX};
use crate::{Offset, Version};

/// Entries that the writer sends to a follower: those after `prev` up to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) prev: Offset,
    pub(super) last: Offset,
    /// Whether the reply to the first `Prepare` shows what to send next.
    pub(super) is_probe: bool,
}

/// Progress of one follower in the writer's epoch (R2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    /// The last offset that the follower has synced and that equals the writer's log.
    pub(super) matched: Offset,
    /// The follower's commit offset.
    pub(super) committed: Offset,
    /// The next offset to send. While probing: the first offset at which the logs may differ.
    pub(super) next: Offset,
    /// Whether the writer sends only one `Prepare` at a time, until a reply shows where the logs
    /// match.
    pub(super) probing: bool,
}

impl Progress {
    /// The progress before the first reply. The first `Prepare` begins at `next`.
    pub(super) fn new(next: Offset) -> Self {
        Self { matched: Offset::ZERO, committed: Offset::ZERO, next, probing: true }
    }

    /// The follower holds the writer's log up to `upto`.
    pub(super) fn on_prepared(&mut self, upto: Offset, committed: Offset) {
        self.matched = self.matched.max(upto);
        self.committed = self.committed.max(committed);
        if upto >= self.next.previous() {
            self.probing = false;
            self.next = upto.next();
        }
    }

    /// R4: the follower does not hold `prev`. Steps back to `shared`, the last entry that both logs
    /// may have, and probes there. Returns false if the reply is outdated.
    pub(super) fn on_rejected(&mut self, prev: Version, hint: Version, shared: Offset) -> bool {
        let is_current = prev.offset == self.next.previous();
        let is_outdated = (self.probing || prev.offset <= self.matched) && !is_current;
        if is_outdated || hint >= prev {
            return false;
        }
        if prev.offset <= self.matched {
            // The follower had reported `prev` as synced. Its disk has lost data since.
            self.forget_replies();
        }
        self.next = shared.max(self.matched).next();
        self.probing = true;
        true
    }

    /// Earlier replies no longer count, since the follower's disk has lost data (R41).
    pub(super) fn forget_replies(&mut self) {
        self.matched = Offset::ZERO;
        self.committed = Offset::ZERO;
    }

    /// The writer has removed all entries above `after`.
    pub(super) fn on_truncated(&mut self, after: Offset) {
        self.matched = self.matched.min(after);
        self.committed = self.committed.min(after);
        self.next = after.next();
        self.probing = true;
    }

    /// Takes the next entries to send from a log with this end. Many `Prepare`s may be in flight.
    pub(super) fn next_batch(&mut self, end: Offset) -> Option<Batch> {
        if self.probing || self.next > end {
            return None;
        }
        let prev = self.next.previous();
        if prev.0 - self.matched.0 > IN_FLIGHT_ENTRIES_MAX {
            return None; // If they were lost, the follower rejects the next heartbeat.
        }
        let last = batch_end(prev, end);
        self.next = last.next();
        Some(Batch { prev, last, is_probe: false })
    }

    /// The entries of a heartbeat: the probe again, or none.
    pub(super) fn heartbeat(&self, end: Offset) -> Batch {
        let prev = self.next.previous();
        let last = if self.probing { batch_end(prev, end) } else { prev };
        Batch { prev, last, is_probe: self.probing }
    }
}

fn batch_end(prev: Offset, end: Offset) -> Offset {
    Offset(prev.0.saturating_add(BATCH_ENTRIES_MAX).min(end.0))
}
