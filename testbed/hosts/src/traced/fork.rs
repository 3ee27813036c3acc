//! The machines' part of a [`Fork`]: hashes of all that is before it, and new seeds at its time.
//!
//! The driver does this between two steps. A timer of the runtime could change the order of the
//! runner's tasks before the fork.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tracer::Tracer;

use crate::host::points::Points;
use crate::host::relay::Relay;
use testbed::plan::Fork;

/// Follows a run up to its fork. Times count from the start of the workload.
pub(super) struct Forking {
    /// `None` once the run has reached it.
    ahead: Option<Fork>,
    points: Arc<Points>,
    /// As in [`RunResult::digests`](testbed::run::result::RunResult::digests).
    pub(super) digests: BTreeMap<Duration, u64>,
}

impl Forking {
    /// Begins at the start of the workload.
    pub(super) fn new(fork: Fork, points: Arc<Points>, tracer: &Tracer) -> Self {
        Self { ahead: Some(fork), points, digests: [(Duration::ZERO, tracer.digest())].into() }
    }

    /// Changes all seeds if the time of the fork has come.
    pub(super) fn set_time(
        &mut self,
        now: Duration,
        tracer: &mut Tracer,
        relay: Option<&dyn Relay>,
    ) {
        let Some(Fork { salt, .. }) = self.ahead.take_if(|fork| fork.at <= now) else { return };
        tracer.reseed(salt);
        self.points.reseed(salt);
        if let Some(relay) = relay {
            relay.reseed(salt);
        }
    }

    /// Records the hash of all calls after a step.
    pub(super) fn record(&mut self, now: Duration, tracer: &Tracer) {
        if self.ahead.is_some() {
            self.digests.insert(Duration::from_millis(now.as_millis() as u64 + 1), tracer.digest());
        }
    }
}
