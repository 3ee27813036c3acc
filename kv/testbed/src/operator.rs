//! The simulated operator: sends a scenario's commands as `kv admin` does, and records the result
//! of each. At the end of the run, `operator/expected.rs` compares the cluster with these results.

mod expected;

use std::time::Duration;

use kv::client::{AdminError, Client};
use kv_core::placement::{Accepted, Command, Overview, PlacementMode, RequestState};
use kv_core::{NodeId, ShardId};
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::order::{AdminAction, Order, Resharding};

/// Delay between retries of a command, and poll interval for the state of the cluster.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Time after the last fault within which all requests must end.
const REST_TIMEOUT: Duration = Duration::from_secs(60);

/// The operator of one run.
pub struct Operator {
    /// Records an event.
    note: Box<dyn Fn(Value) + Send + Sync>,
    reports: Mutex<Vec<Report>>,
}

/// A command that was sent, and its reported result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    command: Command,
    token: u64,
    accepted: Result<Accepted, AdminError>,
    /// Result of the wait for the request. `None` if the command was definitely not accepted.
    outcome: Option<Result<(), AdminError>>,
}

impl Operator {
    /// Creates an operator with the reports so far. It passes events to `note`.
    pub fn new(reports: Vec<Report>, note: impl Fn(Value) + Send + Sync + 'static) -> Self {
        Self { note: Box::new(note), reports: Mutex::new(reports) }
    }

    /// Turns an order into a command for the current cluster, sends it, and waits until it is done.
    /// Returns `None` if no command applies, or if it was definitely not accepted.
    pub async fn attempt(
        &self,
        client: &mut Client,
        order: Order,
        rng: &mut StdRng,
        done_by: Instant,
    ) -> Option<Result<(), AdminError>> {
        let cluster = client.overview().await.ok()?;
        let command = command_for(order, &cluster, rng)?;
        self.send(client, command, rng, done_by).await
    }

    /// Sends a command, and waits until it is done. `None` if it was definitely not accepted.
    pub async fn send(
        &self,
        client: &mut Client,
        command: Command,
        rng: &mut StdRng,
        done_by: Instant,
    ) -> Option<Result<(), AdminError>> {
        let note = |report: &str| {
            let command = command.to_string();
            (self.note)(json!({ "event": "admin", "command": command, "report": report }));
        };

        let token = rng.random();
        let accepted = client.submit(&command, token, false).await;
        let outcome = match &accepted {
            Ok(Accepted { request, .. }) => {
                note(&format!("request {request}"));
                let limit = done_by.saturating_duration_since(Instant::now());
                Some(client.wait_for(*request, &command, limit, |_| {}).await.map(drop))
            }
            Err(error @ AdminError::Unknown(_)) => Some(Err(error.clone())),
            Err(_) => None,
        };

        match (&accepted, &outcome) {
            (Err(error), _) | (_, Some(Err(error))) => note(&error.to_string()),
            _ => note("done"),
        }
        self.reports().push(Report { command, token, accepted, outcome: outcome.clone() });
        outcome
    }

    /// Waits until no request is pending, and checks the cluster against the commands. `first` is
    /// the cluster before the first command, and `nodes` is its number of nodes.
    ///
    /// # Errors
    /// Describes a request that does not finish, a false report, or a difference between the
    /// cluster and the requested state.
    pub async fn check_rest(
        &self,
        mut client: Client,
        (first, nodes): (&Overview, u64),
        session_timeout: Duration,
    ) -> Result<Overview, String> {
        let give_up_at = Instant::now() + REST_TIMEOUT;
        let mut previous = None;
        loop {
            let overview = client.overview().await.map_err(|error| error.to_string());

            // Automatic placement may make another request right after one has ended, so the
            // cluster is at rest only if two polls in a row agree.
            if let Ok(cluster) = &overview
                && cluster.waits_for.is_empty()
                && previous.as_ref() == Some(cluster)
            {
                if !first.shards.is_empty() {
                    expected::check(nodes, first, &self.reports(), cluster)?;
                }
                return overview;
            }

            if Instant::now() >= give_up_at {
                return Err(format!("the cluster does not converge: {}", one_line(&overview?)));
            }
            previous = overview.ok();
            sleep(session_timeout / 2).await;
        }
    }

    /// The reports so far.
    pub fn reports(&self) -> MutexGuard<'_, Vec<Report>> {
        self.reports.lock()
    }
}

/// Formats the state of a cluster on one line, for an error message.
#[must_use]
pub fn one_line(overview: &Overview) -> String {
    overview.to_string().replace('\n', " | ")
}

/// The command that an order means in the current cluster. `None` if there is none now.
fn command_for(order: Order, cluster: &Overview, rng: &mut StdRng) -> Option<Command> {
    let command = match order {
        Order::ReplaceMember(node) => {
            let node = NodeId(node);
            let shard = cluster.shards.iter().find(|shard| shard.voters.contains(&node))?.shard;
            Command::Replace { shard: Some(shard), node, with: spare_node(shard, cluster, rng)? }
        }
        Order::RemoveMember(node) => {
            Command::RemoveReplica { shard: None, node: NodeId(node), quorum: None }
        }
        Order::Drain(node) => Command::Drain(NodeId(node)),

        Order::Reshard(Resharding::AddShards) => Command::Rebalance,
        Order::Reshard(Resharding::Remove(shard)) => Command::RemoveShard(ShardId(shard.into())),
        Order::Reshard(Resharding::Move { slots, to }) => {
            Command::Move { slots: vec![slots], to: ShardId(to.into()) }
        }

        Order::Admin(AdminAction::AddReplica(shard)) => {
            let shard = ShardId(shard.into());
            let node = spare_node(shard, cluster, rng)?;
            Command::AddReplica { shard: Some(shard), node, quorum: None }
        }
        Order::Admin(AdminAction::SetQuorum { shard, quorum }) => {
            Command::SetQuorum { shard: Some(ShardId(shard.into())), quorum }
        }
        Order::Admin(AdminAction::Withdraw) => {
            let newest =
                cluster.requests.iter().rfind(|request| request.state == RequestState::Pending)?;
            Command::Withdraw(newest.number)
        }
        Order::Admin(AdminAction::Abort) => Command::Abort(cluster.migrations.last()?.id),
        Order::Admin(AdminAction::Undrain) => Command::Undrain(*cluster.drained.first()?),
        Order::Admin(AdminAction::Automate) => Command::SetPlacement(PlacementMode::Automatic),
    };
    Some(command)
}

/// Chooses a random node to join a shard: a former member of that shard, or an idle node.
fn spare_node(shard: ShardId, cluster: &Overview, rng: &mut StdRng) -> Option<NodeId> {
    let former = cluster.retired.iter().filter(|(_, home)| **home == shard).map(|(node, _)| node);
    let candidates: Vec<NodeId> = former.chain(&cluster.idle).copied().collect();
    candidates.choose(rng).copied()
}
