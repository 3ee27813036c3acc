//! Directed runs in the simulator: nothing happens unless a step of the scenario causes it.
//!
//! The cluster holds back everything that could happen by itself: messages between nodes,
//! notifications of the coordination service, and syncs.
//!
//! Timers cannot be held back, so their timeouts are long. Timers that no step needs outlast the
//! run. The others are long enough not to fire before a step waits for them. The session timeout is
//! long too, regardless of the scenario file.

use std::collections::BTreeMap;
use std::time::Duration;

use kv::config::Timing;
use kv_core::{Body, NodeId, SessionId};
use tokio::time::{sleep, timeout};

use super::SimCluster;
use super::messages::choose;
use crate::network::Held;
use crate::system::directed::{DirectedStep, MessageMatcher, StepKind};

/// Time for the cluster to settle after a step: several syncs and round trips to the coordination
/// service.
const SETTLE: Duration = Duration::from_millis(300);
/// Timeout for an expected message to be sent: a few heartbeat intervals.
const SENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a node to register again after a restart.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a timer that a step waits for.
const AWAITED_TIMER: Duration = Duration::from_secs(20);
/// Timeout of any other timer: longer than a run.
const UNUSED_TIMER: Duration = Duration::from_secs(200);
/// Session timeout. Only a step expires a session, or makes a node reread the coordination service.
const SESSION: Duration = Duration::from_secs(600);
/// Time after the end of directed mode until all nodes know the current state.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// Poll interval for the state of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why a step was not possible.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("no such message was sent")]
    NotSent,
    #[error("the receiver is down")]
    ReceiverDown,
    #[error("the commit timeout had no effect")]
    NoRollback,
    #[error("the quorum timeout had no effect")]
    NoRelease,
    #[error("the node did not retry the election")]
    NoRetry,
    #[error("no conditional set is pending")]
    NoPendingSet,
    #[error("the node did not register again")]
    NotRegistered,
}

/// Timing of a directed run.
pub(super) fn timing(steps: &[DirectedStep], lease_reads: bool) -> Timing {
    let timeout_for = |awaits_timer: fn(&StepKind) -> bool| {
        if steps.iter().any(|step| awaits_timer(&step.what)) { AWAITED_TIMER } else { UNUSED_TIMER }
    };

    Timing {
        lease_reads,
        commit_timeout: timeout_for(|what| matches!(what, StepKind::Rollback(_))),
        quorum_timeout: timeout_for(|what| matches!(what, StepKind::Release(_))),
        seal_interval: timeout_for(|what| matches!(what, StepKind::StopWaiting(_))),
        election_timeout: UNUSED_TIMER,
        election_backoff: timeout_for(|what| matches!(what, StepKind::Retry(_))),
        ..Timing::for_session_timeout(SESSION)
    }
}

impl SimCluster {
    /// Starts directed mode. If a step retries an election, every election waits for such a step,
    /// even if its node is next in the queue for the lock.
    pub(super) async fn begin_directed(&self, steps: &[DirectedStep]) {
        sleep(SETTLE).await;

        let cluster = self.cluster.lock().await;
        cluster.coordination().direct();
        if steps.iter().any(|step| matches!(step.what, StepKind::Retry(_))) {
            cluster.coordination().hold_turns();
        }

        let mut sessions = self.sessions.lock().await;
        for node in cluster.nodes() {
            sessions.extend(self.coordination.session_of(node).map(|session| (node, session)));
            if let Some(disk) = cluster.disk(node) {
                disk.set_strict(true);
            }
        }
    }

    /// Ends directed mode, and gives the nodes time to catch up.
    pub(super) async fn end_directed(&self) {
        let cluster = self.cluster.lock().await;
        cluster.network().stop_holding();
        cluster.coordination().end_directed();

        for node in cluster.nodes() {
            if let Some(disk) = cluster.disk(node) {
                disk.hold_syncs(false);
                disk.set_strict(false);
            }
        }

        drop(cluster);
        sleep(CATCH_UP_TIME).await;
    }

    /// Causes the event of a step, and waits for the cluster to settle.
    pub(super) async fn perform(&self, step: &DirectedStep) -> Result<(), StepError> {
        if step.hold_syncs {
            self.hold_syncs(step.node(), true).await;
        }

        match &step.what {
            StepKind::Write(_) | StepKind::Read(..) => {} // A client performs these.
            StepKind::Deliver(matcher) => self.deliver(matcher).await?,
            StepKind::Sync(node) => self.hold_syncs(*node, false).await,
            StepKind::LoseSession { node, seen_by, early } => {
                if !early {
                    self.outlast_lease(*node).await;
                }
                self.coordination.expire_session(self.session(*node).await);
                self.refresh_record(*seen_by).await;
            }
            StepKind::Expire(node) => self.expire(*node).await?,
            StepKind::RefreshRecord(node) => self.refresh_record(*node).await,
            StepKind::Crash(node) => self.crash(*node).await?,
            StepKind::Rollback(node) => {
                self.wait_for_timer(*node).await.ok_or(StepError::NoRollback)?;
            }
            StepKind::Release(node) => {
                self.wait_for_timer(*node).await.ok_or(StepError::NoRelease)?;
            }
            StepKind::Retry(node) => self.retry_election(*node).await?,
            StepKind::StopWaiting(node) => {
                // With too few replies, this has no effect yet.
                let _ = self.wait_for_timer(*node).await;
            }
            StepKind::Set(node) => {
                if !self.coordination.release_sets(self.session(*node).await) {
                    return Err(StepError::NoPendingSet);
                }
            }
        }

        sleep(SETTLE).await;
        Ok(())
    }

