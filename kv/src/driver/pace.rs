//! R36: a writer steps down if it is the cause of slow commits. If the other members are no faster,
//! it keeps its role.
//!
//! ```text
//!   writer                           voter                        other voters
//!     ├──── Probe ────────────────────►├──── Probe ────────────────►│
//!     │                                │◄─── ProbeReply: my sync ───┤
//!     │◄─── ProbeReply: my sync, and ──┤
//!           a commit without you
//! ```
//!
//! A writer cannot tell from its own measurements whether only its links are slow or everyone's.
//! While a commit is late, it therefore probes the voters, which probe each other. Probes are
//! answered immediately, without disk I/O. The replies also distinguish slow voters from dead ones:
//! a rollback or an election would need the same slow disks, so the writer waits for them instead.
//!
//! Load must not look like slowness: the other voters are faster only as long as they do not have
//! it. So a commit is late only after the time that a slow link needs for the bytes ahead of it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kv_core::{Epoch, Fencing, Input, NodeId, Offset, ShardRecord};
use tokio::time::Instant;

use super::Driver;
use crate::error::NodeError;
use crate::message::PeerMessage;

/// Number of commit timeouts for which every commit must be late before the writer steps down.
const LATE_TIMEOUTS: u32 = 2;
/// Factor by which another writer must be faster, so that the role never moves between equals.
const SPEEDUP_MIN: u32 = 2;
/// Number of quorum timeouts for which the writer waits for slow voters. Its log grows meanwhile.
const SLOW_QUORUM_TIMEOUTS: u32 = 4;

/// Bytes per second that the slowest healthy writer sends to all its followers together.
const SEND_RATE_MIN: f64 = 125_000.0;
/// Longest time that data may take on its way. A connection may hang although its peer is alive.
const TRANSMISSION_MAX: Duration = Duration::from_secs(20);
/// Bytes per second that the slowest healthy disk writes in a checkpoint.
const CHECKPOINT_RATE_MIN: f64 = 2_000_000.0;

/// How fast this member and the other voters are.
pub(super) struct Pace {
    /// Start of the clock whose times are in the probes.
    origin: Instant,
    /// Start of each durable effect that is not synced yet.
    syncs: VecDeque<Instant>,
    last_sync: Duration,
    /// The appends of this writer that Q voters have not committed yet.
    appends: VecDeque<Append>,
    /// Present while no write has been acknowledged in time since a late commit. It outlasts
    /// rollbacks.
    late: Option<LatePeriod>,
    next_probe: Instant,
    replies: BTreeMap<NodeId, VoterSpeed>,
}

struct Append {
    last: Offset,
    /// Time by which even a slow link has carried it. The wait for its commit counts from then.
    sent_by: Instant,
    /// Whether it has writes of clients.
    has_writes: bool,
}

/// A period of late commits.
#[derive(Clone, Copy)]
struct LatePeriod {
    since: Instant,
    until: Instant,
    /// The longest time that one of them took.
    longest: Duration,
    /// The part of the period that a checkpoint may have caused.
    excused: Duration,
}

/// The speed of a voter, by its last reply to a probe.
struct VoterSpeed {
    at: Instant,
    /// Time from sending it an entry until it has reported the commit: two round trips, and its
    /// sync.
    vote: Duration,
    /// Time that a commit would take if it replaced the writer.
    commit: Option<Duration>,
}

