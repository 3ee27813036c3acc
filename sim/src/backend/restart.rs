//! Final recovery test: after a run, all nodes lose power and restart.
//!
//! A scenario restarts only a few nodes at a few moments. This test makes recovery read whatever
//! any scenario leaves on disk: truncations, snapshots, repairs and migrations. The checks apply to
//! the new processes as usual, but their events are not part of the run.

use std::time::Duration;

use testbed::run::result::{Failure, Kind};
use tokio::time::sleep;

use super::SimCluster;

/// One seed in this many ends with the restart.
pub(super) const SEEDS_ONE_IN: u64 = 4;
/// Time in which most shards elect a writer, and their members apply their logs again.
const RECOVERY: Duration = Duration::from_secs(1);

impl SimCluster {
    /// Restarts the nodes whose disks are intact. Returns the first failure that this reveals.
    pub(super) async fn restart_all(&self) -> Option<Failure> {
        let mut cluster = self.cluster.lock().await;
        let mut nodes = cluster.nodes();
        nodes.retain(|node| {
            let flipped = cluster.disk(*node).map(|disk| disk.counters().bits_flipped);
            cluster.is_up(*node) && flipped == Some(0)
        });

        for node in &nodes {
            cluster.strict_power_loss(*node);
            // Expires the session, as a longer outage would, so that the new process need not wait
            // for it.
            if let Some(session) = self.coordination.session_of(*node) {
                self.coordination.expire_session(session);
            }
            cluster.restart(*node);
        }

        sleep(RECOVERY).await;
        let stopped = nodes.iter().find_map(|node| {
            let why = cluster.failure(*node)?;
            Some(format!("{node} has stopped: {why}"))
        });

        let failure = |what| {
            Failure::new(
                Kind::Invariant,
                format!("after the final power loss and restart of all nodes: {what}"),
            )
        };
        self.checks.violation().or(stopped).map(failure)
    }
}
