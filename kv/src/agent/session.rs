//! The agent's loop during a session: commands, calls in progress, watches, and the timers that
//! renew the lease.

mod coordinator;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kv_core::migration::EndedMigration;
use kv_core::{Fencing, NodeId, ObservedRecord, SetResult, ShardRecord, WriterRecord};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::cache::{Cache, CacheKey, Refresh};
use super::channels::{AgentChannels, CloseReply};
use super::failures::Failures;
use super::lock::{LockRequest, Step};
use super::renewal::{OwnRecords, RenewalError};
use super::writer_lease::{self, WriterLease};
use super::{
    AgentEvent, AgentState, Command, RENEW_AFTER_PERCENT, Request, check_settings, lease_duration,
};
use crate::config::NodeConfig;
use crate::coordination::lease::{self, LeaseRecord};
use crate::coordination::lock::LockPosition;
use crate::coordination::records::Revised;
use crate::coordination::registry::{Found, Registration};
use crate::coordination::{CoordinationError, Session, SessionEvent, lock, registry};
use crate::data_dir;
use crate::environment::Environment;
use crate::error::Mismatch;
use crate::operator::CommandError;

/// Polls per session timeout, at which unfinished work is tried again.
const POLLS_PER_TIMEOUT: u32 = 2;
/// Number of polls between two reads of the own shard, and of all other data. They only back up the
/// watches, which report every change.
const POLLS_PER_OWN_READING: u32 = 8;
const POLLS_PER_FULL_READING: u32 = 128;
/// A failed call is retried after the session timeout divided by this.
const RETRIES_PER_TIMEOUT: u32 = 8;

/// Why the loop of a session has ended.
pub(super) enum SessionEnd {
    Expired,
    Closed(CloseReply),
    /// The node's record with this path is gone or was changed, so the node must register again.
    RecordLost(String),
    /// The disk has failed, so the node must stop.
    DiskFailed,
    /// The node contradicts its cluster, so it must stop.
    Mismatch(Mismatch),
}

/// The result of a call that ran beside the loop.
enum CallResult {
    Refreshed(Box<Refresh>),
    /// The time at which the write was sent, on the node's own clock, and the updated records.
    LeaseWritten(Result<(Duration, Box<OwnRecords>), CoordinationError>),
    WriterLeaseRead(WriterRecord, Result<Found<LeaseRecord>, CoordinationError>),
    WriterLeaseRevoked(WriterRecord, Result<(), CoordinationError>),
    /// A write to the data directory has ended.
    Stored,
    Set(SetResult),
    Entered(Lock, Result<LockPosition, CoordinationError>),
    Left(Lock, Result<(), CoordinationError>),
    Placed(Result<(), CoordinationError>),
    Reconciled(Result<(), CommandError>),
    /// The warnings about failure domains.
    DomainsChecked(Result<Vec<String>, CoordinationError>),
    Ended(SessionEnd),
}

/// One of the agent's two locks.
#[derive(Clone, Copy)]
enum Lock {
    Election,
    Coordinator,
}

/// What a refresh of the cache is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// It only reads the stale entries.
    Update,
    /// It also answers a [`Command::Read`]. Only a refresh that starts after the command can.
    AnswerRead,
}

/// State of the renewal of the lease. One lease write is in flight at a time.
#[derive(Clone, Copy)]
enum Renewal {
    DueAt(Instant),
    InFlight,
}

impl Renewal {
    fn due_at(self) -> Option<Instant> {
        match self {
            Self::DueAt(at) => Some(at),
            Self::InFlight => None,
        }
    }
}

type Call = Pin<Box<dyn Future<Output = CallResult> + Send>>;

