//! Event loop around a replica: takes the next input, steps the replica, and performs the effects
//! in order.
//!
//! While the writer syncs its log, further writes wait here. They are then proposed as one batch
//! (group commit). They could not become durable any sooner, and a batch costs every member one
//! append, one sync and two messages, whatever its size. The driver never waits for a disk or a
//! peer: the log task, the readers (`reads.rs`), the agent and the transport do.
//!
//! Flow control has three parts: `backlog.rs` admits writes, `outbox.rs` paces the entries for each
//! follower, and `transfer.rs` paces snapshots and moves. All measure with `../window.rs`.

mod backlog;
mod conditions;
mod copies;
mod elections;
mod fair_queue;
mod health;
mod heartbeats;
mod imports;
mod jobs;
mod outbox;
mod pace;
mod perform;
mod phases;
mod reads;
mod reclaim;
mod requests;
pub(crate) mod snapshots;
mod space;
mod storage;
mod transfer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kv_core::{
    Event, Input, NodeId, Offset, Outcome, Refusal, Replica, RequestId, SessionId, ShardEvent,
    ShardId, ShardRecord, Timer, Version,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::agent::{AgentEvent, AgentHandle, Command};
use crate::config::NodeConfig;
use crate::data_dir::DirLock;
use crate::environment::{Clock, Environment, Transport};
use crate::error::NodeError;
use crate::events::Events;
use crate::handle::DriverRequest;
use crate::message::PeerMessage;
use crate::metrics::Metrics;
use crate::status::{ClusterMap, Status};
use crate::store::{Applied, Store, StoreError, View};
use crate::wal::{self, Synced, WalError};
use backlog::Backlog;
use copies::Copies;
use elections::ElectionRate;
use health::Health;
use imports::Imports;
pub(crate) use jobs::JobResult;
use jobs::Jobs;
use outbox::Outbox;
use pace::Pace;
use perform::Chains;
use phases::Phases;
pub(crate) use reads::ReadResult;
use reads::Reads;
use reclaim::Reclaims;
use requests::PendingRequest;
use snapshots::Snapshots;
use space::{Shortages, Space};
use transfer::RequestRate;

/// Maximum number of requests that the driver takes at a time, between other inputs.
const BATCH_REQUESTS_MAX: usize = 256;

/// Inputs of a driver.
pub(crate) struct Sources {
    /// Clients' requests.
    pub(crate) requests: mpsc::Receiver<DriverRequest>,
    /// Messages of other members.
    pub(crate) messages: mpsc::Receiver<(NodeId, PeerMessage)>,
    /// Results of the log task: the number of further effects that are durable.
    pub(crate) synced: mpsc::UnboundedReceiver<Result<Synced, WalError>>,
    /// Events of the coordination agent.
    pub(crate) agent_events: mpsc::UnboundedReceiver<AgentEvent>,
    /// Addresses of the nodes.
    pub(crate) cluster: watch::Receiver<ClusterMap>,
    /// Results of the jobs on the engine's disk.
    pub(crate) done: mpsc::UnboundedReceiver<Result<JobResult, StoreError>>,
    /// Results of reads from that disk.
    pub(crate) read: mpsc::UnboundedReceiver<ReadResult>,
}

/// Components that a driver uses.
pub(crate) struct Parts {
    pub(crate) replica: Replica,
    pub(crate) log: wal::Wal,
    pub(crate) store: Store,
    pub(crate) agent: AgentHandle,
    /// Lock on the data directory.
    pub(crate) dir_lock: Arc<DirLock>,
    /// Sender for the results of jobs.
    pub(crate) done: mpsc::UnboundedSender<Result<JobResult, StoreError>>,
    /// Sender for the results of reads.
    pub(crate) read: mpsc::UnboundedSender<ReadResult>,
    pub(crate) metrics: Arc<Metrics>,
}

/// The lease of a session, which holds until a time on the node's own clock (R16).
#[derive(Clone, Copy, Debug)]
struct Lease {
    session: SessionId,
    until: Duration,
}

/// Lengths of the driver's queues when it last took requests.
#[derive(Clone, Copy, Debug, Default)]
struct QueueLengths {
    requests: u64,
    messages: u64,
}

/// Runs a replica and performs its effects.
pub(crate) struct Driver {
    config: NodeConfig,
    replica: Replica,
    log: wal::Wal,
    store: Store,
    snapshots: Snapshots,
    copies: Copies,
    imports: Imports,
    jobs: Jobs,
    reads: Reads,
    /// Free space of the disk at the last check.
    space: Space,
    shortages: Shortages,
    reclaims: Reclaims,
    /// Time of the last message of each other member.
    heard_at: BTreeMap<NodeId, Instant>,
    /// Time of this writer's last heartbeat.
    last_heartbeat: Option<Instant>,
    /// Start of the last checkpoint of this process.
    last_checkpoint: Option<Instant>,
    /// Size of the engine's files after the last checkpoint. It is cached because reading it may
    /// take long.
    engine_bytes: u64,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    events: Arc<dyn Events>,
    agent: AgentHandle,
    cluster: watch::Receiver<ClusterMap>,
    rng: StdRng,
    /// Times at which the active timers fire.
    timers: BTreeMap<Timer, Instant>,
    elections: ElectionRate,
    /// The clients that wait for a reply, and their deadlines.
    waiting: BTreeMap<RequestId, Box<PendingRequest>>,
    deadlines: BTreeSet<(Instant, RequestId)>,
    backlog: Backlog,
    outboxes: BTreeMap<NodeId, Outbox>,
    request_rate: RequestRate,
    health: Health,
    last_request: RequestId,
    /// The node's lease (R16), on its own clock.
    lease: Option<Lease>,
    /// End of the log after each durable effect that is not synced yet. `None` for a promise.
    unsynced: VecDeque<Option<Version>>,
    chains: Chains,
    /// Inputs that result from effects.
    follow_ups: VecDeque<Input>,
    /// Shard that this node is a member of, once it is known.
    shard: Option<ShardId>,
    /// Id of the cluster. It is known before the shard is.
    cluster_id: watch::Receiver<Option<u64>>,
    /// Newest revision of the shard's record that was logged as an event.
    recorded_revision: Option<u64>,
    phases: Phases,
    pace: Pace,
    /// Time at which files that are no longer needed are removed next.
    next_clean_up: Instant,
    queued: QueueLengths,
    /// The request for a view of the store at an offset that it has not reached yet.
    wanted_view: Option<(Offset, oneshot::Sender<(Status, View)>)>,
    /// Present after a `Leave`. It is notified when the node has stopped.
    leaving: Option<oneshot::Sender<()>>,
}

impl Driver {
    pub(crate) fn new(config: NodeConfig, environment: &Environment, parts: Parts) -> Self {
        let Parts { replica, log, store, agent, dir_lock, done, read, metrics } = parts;
        let file_system = Arc::clone(&environment.file_system);

        Self {
            jobs: Jobs::new(file_system, dir_lock, done),
            reads: Reads::new(read),
            snapshots: Snapshots::default(),
            copies: Copies::default(),
            imports: Imports::default(),
            space: Space::UNLIMITED,
            shortages: Shortages::default(),
            reclaims: Reclaims::default(),
            heard_at: BTreeMap::new(),
            last_heartbeat: None,
            last_checkpoint: None,
            engine_bytes: store.engine().bytes_on_disk().unwrap_or_default(),
            rng: StdRng::seed_from_u64(environment.seed),
            chains: Chains::new(config.cluster.fencing),
            next_clean_up: Instant::now() + config.timing.transfer_timeout,
            health: Health::new(replica.committed() < replica.log().end().offset),
            config,
            replica,
            log,
            store,
            transport: environment.transport.clone(),
            clock: environment.clock.clone(),
            events: environment.events.clone(),
            cluster: agent.cluster(),
            cluster_id: agent.joined(),
            agent,
            timers: BTreeMap::new(),
            elections: ElectionRate::default(),
            waiting: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            backlog: Backlog::default(),
            outboxes: BTreeMap::new(),
            request_rate: RequestRate::new(),
            last_request: RequestId(0),
            lease: None,
            unsynced: VecDeque::new(),
            follow_ups: VecDeque::new(),
            shard: None,
            recorded_revision: None,
            phases: Phases::new(metrics),
            pace: Pace::new(),
            queued: QueueLengths::default(),
            wanted_view: None,
            leaving: None,
        }
    }

