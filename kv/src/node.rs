//! A node: its data directory, its replica's driver, its coordination agent and its server, in one
//! [`Environment`].

pub mod shutdown;

use std::sync::Arc;

use kv_core::migration::LogSlots;
use kv_core::{Event, Fencing, Recovered, Replica, ShardEvent};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::admission::{AdmissionResult, RequestLimiter};
use crate::agent::{AgentHandle, AgentState, Disk, check_settings};
use crate::config::{ClusterConfig, NodeConfig};
use crate::data_dir::DataDirError;
use crate::driver::{self, Driver, Parts, Sources};
use crate::environment::{Environment, MessageHandler};
use crate::error::NodeError;
use crate::fs::Context as _;
use crate::handle::NodeHandle;
use crate::metrics::{CountedEvents, Metrics};
use crate::server::{self, GrpcServer, PlainServer, Server, ServerEnd};
use crate::store::{Store, StoreError};
use crate::stored_records::StoredRecords;
use crate::{data_dir, integrity, wal};

/// Maximum number of control requests (status, snapshot, shutdown) that wait for the driver, in
/// addition to client requests. Further ones wait for room in the same queue.
const CONTROL_REQUESTS_MAX: usize = 64;
/// Maximum number of messages of other members that wait for the driver. Further ones are dropped,
/// and the protocol repeats them.
const MESSAGES_MAX: usize = 16 * 1024;

/// A running node. Dropping it stops its tasks, as if the process had been killed.
pub struct Node {
    handle: NodeHandle,
    agent: watch::Receiver<AgentState>,
    driver: JoinHandle<NodeError>,
    log_task: JoinHandle<()>,
    server: Server,
}

impl Node {
    /// Starts a node: locks and recovers its data directory, joins the cluster, and serves.
    ///
    /// # Errors
    /// Fails if the directory is locked, damaged or belongs to another node, or if the node cannot
    /// listen on its address.
    pub async fn start(config: NodeConfig, environment: Environment) -> Result<Self, NodeError> {
        let requests = RequestLimiter::default();
        Self::start_with(config, environment, requests, &PlainServer).await
    }

    /// Starts a node with these limits on its requests. Clients and members connect through
    /// `server`.
    ///
    /// # Errors
    /// Same as [`Node::start`].
    pub async fn start_with(
        config: NodeConfig,
        mut environment: Environment,
        requests: RequestLimiter,
        server: &dyn GrpcServer,
    ) -> Result<Self, NodeError> {
        let metrics = Arc::new(Metrics::new(requests.counters().clone()));
        environment.events =
            Arc::new(CountedEvents { metrics: metrics.clone(), events: environment.events });

        let file_system = &environment.file_system;
        let config = config.fitting(file_system.disk_space());
        let dir_lock = Arc::new(data_dir::lock_dir(&**file_system, config.id).await?);
        let stored = StoredRecords::open(file_system.clone()).map_err(DataDirError::Io)?;

        // The protocol is checked before the store is opened for the wrong one. The other settings
        // may have changed in the cluster, so the agent checks them later.
        let fencing_only = ClusterConfig { stated: Vec::new(), ..config.cluster.clone() };
        check_settings(&fencing_only, &stored.known().records)?;

        integrity::check_or_begin(&**file_system, config.engine).await?;
        driver::snapshots::clean_up(&**file_system)
            .context("remove old snapshots")
            .map_err(StoreError::Io)?;

        // Under the unfenced protocol, committed entries can change, so there are no checkpoints.
        let is_kept = config.cluster.fencing == Fencing::Epoch;
        let store = Store::open(file_system, config.engine, config.store, is_kept).await?;
        environment.events.stored(store.applied(), &store.view()?);

        let checkpoint = &store.durable().names;
        let (log, log_writer, recovered) = wal::open(file_system, config.wal, checkpoint).await?;
        let found_end = recovered.found_end;
        let replica = recover_replica(&config, &environment, &store, recovered);

        let (to_driver, driver_requests) =
            mpsc::channel(requests.requests_max() + CONTROL_REQUESTS_MAX);
        let (messages_sender, messages) = mpsc::channel(MESSAGES_MAX);
        let (synced_sender, synced) = mpsc::unbounded_channel();
        let (done_sender, done) = mpsc::unbounded_channel();
        let (read_sender, read) = mpsc::unbounded_channel();

        let disk = Disk {
            found_end: Some(found_end),
            sent_ends: [].into(),
            log: log.durable(),
            first_end: replica.log().end(),
        };
        let (agent, agent_events) = AgentHandle::start(&config, &environment, disk, stored);

        let counters = requests.counters().clone();
        let deliver: MessageHandler = Arc::new(move |from, message| {
            // If the queue is full, the message is dropped, as on a lossy network.
            if messages_sender.try_send((from, message)).is_err() {
                counters.add(AdmissionResult::QueueFull);
            }
        });

        let mut handle = NodeHandle::new(config.id, to_driver, agent.cluster())
            .with_cluster_id(agent.joined())
            .with_commands(agent.commands())
            .with_limiter(requests);
        handle.metrics = metrics.clone();
        let deliver = environment.transport.listen(deliver);
        let server =
            server::serve(&config.listen, handle.clone(), deliver, config.allow_kill, server)
                .await?;

        let cluster = agent.cluster();
        let agent_state = agent.state();
        let parts = Parts {
            replica,
            log,
            store,
            agent,
            dir_lock,
            done: done_sender,
            read: read_sender,
            metrics,
        };
        let driver = Driver::new(config, &environment, parts);
        let sources = Sources {
            requests: driver_requests,
            messages,
            synced,
            agent_events,
            cluster,
            done,
            read,
        };
        Ok(Self {
            handle,
            agent: agent_state,
            log_task: tokio::spawn(log_writer.run(synced_sender)),
            driver: tokio::spawn(driver.run(sources)),
            server,
        })
    }

