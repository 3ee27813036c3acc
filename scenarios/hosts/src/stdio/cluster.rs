//! The scheduler as the runner sees it: a cluster with clients and faults, on the runtime's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEvent;
use parking_lot::{Mutex, MutexGuard};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::Value;
use testbed::cluster::{
    Cluster, Endpoint, ResolvedFault, Roles, Shard, Unsupported, wait_for_stop,
};
use testbed::interrupt;
use testbed::run::result::{Failure, RunResult};
use testbed::seed::stream;
use testbed::spec::scenario::{DiskFault, LinkConditions, Point, Scenario, Target};
use testbed::spec::system::LEADER_OR_ANY;
use testbed::units::{HumanDuration, nanoseconds};
use testbed::workload::{Client, Completion, Invocation, protocol};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::network::{Address, Packet};
use super::node::Node;
use super::routing::Reply;
use super::scheduler::Scheduler;
use super::{Fatal, Stdio};
use crate::host::LinkChange;
use crate::host::disks::Disks;

/// Poll interval for the end of the setup.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Time for which a leader has the role `new_leader`. The nemesis asks more often.
const NEW_FOR: Duration = Duration::from_millis(20);

/// A role that stands for the leader of one group.
pub(super) struct LeaderRole {
    pub(super) name: &'static str,
    pub(super) group: usize,
}

/// A handle of the scheduler, which the tasks of a run share.
#[derive(Clone)]
pub(super) struct StdioCluster {
    scheduler: Arc<Mutex<Scheduler>>,
    scenario: Arc<Scenario>,
    leader_roles: &'static [LeaderRole],
    began: Instant,
    seed: u64,
}

impl StdioCluster {
    pub(super) fn new(
        backend: Stdio,
        scenario: Arc<Scenario>,
        leader_roles: &'static [LeaderRole],
        dir: &Path,
        seed: u64,
    ) -> Self {
        let scheduler = Arc::new(Mutex::new(Scheduler::new(backend, scenario.clone(), dir, seed)));
        Self { scheduler, scenario, leader_roles, began: Instant::now(), seed }
    }

    /// Returns the scheduler at the current time, in order to change it.
    fn scheduler(&self) -> MutexGuard<'_, Scheduler> {
        let mut scheduler = self.scheduler.lock();
        if scheduler.backend.is_virtual {
            scheduler.advance(self.now());
        }
        scheduler.now = scheduler.now.max(self.now());