    /// Runs until a permanent error or until the node leaves. Clients whose requests are still in
    /// flight get no result then.
    pub(crate) async fn run(mut self, mut sources: Sources) -> NodeError {
        let error = loop {
            if let Err(error) = self.turn(&mut sources).await {
                break error;
            }
        };

        self.refuse_rest(&mut sources.requests);
        self.waiting.clear();
        self.record(Event::Stopped { why: error.to_string() });

        // The node serves nothing any more, so it needs no lease. The others need not wait for the
        // end of its session.
        self.agent.close().await;
        if let Some(left) = self.leaving {
            let _ = left.send(()); // The caller may have stopped waiting.
        }
        error
    }

    /// Waits for the next input, and handles everything that is due.
    async fn turn(&mut self, sources: &mut Sources) -> Result<(), NodeError> {
        // The branches are tried in order, so work in progress comes before new requests.
        let wake = self.next_wake();
        tokio::select! {
            biased;
            synced = sources.synced.recv() => match synced {
                Some(Ok(Synced(count))) => self.on_synced(count)?,
                Some(Err(error)) => return Err(error.into()),
                None => return Err(NodeError::LogTaskEnded),
            },
            Some(done) = sources.done.recv() => {
                self.health.stalled_since = None;
                self.on_done(done).await?;
            }
            Some(event) = sources.agent_events.recv() => {
                if let AgentEvent::Shard(observed) = &event {
                    self.reconnect_replaced(&observed.record, &sources.cluster.borrow());
                }
                self.on_agent_event(event)?;
            }
            Some((from, message)) = sources.messages.recv() => self.on_message(from, message)?,
            Some(finish) = sources.read.recv() => finish(self)?,
            Some(request) = sources.requests.recv() => {
                let requests = self.take_batch(request, sources);
                self.on_requests(requests)?;
            }
            Ok(()) = sources.cluster.changed() => {
                self.transport.set_addresses(&sources.cluster.borrow_and_update().nodes);
            }
            () = tokio::time::sleep_until(wake) => {}
        }

        // This follows every input: under load, the branch of the timer may never be reached.
        self.check_pace()?;
        self.fire_due(Instant::now())?;
        self.put_held()?;
        self.request_copies();
        self.request_chunk();
        self.start_readers();
        self.wake_heartbeats();
        self.start_next_job()?;

        // Nothing here should read the engine. If something does, the simulator shows the effect.
        let blocked = self.jobs.file_system.take_read_time();
        if !blocked.is_zero() {
            tokio::time::sleep(blocked).await;
        }

        if self.leaving.is_some() {
            return Err(NodeError::Left);
        }
        Ok(())
    }

