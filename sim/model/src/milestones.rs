//! Milestones: events that the exploration must reach at least once, so that the properties do not
//! hold vacuously. The report lists them under `sometimes`.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use strum::VariantArray;

use crate::bounds::Bounds;

/// An event that shows that the exploration exercised a part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Milestone {
    /// A new writer committed an entry of an older epoch that no member had committed.
    RolledForward,
    Truncated,
    /// A member refused a message of an epoch below its promise.
    RefusedStale,
    /// A write ended as `fail`, by a rollback that was committed.
    RolledBack,
    AcknowledgedLater,
    Restarted,
    RefusedPrepare,
    /// A conditional set was refused because the revision had changed.
    Conflict,
    Repaired,
}

impl Milestone {
    /// Whether the milestone can be reached within these bounds, given three epochs and a lost
    /// session.
    pub fn is_within(self, bounds: &Bounds) -> bool {
        match self {
            Self::RolledBack => bounds.budget.rollbacks > 0,
            // Between an election and a rollback, or between elections.
            Self::Conflict => bounds.budget.rollbacks > 0 || bounds.budget.lost_sessions > 1,
            Self::Restarted => bounds.budget.crashes > 0,
            Self::Repaired => bounds.budget.replaced_disks > 0,
            _ => true,
        }
    }

    /// Description in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::RolledForward => "an election rolls a prepared entry forward",
            Self::Truncated => "a suffix is truncated",
            Self::RefusedStale => "a stale writer is refused",
            Self::RolledBack => "a rollback succeeds",
            Self::AcknowledgedLater => "a later writer acknowledges",
            Self::Restarted => "a restarted member prepares",
            Self::RefusedPrepare => "a Prepare is refused",
            Self::Conflict => "a conditional set is refused",
            Self::Repaired => "a replaced disk is repaired",
        }
    }
}

/// Number of times that each milestone was reached. Each thread has counters of its own, to avoid
/// contention.
#[derive(Debug, Default)]
pub struct MilestoneCounts([Counts; THREADS]);

/// Counters of one thread, aligned so that threads share no cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Counts([AtomicU64; Milestone::VARIANTS.len()]);

/// Number of counter sets. With more threads some share their counters.
const THREADS: usize = 16;

/// Index of this thread's counters.
fn thread() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static OWN: usize = NEXT.fetch_add(1, Ordering::Relaxed) % THREADS;
    }
    OWN.with(|own| *own)
}

impl MilestoneCounts {
    /// Counts one occurrence of a milestone.
    pub fn hit(&self, milestone: Milestone) {
        self.0[thread()].0[milestone as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Number of times that a milestone was reached.
    pub fn count(&self, milestone: Milestone) -> u64 {
        self.0.iter().map(|counts| counts.0[milestone as usize].load(Ordering::Relaxed)).sum()
    }
}
