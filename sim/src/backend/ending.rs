//! The simulator's additions to the final checks of a run.

use async_trait::async_trait;
use kv_core::Fencing;
use kv_testbed::ending::{Placement, SILENCE};
use testbed::cluster::record::RunRecorder;
use testbed::run::Ending;
use testbed::run::result::{Failure, Kind};
use tokio::time::sleep;

use super::operator::{SimOperator, note};
use super::{overload, rest};
use crate::system::has_operator;

impl SimOperator {
    /// The placement that the cluster should have at the end of the run.
    fn placement(&self) -> Placement {
        self.last.get().map_or_else(
            || Placement::even(self.cluster.scenario.topology().shards()),
            Placement::from,
        )
    }

    /// Lists the work that an idle cluster should have finished by now.
    async fn unfinished_work(&self) -> Vec<Failure> {
        let cluster = &self.cluster;
        let processes = cluster.cluster.lock().await.processes();
        let unfinished = rest::unfinished(
            &cluster.checks,
            &processes,
            &cluster.coordination,
            &cluster.config,
            overload::largest_value(&cluster.scenario),
        );

        let failure = |what| {
            Failure::new(Kind::Unfinished, format!("some seconds after the last operation, {what}"))
        };
        unfinished.await.into_iter().map(failure).collect()
    }
}

#[async_trait]
impl Ending for SimOperator {
    /// Checks that all admin requests have finished, and that the cluster is in the requested
    /// state.
    async fn settle(&self, _record: &RunRecorder) -> Result<Vec<(u32, String)>, Failure> {
        if has_operator(&self.cluster.scenario) {
            let operator = self.operator.clone();
            let first = self.first.clone();
            let nodes = self.cluster.config.nodes;
            let session_timeout = self.session_timeout;
            let check = |client| async move {
                operator.check_rest(client, (&first, nodes), session_timeout).await
            };

            let last = self
                .cluster
                .with_client(check)
                .await
                .map_err(|what| Failure::new(Kind::Operator, what))?;
            self.last.get_or_init(|| last);
        }

        Ok(self.placement().probe_keys())
    }

    async fn inspect(&self, record: &RunRecorder, has_recovered: bool) -> Vec<Failure> {
        let cluster = &self.cluster;
        let mut failures = Vec::new();

        if has_recovered {
            let placement = self.placement();
            let timeout = cluster.scenario.workload.usual_recovery();
            let probe = |client| async move { placement.unreadable_slot(client, timeout).await };
            let slot = cluster.with_client(probe).await;
            failures
                .extend(slot.map(|slot| Failure::new(Kind::Unreadable, format!("slot {slot}"))));
        }

        let written_at = record.now();
        sleep(SILENCE).await;
        let quiet = record.now().saturating_sub(written_at);
        let members = |shard| cluster.shard(shard).map(|shard| shard.members).unwrap_or_default();
        for event in self.placement().final_events(&cluster.statuses().await, members, quiet) {
            note(record, event);
        }

        if cluster.config.cluster.fencing == Fencing::Epoch
            && cluster.scenario.promises().must_recover()
        {
            failures.extend(self.unfinished_work().await);
        }
        failures
    }
}