    /// Returns `first` and the requests that are queued behind it, up to the size of a batch.
    fn take_batch(&mut self, first: DriverRequest, sources: &mut Sources) -> Vec<DriverRequest> {
        let mut requests = vec![first];
        while requests.len() < BATCH_REQUESTS_MAX
            && let Ok(request) = sources.requests.try_recv()
        {
            requests.push(request);
        }

        self.queued = QueueLengths {
            requests: sources.requests.len() as u64,
            messages: sources.messages.len() as u64,
        };
        requests
    }

    /// Refuses the requests that never reached the log, so that clients can retry on another node.
    fn refuse_rest(&mut self, requests: &mut mpsc::Receiver<DriverRequest>) {
        requests.close();
        while let Ok(request) = requests.try_recv() {
            if let DriverRequest::Request(_, _, reply) = request {
                reply.send(Outcome::Fail(Refusal::NotReady));
            }
        }

        while let Some(request) = self.backlog.first() {
            self.refuse_held(request);
        }

        let at_disk = self.waiting.iter().filter(|(_, waiting)| waiting.is_at_disk);
        for request in Vec::from_iter(at_disk.map(|(request, _)| *request)) {
            self.perform_reply(request, Outcome::Fail(Refusal::NotReady));
        }
    }

    /// Passes a message of another node to the replica, or to a part of the driver.
    fn on_message(&mut self, from: NodeId, message: PeerMessage) -> Result<(), NodeError> {
        if self.replica.accepts_from(from) {
            self.heard_at.insert(from, Instant::now());
            if let PeerMessage::Protocol(message) = &message {
                self.note_announced(message);
            }
        }
        if self.has_no_space_for(from, &message) || self.has_no_memory_for(from, &message) {
            return Ok(());
        }

        match message {
            PeerMessage::Protocol(message) => {
                self.step(Input::Message { from, message })?;
                self.on_acknowledged(from)
            }
            PeerMessage::CopyRequest { epoch, request } => {
                self.on_copy_request(from, epoch, request)
            }
            PeerMessage::CopyReply { epoch, reply } => self.on_copy_reply(from, epoch, reply),
            PeerMessage::Ping { epoch, nonce } => self.on_ping(from, epoch, nonce),
            PeerMessage::Pong { nonce, lane, .. } => {
                self.on_pong(nonce, lane);
                Ok(())
            }
            // Copies travel between shards. The remaining messages must come from a member.
            _ if !self.replica.accepts_from(from) => Ok(()),
            PeerMessage::SnapshotRequest { epoch, at, position, bytes_max } => {
                self.step(Input::SnapshotRequested { by: from, epoch })?;
                self.send_chunk(from, epoch, at, position, bytes_max)
            }
            PeerMessage::SnapshotChunk { chunk, client_rate, .. } => {
                self.store_chunk(&chunk, client_rate)
            }
            PeerMessage::Stalled { .. } => {
                self.on_stalled(from);
                Ok(())
            }
            PeerMessage::LowSpace { .. } => {
                self.on_low_space(from);
                Ok(())
            }
            PeerMessage::Probe { epoch, sent } => {
                self.on_probe(from, epoch, sent);
                Ok(())
            }
            PeerMessage::ProbeReply { sent, sync, commit, .. } => {
                self.on_probe_reply(from, sent, sync, commit);
                Ok(())
            }
        }
    }

