//! Coordination agent of a node: a task that maintains the session, the registration and the lease.
//! It watches the shard record and sends the replica's requests to the coordination service.
//!
//! ```text
//!            Command                 reads, conditional sets
//!   driver ──────────► ┌───────────┐ ─────────────────────► ┌──────────────┐
//!                      │   agent   │                        │ coordination │
//!          ◄────────── └───────────┘ ◄───────────────────── └──────────────┘
//!          AgentEvent        │        events, answers
//!                            ▼
//!                       ClusterMap
//! ```
//!
//! - `task.rs` is the outer loop: it opens a session, serves it until it expires, and opens the
//!   next one.
//! - `session.rs` is the inner loop: commands, calls in progress, watches, timers.
//!   `session/coordinator.rs` has what one node does for the whole cluster.
//! - `cache.rs` is a cache of the service's data. It reads again what a watch reports as changed,
//!   and polls the rest slowly.
//! - `lock.rs` is the agent's position in the queue of a lock.
//! - `renewal.rs` is the periodic write that renews the node's lease, and checks its own records.
//! - `writer_lease.rs` holds an election back until the lease of the last writer has ended.
//! - `failures.rs` warns of calls that keep failing.
//! - `identity.rs` finds the id of the cluster.
//! - `disk.rs` checks, before the node registers, whether the node's disk has all data that it had
//!   synced.
//! - `mismatch.rs` checks that neither the node's settings nor its stored records contradict the
//!   cluster.
//!
//! No call blocks another: each runs as its own future and ends with the session's timeout at the
//! latest.

mod cache;
mod channels;
mod disk;
mod failures;
mod identity;
mod lock;
mod mismatch;
mod renewal;
mod session;
mod task;
mod writer_lease;

use std::sync::Arc;
use std::time::Duration;

pub use disk::Disk;
use kv_core::migration::EndedMigration;
use kv_core::{ObservedRecord, SessionId, SetResult, ShardRecord};
pub use mismatch::check_settings;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;

use crate::config::NodeConfig;
use crate::coordination::CoordinationError;
use crate::environment::Environment;
use crate::error::Mismatch;
use crate::operator::Commands;
use crate::status::{ClusterMap, Report};
use crate::stored_records::StoredRecords;

/// The term of a lease, in percent of the session timeout (R16). It is over before a silent session
/// expires, so it delays no failover.
const TERM_PERCENT: u32 = 70;
/// No node has a longer term. So a member that cannot find out the writer's term waits this long.
const TERM_MAX: Duration = Duration::from_millis(2800);
/// A lease is shorter than its term by this fraction (1/20), for the resolution of the clocks.
const LEASE_MARGIN_PART: u32 = 20;
/// Delay between a reply and the next lease write, in percent of the term. One refused write does
/// not end the lease.
const RENEW_AFTER_PERCENT: u32 = 40;

const _: () = assert!(2 * RENEW_AFTER_PERCENT < 100 - 100 / LEASE_MARGIN_PART);

/// Commands of the driver to the agent. The agent answers each with one [`AgentEvent`], after about
/// a session timeout at the latest. Without a session, it refuses `Lock` and `Set` at once, and
/// answers `Read` when there is a session again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Acquire the shard's election lock. The reply is `Lock`.
    Lock,
    /// Release the lock, or stop waiting for it. There is no reply.
    Unlock,
    /// Read the record, then the liveness of the session that it names, in this order (R12). The
    /// reply is `Shard`.
    Read,
    /// Replace the record if it still has this revision. The reply is `Set`. Replies to several
    /// commands may come in any order.
    Set {
        revision: u64,
        record: Box<ShardRecord>,
        /// The migration that ends in the same step.
        ends: Option<EndedMigration>,
    },
}

/// Messages of the agent to the driver.
#[derive(Debug)]
pub enum AgentEvent {
    /// The disk may lack data that the node had synced (R40). The node registers after the driver
    /// has marked the log and replied.
    DataLost(oneshot::Sender<()>),
    /// An operator has accepted the loss of the data that the disk lacks.
    LossAccepted,
    /// A session has begun, with the node registered, or the last one has ended. The end of a
    /// session releases every lock.
    Session(Option<SessionId>),
    /// Record of the shard that this node is a member of. Sent whenever the record or the liveness
    /// of its writer changes. A writer's session shows as ended only once its lease has ended, too.
    Shard(ObservedRecord),
    /// Whether the lock was granted.
    Lock(bool),
    /// Result of a `Set`.
    Set(SetResult),
    /// No election replaces this session as the writer before `until` (R16).
    Lease {
        session: SessionId,
        /// End of the lease, on the node's [`Clock`](crate::environment::Clock).
        until: Duration,
    },
}

