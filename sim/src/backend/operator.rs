//! Store-specific actions of a simulated run. Most of them are admin commands.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use checker::node_events::NodeEventKind;
use kv::client::Client;
use kv_core::placement::Overview;
use kv_testbed::operator::{Operator, RETRY_AFTER};
use testbed::cluster::record::RunRecorder;
use testbed::cluster::{Cluster as _, Endpoint, ResolvedFault};
use testbed::nemesis::{Actions, FaultResult, Nemesis};
use testbed::run::result::Failure;
use testbed::seed::stream;
use testbed::spec::scenario::{Action, End};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::{Connections, SimCluster};
use crate::system::action::{
    self, CHANGED_RECORD, DELETED_REGISTRATION, LOAD, LOST_DISKS, LOST_MACHINE, LOST_RECORDS,
    SESSION_LOSS, SLOW_COORDINATION,
};
use crate::system::has_operator;

/// The operator of a simulated cluster.
pub(super) struct SimOperator {
    pub(super) cluster: Arc<SimCluster>,
    pub(super) record: Arc<RunRecorder>,
    pub(super) operator: Arc<Operator>,
    pub(super) session_timeout: Duration,
    /// The cluster before the first command.
    pub(super) first: Overview,
    /// The cluster after the last one.
    pub(super) last: OnceLock<Overview>,
    /// What went wrong in a burst of load.
    pub(super) overload: OnceLock<Failure>,
}

/// Records an event from `kv_testbed`.
pub(super) fn note(record: &RunRecorder, mut event: serde_json::Value) {
    let node = event.as_object_mut().and_then(|fields| fields.shift_remove("node")?.as_u64());
    record.note(node, NodeEventKind::from_json(event).expect("the checker reads these events"));
}

impl SimOperator {
    /// Records the cluster's initial state, if the scenario has admin commands.
    pub(super) async fn begin(
        cluster: Arc<SimCluster>,
        record: Arc<RunRecorder>,
        session_timeout: Duration,
    ) -> Self {
        let mut first = Overview::default();
        if has_operator(&cluster.scenario) {
            first = cluster
                .with_client(|mut client| async move { client.overview().await })
                .await
                .unwrap_or_default();
        }

        let recorder = record.clone();
        let operator = Arc::new(Operator::new(Vec::new(), move |event| note(&recorder, event)));
        Self {
            cluster,
            record,
            operator,
            session_timeout,
            first,
            last: OnceLock::new(),
            overload: OnceLock::new(),
        }
    }

    /// Retries a command until it is accepted, and waits for its result.
    async fn command(
        &self,
        nemesis: &Nemesis,
        index: usize,
        action: &Action<Endpoint>,
    ) -> FaultResult {
        let scheduled = &self.cluster.scenario.faults[index];
        let now = Instant::now();
        let accepted_by = now + nemesis.start_timeout(index);
        let done_by = now + nemesis.time_until(scheduled.end);

        let target = action.target.and_then(Endpoint::node).unwrap_or(0);
        let order = action::order(action, target).expect("it was checked");
        let operator = self.operator.clone();
        let mut rng = stream(self.cluster.config.seed, "commands", index as u64);
        let work = move |mut client: Client| async move {
            while Instant::now() < accepted_by {
                if let Some(outcome) = operator.attempt(&mut client, order, &mut rng, done_by).await
                {
                    return Some(outcome);
                }
                sleep(RETRY_AFTER).await;
            }
            None
        };

        match self.cluster.with_client(work).await {
            Some(Err(error)) if scheduled.end != End::WithTheWorkload => {
                FaultResult::Failed(error.to_string())
            }
            None if scheduled.start_by.is_none() => FaultResult::Never,
            Some(_) | None => FaultResult::Fired,
        }
    }
}

#[async_trait]
impl Actions for SimOperator {
    async fn perform(
        &self,
        nemesis: &Nemesis,
        index: usize,
        actions: Vec<Action<Endpoint>>,
    ) -> FaultResult {
        if actions.is_empty() {
            return FaultResult::Fired; // Its target has no nodes, which `may_miss` has allowed.
        }

        let end = match actions[0].name {
            LOAD => {
                let load = action::argument(&actions[0]).expect("it was checked");
                let length = nemesis.time_until(self.cluster.scenario.faults[index].end);
                if let Err(failure) = self.cluster.burst(load, length).await {
                    self.overload.get_or_init(|| failure);
                }
                return FaultResult::Fired;
            }
            LOST_DISKS => {
                let nodes = actions.iter().filter_map(|action| action.target?.node());
                return self.lose_disks(nemesis, index, nodes.collect()).await;
            }
            LOST_MACHINE => {
                let nodes = actions.iter().filter_map(|action| action.target);
                let faults: Vec<_> = nodes.map(ResolvedFault::PowerLoss).collect();
                nemesis.inject_all(index, &faults).await;
                return FaultResult::Fired;
            }
            LOST_RECORDS => return self.lose_records(nemesis, index, &actions[0]).await,
            CHANGED_RECORD => return self.change_record(nemesis, index, &actions[0]).await,
            SESSION_LOSS => End::For(self.session_timeout), // Only then can the node open a new one.
            SLOW_COORDINATION | DELETED_REGISTRATION => self.cluster.scenario.faults[index].end,
            _ => return self.command(nemesis, index, &actions[0]).await,
        };

        let faults: Vec<_> = actions.into_iter().map(ResolvedFault::Action).collect();
        nemesis.hold(index, &faults, end).await;
        FaultResult::Fired
    }
}

impl SimCluster {
    /// Runs some work with a client of the store, on the machine of the last session. Its calls are
    /// not part of the history.
    pub(super) async fn with_client<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        work: impl FnOnce(Client) -> F,
    ) -> T {
        let work = work(self.new_client(0, Connections::OnePerRequest));
        let (sender, result) = oneshot::channel();
        // The receiver is gone only if the run is over.
        let work = Box::pin(async move { drop(sender.send(work.await)) });

        let session = u64::from(self.scenario.workload.clients);
        self.spawn(session, work).await.await.expect("the operator does not panic");
        result.await.expect("the work has ended")
    }
}
