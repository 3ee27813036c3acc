//! Observer of a cluster of real processes, from outside.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use checker::NodeEvent;
use checker::node_events::{Configuration, Transition};
use futures::future::join_all;
use kv::client::{Client, ClientConfig};
use kv::credentials::Credentials;
use kv::wire::Info;
use kv_core::RecordedMessage;
use kv_server::zookeeper::ZooKeeperAddress;

use super::clock::RunClock;
use super::events::EventTail;
use super::registry::ZooKeeperView;
use super::settings::{EVENTS, MESSAGES};
use crate::backend::client::{StoreClient, status};
use crate::backend::{NodeStatus, Roles};
use crate::scenario::{Scenario, Workload};

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Addresses of a node, and its directory.
#[derive(Clone, Debug)]
pub struct NodeAddresses {
    /// Direct address for observers, which no fault affects.
    pub direct_address: String,
    /// Address that clients and the other nodes use.
    pub front: String,
    /// Address of its HTTP API.
    pub http: String,
    /// Directory of its config, its events and its messages.
    pub dir: PathBuf,
}

/// Observer of a cluster.
#[derive(Debug)]
pub struct Observer {
    clock: Arc<RunClock>,
    registry: Arc<ZooKeeperView>,
    nodes: BTreeMap<u64, NodeAddresses>,
    fronts: Vec<String>,
    seed: u64,
    workload: Workload,
    /// Credentials and connector of the clients.
    access: Credentials,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    tails: Vec<EventTail>,
    /// Events that were read, but not returned yet.
    events: Vec<NodeEvent>,
    /// Configuration of each shard, from the newest record that any node has reported.
    records: BTreeMap<u32, Configuration>,
}

impl Observer {
    /// Starts to observe a cluster. The clock of the run starts, too.
    #[must_use]
    pub fn new(
        scenario: &Scenario,
        seed: u64,
        nodes: BTreeMap<u64, NodeAddresses>,
        zookeeper: ZooKeeperAddress,
        access: Credentials,
    ) -> Self {
        let tails = nodes.values().map(|node| EventTail::new(node.dir.join(EVENTS)));
        Self {
            clock: Arc::new(RunClock::start()),
            registry: Arc::new(ZooKeeperView::follow(zookeeper, scenario.shards().collect())),
            fronts: nodes.values().map(|node| node.front.clone()).collect(),
            seed,
            workload: scenario.workload.clone(),
            access,
            state: Mutex::new(State {
                tails: tails.collect(),
                events: Vec::new(),
                records: BTreeMap::new(),
            }),
            nodes,
        }
    }

    /// Clock of the run.
    #[must_use]
    pub fn clock(&self) -> &Arc<RunClock> {
        &self.clock
    }

    /// Addresses of the nodes.
    #[must_use]
    pub fn addresses(&self) -> &BTreeMap<u64, NodeAddresses> {
        &self.nodes
    }

    /// Observed state of ZooKeeper.
    #[must_use]
    pub fn registry(&self) -> &Arc<ZooKeeperView> {
        &self.registry
    }

    /// Returns the events of the nodes since the last call. Times count from the beginning of the
    /// run.
    #[must_use]
    pub fn drain(&self) -> Vec<NodeEvent> {
        let mut state = self.look();
        let mut events = std::mem::take(&mut state.events);
        for event in &mut events {
            event.time = self.clock.since_start(event.time);
        }
        events
    }

    /// Returns the messages that the nodes have recorded, in the order of their times, which count
    /// from the beginning of the run.
    #[must_use]
    pub fn messages(&self) -> Vec<RecordedMessage> {
        let mut messages: Vec<RecordedMessage> = Vec::new();
        for node in self.nodes.values() {
            let text = std::fs::read(node.dir.join(MESSAGES)).unwrap_or_default();
            let lines = text.split(|byte| *byte == b'\n');
            // The last line is cut off if the process was killed while it wrote it.
            messages.extend(lines.filter_map(|line| serde_json::from_slice(line).ok()));
        }
        for message in &mut messages {
            message.map_times(|time| self.clock.since_start(time));
        }
        messages.sort_by_key(|message| message.received.or(message.sent));
        messages
    }

    /// Roles in a shard, from the newest record that any node has reported.
    #[must_use]
    pub fn shard(&self, shard: u32) -> Option<Roles> {
        let known = self.look().records.get(&shard).cloned()?;
        Some(Roles {
            writer: known.writer,
            members: known.voters.into_iter().collect(),
            elector: self.registry.elector(shard),
        })
    }

    /// Status reports of the nodes that answer in time.
    pub async fn statuses(&self) -> BTreeMap<u64, NodeStatus> {
        let infos = self.infos().await.into_iter();
        infos.filter_map(|(node, info)| Some((node, status(info.status?)))).collect()
    }

    /// Final reports of the nodes as text: their view of the cluster, their progress, and their
    /// queues.
    pub async fn last_words(&self) -> String {
        let infos = self.infos().await.into_iter();
        let lines = infos.map(|(node, info)| format!("n{node}: {info:#?}\n"));
        lines.collect()
    }

    async fn infos(&self) -> Vec<(u64, Info)> {
        let asked = self.nodes.iter().map(|(node, addresses)| async {
            let access = Credentials::default();
            let info = Client::info(&addresses.direct_address, STATUS_TIMEOUT, true, &access).await;
            Some((*node, info.ok()?))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Client of a session.
    #[must_use]
    pub fn client(&self, session: u64) -> StoreClient {
        StoreClient::new(&self.store_client(), &self.workload, (self.seed, session))
    }

    /// A client of the store that knows all nodes.
    #[must_use]
    pub fn store_client(&self) -> kv::client::Client {
        let config = ClientConfig { access: self.access.clone(), ..ClientConfig::default() };
        kv::client::Client::new(self.fronts.clone(), config)
    }

    /// Reads the events that the nodes have written so far.
    fn look(&self) -> MutexGuard<'_, State> {
        let mut guard = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let state = &mut *guard;
        for tail in &mut state.tails {
            for event in tail.new_events() {
                learn(&mut state.records, &event);
                state.events.push(event);
            }
        }
        guard
    }
}

fn learn(records: &mut BTreeMap<u32, Configuration>, event: &NodeEvent) {
    if let Some(Transition::ShardRecord(published)) = event.kind.node_event()
        && let Some(shard) = event.kind.shard()
        && records.get(&shard).is_none_or(|known| known.order() <= published.order())
    {
        records.insert(shard, published.clone());
    }
}
