//! The operator of a run: sends the scenario's commands as `kv admin` does, and remembers what each
//! one reported. At the end, `operator/expected.rs` compares the cluster with that.

mod expected;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use checker::NodeEventKind;
use kv::client::{AdminError, Client};
use kv_core::placement::{Accepted, Command, Overview, PlacementMode, RequestState};
use kv_core::{NodeId, ShardId};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::backend::{Endpoint, TestCluster};
use crate::record::RunRecorder;
use crate::scenario::{AdminAction, Fault, Resharding, Scenario};
use crate::seed::stream;

/// Pause before a command is tried again, or the cluster is looked at again.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Time after the last fault within which all requests must end.
const REST_TIMEOUT: Duration = Duration::from_secs(60);

/// The operator of one run.
pub struct Operator {
    scenario: Arc<Scenario>,
    cluster: Arc<dyn TestCluster>,
    record: Arc<RunRecorder>,
    seed: u64,
    /// The cluster before the first command.
    first: OnceLock<Overview>,
    reports: Mutex<Vec<Report>>,
}

/// A command that was sent, and what the operator was told.
#[derive(Clone, Debug)]
struct Report {
    command: Command,
    token: u64,
    accepted: Result<Accepted, AdminError>,
    /// The end of the wait for an accepted command.
    outcome: Option<Result<(), AdminError>>,
}