    #[must_use]
    pub fn handle(&self) -> &NodeHandle {
        &self.handle
    }

    /// Returns the state of the node's coordination agent, kept up to date.
    #[must_use]
    pub fn agent_state(&self) -> watch::Receiver<AgentState> {
        self.agent.clone()
    }

    /// Stops the node as dropping it does, and waits until its tasks have released the data
    /// directory.
    pub async fn end(self) {
        for task in [&self.driver.abort_handle(), &self.log_task.abort_handle()] {
            task.abort();
        }

        while !(self.driver.is_finished() && self.log_task.is_finished()) {
            tokio::task::yield_now().await;
        }
    }

    /// Waits until the node stops by itself, and returns the reason.
    pub async fn stopped(&mut self) -> NodeError {
        let id = self.handle.node;
        let fatal_error = |state: &AgentState| match state {
            AgentState::IdTaken(_) => Some(NodeError::IdTaken(id)),
            AgentState::OtherCluster { dir, service } => {
                Some(NodeError::OtherCluster { dir: *dir, service: *service })
            }
            AgentState::Mismatch(mismatch) => Some((*mismatch).into()),
            AgentState::NoDir => Some(NodeError::NoDir),
            AgentState::Abandoned => Some(NodeError::Abandoned),
            AgentState::Refused(error) => Some(NodeError::Coordination(*error)),
            _ => None,
        };

        tokio::select! {
            biased;
            Ok(state) = self.agent.wait_for(|state| fatal_error(state).is_some()) => {
                fatal_error(&state).unwrap_or(NodeError::Panicked)
            }
            error = &mut self.driver => error.unwrap_or(NodeError::Panicked),
            end = self.server.ended() => match end {
                ServerEnd::Killed => NodeError::Killed,
                ServerEnd::Failed(error) => error.into(),
            },
        }
    }
}

/// Builds the replica from the store's checkpoint and the recovered log, and records the start.
fn recover_replica(
    config: &NodeConfig,
    environment: &Environment,
    store: &Store,
    recovered: wal::Recovered,
) -> Replica {
    // The checkpoint already contains the changes of slots up to its last entry.
    let applied = store.durable().names.end().offset;
    let mut slots = LogSlots::new(store.durable().slots.clone());
    for (version, change) in recovered.slots.iter().filter(|(version, _)| version.offset > applied)
    {
        slots.append(*version, change);
    }

    let replica = Replica::new(Recovered {
        node: config.id,
        fencing: config.cluster.fencing,
        promised: recovered.promised,
        log: recovered.log,
        slots,
        applied,
        suspect: recovered.suspect.is_some(),
    });

    let event = Event::Started { cut: recovered.cut, suspect: recovered.suspect };
    environment.events.record(ShardEvent { shard: None, event }, &replica);
    replica
}

impl Drop for Node {
    fn drop(&mut self) {
        self.driver.abort();
        self.log_task.abort();
    }
}
