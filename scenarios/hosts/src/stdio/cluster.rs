//! The scheduler as the runner sees it: a cluster with clients and faults, on the runtime's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEvent;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::network::Address;
use super::routing::Reply;
use super::scheduler::{Packet, Scheduler};
use super::{Fatal, Stdio};
use crate::real::{INTERRUPTED, lock};
use testbed::cluster::{
    Cluster, Endpoint, ResolvedFault, Roles, Shard, Unsupported, wait_for_stop,
};
use testbed::nemesis::{Actions, FaultResult, Nemesis};
use testbed::run::result::{Failure, RunResult};
use testbed::seed::stream;
use testbed::spec::scenario::{Action, DiskFault, LinkConditions, Scenario, Target};
use testbed::spec::system::LEADER_OR_ANY;
use testbed::units::{HumanDuration, nanoseconds};
use testbed::workload::protocol;
use testbed::workload::{Client, Completion, Invocation};

/// Poll interval for the end of the setup.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Time for which a leader has the role `new_leader`. The nemesis asks more often.
const NEW_FOR: Duration = Duration::from_millis(20);

/// Time for which the operator waits for a reply to `move`, and its pause after an error.
const MOVE_DEADLINE: Duration = Duration::from_secs(1);
const MOVE_RETRY_AFTER: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct StdioCluster {
    scheduler: Arc<Mutex<Scheduler>>,
    scenario: Arc<Scenario>,
    began: Instant,
    seed: u64,
}

impl StdioCluster {
    pub(super) fn new(backend: Stdio, scenario: Arc<Scenario>, dir: &Path, seed: u64) -> Self {
        let scheduler = Arc::new(Mutex::new(Scheduler::new(backend, scenario.clone(), dir, seed)));
        Self { scheduler, scenario, began: Instant::now(), seed }
    }

    /// Returns the scheduler at the current time, in order to change it.
    fn scheduler(&self) -> MutexGuard<'_, Scheduler> {
        let mut scheduler = lock(&self.scheduler);
        if scheduler.backend.is_virtual {
            scheduler.advance(self.now());
        }
        scheduler.now = scheduler.now.max(self.now());
        scheduler.waker.wake_by_ref();
        scheduler
    }

    /// Handles the events of the scheduler at their times, until one ends the run.
    pub(super) async fn drive(&self) -> Failure {
        let mut timer = pin!(sleep_until(self.began));
        poll_fn(|task| {
            let mut scheduler = lock(&self.scheduler);
            scheduler.waker.clone_from(task.waker());
            let next = scheduler.advance(self.now());
            if INTERRUPTED.load(Ordering::Relaxed) {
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
        self.scenario.nodes().for_each(|id| self.scheduler().start(id));
        let is_ready = |scheduler: &Scheduler| {
            scheduler
                .nodes
                .values()
                .all(|it| it.process.as_ref().is_some_and(|it| it.setup.is_empty()))
        };
        while !is_ready(&self.scheduler()) {
            sleep(POLL_INTERVAL).await;
        }
        self.scheduler().transcript.origin = Some(self.now());
    }

    /// Kills all nodes, and completes the result of the run.
    pub(super) fn finish(&self, mut result: RunResult) -> RunResult {
        lock(&self.scheduler).finish(&mut result);
        result
    }

    /// The client that asks for a move. The one before it sends `init`.
    fn operator(&self) -> u64 {
        self.scenario.sessions() + 1
    }

    /// Injects or heals a fault, except the wait for a node that is asked to stop.
    fn change(&self, fault: &ResolvedFault, is_active: bool) -> Result<(), Unsupported> {
        let scheduler = &mut *self.scheduler();
        let (now, clients) =
            (scheduler.now, (0..self.scenario.sessions()).chain([self.operator()]));
        let addresses = |endpoint: Endpoint| match endpoint.node() {
            Some(id) => vec![Address::Node(id)],
            None => clients.clone().map(Address::Client).collect(),
        };

        let changed_node = match *fault {
            ResolvedFault::Cut { from, to } => {
                for from in addresses(from) {
                    for to in addresses(to) {
                        scheduler.network.link(from, to).is_cut = is_active;
                    }
                }
                return Ok(());
            }
            ResolvedFault::Network { from, to, conditions } => {
                let link = scheduler.network.link(Address::Node(from), Address::Node(to));
                link.conditions = if is_active { conditions } else { LinkConditions::default() };
                return Ok(());
            }
            ResolvedFault::Kill(Endpoint::Node(id)) if is_active => {
                scheduler.kill(id);
                id
            }
            ResolvedFault::Stop(id) if is_active => {
                if let Some(running) = &mut scheduler.node(id).process {
                    running.may_end = true;
                    running.instance.terminate();
                }
                id
            }
            ResolvedFault::Kill(Endpoint::Node(id)) | ResolvedFault::Stop(id) => {
                if !scheduler.is_retired(id) && scheduler.node(id).process.is_none() {
                    scheduler.note(id, "restarted", None);
                    scheduler.start(id);
                }
                id
            }
            ResolvedFault::Pause(Endpoint::Node(id)) => {
                let node = scheduler.node(id);
                node.is_paused = is_active;
                node.process.iter_mut().for_each(|it| it.instance.set_paused(is_active));
                id
            }
            ResolvedFault::Suspend(id) => {
                scheduler.node(id).clock.jump(now, Duration::ZERO);
                scheduler.node(id).clock.is_stopped = is_active;
                id
            }
            ResolvedFault::Clock { node: id, offset, drift_ppm } => {
                let (offset, drift_ppm) =
                    if is_active { (offset, drift_ppm) } else { Default::default() };
                scheduler.node(id).clock.jump(now, offset);
                scheduler.node(id).clock.drift_ppm = drift_ppm;
                id
            }
            ResolvedFault::Kill(Endpoint::Service(_) | Endpoint::Clients)
            | ResolvedFault::Pause(Endpoint::Service(_) | Endpoint::Clients)
            | ResolvedFault::PowerLoss(_)
            | ResolvedFault::Clone(_)
            | ResolvedFault::SlowDisk { .. }
            | ResolvedFault::Action(_) => return Err(Unsupported),
        };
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
        let mut scheduler = lock(&self.scheduler);
        scheduler.stamps += 1;
        scheduler.stamps
    }

    fn drain(&self) -> Vec<NodeEvent> {
        std::mem::take(&mut lock(&self.scheduler).events)
    }

    async fn roles(&self, wanted: &[Target]) -> Roles {
        let [first, second] = self.scheduler().leaders.map(|(leader, _)| leader);
        let (leader, members) = (
            if self.scheduler().has_moved { second } else { first },
            self.scenario.nodes().collect(),
        );
        let is_new = self.now() <= self.scheduler().elected + NEW_FOR;
        let any =
            stream(self.seed, "any", nanoseconds(self.now())).random_range(self.scenario.nodes());
        let holders = wanted.iter().filter_map(|target| match target {
            Target::Role(LEADER_OR_ANY, _) => {
                Some((*target, BTreeSet::from([leader.unwrap_or(any)])))
            }
            Target::Role("second_leader", _) => Some((*target, BTreeSet::from([second?]))),
            Target::Role(..) => Some((*target, BTreeSet::from([leader.filter(|_| is_new)?]))),
            _ => None,
        });
        Roles { shards: [(0, Shard { leader, members })].into(), named: holders.collect() }
    }

    /// The sessions are bound to the nodes in turn. So are those of the final reads.
    fn client(&self, session: u64) -> Box<dyn Client> {
        let node = self.scenario.nodes().start() + session % u64::from(self.scenario.cluster.nodes);
        Box::new(Session { cluster: self.clone(), client: session, node })
    }

    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.change(fault, true)?;
        if let ResolvedFault::Stop(id) = *fault {
            let is_stopping =
                || self.scheduler().node(id).process.as_ref().is_some_and(|it| it.may_end);
            wait_for_stop(|| async { is_stopping() }).await;
        }
        Ok(())
    }

    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.change(fault, false)
    }

    async fn break_disk(&self, _: u64, _: DiskFault, _: StdRng) -> Result<String, Unsupported> {
        Err(Unsupported)
    }

    async fn repair_disk(&self, _node: u64, _fault: DiskFault) {}

    async fn exited(&self) -> BTreeMap<u64, String> {
        BTreeMap::new() // Such a node ends the run at once.
    }
}