/// State of the agent's session and registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentState {
    /// There is no session: the agent has not reached the service yet, or the last session has
    /// expired.
    Connecting,
    /// There is a session. An earlier session of the same node has not ended yet.
    Registering,
    /// The data directory belongs to another cluster than the coordination service.
    OtherCluster {
        /// Cluster of the data directory.
        dir: u64,
        /// Cluster of the coordination service.
        service: u64,
    },
    /// The agent cannot write the cluster id to the data directory.
    NoDir,
    /// The data on the disk was abandoned. The next start moves it aside.
    Abandoned,
    /// The node's config or stored records conflict with the cluster.
    Mismatch(Mismatch),
    /// The service refuses the node, or holds data that the agent cannot read.
    Refused(CoordinationError),
    /// Another running process is registered under this node's id: the earlier session has not
    /// ended within its timeout.
    IdTaken(SessionId),
    /// The node is registered under this session.
    Registered(SessionId),
    /// The node is or was registered, but the service has not responded for a while.
    Disconnected(SessionId),
}

/// Handle to a node's agent. Dropping it stops the agent, and the session times out.
/// [`AgentHandle::close`] ends the session at once.
#[derive(Debug)]
pub struct AgentHandle {
    requests: mpsc::UnboundedSender<Request>,
    cluster: watch::Receiver<ClusterMap>,
    state: watch::Receiver<AgentState>,
    joined: watch::Receiver<Option<u64>>,
    report: watch::Sender<Option<Report>>,
    commands: Commands,
    task: AbortHandle,
}

/// Message of an [`AgentHandle`] to its task.
#[derive(Debug)]
enum Request {
    Command(Command),
    Close(oneshot::Sender<()>),
}

impl AgentHandle {
    /// Starts the agent of a node. Returns the receiver of its events, too.
    #[must_use]
    pub fn start(
        config: &NodeConfig,
        environment: &Environment,
        disk: Disk,
        stored: Arc<StoredRecords>,
    ) -> (Self, mpsc::UnboundedReceiver<AgentEvent>) {
        let (requests, incoming) = mpsc::unbounded_channel();
        let (outgoing, agent_events) = mpsc::unbounded_channel();
        let (cluster_sender, cluster) = watch::channel(ClusterMap::default());
        let (state_sender, state) = watch::channel(AgentState::Connecting);
        let (joined_sender, joined) = watch::channel(None);
        let (session_sender, session) = watch::channel(None);
        let (report, reported) = watch::channel(None);

        let commands = Commands::new(session, stored.clone());
        let channels = channels::AgentChannels {
            session: session_sender,
            commands: commands.clone(),
            stored,
            agent_events: outgoing,
            cluster: cluster_sender,
            state: state_sender,
            joined: joined_sender,
            report: reported,
        };

        let task =
            tokio::spawn(task::run(config.clone(), environment.clone(), disk, incoming, channels));
        let handle =
            Self { requests, cluster, state, joined, report, commands, task: task.abort_handle() };
        (handle, agent_events)
    }

    /// Sends a command. Never blocks.
    pub fn command(&self, command: Command) {
        // If the task has ended, no caller waits for the reply.
        let _ = self.requests.send(Request::Command(command));
    }

    /// Returns the agent's cluster map, kept up to date. The address of a member stays while it is
    /// not registered: the member may be disconnected from the coordination service only.
    #[must_use]
    pub fn cluster(&self) -> watch::Receiver<ClusterMap> {
        self.cluster.clone()
    }

    /// Sets the report that the next lease writes store.
    pub(crate) fn set_report(&self, report: Report) {
        self.report.send_replace(Some(report));
    }

    /// Returns the agent's state, kept up to date.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<AgentState> {
        self.state.clone()
    }

    /// Whether the agent still holds this session. It gives the session's lease up when it does
    /// not, which may be before the driver gets the event.
    #[must_use]
    pub fn holds(&self, session: SessionId) -> bool {
        use AgentState::{Disconnected, Registered};
        matches!(*self.state.borrow(), Registered(held) | Disconnected(held) if held == session)
    }

    /// Returns the id of the node's cluster, once it is known.
    #[must_use]
    pub fn joined(&self) -> watch::Receiver<Option<u64>> {
        self.joined.clone()
    }

    /// Returns a handle for operator commands, which uses the agent's session.
    #[must_use]
    pub fn commands(&self) -> Commands {
        self.commands.clone()
    }

    /// Ends the session and with it the registration at once, best effort.
    pub async fn close(self) {
        let (done, closed) = oneshot::channel();
        if self.requests.send(Request::Close(done)).is_ok() {
            // An error means that the task has already ended.
            let _ = closed.await;
        }
    }
}

impl Drop for AgentHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Time after a lease write for which the other members respect the lease (R16).
#[must_use]
pub fn lease_term(session_timeout: Duration) -> Duration {
    TERM_MAX.min(session_timeout * TERM_PERCENT / 100)
}

/// Time for which a node uses its lease, counted from when the acknowledged write was sent (R16).
#[must_use]
pub fn lease_duration(term: Duration, clock_drift_ppm_max: u32) -> Duration {
    let drift = term * clock_drift_ppm_max / 1_000_000;
    let margin = term / LEASE_MARGIN_PART;
    term.saturating_sub(drift + margin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_before_its_term_even_on_a_slow_clock() {
        let term = Duration::from_secs(4);
        let lease = lease_duration(term, 10_000);
        assert_eq!(lease, Duration::from_millis(3760));
        // A clock that is slow by the maximum drift has counted less when the term ends.
        assert!(lease < term * 990_000 / 1_000_000);
        assert_eq!(lease_duration(term, 1_000_000), Duration::ZERO);
    }
}
