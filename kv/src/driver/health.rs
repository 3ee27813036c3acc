//! The states in which a node cannot do its job, as far as only the node itself can see them.
//!
//! `status/health.rs` adds those that the cluster map shows. The readiness checks, `kv info` and
//! the gauge ask for the state at that moment. The log and `kv admin status` get a state once it
//! has lasted from one check to the next, so that they stay silent during an ordinary election.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::{Body, Fencing, Message, NodeId, Offset};
use tokio::time::Instant;

use super::Driver;
use super::space::Purpose;
use crate::status::{Problem, ProblemKind, Report};

/// Interval of the checks for the log and for `kv admin status`.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Time after which a sync or a commit counts as stalled. Clients give up then.
const SYNC_TIME_MAX: Duration = Duration::from_secs(4);

/// Time after which the disk counts as stalled if a full memtable waits for a checkpoint.
const STALL_TIME_MAX: Duration = Duration::from_secs(15);

/// What a node remembers about its health.
pub(super) struct Health {
    pub(super) next_check: Instant,
    /// The problem and the failed links that the last check has found.
    last_problem: Option<ProblemKind>,
    last_links: BTreeMap<NodeId, String>,
    /// The problem and the failed links that the last two checks have both found.
    problem: Option<Problem>,
    failed_links: BTreeMap<NodeId, String>,
    /// Start of the memtable's wait for the running job.
    pub(super) stalled_since: Option<Instant>,
    lag: Lag,
}

/// How far a replica is behind the commit offset of its writer.
struct Lag {
    /// The highest commit offset that a writer has announced.
    announced: Offset,
    /// Time of the last message of a writer, or of the start.
    heard_at: Instant,
    /// The announced offset that the replica must reach next.
    target: Option<LagTarget>,
    /// Whether the replica has missed a target, and has not reached one in time since.
    is_behind: bool,
}

/// A commit offset that a replica must reach within the quorum timeout.
#[derive(Clone, Copy)]
struct LagTarget {
    offset: Offset,
    since: Instant,
}

impl Health {
    /// The health of a node that starts. The commit offset is not stored (R7), so it lacks the
    /// entries after its checkpoint until it hears from a writer.
    pub(super) fn new(has_unapplied_entries: bool) -> Self {
        let now = Instant::now();
        Self {
            next_check: now + CHECK_INTERVAL,
            last_problem: None,
            last_links: BTreeMap::new(),
            problem: None,
            failed_links: BTreeMap::new(),
            stalled_since: None,
            lag: Lag {
                announced: Offset::ZERO,
                heard_at: now,
                target: None,
                is_behind: has_unapplied_entries,
            },
        }
    }
}

impl Driver {
    /// Notes the commit offset in a message of a writer.
    pub(super) fn note_announced(&mut self, Message { epoch, body }: &Message) {
        let announced = match *body {
            Body::Prepare { committed, .. } => committed,
            Body::Commit { upto } => upto,
            Body::SnapshotOffer { at, .. } => at.offset,
            _ => return,
        };
        if *epoch < self.replica.promised() {
            return;
        }

        // Every replica is a moment behind. It counts as lagging at once only if it was away.
        let now = Instant::now();
        let lag = &mut self.health.lag;
        let was_away = lag.announced == Offset::ZERO
            || now - lag.heard_at > self.config.timing.quorum_timeout
            || matches!(body, Body::SnapshotOffer { .. });
        lag.is_behind |= was_away && announced > self.replica.committed();
        lag.heard_at = now;

        // After an accepted loss, the log of a new writer may be shorter (R35).
        if *epoch > self.replica.promised() {
            lag.announced = announced;
            lag.target = None;
        }
        lag.announced = lag.announced.max(announced);
        lag.target.get_or_insert(LagTarget { offset: lag.announced, since: now });
    }

    /// Compares the commit offset with the announced one.
    pub(super) fn update_lag(&mut self) {
        let committed = self.replica.committed();
        let lag = &mut self.health.lag;
        if self.replica.writer_of().is_some() {
            lag.target = None;
            lag.is_behind = false;
        }
        let Some(target) = lag.target else { return };

        let is_late = target.since.elapsed() > self.config.timing.quorum_timeout;
        if committed < target.offset {
            lag.is_behind |= is_late;
        } else {
            lag.target = (committed < lag.announced)
                .then(|| LagTarget { offset: lag.announced, since: Instant::now() });
            lag.is_behind = is_late && lag.target.is_some();
        }
    }

    /// R43: whether the node knows that its store lacks committed entries.
    pub(super) fn lacks_data(&self) -> bool {
        let Some(seen) = self.replica.observed() else { return true };
        let lacks_epoch =
            seen.record.writer.is_some() && self.replica.applied().epoch < seen.record.epoch;
        seen.record.fencing == Fencing::Epoch && (self.health.lag.is_behind || lacks_epoch)
    }

