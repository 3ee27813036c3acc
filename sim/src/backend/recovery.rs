//! Faults from which a cluster does not recover by itself. An operator follows `docs/runbook.md`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use checker::NodeEventKind;
use kv::client::{AdminError, Client};
use kv_core::placement::{Command, Overview};
use kv_core::{NodeId, ShardId};
use kv_testbed::operator::{self, Operator, one_line};
use rand::Rng as _;
use rand::rngs::StdRng;
use testbed::cluster::record::RunRecorder;
use testbed::cluster::{Endpoint, ResolvedFault};
use testbed::nemesis::{FaultResult, Nemesis};
use testbed::seed::stream;
use testbed::spec::scenario::{Action, DiskFault};
use tokio::time::{Instant, sleep};

use super::SimCluster;
use super::operator::SimOperator;
use super::records::RecordsStep;
use crate::system::action::{LostRecords, argument};

/// Timeout of a recovery step, counted from the end of all other faults.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause before a step is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

impl SimOperator {
    /// Replaces the disks of some nodes by empty ones, starts the nodes at the end of the fault,
    /// and accepts the loss if a shard cannot repair them.
    pub(super) async fn lose_disks(
        &self,
        nemesis: &Nemesis,
        index: usize,
        nodes: Vec<u64>,
    ) -> FaultResult {
        let (cluster, seed) = (&self.cluster, self.cluster.settings.seed);
        let kills: Vec<_> =
            nodes.iter().map(|node| ResolvedFault::Kill(Endpoint::Node(*node))).collect();
        for (&node, kill) in nodes.iter().zip(&kills) {
            nemesis.inject(index, kill.clone()).await;
            let rng = stream(seed, "disk", node);
            cluster.break_simulated_disk(NodeId(node), DiskFault::Replaced, rng).await;
        }
        nemesis.note_links().await;
        sleep(nemesis.time_until(cluster.scenario.faults[index].end)).await;
        nemesis.heal_all(index, &kills).await;
        let give_up_at = Instant::now() + nemesis.time_left() + STEP_TIMEOUT;
        let repair = |client| {
            let (cluster, record, operator) =
                (cluster.clone(), self.record.clone(), self.operator.clone());
            let repair = Repair {
                cluster,
                record,
                operator,
                client,
                rng: stream(seed, "commands", index as u64),
            };
            repair.run(nodes.into_iter().map(NodeId).collect(), give_up_at)
        };
        cluster.with_client(repair).await.map_or_else(FaultResult::Failed, |()| FaultResult::Fired)
    }

    /// Makes the coordination service lose its data, and restores it at the end of the fault.
    pub(super) async fn lose_records(
        &self,
        nemesis: &Nemesis,
        index: usize,
        action: &Action<Endpoint>,
    ) -> FaultResult {
        let LostRecords { backup, while_running } = argument(action).expect("it was checked");
        let kills: Vec<_> = (1..=self.cluster.settings.nodes)
            .map(|it| ResolvedFault::Kill(Endpoint::Node(it)))
            .collect();
        // Each step is retried, because other faults may block it.
        let step = async |step: RecordsStep| {
            let deadline = Instant::now() + nemesis.time_left() + STEP_TIMEOUT;
            loop {
                match self.cluster.take_records_step(index, step).await {
                    Err(_) if Instant::now() < deadline => sleep(RETRY_AFTER).await,
                    result => return result,
                }
            }
        };
        let mut result = Ok(());
        if let Some(age) = backup {
            result = step(RecordsStep::BackUp).await;
            sleep(age.0).await;
        }
        nemesis.set_active(index, action, true).await;
        if while_running {
            result = result.and(step(RecordsStep::Lose).await);
            result = result.and(step(RecordsStep::AwaitNotice).await);
        }
        for kill in &kills {
            nemesis.inject(index, kill.clone()).await;
        }
        if !while_running {
            result = result.and(step(RecordsStep::Lose).await);
        }
        nemesis.note_links().await;
        sleep(nemesis.time_until(self.cluster.scenario.faults[index].end)).await;
        result = result.and(step(RecordsStep::Restore).await);
        nemesis.heal_all(index, &kills).await;
        nemesis.set_active(index, action, false).await;
        result.map_or_else(FaultResult::Failed, |()| FaultResult::Fired)
    }
}

/// A simulated operator who recovers nodes that have lost their disks.
struct Repair {
    cluster: Arc<SimCluster>,
    record: Arc<RunRecorder>,
    operator: Arc<Operator>,
    client: Client,
    rng: StdRng,
}

impl Repair {
    /// Waits until the nodes are repaired, and accepts the data loss in shards that cannot elect a
    /// writer otherwise. On timeout, the error describes the state of the cluster.
    async fn run(mut self, nodes: BTreeSet<NodeId>, give_up_at: Instant) -> Result<(), String> {
        let mut last = Overview::default();
        while Instant::now() < give_up_at {
            sleep(operator::RETRY_AFTER).await;
            let Ok(overview) = self.client.overview().await else { continue };
            let lacking = &overview.down | &overview.repairing;
            if lacking.is_disjoint(&nodes) && self.are_repaired(&nodes).await {
                return Ok(());
            }
            for shard in overview.shards.iter().filter(|it| it.writer.is_none()) {
                let lost = &shard.voters & &lacking;
                // A node that is only down still has its data, so the runbook waits for it.
                if !lost.is_empty() && lost.is_subset(&(&nodes & &overview.repairing)) {
                    self.accept_loss(shard.shard, lost).await;
                }
            }
            last = overview;
        }
        Err(format!("the lost disks were not repaired: {}", one_line(&last)))
    }

    /// Whether all these nodes have joined on their new disks, and are repaired or have no role.
    /// The coordination service may still show their earlier processes.
    async fn are_repaired(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let (statuses, scenario) = (self.cluster.statuses().await, &self.cluster.scenario);
        let shards = (0..scenario.shards_max()).filter_map(|it| self.cluster.shard(it.into()));
        let members: BTreeSet<u64> = shards.flat_map(|shard| shard.members).collect();
        let is_repaired = |node: &u64| statuses.get(node).is_some_and(|it| it.committed.0 > 0);
        let is_settled = self.record.now() >= scenario.workload.duration;
        is_settled || nodes.iter().all(|node| !members.contains(&node.0) || is_repaired(&node.0))
    }

    async fn accept_loss(&mut self, shard: ShardId, lost: BTreeSet<NodeId>) {
        let Self { record, operator, client, rng, .. } = self;
        let (command, now) =
            (Command::AcceptLoss { shard: Some(shard), lost, at: 0 }, Instant::now());
        match client.submit(&command, rng.random(), true).await {
            Ok(_) => {}
            Err(AdminError::Refused(why)) => {
                // The refusal names the conflicting request.
                let advice = why.split_once("`kv admin withdraw ");
                let number = advice.and_then(|(_, rest)| rest.trim_end_matches('`').parse().ok());
                if let Some(number) = number {
                    operator.send(client, Command::Withdraw(number), rng, now).await;
                }
                return;
            }
            Err(_) => return,
        }
        let Ok(before) = client.overview().await else { return };
        if operator.send(client, command, rng, now).await.is_some() {
            let of_shard = before.shards.into_iter().filter(|it| it.shard == shard);
            let slots = of_shard.flat_map(|it| it.slots);
            let slots = slots.map(|it| (it.start().into(), it.end().into())).collect();
            let shard = u32::try_from(shard.0).unwrap_or(u32::MAX);
            record.note(None, NodeEventKind::AcceptedLoss { shard, slots });
        }
    }
}
