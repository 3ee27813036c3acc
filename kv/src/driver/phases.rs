//! Measures the phases of a write at the writer: appended, durable here, committed, acknowledged.
//!
//! Each batch is one measurement, whatever the number of its writes: they share their syncs and
//! their messages.

use std::collections::VecDeque;
use std::sync::Arc;

use kv_core::Offset;
use tokio::time::Instant;

use crate::metrics::{Metrics, Phase};

/// Maximum number of batches that are measured at a time. Further ones, which pile up at a writer
/// without a quorum, are not measured.
const BATCHES_MAX: usize = 4096;

/// The batches in flight, in the order of the log.
pub(super) struct Phases {
    metrics: Arc<Metrics>,
    batches: VecDeque<Batch>,
}

struct Batch {
    last: Offset,
    appended_at: Instant,
    is_durable: bool,
    committed_at: Option<Instant>,
}

impl Phases {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, batches: VecDeque::new() }
    }

    /// Records that the writer has appended a batch whose last entry is `last`.
    pub(super) fn on_appended(&mut self, last: Offset) {
        if self.batches.len() < BATCHES_MAX {
            self.batches.push_back(Batch {
                last,
                appended_at: Instant::now(),
                is_durable: false,
                committed_at: None,
            });
        }
    }

    pub(super) fn on_durable(&mut self, upto: Offset) {
        let reached = self.batches.iter_mut().take_while(|batch| batch.last <= upto);
        for batch in reached.filter(|batch| !batch.is_durable) {
            batch.is_durable = true;
            self.metrics.observe_phase(Phase::Log, batch.appended_at.elapsed());
        }
    }

    pub(super) fn on_committed(&mut self, upto: Offset) {
        let reached = self.batches.iter_mut().take_while(|batch| batch.last <= upto);
        for batch in reached.filter(|batch| batch.committed_at.is_none()) {
            let took = batch.appended_at.elapsed();
            batch.committed_at = Some(batch.appended_at + took);
            self.metrics.observe_phase(Phase::Commit, took);
        }
    }

    pub(super) fn on_acknowledged(&mut self, offset: Offset) {
        while let Some(batch) = self.batches.front()
            && batch.last <= offset
        {
            if let Some(at) = batch.committed_at {
                self.metrics.observe_phase(Phase::Acknowledge, at.elapsed());
            }
            self.batches.pop_front();
        }
    }

    /// Discards all batches, after the node has lost the writer role or truncated its log.
    pub(super) fn forget(&mut self) {
        self.batches.clear();
    }
}
