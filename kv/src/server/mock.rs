//! Test support: a node without a store, whose replies come from a handler.

#[allow(dead_code, reason = "the mock uses a part")]
#[path = "../../server/tests/it/support/ports.rs"]
mod ports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use kv_core::{Epoch, Fencing, NodeId, Offset, Outcome, OwnedSlots, ShardId, SlotRange, Version};
use tokio::sync::{mpsc, watch};

pub(crate) use self::ports::free_address;
use super::{Server, serve};
use crate::handle::{DriverRequest, NodeHandle};
use crate::request::{Reply, Request};
use crate::server::PlainServer;
use crate::status::{ClusterMap, NodeStats, ShardView, Status};

/// Returns the outcome of the n-th request, counted from 1. `None` leaves the request unanswered.
pub(crate) type MockHandler = Box<dyn FnMut(usize, &Request) -> Option<Outcome<Reply>> + Send>;

/// Server of a mock node.
pub(crate) struct MockNode {
    pub(crate) server: Server,
    pub(crate) cluster: watch::Sender<ClusterMap>,
    /// The requests that reached the node.
    pub(crate) arrived: Arc<Mutex<Vec<Request>>>,
    /// Number of status requests to the node.
    pub(crate) status_count: Arc<AtomicUsize>,
}

impl MockNode {
    pub(crate) async fn start(
        node: u64,
        address: &str,
        cluster: ClusterMap,
        handler: MockHandler,
    ) -> Self {
        Self::start_with(node, address, cluster, handler, false).await
    }

    pub(crate) async fn start_with(
        node: u64,
        address: &str,
        cluster: ClusterMap,
        mut handler: MockHandler,
        allow_kill: bool,
    ) -> Self {
        let (sender, mut receiver) = mpsc::channel(16);
        let (cluster, known) = watch::channel(cluster);
        let arrived = Arc::new(Mutex::new(Vec::new()));
        let status_count = Arc::new(AtomicUsize::new(0));
        let arrivals = arrived.clone();
        let statuses = status_count.clone();

        tokio::spawn(async move {
            let mut unanswered = Vec::new();
            while let Some(request) = receiver.recv().await {
                match request {
                    DriverRequest::Request(request, _, reply) => {
                        let count = {
                            let mut arrivals = arrivals.lock().unwrap();
                            arrivals.push(request.clone());
                            arrivals.len()
                        };
                        match handler(count, &request) {
                            Some(outcome) => reply.send(outcome),
                            None => unanswered.push(reply),
                        }
                    }
                    DriverRequest::Snapshot(_)
                    | DriverRequest::StepDown(_)
                    | DriverRequest::Leave(_)
                    | DriverRequest::View(..) => {}
                    DriverRequest::Status(reply) => {
                        statuses.fetch_add(1, Ordering::SeqCst);
                        drop(reply.send(status(node)));
                    }
                }
            }
        });

        let handle = NodeHandle::new(NodeId(node), sender, known);
        let server =
            serve(address, handle, Arc::new(|_, _| {}), allow_kill, &PlainServer).await.unwrap();
        Self { server, cluster, arrived, status_count }
    }

    pub(crate) fn arrived_count(&self) -> usize {
        self.arrived.lock().unwrap().len()
    }
}

/// Returns a cluster map with one shard that owns every slot. The nodes are numbered from 1, in the
/// order of their addresses.
pub(crate) fn one_shard(addresses: &[&str], writer: Option<u64>, epoch: u64) -> ClusterMap {
    let nodes: BTreeMap<_, _> =
        (1..).map(NodeId).zip(addresses.iter().map(|address| (*address).to_owned())).collect();
    let voters: BTreeSet<_> = nodes.keys().copied().collect();
    let view = ShardView {
        epoch: Epoch(epoch),
        writer: writer.map(NodeId),
        voters,
        joining: BTreeSet::new(),
        write_quorum: addresses.len() / 2 + 1,
        slots: OwnedSlots::first(&SlotRange::partition(1).unwrap()),
        migrations: Vec::new(),
        fencing: Fencing::Epoch,
    };
    ClusterMap {
        id: None,
        down: [].into(),
        nodes,
        shards: BTreeMap::from([(ShardId(0), view)]),
        nodes_needed: addresses.len(),
    }
}

pub(crate) fn version(epoch: u64, offset: u64) -> Version {
    Version::new(Epoch(epoch), Offset(offset))
}

pub(crate) fn written(offset: u64) -> Outcome<Reply> {
    Outcome::Ok(Reply::written(version(1, offset), ShardId(0), OwnedSlots::FIRST, NodeId(1)))
}

pub(crate) fn value(value: Option<&str>, offset: u64) -> Outcome<Reply> {
    written(offset)
        .map(|reply| Reply { value: value.map(|value| value.to_owned().into()), ..reply })
}

fn status(node: u64) -> Status {
    Status {
        node: NodeId(node),
        shard: Some(ShardId(0)),
        writer_of: None,
        promised: Epoch(1),
        end: version(1, 1),
        committed: Offset(1),
        runs: vec![(Epoch(1), Offset(1), Offset(1))],
        digest: Some(7),
        gauges: NodeStats::default(),
        is_repairing: false,
        own_problem: None,
        unserved: Vec::new(),
        imports: Vec::new(),
    }
}