impl Operator {
    /// Creates an operator who has sent no command yet.
    #[must_use]
    pub fn new(
        scenario: Arc<Scenario>,
        cluster: Arc<dyn TestCluster>,
        record: Arc<RunRecorder>,
        seed: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            scenario,
            cluster,
            record,
            seed,
            first: OnceLock::new(),
            reports: Mutex::default(),
        })
    }

    /// Looks at the cluster before the workload begins, if the scenario has commands.
    pub async fn begin(&self) {
        if self.scenario.has_operator() {
            let first = self.with_client(|mut client| async move { client.overview().await }).await;
            self.first.get_or_init(|| first.and_then(Result::ok).unwrap_or_default());
        }
    }

    /// Repeats the command of a fault until it is accepted, and waits until it is done. The times
    /// count from the start of the workload. `None` if it was not accepted.
    pub async fn run(
        self: &Arc<Self>,
        index: usize,
        fault: Fault<Endpoint>,
        accepted_by: Duration,
        done_by: Duration,
    ) -> Option<Result<(), AdminError>> {
        let operator = self.clone();
        let work = move |mut client: Client| async move {
            let mut rng = stream(operator.seed, "commands", index as u64);
            while operator.record.now() < accepted_by {
                let overview = client.overview().await.ok();
                if let Some(command) = overview.and_then(|it| command(&fault, &it, &mut rng))
                    && let Some(outcome) =
                        operator.send(&mut client, command, &mut rng, done_by).await
                {
                    return Some(outcome);
                }
                sleep(RETRY_AFTER).await;
            }
            None
        };
        self.with_client(work).await.flatten()
    }

    /// Waits until nodes on empty disks are repaired. Accepts the loss of their data in the shards
    /// that cannot elect a writer without it.
    ///
    /// # Errors
    /// The state of the cluster, if the repairs have not ended in time.
    pub async fn recover_disks(
        self: &Arc<Self>,
        index: usize,
        nodes: Vec<u64>,
        give_up_at: Duration,
    ) -> Result<(), String> {
        let operator = self.clone();
        let work = move |mut client: Client| async move {
            let mut rng = stream(operator.seed, "commands", index as u64);
            let nodes: BTreeSet<NodeId> = nodes.into_iter().map(NodeId).collect();
            let mut last = Overview::default();
            while operator.record.now() < give_up_at {
                sleep(RETRY_AFTER).await;
                let Ok(overview) = client.overview().await else { continue };
                let lacking = &overview.down | &overview.repairing;
                if lacking.is_disjoint(&nodes) && operator.are_repaired(&nodes).await {
                    return Ok(());
                }
                for shard in overview.shards.iter().filter(|it| it.writer.is_none()) {
                    let lost = &shard.voters & &lacking;
                    // A node that is only down still has its data, so the runbook waits for it.
                    if !lost.is_empty() && lost.is_subset(&(&nodes & &overview.repairing)) {
                        operator.accept_loss(&mut client, shard.shard, lost, &mut rng).await;
                    }
                }
                last = overview;
            }
            Err(format!("the lost disks were not repaired: {}", one_line(&last)))
        };
        self.with_client(work).await.unwrap_or(Ok(()))
    }

    /// Whether all these nodes have joined on their new disks, and are repaired or have no role.
    /// The coordination service may still show their earlier processes.
    async fn are_repaired(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let statuses = self.cluster.statuses().await;
        let shards =
            (0..self.scenario.cluster.shards_max()).filter_map(|it| self.cluster.shard(it.into()));
        let members: BTreeSet<u64> = shards.flat_map(|roles| roles.members).collect();
        let is_whole = |node: &u64| statuses.get(node).is_some_and(|it| it.committed > 0);
        let is_settled = self.record.now() >= self.scenario.workload.duration;
        is_settled || nodes.iter().all(|node| !members.contains(&node.0) || is_whole(&node.0))
    }

    async fn accept_loss(
        &self,
        client: &mut Client,
        shard: ShardId,
        lost: BTreeSet<NodeId>,
        rng: &mut StdRng,
    ) {
        let command = Command::AcceptLoss { shard: Some(shard), lost, at: 0 };
        let now = self.record.now();
        match client.submit(&command, rng.random(), true).await {
            Ok(_) => {}
            Err(AdminError::Refused(why)) => {
                // The refusal names the request that is in the way.
                let advice = why.split_once("`kv admin withdraw ");
                let number = advice.and_then(|(_, rest)| rest.trim_end_matches('`').parse().ok());
                if let Some(number) = number {
                    self.send(client, Command::Withdraw(number), rng, now).await;
                }
                return;
            }
            Err(_) => return,
        }
        let Ok(before) = client.overview().await else { return };
        if self.send(client, command, rng, now).await.is_some() {
            let of_shard = before.shards.into_iter().filter(|it| it.shard == shard);
            let slots = of_shard.flat_map(|it| it.slots);
            let slots = slots.map(|it| (it.start().into(), it.end().into())).collect();
            let shard = u32::try_from(shard.0).unwrap_or(u32::MAX);
            self.record.note(None, NodeEventKind::AcceptedLoss { shard, slots });
        }
    }

    /// Sends a command, and waits until it is done. `None` if it was definitely not accepted.
    async fn send(
        &self,
        client: &mut Client,
        command: Command,
        rng: &mut StdRng,
        done_by: Duration,
    ) -> Option<Result<(), AdminError>> {
        let token = rng.random();
        let accepted = client.submit(&command, token, false).await;
        let outcome = match &accepted {
            Ok(Accepted { request, .. }) => {
                self.note(&command, &format!("request {request}"));
                let limit = done_by.saturating_sub(self.record.now());
                Some(client.wait_for(*request, &command, limit, |_| {}).await.map(drop))
            }
            Err(error @ AdminError::Unknown(_)) => Some(Err(error.clone())),
            Err(_) => None,
        };
        let error = accepted.as_ref().err().or(outcome.as_ref().and_then(|it| it.as_ref().err()));
        self.note(&command, &error.map_or("done".to_owned(), AdminError::to_string));
        self.reports().push(Report { command, token, accepted, outcome: outcome.clone() });
        outcome
    }

    /// Waits until no request is pending, and checks the cluster against the commands.
    ///
    /// # Errors
    /// The request that does not end, the report that was not true, or the difference between the
    /// cluster and what was requested.
    pub async fn check_rest(self: &Arc<Self>) -> Result<Option<Overview>, String> {
        let operator = self.clone();
        let work = move |mut client: Client| async move {
            let give_up_at = operator.record.now() + REST_TIMEOUT;
            // The automatic placement may make another request right after one has ended.
            let mut before = None;
            loop {
                let overview = client.overview().await.map_err(|error| error.to_string());
                match overview {
                    Ok(it) if it.waits_for.is_empty() && before.as_ref() == Some(&it) => {
                        if let Some(first) = operator.first.get().filter(|it| !it.shards.is_empty())
                        {
                            expected::check(&operator.scenario, first, &operator.reports(), &it)?;
                        }
                        return Ok(it);
                    }
                    _ if operator.record.now() >= give_up_at => {
                        return Err(format!(
                            "the cluster does not come to rest: {}",
                            one_line(&overview?)
                        ));
                    }
                    _ => before = overview.ok(),
                }
                sleep(operator.scenario.cluster.session_timeout / 2).await;
            }
        };
        self.with_client(work).await.transpose()
    }

    /// Runs some work with a client of the store, on the operator's machine. `None` if the backend
    /// has no such client.
    pub async fn with_client<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        work: impl FnOnce(Client) -> F,
    ) -> Option<T> {
        let work = work(self.cluster.operator_client()?);
        let (sender, result) = oneshot::channel();
        let session = u64::from(self.scenario.workload.clients);
        // The receiver is gone only if the run is over.
        let work = Box::pin(async move { drop(sender.send(work.await)) });
        self.cluster.spawn(session, work).await.await.expect("the operator does not panic");
        result.await.ok()
    }

    fn note(&self, command: &Command, report: &str) {
        let fields = [("command", json!(command.to_string())), ("report", json!(report))];
        self.record.note(None, NodeEventKind::other("admin", fields));
    }

    fn reports(&self) -> MutexGuard<'_, Vec<Report>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn one_line(overview: &Overview) -> String {
    overview.to_string().replace('\n', " | ")
}