#[async_trait]
impl Actions for StdioCluster {
    /// Performs `move`: asks the nodes in turn until one confirms it, and then stops the first
    /// group.
    async fn perform(
        &self,
        nemesis: &Nemesis,
        _: usize,
        actions: Vec<Action<Endpoint>>,
    ) -> FaultResult {
        let first = actions[0].target.and_then(Endpoint::node).expect("it takes one node");
        let mut last = "no node was up".to_owned();
        for node in self.scenario.nodes().cycle().skip_while(|id| *id != first) {
            if nemesis.time_left().is_zero() {
                break;
            }
            let operator = Session { cluster: self.clone(), client: self.operator(), node };
            let Some(replied) = operator.send(&mut json!({ "type": "move" })) else {
                sleep(MOVE_RETRY_AFTER).await;
                continue;
            };
            let Ok(Ok(reply)) = timeout(MOVE_DEADLINE, replied).await else {
                last = format!("n{node} was asked last, and did not reply");
                continue;
            };
            if protocol::field(&reply.body, "type").and_then(checker::Value::as_str)
                == Some("move_ok")
            {
                let mut scheduler = self.scheduler();
                scheduler.has_moved = true;
                for id in self.scenario.nodes().take(scheduler.group_size() as usize) {
                    scheduler.kill(id);
                    scheduler.note(id, "stopped for good", None);
                }
                return FaultResult::Fired;
            }
            last = format!("the last reply, of n{node}, is {}", reply.text);
            sleep(MOVE_RETRY_AFTER).await;
        }
        FaultResult::Failed(format!("no node replied move_ok before the workload ended; {last}"))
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
        let (mut scheduler, (reply, replied)) = (self.cluster.scheduler(), oneshot::channel());
        scheduler.node(self.node).process.as_ref()?;
        let requests = scheduler.clients.entry(self.client).or_default();
        (requests.node, requests.last, requests.reply) =
            (Some(self.node), requests.last + 1, Some(reply));
        request["msg_id"] = requests.last.into();
        let (src, dest) = (Address::Client(self.client), Address::Node(self.node));
        scheduler.send(Packet { from: src, src, dest, body: request.to_string().into() });
        Some(replied)
    }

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
            protocol::completion(workload.kind, invocation, &reply.body).and_then(|it| {
                protocol::check_fields(workload.kind, invocation, &reply.body).map(|()| it)
            });
        completion.unwrap_or_else(|why| {
            let what = format!(
                "answered\n  {request}\nwith\n  {}\nThe reply is invalid: {why}",
                reply.text
            );
            self.cluster.scheduler().fail(reply.node, Fatal::Misbehaved("a wrong reply", what));
            Completion::info("the reply is wrong")
        })
    }
}

#[async_trait]
impl Client for Session {
    /// After a move, the clients of the first group turn to the second.
    async fn prepare(&mut self) {
        let scheduler = lock(&self.cluster.scheduler);
        if scheduler.is_retired(self.node) {
            self.node += scheduler.group_size();
        }
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        Completion { node: Some(self.node), ..self.call(invocation).await }
    }
}