pub(super) struct SessionLoop<'a> {
    config: &'a NodeConfig,
    environment: &'a Environment,
    channels: &'a AgentChannels,
    session: Arc<dyn Session>,
    calls: FuturesUnordered<Call>,
    /// Number of unanswered `Set`s.
    sets_in_flight: usize,

    cache: &'a mut Cache,
    /// The refresh in progress. One runs at a time.
    running_refresh: Option<Purpose>,
    next_refresh: Purpose,
    /// Earliest time of the next refresh, after a failure.
    refresh_at: Instant,
    next_poll: Instant,
    poll_count: u32,
    /// The last record that was sent to the driver.
    notified: Option<ObservedRecord>,

    renewal: Renewal,
    own: OwnRecords,
    /// Paths of own records that may have changed since the last lease write began.
    doubted: BTreeSet<String>,
    /// The lease of the own shard's writer, if that is another session.
    writer_lease: Option<WriterLease>,
    /// Whether a [`Command::Read`] waits for the end of that lease.
    is_answer_held: bool,
    failures: Failures,

    /// Number of accepted data losses that is stored on the disk.
    stored_losses: u64,
    /// Whether a write to the data directory is in progress.
    is_storing: bool,

    /// Lock for the own shard's elections, once the driver has requested it.
    election: Option<LockRequest>,
    coordinator: LockRequest,

    is_reconciling: bool,
    /// Whether the cluster may have changed since the reconciler last began.
    must_reconcile: bool,
    /// The members that are not registered, and the time at which that was noticed.
    missing: BTreeMap<NodeId, Instant>,
    /// Whether the cluster has changed since its failure domains were last checked.
    must_check_domains: bool,
    /// The warnings of that check. Each is logged once.
    domain_warnings: Vec<String>,
}

/// Releases the writer role on the newest record, after a release was refused (R17).
///
/// The replica would do the same, since it never resumes that epoch. But it gets a record with new
/// members or slots only once that is stored, and a slow disk may be why it steps down (R36).
async fn repeat_release(session: &dyn Session, refused: &ShardRecord) {
    if refused.fencing == Fencing::Epoch
        && let Some(node) = refused.released_by
        && let Ok(Some((revision, mut record))) = registry::record(session, refused.shard).await
        && record.epoch == refused.epoch
        && record.writer.is_some_and(|writer| writer.node == node && writer.session == session.id())
    {
        record.writer = None;
        record.released_by = Some(node);
        let _ = registry::set_shard(session, revision, &record, None).await; // The replica retries.
    }
}

impl<'a> SessionLoop<'a> {
    pub(super) fn new(
        config: &'a NodeConfig,
        environment: &'a Environment,
        channels: &'a AgentChannels,
        session: Arc<dyn Session>,
        own: OwnRecords,
        cache: &'a mut Cache,
    ) -> Self {
        let now = Instant::now();
        let timeout = session.timeout();
        let pause = timeout / RETRIES_PER_TIMEOUT;
        let coordinator_lock = registry::COORDINATOR_LOCK.to_string();

        Self {
            config,
            environment,
            channels,
            session,
            calls: FuturesUnordered::new(),
            sets_in_flight: 0,
            cache,
            running_refresh: None,
            next_refresh: Purpose::Update,
            refresh_at: now,
            next_poll: now,
            poll_count: 0,
            notified: None,
            renewal: Renewal::DueAt(now),
            stored_losses: own.disk.losses,
            own,
            doubted: BTreeSet::new(),
            writer_lease: None,
            is_answer_held: false,
            failures: Failures::new(timeout),
            is_storing: false,
            election: None,
            coordinator: LockRequest::new(coordinator_lock, pause, timeout),
            is_reconciling: false,
            must_reconcile: false,
            missing: BTreeMap::new(),
            must_check_domains: false,
            domain_warnings: Vec::new(),
        }
    }