    /// Whether another member has sent a message recently.
    fn is_responsive(&self, member: NodeId) -> bool {
        self.heard_at
            .get(&member)
            .is_some_and(|at| at.elapsed() < self.config.timing.quorum_timeout)
    }

    /// Whether this member and the voters for which `counts` holds are a write quorum.
    fn has_quorum_of(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let Some(seen) = self.replica.observed() else { return false };

        let is_counted = |voter: NodeId| voter == self.config.id || counts(voter);
        let votes = seen.record.voters.iter().filter(|&&voter| is_counted(voter)).count();
        votes >= seen.record.write_quorum
    }

    /// Records an event. Events that concern the shard are dropped until it is known.
    fn record(&self, event: Event) {
        if let Some(event) = ShardEvent::new(self.shard, event) {
            self.events.record(event, &self.replica);
        }
    }

    /// Steps the replica, and performs all effects before the next input.
    fn step(&mut self, input: Input) -> Result<(), NodeError> {
        let mut effects = Vec::new();
        self.follow_ups.push_back(input);

        // An input that results from an effect waits until all effects of that step are performed.
        while let Some(input) = self.follow_ups.pop_front() {
            self.events.before_step(&input, &self.replica);
            self.replica.step(input, &mut effects);
            self.events.after_step(&effects, &self.replica);

            self.record_configuration();
            self.update_lag();
            for effect in effects.drain(..) {
                self.perform(effect)?;
            }
        }
        Ok(())
    }

    /// Logs a record that the replica has observed or set, before any effect that results from it.
    fn record_configuration(&mut self) {
        if let Some(seen) = self.replica.observed()
            && self.recorded_revision < Some(seen.revision)
        {
            self.recorded_revision = Some(seen.revision);
            self.record(Event::ShardRecord(seen.into()));
        }
    }

    /// The log task has made `count` more effects durable.
    fn on_synced(&mut self, count: usize) -> Result<(), NodeError> {
        self.pace.on_synced(count);
        let synced = self.unsynced.drain(..count).flatten().last();
        if let Some(version) = synced {
            self.record(Event::Synced(version));
            self.phases.on_durable(version.offset);
        }

        self.step(Input::Synced(count))
    }

    /// Closes the links to members whose disks were replaced, and opens new ones (R40). Even with
    /// an unchanged host name, an open connection may lead to the earlier machine.
    fn reconnect_replaced(&self, record: &ShardRecord, cluster: &ClusterMap) {
        let replaced = record.replaced_since(self.replica.observed().map(|seen| &seen.record));
        if !replaced.is_empty() {
            // The transport drops the link to a node that is missing from the addresses.
            let mut others = cluster.nodes.clone();
            others.retain(|node, _| !replaced.contains(node));
            self.transport.set_addresses(&others);
            self.transport.set_addresses(&cluster.nodes);
        }
    }

