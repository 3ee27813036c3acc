//! The simulated operator: sends a scenario's commands as `kv admin` does, and records the result
//! of each. At the end of the run, `operator/expected.rs` compares the cluster with these results.

mod expected;

use std::time::Duration;

use kv::client::{AdminError, Client};
use kv_core::placement::{Accepted, Command, Overview, PlacementMode, RequestState};
use kv_core::{NodeId, ShardId};
use parking_lot::{Mutex, MutexGuard};
use rand::Rng as _;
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
    /// The end of the wait for an accepted command.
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
        let command = command(order, &client.overview().await.ok()?, rng)?;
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
            (self.note)(
                json!({ "event": "admin", "command": command.to_string(), "report": report }),
            );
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
        let error = accepted.as_ref().err().or(outcome.as_ref().and_then(|it| it.as_ref().err()));
        note(&error.map_or("done".to_owned(), AdminError::to_string));
        self.reports().push(Report { command, token, accepted, outcome: outcome.clone() });
        outcome
    }

    /// Waits until no request is pending, and checks the cluster against the commands. `first` is
    /// the cluster of that many nodes before the first command.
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
        // The automatic placement may make another request right after one has ended.
        let mut before = None;
        loop {
            let overview = client.overview().await.map_err(|error| error.to_string());
            match overview {
                Ok(it) if it.waits_for.is_empty() && before.as_ref() == Some(&it) => {
                    if !first.shards.is_empty() {
                        expected::check(nodes, first, &self.reports(), &it)?;
                    }
                    return Ok(it);
                }
                _ if Instant::now() >= give_up_at => {
                    return Err(format!("the cluster does not converge: {}", one_line(&overview?)));
                }
                _ => before = overview.ok(),
            }
            sleep(session_timeout / 2).await;
        }
    }

    /// The reports so far.
    pub fn reports(&self) -> MutexGuard<'_, Vec<Report>> {
        self.reports.lock()
    }
}

/// The state of a cluster, for a message.
#[must_use]
pub fn one_line(overview: &Overview) -> String {
    overview.to_string().replace('\n', " | ")
}

/// The command that an order means in the current cluster. `None` if there is none now.
fn command(order: Order, cluster: &Overview, rng: &mut StdRng) -> Option<Command> {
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
    Some(match order {
        Order::ReplaceMember(node) => {
            let shard = shard_with(node)?;
            Command::Replace { shard: Some(shard), node: NodeId(node), with: spare(shard)? }
        }
        Order::RemoveMember(node) => {
            Command::RemoveReplica { shard: None, node: NodeId(node), quorum: None }
        }
        Order::Drain(node) => Command::Drain(NodeId(node)),
        Order::Reshard(Resharding::AddShards) => Command::Rebalance,
        Order::Reshard(Resharding::Remove(shard)) => Command::RemoveShard(id(shard)),
        Order::Reshard(Resharding::Move { slots, to }) => {
            Command::Move { slots: vec![slots], to: id(to) }
        }
        Order::Admin(AdminAction::AddReplica(shard)) => {
            Command::AddReplica { shard: Some(id(shard)), node: spare(id(shard))?, quorum: None }
        }
        Order::Admin(AdminAction::SetQuorum { shard, quorum }) => {
            Command::SetQuorum { shard: Some(id(shard)), quorum }
        }
        Order::Admin(AdminAction::Withdraw) => {
            let pending = cluster.requests.iter().rfind(|it| it.state == RequestState::Pending)?;
            Command::Withdraw(pending.number)
        }
        Order::Admin(AdminAction::Abort) => Command::Abort(cluster.migrations.last()?.id),
        Order::Admin(AdminAction::Undrain) => Command::Undrain(*cluster.drained.first()?),
        Order::Admin(AdminAction::Automate) => Command::SetPlacement(PlacementMode::Automatic),
    })
}
