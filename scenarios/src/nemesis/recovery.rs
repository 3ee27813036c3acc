//! Faults from which a cluster does not recover by itself. An operator follows `docs/runbook.md`.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{FaultResult, Nemesis};
use crate::backend::{Endpoint, RecordsStep};
use crate::scenario::{DiskFault, Fault};
use crate::seed::stream;

/// Time within which a step of a recovery must succeed, after all other faults have ended.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause before a step is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

impl Nemesis {
    /// Replaces the disks of some nodes by empty ones, starts the nodes at the end of the fault,
    /// and accepts the loss if a shard cannot repair them.
    pub(super) async fn lose_disks(&self, index: usize, nodes: Vec<u64>) -> FaultResult {
        let kills: Vec<_> = nodes.iter().map(|node| Fault::Kill(Endpoint::Node(*node))).collect();
        for (&node, kill) in nodes.iter().zip(&kills) {
            self.inject(index, kill.clone()).await;
            let rng = stream(self.seed, "disk", node);
            self.cluster.break_disk(node, DiskFault::Replaced, rng).await;
        }
        self.note_links().await;
        sleep(self.time_until(self.scenario.faults[index].end)).await;
        for kill in &kills {
            self.heal(index, kill).await;
        }
        let give_up_at = self.record.now() + self.time_left() + STEP_TIMEOUT;
        let recovered = self.operator.recover_disks(index, nodes, give_up_at).await;
        recovered.map_or_else(FaultResult::Failed, |()| FaultResult::Fired)
    }

    /// Lets the coordination service lose its data, and restores it at the end of the fault.
    pub(super) async fn lose_records(
        &self,
        index: usize,
        backup: Option<Duration>,
        while_running: bool,
    ) -> FaultResult {
        let nodes = (1..=u64::from(self.scenario.cluster.nodes)).map(Endpoint::Node);
        let kills: Vec<_> = nodes.map(Fault::Kill).collect();
        let mut result = Ok(());
        if let Some(age) = backup {
            result = self.records_step(index, RecordsStep::BackUp).await;
            sleep(age).await;
        }
        let outage = Fault::LostRecords { backup, while_running };
        self.active.lock().await.faults.push((index, outage.clone()));
        self.note_links().await;
        if while_running {
            result = result.and(self.records_step(index, RecordsStep::Lose).await);
            result = result.and(self.records_step(index, RecordsStep::AwaitNotice).await);
        }
        for kill in &kills {
            self.inject(index, kill.clone()).await;
        }
        if !while_running {
            result = result.and(self.records_step(index, RecordsStep::Lose).await);
        }
        self.note_links().await;
        sleep(self.time_until(self.scenario.faults[index].end)).await;
        result = result.and(self.records_step(index, RecordsStep::Restore).await);
        for kill in &kills {
            self.heal(index, kill).await;
        }
        self.active.lock().await.remove(index, &outage);
        result.map_or_else(FaultResult::Failed, |()| FaultResult::Fired)
    }

    /// Repeats a step until it succeeds. Other faults may be in its way.
    async fn records_step(&self, index: usize, step: RecordsStep) -> Result<(), String> {
        let deadline = Instant::now() + self.time_left() + STEP_TIMEOUT;
        loop {
            match self.cluster.lose_records(index, step).await {
                Err(_) if Instant::now() < deadline => sleep(RETRY_AFTER).await,
                result => return result,
            }
        }
    }
}