    async fn deliver(&self, matcher: &MessageMatcher) -> Result<(), StepError> {
        let sent = self.wait_for(SENT_TIMEOUT, |held| choose(held, matcher)).await;
        for message in sent.ok_or(StepError::NotSent)? {
            if !self.cluster.lock().await.network().deliver_held(message) {
                return Err(StepError::ReceiverDown);
            }
            sleep(SETTLE).await;
        }
        Ok(())
    }

    /// Ends a node's session, tells the node, and waits until it has a new one. The new session
    /// does not see the shard record until a later step.
    async fn expire(&self, node: NodeId) -> Result<(), StepError> {
        let session = self.session(node).await;
        self.coordination.hold_first_reads(true);
        self.coordination.expire_session(session);
        self.coordination.set_notified(session, true);

        let registered = self.wait_until_back(node).await;
        self.coordination.hold_first_reads(false);
        registered
    }

    async fn retry_election(&self, node: NodeId) -> Result<(), StepError> {
        let session = self.session(node).await;
        let sets = self.coordination.sets_of(session);

        // If the node is next in the queue for the lock, this is enough. Otherwise its retry timer
        // has to expire.
        self.coordination.take_turn(session);
        self.refresh_record(node).await;
        if self.coordination.sets_of(session) == sets {
            self.wait_for_timer(node).await.ok_or(StepError::NoRetry)?;
        }
        Ok(())
    }

    /// Current session of a node, or its last one.
    async fn session(&self, node: NodeId) -> SessionId {
        let sessions = self.sessions.lock().await;
        sessions.get(&node).copied().unwrap_or_default()
    }

    async fn hold_syncs(&self, node: NodeId, hold: bool) {
        if let Some(disk) = self.cluster.lock().await.disk(node) {
            disk.hold_syncs(hold);
        }
    }

    /// Moves a node's clock past the end of its lease.
    async fn outlast_lease(&self, node: NodeId) {
        if let Some(clock) = self.cluster.lock().await.clock(node) {
            clock.jump(self.config.timing.session_timeout);
        }
    }

    /// Lets a node receive its pending notifications, and then holds later ones again.
    async fn refresh_record(&self, node: NodeId) {
        let session = self.session(node).await;
        self.coordination.set_notified(session, true);
        sleep(SETTLE).await;
        self.coordination.set_notified(session, false);
    }

    async fn crash(&self, node: NodeId) -> Result<(), StepError> {
        let session = self.session(node).await;
        self.cluster.lock().await.power_loss(node);
        self.hold_syncs(node, false).await;

        self.coordination.expire_session(session);
        self.cluster.lock().await.restart(node);
        self.wait_until_back(node).await
    }

    /// Waits until a node is registered under a new session.
    async fn wait_until_back(&self, node: NodeId) -> Result<(), StepError> {
        let before = self.session(node).await;
        let new_session = async {
            loop {
                let current = self.coordination.session_of(node);
                if let Some(session) = current.filter(|session| *session != before) {
                    return session;
                }
                sleep(POLL_INTERVAL).await;
            }
        };

        let session =
            timeout(REGISTER_TIMEOUT, new_session).await.map_err(|_| StepError::NotRegistered)?;

        self.sessions.lock().await.insert(node, session);
        Ok(())
    }

    /// Waits until a timer of a node has made it set the record or, in the unfenced protocol, roll
    /// back writes. Returns `None` if neither happens.
    async fn wait_for_timer(&self, node: NodeId) -> Option<()> {
        let session = self.session(node).await;
        let sets = self.coordination.sets_of(session);
        let rollbacks = |held: &[Held]| {
            let is_rollback = |held: &&Held| {
                held.from == node && matches!(held.message.body, Body::Rollback { .. })
            };
            held.iter().filter(is_rollback).count()
        };
        let before = rollbacks(&self.cluster.lock().await.network().held());

        let has_fired = |held: &[Held]| {
            let fired = self.coordination.sets_of(session) > sets || rollbacks(held) > before;
            fired.then_some(())
        };
        self.wait_for(2 * AWAITED_TIMER, has_fired).await
    }

    /// Polls the held messages until `find` returns a value, for at most `time_limit`.
    async fn wait_for<T>(
        &self,
        time_limit: Duration,
        find: impl Fn(&[Held]) -> Option<T>,
    ) -> Option<T> {
        let found = async {
            loop {
                let held = self.cluster.lock().await.network().held();
                if let Some(found) = find(&held) {
                    return found;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(time_limit, found).await.ok()
    }
}

/// Current or last session of every node.
pub(super) type Sessions = BTreeMap<NodeId, SessionId>;