    pub(super) async fn run(
        mut self,
        requests: &mut mpsc::UnboundedReceiver<Request>,
    ) -> SessionEnd {
        let session = self.session.clone();
        loop {
            self.on_time(Instant::now());
            let wake_at = self.wake_at();

            tokio::select! {
                biased;
                request = requests.recv() => match request {
                    None => return SessionEnd::Closed(None),
                    Some(Request::Close(closed)) => return SessionEnd::Closed(Some(closed)),
                    Some(Request::Command(command)) => self.on_command(command),
                },
                event = session.event() => match event {
                    SessionEvent::Expired => return self.end(SessionEnd::Expired),
                    SessionEvent::Changed { path } => self.on_changed(&path),
                    SessionEvent::Connected => {
                        self.channels.set_state(AgentState::Registered(session.id()));
                        self.on_connected(Instant::now());
                    }
                    // The writer keeps its role: the lease expires by itself (R16).
                    SessionEvent::Disconnected => {
                        self.channels.set_state(AgentState::Disconnected(session.id()));
                    }
                },
                Some(done) = self.calls.next() => {
                    if let Err(ended) = self.on_done(done) {
                        return self.end(ended);
                    }
                }
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }

    /// Starts all actions that are due.
    fn on_time(&mut self, now: Instant) {
        if self.renewal.due_at().is_some_and(|due_at| now >= due_at) {
            self.renew_lease();
        }

        if now >= self.next_poll {
            self.next_poll = now + self.session.timeout() / POLLS_PER_TIMEOUT;
            self.poll();
            self.check_domains();
            self.must_reconcile = true;
        }

        if self.must_reconcile && !self.is_reconciling {
            self.reconcile(now);
        }

        if self.wants_refresh() && now >= self.refresh_at {
            self.refresh();
        }

        self.drive_writer_lease(now);
        self.drive_lock(Lock::Election, now);
        self.drive_lock(Lock::Coordinator, now);
    }

    /// Whether a refresh should start. A `Read` of a node without a shard waits until there is one.
    fn wants_refresh(&self) -> bool {
        let can_answer_read =
            self.next_refresh == Purpose::AnswerRead && self.cache.own().is_some();
        (self.cache.is_stale() || can_answer_read) && self.running_refresh.is_none()
    }

    fn wake_at(&self) -> Instant {
        let election = self.election.as_ref().and_then(LockRequest::next_at);
        let refresh = self.wants_refresh().then_some(self.refresh_at);
        let writer_lease =
            self.writer_lease.as_ref().and_then(|lease| lease.next_at(Instant::now()));
        [election, self.coordinator.next_at(), refresh, writer_lease, self.renewal.due_at()]
            .into_iter()
            .flatten()
            .fold(self.next_poll, Instant::min)
    }

    /// Retries failed calls at once after the connection to the service is restored.
    fn on_connected(&mut self, now: Instant) {
        if let Renewal::DueAt(due_at) = &mut self.renewal {
            *due_at = now;
        }
        self.refresh_at = now;
    }

    /// Ends the session. Calls in progress end with it, but every command gets its reply.
    fn end(self, why: SessionEnd) -> SessionEnd {
        for _ in 0..self.sets_in_flight {
            self.channels.notify(AgentEvent::Set(SetResult::Unknown));
        }
        if self.election.is_some_and(|queue| queue.is_waiting()) {
            self.channels.notify(AgentEvent::Lock(false));
        }
        why
    }

    /// Returns the queue of the own shard's lock. None without a shard, or while the node leaves
    /// the queue of another shard.
    fn election_queue(&mut self) -> Option<&mut LockRequest> {
        let path = registry::shard_lock(self.cache.own_shard()?);
        if let Some(other) = self.election.as_mut().filter(|queue| queue.path() != path) {
            other.release();
            if !other.is_idle() {
                return None;
            }
            self.election = None;
        }

        let pause = self.session.timeout() / RETRIES_PER_TIMEOUT;
        let hold_max = self.config.timing.election_timeout;
        let queue = self.election.get_or_insert_with(|| LockRequest::new(path, pause, hold_max));
        Some(queue)
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Lock => match self.election_queue() {
                Some(queue) => queue.want(),
                None => self.channels.notify(AgentEvent::Lock(false)),
            },
            Command::Unlock => {
                if let Some(queue) = &mut self.election {
                    queue.release();
                }
            }
            Command::Read => self.next_refresh = Purpose::AnswerRead,
            Command::Set { revision, record, ends } => self.set_record(revision, *record, ends),
        }
    }

    /// Starts a conditional set of the own shard's record.
    fn set_record(&mut self, revision: u64, record: ShardRecord, ends: Option<EndedMigration>) {
        // An elector also sets a record without a writer, but in a higher epoch.
        let is_release = record.writer.is_none()
            && self
                .notified
                .as_ref()
                .is_some_and(|seen| seen.revision <= revision && seen.record.epoch == record.epoch);

        self.sets_in_flight += 1;
        let session = self.session.clone();
        let stored = self.channels.stored.clone();
        self.call(async move {
            let result =
                registry::set_shard(session.as_ref(), revision, &record, ends.as_ref()).await;
            if is_release && result == SetResult::Conflict {
                repeat_release(session.as_ref(), &record).await;
            }

            if let SetResult::Done(revision) = result
                && stored.note_own(&Revised { revision, record }).await.is_err()
            {
                return CallResult::Ended(SessionEnd::DiskFailed);
            }
            CallResult::Set(result)
        });
    }

    fn on_changed(&mut self, path: &str) {
        self.cache.on_changed(path);
        self.coordinator.on_changed(path);
        if self.own.is_watched(path) {
            self.doubted.insert(path.to_owned());
        }
        if let Some(lease) = &mut self.writer_lease {
            lease.on_changed(path);
        }
        if let Some(queue) = &mut self.election {
            queue.on_changed(path);
        }
    }

    /// Takes the result of a call. An error ends the session.
    fn on_done(&mut self, done: CallResult) -> Result<(), SessionEnd> {
        let now = Instant::now();
        match done {
            CallResult::Refreshed(refresh) => self.on_refreshed(*refresh, now)?,
            CallResult::LeaseWritten(result) => self.on_lease_written(result, now),
            CallResult::WriterLeaseRead(writer, found) => {
                self.failures.note("read the writer's lease", found.as_ref().err());
                self.change_writer_lease(writer, |lease| lease.on_read(found, now));
            }
            CallResult::WriterLeaseRevoked(writer, result) => {
                self.failures.note("end the writer's lease", result.as_ref().err());
                self.change_writer_lease(writer, |lease| lease.on_revoked(result, now));
            }
            CallResult::Set(result) => {
                self.sets_in_flight -= 1;
                let error = (result == SetResult::Unknown).then_some(CoordinationError::Unknown);
                self.failures.note("change the shard's record", error.as_ref());
                self.channels.notify(AgentEvent::Set(result));
            }
            CallResult::Entered(lock, position) => {
                self.failures.note("request a lock", position.as_ref().err());
                if let Some(queue) = self.queue(lock) {
                    queue.on_entered(position, now);
                }
            }
            CallResult::Left(lock, result) => {
                self.failures.note("release a lock", result.as_ref().err());
                if let Some(queue) = self.queue(lock) {
                    queue.on_left(result, now);
                }
            }
            CallResult::Stored => {
                self.is_storing = false;
                self.store_changes();
            }
            CallResult::Reconciled(result) => {
                self.failures.note("carry out the requests of operators", result.as_ref().err());
                self.is_reconciling = false;
            }
            CallResult::DomainsChecked(Ok(warnings)) => self.log_domain_warnings(warnings),
            CallResult::DomainsChecked(Err(_)) => self.must_check_domains = true,
            CallResult::Ended(ended) => return Err(ended),
            CallResult::Placed(result) => {
                self.failures.note("create the shards", result.as_ref().err());
                self.coordinator.release();
                self.cache.invalidate_all();
            }
        }
        Ok(())
    }

    fn on_lease_written(
        &mut self,
        result: Result<(Duration, Box<OwnRecords>), CoordinationError>,
        now: Instant,
    ) {
        let timeout = self.session.timeout();
        self.failures.note("renew the lease", result.as_ref().err());
        let Ok((sent_at, own)) = result else {
            self.own.forget_versions();
            self.renewal = Renewal::DueAt(now + timeout / RETRIES_PER_TIMEOUT);
            return;
        };

        // The record of the disk may show that an operator has accepted a data loss.
        self.own = *own;
        if self.own.disk.is_loss_accepted {
            self.channels.notify(AgentEvent::LossAccepted);
        }
        self.store_changes();

        self.renewal = Renewal::DueAt(now + self.own.term * RENEW_AFTER_PERCENT / 100);
        let until = sent_at + lease_duration(self.own.term, self.config.timing.clock_drift_ppm_max);
        self.channels.notify(AgentEvent::Lease { session: self.session.id(), until });
    }

    /// Stores the newest records, and the number of accepted data losses that the disk has seen.
    /// One write is in progress at a time.
    fn store_changes(&mut self) {
        let losses = Some(self.own.disk.losses).filter(|losses| *losses != self.stored_losses);
        if self.is_storing || (losses.is_none() && !self.channels.stored.has_changes()) {
            return;
        }

        self.is_storing = true;
        self.stored_losses = self.own.disk.losses;

        let file_system = self.environment.file_system.clone();
        let stored = self.channels.stored.clone();
        self.call(async move {
            let mut is_ok = stored.store().await.is_ok();
            if let Some(losses) = losses {
                is_ok &= data_dir::registered(file_system.as_ref(), losses).await.is_ok();
            }
            if is_ok { CallResult::Stored } else { CallResult::Ended(SessionEnd::DiskFailed) }
        });
    }

    fn on_refreshed(&mut self, refresh: Refresh, now: Instant) -> Result<(), SessionEnd> {
        let purpose = self.running_refresh.take();
        let failed = refresh.error.is_some();
        self.failures.note("read the cluster's records", refresh.error.as_ref());
        self.on_unreadable(&refresh.unreadable)?;

        let has_changed = self.cache.learn(refresh);
        self.must_reconcile |= has_changed;
        self.must_check_domains |= has_changed;
        if failed {
            self.refresh_at = now + self.session.timeout() / RETRIES_PER_TIMEOUT;
        } else {
            self.check_registration()?;
        }

        // The driver needs the addresses before the record (R40).
        self.publish_cluster();

        let asked = purpose == Some(Purpose::AnswerRead);
        let is_answer = asked && !failed && self.cache.own().is_some();
        if asked && !is_answer {
            self.next_refresh = Purpose::AnswerRead;
        }
        self.is_answer_held |= is_answer;
        self.follow_writer();
        self.notify_record();

        self.store_changes();
        self.consider_placement();
        Ok(())
    }

    /// Handles records that cannot be read. The node needs that of its own shard, and continues
    /// with what it knows of the others.
    fn on_unreadable(&self, keys: &[CacheKey]) -> Result<(), SessionEnd> {
        for key in keys {
            match (*key, self.cache.own_shard()) {
                (CacheKey::Shard(shard), Some(own)) if shard == own => {
                    return Err(SessionEnd::RecordLost(registry::shard_path(shard)));
                }
                _ if self.cache.is_new() => {
                    self.channels.set_state(AgentState::Refused(CoordinationError::Unreadable));
                }
                _ => tracing::warn!(record = ?key, "{}", CoordinationError::Unreadable),
            }
        }
        Ok(())
    }

    /// Checks that the node is still registered as it has registered itself.
    fn check_registration(&self) -> Result<(), SessionEnd> {
        let own =
            Registration { session: self.session.id(), address: self.config.advertise.clone() };
        let lost = self.cache.lost_record(&own, *self.channels.joined.borrow());
        lost.map_or(Ok(()), |path| Err(SessionEnd::RecordLost(path)))
    }

    /// Follows the lease of the writer that the own shard's record names.
    fn follow_writer(&mut self) {
        let own = self.cache.own().filter(|own| own.record.fencing == Fencing::Epoch);
        let writer = own.and_then(|own| own.record.writer);
        let Some(writer) = writer.filter(|writer| writer.session != self.session.id()) else {
            self.writer_lease = None;
            return;
        };

        let pause = self.session.timeout() / RETRIES_PER_TIMEOUT;
        self.writer_lease.take_if(|lease| lease.writer() != writer);
        let lease = self.writer_lease.get_or_insert_with(|| WriterLease::new(writer, pause));
        lease.set_registered(own.is_some_and(|own| own.writer_session == Some(writer.session)));
    }

    fn drive_writer_lease(&mut self, now: Instant) {
        let Some(lease) = &mut self.writer_lease else { return };
        let writer = lease.writer();
        let Some(step) = lease.next(now) else { return };

        let session = self.session.clone();
        match step {
            writer_lease::Step::Read => self.call(async move {
                CallResult::WriterLeaseRead(
                    writer,
                    lease::read(session.as_ref(), writer.node).await,
                )
            }),
            writer_lease::Step::Revoke(change) => self.call(async move {
                CallResult::WriterLeaseRevoked(writer, session.multi(vec![change]).await.map(drop))
            }),
            writer_lease::Step::Ended => self.notify_record(),
        }
    }

    /// Passes the result of a call to the writer's lease, unless the writer has changed since.
    fn change_writer_lease(&mut self, writer: WriterRecord, change: impl FnOnce(&mut WriterLease)) {
        if let Some(lease) = self.writer_lease.as_mut().filter(|lease| lease.writer() == writer) {
            change(lease);
            self.notify_record();
        }
    }

    fn publish_cluster(&self) {
        let cluster = self.cache.cluster(*self.channels.joined.borrow());
        self.channels.cluster.send_if_modified(|map| {
            let differs = *map != cluster;
            *map = cluster;
            differs
        });
    }

    /// Sends the record of the own shard to the driver, if it has changed or was asked for. A
    /// record that would start an election waits for the end of the writer's lease (R12).
    fn notify_record(&mut self) {
        let Some(own) = self.cache.own() else { return };
        let is_due = self.is_answer_held || self.notified.as_ref() != Some(own);
        if !is_due || self.writer_lease.as_ref().is_some_and(WriterLease::outlasts_registration) {
            return;
        }

        self.is_answer_held = false;
        let previous = self.notified.replace(own.clone());
        self.channels.notify(AgentEvent::Shard(own.clone()));

        // An operator who accepts a loss also changes the record of the disk.
        let loss_epoch = previous.map(|seen| seen.record.loss_epoch).unwrap_or_default();
        if loss_epoch != own.record.loss_epoch {
            self.doubted.insert(registry::disk_path(self.config.id));
        }
    }

    /// Starts a lease write, which also updates the record of the disk and the node's report.
    fn renew_lease(&mut self) {
        self.renewal = Renewal::InFlight;

        for path in std::mem::take(&mut self.doubted) {
            self.own.doubt(&path);
        }
        let mut own = Box::new(self.own.clone());
        own.disk.shard = self.cache.own_shard().or(own.disk.shard);

        let session = self.session.clone();
        let clock = self.environment.clock.clone();
        let report = self.channels.report.borrow().clone();
        self.call(async move {
            match own.renew(session.as_ref(), clock.as_ref(), report.as_ref()).await {
                Ok(sent_at) => CallResult::LeaseWritten(Ok((sent_at, own))),
                Err(RenewalError::Failed(error)) => CallResult::LeaseWritten(Err(error)),
                Err(RenewalError::Lost(path)) => CallResult::Ended(SessionEnd::RecordLost(path)),
            }
        });
    }

    fn poll(&mut self) {
        self.poll_count += 1;
        if self.poll_count.is_multiple_of(POLLS_PER_FULL_READING) {
            self.cache.invalidate_all();
        } else if self.poll_count.is_multiple_of(POLLS_PER_OWN_READING) {
            self.cache.invalidate_own();
        }

        self.coordinator.look_again();
        if let Some(queue) = &mut self.election {
            queue.look_again();
        }
    }

    fn refresh(&mut self) {
        let purpose = std::mem::replace(&mut self.next_refresh, Purpose::Update);
        self.running_refresh = Some(purpose);
        if purpose == Purpose::AnswerRead {
            self.cache.invalidate_own();
        }

        let reading = self.cache.refresh(self.session.clone());
        let stored = self.channels.stored.clone();
        let config = self.config.cluster.clone();
        self.call(async move {
            let refresh = reading.await;
            if let Err(mismatch) = refresh.check().and(check_settings(&config, refresh.records())) {
                return CallResult::Ended(SessionEnd::Mismatch(mismatch));
            }

            stored.note(refresh.records());
            match refresh.own() {
                Some(own) if stored.note_own(own).await.is_err() => {
                    CallResult::Ended(SessionEnd::DiskFailed)
                }
                _ => CallResult::Refreshed(Box::new(refresh)),
            }
        });
    }

    fn queue(&mut self, lock: Lock) -> Option<&mut LockRequest> {
        match lock {
            Lock::Election => self.election.as_mut(),
            Lock::Coordinator => Some(&mut self.coordinator),
        }
    }

    fn drive_lock(&mut self, lock: Lock, now: Instant) {
        while let Some(queue) = self.queue(lock)
            && let Some(step) = queue.next(now)
        {
            let path = queue.path().to_string();
            let session = self.session.clone();
            match (step, lock) {
                (Step::Enter, _) => self.call(async move {
                    CallResult::Entered(lock, lock::acquire(session.as_ref(), &path).await)
                }),
                (Step::Leave, _) => self.call(async move {
                    CallResult::Left(
                        lock,
                        lock::release(session.as_ref(), &path, session.id()).await,
                    )
                }),
                (Step::Granted, Lock::Election) => self.channels.notify(AgentEvent::Lock(true)),
                (Step::Granted, Lock::Coordinator) => {
                    let config = self.config.cluster.clone();
                    self.call(async move {
                        // The shards are read again whatever the result is.
                        CallResult::Placed(coordinator::place(session.as_ref(), &config).await)
                    });
                }
            }
        }
    }

    fn call(&mut self, call: impl Future<Output = CallResult> + Send + 'static) {
        self.calls.push(Box::pin(call));
    }
}