impl Pace {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            origin: now,
            syncs: VecDeque::new(),
            last_sync: Duration::ZERO,
            appends: VecDeque::new(),
            late: None,
            next_probe: now,
            replies: BTreeMap::new(),
        }
    }

    /// A durable effect was issued.
    pub(super) fn on_issued(&mut self) {
        self.syncs.push_back(Instant::now());
    }

    pub(super) fn on_synced(&mut self, count: usize) {
        if let Some(oldest) = self.syncs.drain(..count).next() {
            self.last_sync = oldest.elapsed();
        }
    }

    /// The writer has appended the entries up to an offset.
    pub(super) fn on_appended(&mut self, last: Offset, has_writes: bool, transmission: Duration) {
        self.appends.push_back(Append { last, sent_by: Instant::now() + transmission, has_writes });
    }

    pub(super) fn on_truncated(&mut self) {
        self.appends.clear();
    }

    /// Q voters have committed the entries up to an offset.
    fn on_committed(&mut self, upto: Offset, commit_timeout: Duration) {
        while let Some(append) = self.appends.pop_front_if(|append| append.last <= upto) {
            // The allowance for slow links must not hide a slow disk, so the sync counts, too.
            let is_late = self.note_wait(append.sent_by, commit_timeout)
                || self.last_sync >= commit_timeout * 3 / 4;
            if !is_late && append.has_writes {
                self.late = None;
            }
        }
    }

    /// Notes a commit that has been awaited since some time. Returns whether it is late. That is
    /// the case before the full timeout, since the reply still has to reach the client.
    fn note_wait(&mut self, since: Instant, commit_timeout: Duration) -> bool {
        let until = Instant::now();
        let longest = since.elapsed();
        let is_late = longest >= commit_timeout * 3 / 4;

        if is_late {
            let late = self.late.get_or_insert(LatePeriod {
                since,
                until,
                longest,
                excused: Duration::ZERO,
            });
            late.until = until;
            late.longest = longest.max(late.longest);
        }
        is_late
    }

    /// Start of the writer's longest wait for a commit or for its disk.
    fn waits_since(&self) -> Option<Instant> {
        let appended = self.appends.front().map(|append| &append.sent_by);
        appended.into_iter().chain(self.syncs.front()).min().copied()
    }

    /// Time that a sync of this member takes.
    fn sync(&self) -> Duration {
        self.sync_age().max(self.last_sync)
    }

    /// Time for which the oldest durable effect has been waiting for the disk.
    pub(super) fn sync_age(&self) -> Duration {
        self.syncs.front().map(Instant::elapsed).unwrap_or_default()
    }

    /// Time for this member's own sync and the votes of `count` others that have replied within
    /// `age`. `None` if there are too few.
    fn commit_time(
        &self,
        count: usize,
        age: Duration,
        counts: impl Fn(&NodeId) -> bool,
    ) -> Option<Duration> {
        let mut votes: Vec<Duration> = self
            .replies
            .iter()
            .filter(|(voter, reply)| counts(voter) && reply.at.elapsed() <= age)
            .map(|(_, reply)| reply.vote)
            .collect();

        // A commit waits for the fastest `count` votes, and for this member's own disk.
        votes.sort_unstable();
        votes.get(..count)?.iter().copied().chain([self.sync()]).max()
    }
}

impl Driver {
    /// The record of the shard, if its protocol lets a slow writer step down.
    fn paced_record(&self) -> Option<&ShardRecord> {
        let record = &self.replica.observed()?.record;
        (record.fencing == Fencing::Epoch).then_some(record)
    }

    /// Whether the session is certainly alive, so that the member can take part in an election.
    fn reaches_coordination(&self) -> bool {
        self.lease.is_some_and(|lease| self.clock.now() < lease.until)
    }