    /// The most serious problem of this node. The disk space is that of the last check.
    pub(super) fn own_problem(&self) -> Option<Problem> {
        let node = self.config.id;
        let problem = |kind, why: &str| Some(Problem { kind, why: format!("{node} {why}") });

        let stalled_for = self.health.stalled_since.map(|since| since.elapsed());
        if self.pace.sync_age() > SYNC_TIME_MAX || stalled_for > Some(STALL_TIME_MAX) {
            return problem(
                ProblemKind::DiskStalled,
                "has been waiting for its disk for seconds; check the device",
            );
        }

        if self.replica.session().is_none() {
            return problem(
                ProblemKind::Unregistered,
                "is not registered with the coordination service",
            );
        }

        let record = &self.replica.observed()?.record;
        if !record.has_member(node) || self.is_shard_removed() {
            return None;
        }

        if self.falls_behind() {
            let why = "has no disk space for the data of its writer, and falls behind; free some \
                       space, or enlarge the disk";
            return problem(ProblemKind::DiskFull, why);
        }
        if !self.space.after(VALUE_BYTES_MAX as u64).allows(Purpose::Value) {
            let why = "has no disk space for more values; delete keys, or enlarge the disk";
            return problem(ProblemKind::DiskFull, why);
        }

        let writer = record.writer?.node;
        let is_silent = self.health.lag.heard_at.elapsed() > self.config.timing.quorum_timeout;
        if writer == node {
            // It steps down if it loses its quorum (R17), but it waits for a slow one.
            let is_stuck = self.backlog.uncommitted.age() > SYNC_TIME_MAX;
            problem(ProblemKind::NoQuorum, "has been waiting for its replicas for seconds")
                .filter(|_| is_stuck)
        } else if let Some(why) = self.health.failed_links.get(&writer) {
            problem(ProblemKind::CutOff, &format!("cannot reach its writer {writer}: {why}"))
        } else if is_silent && !self.is_responsive(writer) {
            problem(ProblemKind::CutOff, &format!("gets no messages from its writer {writer}"))
        } else if self.lacks_data() {
            problem(ProblemKind::Behind, &format!("lacks entries of its writer {writer}"))
        } else {
            None
        }
    }

    /// Logs one line when a problem begins, and one when the node is healthy again.
    pub(super) fn check_health(&mut self, now: Instant) {
        self.health.next_check = now + CHECK_INTERVAL;
        self.health.stalled_since =
            self.is_stalled().then(|| self.health.stalled_since.unwrap_or(now));
        self.check_space();

        // A link is reported if it has failed in two checks in a row, and its peer is not known to
        // be down.
        let mut links = self.transport.failures();
        links.retain(|peer, _| !self.cluster.borrow().down.contains(peer));
        let last_links = std::mem::replace(&mut self.health.last_links, links.clone());
        links.retain(|peer, _| last_links.contains_key(peer));
        self.health.failed_links = links;

        let problem = self.status().problem(&self.cluster.borrow());
        let kind = problem.as_ref().map(|problem| problem.kind);
        if std::mem::replace(&mut self.health.last_problem, kind) != kind {
            return;
        }

        if kind != self.health.problem.as_ref().map(|logged| logged.kind) {
            match &problem {
                Some(Problem { kind, why }) => {
                    tracing::warn!(state = kind.name(), why, "the node is unhealthy")
                }
                None => tracing::info!("the node is healthy again"),
            }
        }
        self.health.problem = problem;
    }

    /// What the node tells operators with each renewal of its lease.
    pub(super) fn report(&self) -> Report {
        let node = self.config.id;
        let is_writer = self.replica.role_of().is_some();
        let lacks_snapshot = self.snapshots.lacked_space_at.is_some() && is_writer;

        let mut problems = Vec::new();
        if let Some(problem) = &self.health.problem
            && self.health.last_problem.is_some()
        {
            problems.push(problem.why.clone());
        }
        if lacks_snapshot {
            problems.push(format!(
                "{node} has no disk space for a snapshot that another member needs; free some \
                 space, or enlarge the disk"
            ));
        }

        let refusals = self.transport.refusals();
        for (peer, why) in &refusals {
            problems.push(format!("{peer} keeps refusing messages of {node}: {why}"));
        }
        for (peer, why) in &self.health.failed_links {
            if !refusals.contains_key(peer) {
                problems.push(format!("the link from {node} to {peer} is down: {why}"));
            }
        }

        Report {
            data_bytes: self.engine_bytes + self.store.unwritten_bytes(),
            room_bytes: if self.space.allows_moves() {
                self.space.room(Purpose::Background)
            } else {
                0
            },
            blocks_catch_up: self.falls_behind() || lacks_snapshot,
            problems,
        }
    }
}
