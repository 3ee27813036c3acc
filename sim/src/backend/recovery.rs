//! Faults from which a cluster does not recover by itself. An operator follows
//! `docs/store/runbook.md`.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use checker::NodeEventKind;
use kv::client::{AdminError, Client};
use kv::coordination::registry;
use kv_core::placement::{Command, Overview};
use kv_core::{NodeId, ShardId};
use kv_testbed::operator::{self, Operator, one_line};
use rand::RngExt as _;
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
use crate::system::action::{ChangedRecord, LostRecords, argument};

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
        let cluster = &self.cluster;
        let seed = cluster.config.seed;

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
            let repair = Repair {
                cluster: cluster.clone(),
                record: self.record.clone(),
                operator: self.operator.clone(),
                client,
                rng: stream(seed, "commands", index as u64),
            };
            repair.run(nodes.into_iter().map(NodeId).collect(), give_up_at)
        };
        fault_result(cluster.with_client(repair).await)
    }

    /// Deletes one record, or sets it back.
    pub(super) async fn change_record(
        &self,
        nemesis: &Nemesis,
        index: usize,
        action: &Action<Endpoint>,
    ) -> FaultResult {
        let ChangedRecord { path, backup } = argument(action).expect("it was checked");
        let service = &self.cluster.coordination;
        let earlier = backup.map(|_| service.backup());
        sleep(backup.map_or(Duration::ZERO, |age| age.0)).await;

        // A node that does not put the record of its disk back in time repairs that disk.
        let cluster = self.cluster.cluster.lock().await;
        let owner = cluster.nodes().into_iter().find(|node| registry::disk_path(*node) == path);
        if let Some(disk) = owner.and_then(|node| cluster.disk(node)) {
            disk.distrust();
        }
        drop(cluster);

        nemesis.set_active(index, action, true).await;
        service.tamper(&path, earlier.as_ref());
        sleep(nemesis.time_until(self.cluster.scenario.faults[index].end)).await;
        nemesis.set_active(index, action, false).await;
        FaultResult::Fired
    }

    /// Makes the coordination service lose its data, and restores it at the end of the fault.
    pub(super) async fn lose_records(
        &self,
        nemesis: &Nemesis,
        index: usize,
        action: &Action<Endpoint>,
    ) -> FaultResult {
        let LostRecords { only, backup, while_running } = argument(action).expect("it was checked");
        let kills: Vec<_> = (1..=self.cluster.config.nodes)
            .map(|node| ResolvedFault::Kill(Endpoint::Node(node)))
            .collect();

        // Each step is retried, because other faults may block it.
        let step = async |step: RecordsStep| {
            let deadline = Instant::now() + nemesis.time_left() + STEP_TIMEOUT;
            loop {
                match self.cluster.take_records_step(index, step, only.as_deref()).await {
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
        fault_result(result)
    }
}

fn fault_result(result: Result<(), impl Error>) -> FaultResult {
    match result {
        Ok(()) => FaultResult::Fired,
        Err(error) => FaultResult::Failed(error.to_string()),
    }
}

/// A [`Repair`] has timed out. It holds the last known state of the cluster.
#[derive(Debug, thiserror::Error)]
#[error("the lost disks were not repaired: {}", one_line(.0))]
struct NotRepaired(Box<Overview>);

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
    /// writer otherwise.
    async fn run(
        mut self,
        nodes: BTreeSet<NodeId>,
        give_up_at: Instant,
    ) -> Result<(), NotRepaired> {
        let mut last = Overview::default();
        while Instant::now() < give_up_at {
            sleep(operator::RETRY_AFTER).await;
            let Ok(overview) = self.client.overview().await else { continue };

            let lacking = &overview.down | &overview.repairing;
            if lacking.is_disjoint(&nodes) && self.are_repaired(&nodes).await {
                return Ok(());
            }

            for shard in overview.shards.iter().filter(|shard| shard.writer.is_none()) {
                let lost = &shard.voters & &lacking;
                // A node that is only down still has its data, so the runbook waits for it.
                if !lost.is_empty() && lost.is_subset(&(&nodes & &overview.repairing)) {
                    self.accept_loss(shard.shard, lost).await;
                }
            }
            last = overview;
        }
        Err(NotRepaired(Box::new(last)))
    }

    /// Whether all these nodes have joined on their new disks, and are repaired or have no role.
    /// The coordination service may still show their earlier processes.
    async fn are_repaired(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let statuses = self.cluster.statuses().await;
        let scenario = &self.cluster.scenario;
        let members: BTreeSet<u64> = (0..scenario.topology().shards_max())
            .filter_map(|shard| self.cluster.shard(shard.into()))
            .flat_map(|shard| shard.members)
            .collect();

        let is_repaired =
            |node: &u64| statuses.get(node).is_some_and(|status| status.committed.0 > 0);
        let has_workload_ended = self.record.now() >= scenario.workload.duration;
        has_workload_ended
            || nodes.iter().all(|node| !members.contains(&node.0) || is_repaired(&node.0))
    }

    /// Accepts the loss of these members' data, and records which slots it affects. If another
    /// request is in the way, withdraws that one instead.
    async fn accept_loss(&mut self, shard: ShardId, lost: BTreeSet<NodeId>) {
        let Self { record, operator, client, rng, .. } = self;
        let command = Command::AcceptLoss { shard: Some(shard), lost, at: 0 };
        let now = Instant::now();

        let is_dry_run = true;
        match client.submit(&command, rng.random(), is_dry_run).await {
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
            let slots = before
                .shards
                .into_iter()
                .filter(|overview| overview.shard == shard)
                .flat_map(|overview| overview.slots)
                .map(|range| (range.start().into(), range.end().into()))
                .collect();
            let shard = u32::try_from(shard.0).unwrap_or(u32::MAX);
            record.note(None, NodeEventKind::AcceptedLoss { shard, slots });
        }
    }
}