    fn on_agent_event(&mut self, event: AgentEvent) -> Result<(), NodeError> {
        match event {
            AgentEvent::Session(session) => {
                self.lease = None;
                self.step(Input::Session(session))
            }
            AgentEvent::DataLost(marked) => {
                self.log.mark_data_lost(marked);
                self.step(Input::DataLost)
            }
            AgentEvent::LossAccepted => {
                self.record(Event::LossAccepted);
                self.step(Input::LossAccepted)
            }
            AgentEvent::Shard(observed) => {
                if self.shard.is_none() {
                    self.join_shard(observed.record.shard);
                }
                self.step(Input::Record(observed))
            }
            AgentEvent::Lock(granted) => self.step(Input::Lock(granted)),
            AgentEvent::Set(result) => self.step(Input::Set(result)),
            AgentEvent::Lease { session, until } => {
                self.lease = Some(Lease { session, until });
                if self.config.timing.lease_reads {
                    self.events.lease_extended(session, until);
                }

                // Other programs may use the disk, so even an idle node has to look at it.
                if !self.check_space().allows_moves() {
                    self.trim_log();
                }
                self.agent.set_report(self.report());
                Ok(())
            }
        }
    }

    /// Sets the node's shard, and records the state that the node starts from. Until now, such
    /// events were dropped.
    fn join_shard(&mut self, shard: ShardId) {
        self.shard = Some(shard);

        if self.unsynced.is_empty() {
            self.record(Event::Synced(self.replica.synced()));
        }
        let Applied { version, chain } = self.store.applied();
        if version != Version::ZERO {
            self.record(Event::Committed { version, chain });
        }
    }

    /// Whether the lease holds now (R16). Always `false` if lease reads are disabled.
    fn lease_holds(&self) -> bool {
        if !self.config.timing.lease_reads {
            return false;
        }
        let Some(lease) = self.lease else { return false };

        let is_fresh = self.clock.now() < lease.until;
        self.replica.session() == Some(lease.session) && is_fresh && self.agent.holds(lease.session)
    }

    /// Fires the timers and deadlines that have passed.
    fn fire_due(&mut self, now: Instant) -> Result<(), NodeError> {
        if self.elections.is_due(now) {
            self.ask_agent(Command::Lock);
        }

        if self.health.next_check <= now {
            self.check_health(now);
        }

        if self.next_clean_up <= now {
            self.next_clean_up = now + self.config.timing.transfer_timeout;
            self.remove_unused_snapshots()?;
            self.trim_log();
        }

        while let Some((&timer, _)) = self.timers.iter().find(|(_, at)| **at <= now) {
            // R36, R45: a quorum that is alive and only slow gets more time.
            if matches!(timer, Timer::Rollback | Timer::Release)
                && (self.is_quorum_slow() || self.is_quorum_receiving())
            {
                self.timers.insert(timer, now + self.config.timing.heartbeat_interval);
                continue;
            }

            self.timers.remove(&timer);
            self.step(Input::Timer(timer))?;
        }

        while let Some(&(at, request)) = self.deadlines.first()
            && at <= now
        {
            self.deadlines.remove(&(at, request));
            // The replica does not have a request that waits for the log or for the disk.
            if self.backlog.contains(request) {
                self.refuse_held(request);
            } else if self.waiting[&request].is_at_disk {
                self.perform_reply(request, Outcome::Fail(Refusal::Busy));
            } else {
                self.step(Input::DeadlineExceeded(request))?;
            }

            assert!(
                !self.waiting.contains_key(&request),
                "every request has a reply by its deadline"
            );
        }
        Ok(())
    }

    /// The earliest time at which something is due without an input.
    fn next_wake(&self) -> Instant {
        let timer = self.timers.values().min().copied();
        let deadline = self.deadlines.first().map(|(at, _)| *at);
        let import = self.imports.next_at(self.replica.committed());

        let wakes = [
            timer,
            deadline,
            self.elections.waiting,
            import,
            self.snapshots.next_at(),
            self.next_probe(),
            self.reads.next_start(),
        ];
        wakes
            .into_iter()
            .flatten()
            .fold(self.next_clean_up.min(self.health.next_check), Instant::min)
    }

    fn perform_set_timer(&mut self, timer: Timer) {
        let timing = &self.config.timing;
        let duration = match timer {
            Timer::Heartbeat => self.next_heartbeat_interval(),
            Timer::Release => timing.quorum_timeout,
            Timer::Rollback => timing.commit_timeout,
            Timer::Election => timing.election_timeout,
            Timer::Seal => timing.seal_interval,
            // The jitter keeps the members from retrying in lockstep.
            Timer::Backoff => timing.election_backoff.mul_f64(self.rng.random_range(0.5..1.5)),
            Timer::Freeze => timing.freeze_timeout,
        };
        self.timers.insert(timer, Instant::now() + duration);
    }

    fn ask_agent(&self, command: Command) {
        self.agent.command(command);
    }
}