/// The command that a fault means in the present cluster. `None` if there is none now.
fn command(fault: &Fault<Endpoint>, cluster: &Overview, rng: &mut StdRng) -> Option<Command> {
    let id = |shard: u16| ShardId(shard.into());
    let shard_with = |node: u64| {
        let found = cluster.shards.iter().find(|it| it.voters.contains(&NodeId(node)))?;
        Some(found.shard)
    };
    // A former member of the shard may return, too.
    let mut spare = |shard: ShardId| {
        let former = cluster.retired.iter().filter(|(_, home)| **home == shard);
        let spare: Vec<NodeId> = former.map(|(id, _)| id).chain(&cluster.idle).copied().collect();
        spare.choose(rng).copied()
    };
    Some(match *fault {
        Fault::ReplaceMember(Endpoint::Node(node)) => {
            let shard = shard_with(node)?;
            Command::Replace { shard: Some(shard), node: NodeId(node), with: spare(shard)? }
        }
        Fault::RemoveMember(Endpoint::Node(node)) => {
            Command::RemoveReplica { shard: None, node: NodeId(node), quorum: None }
        }
        Fault::Drain(Endpoint::Node(node)) => Command::Drain(NodeId(node)),
        Fault::Reshard(Resharding::AddShards) => Command::Rebalance,
        Fault::Reshard(Resharding::Remove(shard)) => Command::RemoveShard(id(shard)),
        Fault::Reshard(Resharding::Move { slots, to }) => {
            Command::Move { slots: vec![slots], to: id(to) }
        }
        Fault::Admin(AdminAction::AddReplica(shard)) => {
            Command::AddReplica { shard: Some(id(shard)), node: spare(id(shard))?, quorum: None }
        }
        Fault::Admin(AdminAction::SetQuorum { shard, quorum }) => {
            Command::SetQuorum { shard: Some(id(shard)), quorum }
        }
        Fault::Admin(AdminAction::Withdraw) => {
            let pending = cluster.requests.iter().rfind(|it| it.state == RequestState::Pending)?;
            Command::Withdraw(pending.number)
        }
        Fault::Admin(AdminAction::Abort) => Command::Abort(cluster.migrations.last()?.id),
        Fault::Admin(AdminAction::Undrain) => Command::Undrain(*cluster.drained.first()?),
        Fault::Admin(AdminAction::Automate) => Command::SetPlacement(PlacementMode::Automatic),
        _ => unreachable!("{fault:?} is no command"),
    })
}