        // The change may add an event before the one that the driver waits for.
        scheduler.waker.wake_by_ref();
        scheduler
    }

    /// The disks of the nodes, which only virtual time has.
    fn disks(&self) -> Result<Arc<Disks>, Unsupported> {
        self.scheduler.lock().disks.clone().ok_or(Unsupported)
    }

    /// Handles the events of the scheduler at their times, until one ends the run.
    pub(super) async fn drive(&self) -> Failure {
        let mut timer = pin!(sleep_until(self.began));
        poll_fn(|task| {
            let mut scheduler = self.scheduler.lock();
            scheduler.waker.clone_from(task.waker());
            let next = scheduler.advance(self.now());

            if interrupt::is_requested() {
                scheduler.failure = Some(Failure::Interrupted);
            }
            if let Some(failure) = &scheduler.failure {
                return Poll::Ready(failure.clone());
            }

            if timer.deadline() != self.began + next {
                timer.as_mut().reset(self.began + next);
            }
            // A timer would round up to the next millisecond.
            if next <= scheduler.now || timer.as_mut().poll(task).is_ready() {
                task.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    /// Starts all nodes, and waits until they are set up. The workload begins then.
    pub(super) async fn start(&self) {
        for id in self.scenario.nodes() {
            self.scheduler().start(id);
        }
        while !self.scheduler().nodes.values().all(Node::is_set_up) {
            sleep(POLL_INTERVAL).await;
        }

        self.scheduler().transcript.origin = Some(self.now());
        self.scheduler().points.begin(self.now());
        if let Ok(disks) = self.disks() {
            disks.begin(self.now());
        }
    }

    /// Kills all nodes, and completes the result of the run.
    pub(super) fn finish(&self, mut result: RunResult) -> RunResult {
        self.scheduler.lock().finish(&mut result);
        result
    }

    /// The nodes of a group.
    pub(super) fn members(&self, group: usize) -> Vec<u64> {
        self.scheduler.lock().groups.members(group).to_vec()
    }

    /// Sends a node the request of an action, unless the node is down. Only the last request gets
    /// its reply.
    pub(super) fn ask(&self, node: u64, mut request: Value) -> Option<oneshot::Receiver<Reply>> {
        Session { cluster: self.clone(), client: self.operator(), node }.send(&mut request)
    }

    /// Kills a node for good. Its clients turn to another.
    pub(super) fn retire(&self, node: u64, successor: u64) {
        self.scheduler().retire(node, successor);
    }

    /// The client that sends the requests of actions. The one before it sends `init`.
    fn operator(&self) -> u64 {
        self.scenario.sessions() + 1
    }

    /// The addresses that a cut of an endpoint affects. The client that sends `init` is not among
    /// them, so a node can restart during a partition.
    fn addresses(&self, endpoint: Endpoint) -> Vec<Address> {
        match endpoint.node() {
            Some(id) => vec![Address::Node(id)],
            None => (0..self.scenario.sessions())
                .chain([self.operator()])
                .map(Address::Client)
                .collect(),
        }
    }

    /// Injects or heals a fault, except the wait for a node that is asked to stop.
    fn change(&self, fault: &ResolvedFault, is_active: bool) -> Result<(), Unsupported> {
        let scheduler = &mut *self.scheduler();
        let now = scheduler.now;

        let changed_node = match *fault {
            ResolvedFault::Cut { from, to } => {
                for from in self.addresses(from) {
                    for to in self.addresses(to) {
                        scheduler.network.link(from, to).is_cut = is_active;
                    }
                }
                return Ok(());
            }
            ResolvedFault::Network { from, to, conditions } => {
                let conditions = if is_active { conditions } else { LinkConditions::default() };
                for from in self.addresses(from) {
                    for to in self.addresses(to) {
                        LinkChange::Conditions(conditions)
                            .apply_to(scheduler.network.link(from, to));
                    }
                }
                return Ok(());
            }
            ResolvedFault::Kill(Endpoint::Node(id))
            | ResolvedFault::PowerLoss(Endpoint::Node(id))
                if is_active =>
            {
                scheduler.kill(id);
                id
            }
            ResolvedFault::Stop(Endpoint::Node(id)) if is_active => {
                scheduler.node(id).terminate();
                id
            }
            ResolvedFault::Kill(Endpoint::Node(id))
            | ResolvedFault::Stop(Endpoint::Node(id))
            | ResolvedFault::PowerLoss(Endpoint::Node(id)) => {
                scheduler.restart(id);
                id
            }
            ResolvedFault::Pause(Endpoint::Node(id)) => {
                scheduler.node(id).set_paused(is_active);
                id
            }
            ResolvedFault::Suspend(Endpoint::Node(id)) => {
                scheduler.node(id).clock.set_stopped(now, is_active);
                id
            }
            ResolvedFault::Clock { node: Endpoint::Node(id), offset, drift_ppm } => {
                let clock = &mut scheduler.node(id).clock;
                clock.jump(now, if is_active { offset } else { Duration::ZERO });
                clock.set_drift(now, if is_active { drift_ppm } else { 0 });
                id
            }
            ResolvedFault::SlowDisk { node, delay } => {
                let disks = scheduler.disks.as_ref().ok_or(Unsupported)?;
                disks.set_delay(node, if is_active { delay } else { Duration::ZERO });
                return Ok(());
            }
            ResolvedFault::SlowThreads { node, holds } => {
                scheduler.points.set_holds(node, is_active.then_some(holds));
                return Ok(());
            }
            _ => return Err(Unsupported),
        };

        // In virtual time, a node notices a signal or a change of its clock only in a turn.
        scheduler.wake(changed_node, now);
        Ok(())
    }
}

#[async_trait]
impl Cluster for StdioCluster {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn stamp(&self) -> u64 {
        self.scheduler.lock().stamp()
    }

    fn drain(&self) -> Vec<NodeEvent> {
        let mut events = std::mem::take(&mut self.scheduler.lock().events);
        events.extend(self.disks().iter().flat_map(|disks| disks.drain()));
        events
    }

    async fn roles(&self, wanted: &[Target]) -> Roles {
        let scheduler = self.scheduler();
        let groups = &scheduler.groups;
        let now = self.now();
        let leader = groups.first_leader();
        let any = stream(self.seed, "any", nanoseconds(now)).random_range(self.scenario.nodes());

        let holder = |name| match self.leader_roles.iter().find(|role| role.name == name) {
            Some(role) => groups.leader(role.group),
            None if name == LEADER_OR_ANY => leader.or(Some(any)),
            // The only other role is `new_leader`.
            None => leader.filter(|_| now <= groups.elected_at() + NEW_FOR),
        };
        let named = wanted.iter().filter_map(|target| match target {
            Target::Role(name, _) => Some((*target, BTreeSet::from([holder(*name)?]))),
            _ => None,
        });

        let members = self.scenario.nodes().collect();
        Roles { shards: [(0, Shard { leader, members })].into(), named: named.collect() }
    }

    /// The sessions are bound to the nodes in turn. So are those of the final reads.
    fn client(&self, session: u64) -> Box<dyn Client> {
        let node = self.scenario.nodes().start() + session % u64::from(self.scenario.cluster.nodes);
        Box::new(Session { cluster: self.clone(), client: session, node })
    }

    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.change(fault, true)?;

        if let ResolvedFault::PowerLoss(Endpoint::Node(id)) = *fault {
            self.disks()?.lose_power(self, Endpoint::Node(id));
        }
        if let ResolvedFault::Stop(Endpoint::Node(id)) = *fault {
            wait_for_stop(|| async { self.scheduler().node(id).is_stopping() }).await;
        }
        Ok(())
    }

    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.change(fault, false)
    }

    async fn break_disk(
        &self,
        node: Endpoint,
        fault: DiskFault,
        rng: StdRng,
    ) -> Result<String, Unsupported> {
        self.disks()?.break_disk(self, node, fault, rng).await
    }

    async fn repair_disk(&self, node: Endpoint, fault: DiskFault) {
        if let Ok(disks) = self.disks() {
            disks.repair_disk(self, node, fault).await;
        }
    }

    async fn reach(
        &self,
        point: &Point,
        nodes: BTreeSet<Endpoint>,
    ) -> Result<Endpoint, Unsupported> {
        let cluster = self.clone();
        let reached = self.scheduler().points.reach(point, nodes, move || {
            let mut scheduler = cluster.scheduler();
            for id in cluster.scenario.nodes() {
                scheduler.wake(id, cluster.now());
            }
        });
        Ok(reached.await.expect("the scheduler keeps a watch while it is awaited"))
    }

    /// Only those whose disk has failed. Any other ends the run at once.
    async fn exited(&self) -> BTreeMap<Endpoint, String> {
        let scheduler = self.scheduler.lock();
        scheduler
            .nodes
            .iter()
            .filter_map(|(id, node)| Some((Endpoint::Node(*id), node.exit.clone()?)))
            .collect()
    }
}

impl testbed::run::Ending for StdioCluster {}

/// A client that has one request open at a time.
struct Session {
    cluster: StdioCluster,
    client: u64,
    node: u64,
}

impl Session {
    /// Gives a request its `msg_id`, and sends it unless the node is down.
    fn send(&self, request: &mut Value) -> Option<oneshot::Receiver<Reply>> {
        let mut scheduler = self.cluster.scheduler();
        if scheduler.node(self.node).is_down() {
            return None;
        }

        let (reply, replied) = oneshot::channel();
        let requests = scheduler.clients.entry(self.client).or_default();
        requests.node = Some(self.node);
        requests.last += 1;
        requests.reply = Some(reply);
        request["msg_id"] = requests.last.into();

        let src = Address::Client(self.client);
        scheduler.send(Packet::to_node(src, self.node, request.to_string()));
        Some(replied)
    }

    /// Performs an operation. An invalid reply ends the run.
    async fn call(&self, invocation: &Invocation) -> Completion {
        let workload = &self.cluster.scenario.workload;
        let mut request = protocol::request(workload.kind, invocation);
        let Some(replied) = self.send(&mut request) else {
            // As with a refused connection, it is certain that nothing has happened.
            return Completion::fail("the node is down");
        };

        let Ok(Ok(reply)) = timeout(workload.deadline, replied).await else {
            return protocol::without_reply(
                invocation,
                format!("no reply in {}", HumanDuration(workload.deadline)),
            );
        };

        let completion =
            protocol::completion(workload.kind, invocation, &reply.body).and_then(|completion| {
                protocol::check_fields(workload.kind, invocation, &reply.body).map(|()| completion)
            });
        completion.unwrap_or_else(|error| {
            let fatal = Fatal::WrongReply {
                request: request.to_string(),
                reply: reply.text,
                error: Box::new(error),
            };
            self.cluster.scheduler().fail(reply.node, fatal);
            Completion::info("the reply is wrong")
        })
    }
}

#[async_trait]
impl Client for Session {
    /// The clients of a retired node turn to its successor.
    async fn prepare(&mut self) {
        let scheduler = self.cluster.scheduler.lock();
        self.node = scheduler.groups.successor(self.node).unwrap_or(self.node);
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        Completion { node: Some(self.node), ..self.call(invocation).await }
    }
}