    /// Time of the writer's next probe.
    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.replica.role_of().and(self.paced_record())?;
        let due = self.pace.waits_since()? + self.config.timing.commit_timeout / 4;
        Some(due.max(self.pace.next_probe))
    }

    /// Probes the voters while a commit is late, and steps down if one of them is faster.
    pub(super) fn check_pace(&mut self) -> Result<(), NodeError> {
        let Some(epoch) = self.replica.role_of() else {
            self.pace.appends.clear();
            let writer = self.paced_record().and_then(|record| record.writer);
            self.pace.late.take_if(|_| writer.is_some_and(|writer| writer.node != self.config.id));
            return Ok(());
        };

        let timeout = self.config.timing.commit_timeout;
        if !self.pace.appends.is_empty() {
            self.pace.on_committed(self.replica.committed_by_quorum(), timeout);
        }

        if self.next_probe().is_some_and(|at| at <= Instant::now()) {
            self.pace.next_probe = Instant::now() + self.config.timing.heartbeat_interval;
            self.probe(epoch);
        }

        if let Some(since) = self.pace.waits_since() {
            self.pace.note_wait(since, timeout);
        }
        self.excuse_checkpoint();

        let is_long =
            |late: &LatePeriod| late.until - late.since >= timeout * LATE_TIMEOUTS + late.excused;
        let Some(late) = self.pace.late.filter(is_long) else { return Ok(()) };

        if self.has_faster_voter(late) && self.reaches_coordination() {
            let waited_ms = late.longest.as_millis();
            tracing::warn!(waited_ms, "commits are slow because of this node; stepping down");

            // As the elector, this member would hear few voters in time, and might choose itself.
            self.elections.not_before = Some(Instant::now() + timeout);
            self.step(Input::TooSlow)?;
        }
        Ok(())
    }

    /// Allows a period of late commits the time of the running checkpoint. A checkpoint delays the
    /// syncs of the log, and every other writer would have checkpoints, too.
    fn excuse_checkpoint(&mut self) {
        let job_bytes = if self.jobs.is_busy { self.store.unwritten_bytes() } else { 0 };
        if let Some(late) = &mut self.pace.late {
            let job_time = Duration::from_secs_f64(job_bytes as f64 / CHECKPOINT_RATE_MIN);
            late.excused = late.excused.max(job_time);
        }
    }

    /// Whether a voter has recently replied that it would commit in time, and much faster than this
    /// writer did in the period `late`.
    fn has_faster_voter(&self, late: LatePeriod) -> bool {
        let timeout = self.config.timing.commit_timeout;
        let fast_enough = (late.longest / SPEEDUP_MIN).min(timeout * 3 / 4);

        self.pace.replies.values().any(|reply| {
            reply.at.elapsed() <= timeout && reply.commit.is_some_and(|time| time < fast_enough)
        })
    }

    /// Whether the writer's quorum is alive and only slow. It neither rolls back nor steps down
    /// then.
    pub(super) fn is_quorum_slow(&self) -> bool {
        let timing = &self.config.timing;
        let (Some(record), Some(since)) = (self.paced_record(), self.pace.waits_since()) else {
            return false;
        };

        let is_voter = |node: &NodeId| record.voters.contains(node);
        let commit =
            self.pace.commit_time(record.write_quorum - 1, timing.commit_timeout, is_voter);
        since.elapsed() < timing.quorum_timeout * SLOW_QUORUM_TIMEOUTS
            && commit.is_some_and(|time| time >= timing.commit_timeout / 2)
    }

    /// Time that the slowest healthy links need for all that the writer is sending.
    pub(super) fn transmission_time(&self) -> Duration {
        let bytes_for = |(follower, ..): (NodeId, Offset, Offset)| {
            let outbox = self.outboxes.get(&follower).filter(|_| self.is_responsive(follower));
            outbox
                .map_or(0, |outbox| outbox.inflights.bytes())
                .max(self.backlog.uncommitted.bytes())
        };

        let bytes: usize = self.replica.followers_known().map(bytes_for).sum();
        Duration::from_secs_f64(bytes as f64 / SEND_RATE_MIN).min(TRANSMISSION_MAX)
    }

    /// Probes the voters other than the writer.
    fn probe(&self, epoch: Epoch) {
        let Some(record) = self.paced_record() else { return };
        let writer = record.writer.map(|writer| writer.node);
        let sent = self.pace.origin.elapsed();

        let is_probed = |voter: NodeId| voter != self.config.id && Some(voter) != writer;
        for &to in record.voters.iter().filter(|&&voter| is_probed(voter)) {
            self.transport.send(to, PeerMessage::Probe { epoch, sent });
        }
    }

    /// Replies to a probe with this member's own speed.
    pub(super) fn on_probe(&self, from: NodeId, epoch: Epoch, sent: Duration) {
        let Some(record) = self.paced_record() else { return };
        if epoch < self.replica.promised() || self.replica.is_repairing() {
            return; // This member would not vote, or could not be sealed.
        }

        // The writer also learns how fast this member would commit in its place. That takes an
        // election and a write quorum, both without the writer.
        let mut commit = None;
        if record.writer.is_some_and(|writer| writer.node == from) {
            self.probe(epoch);
            let others = record.write_quorum.max(record.election_quorum) - 1;
            let counts = |node: &NodeId| *node != from && record.voters.contains(node);
            let age = self.config.timing.commit_timeout * LATE_TIMEOUTS;
            commit = self.pace.commit_time(others, age, counts);
        }

        let commit = commit.filter(|_| self.reaches_coordination());
        let sync = self.pace.sync();
        self.transport.send(from, PeerMessage::ProbeReply { epoch, sent, sync, commit });
    }

    pub(super) fn on_probe_reply(
        &mut self,
        from: NodeId,
        sent: Duration,
        sync: Duration,
        commit: Option<Duration>,
    ) {
        let round_trip = self.pace.origin.elapsed().saturating_sub(sent);
        let mut vote = round_trip.saturating_mul(2).saturating_add(sync);

        // One lucky probe on a link with jitter proves little, so the estimate falls slowly.
        let is_recent = |last: &&VoterSpeed| last.at.elapsed() <= self.config.timing.commit_timeout;
        if let Some(last) = self.pace.replies.get(&from).filter(is_recent) {
            vote = vote.max(last.vote / 4 * 3);
        }

        self.pace.replies.insert(from, VoterSpeed { at: Instant::now(), vote, commit });
    }
}
