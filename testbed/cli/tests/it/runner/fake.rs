//! Fake backend in one process: shards that are always correct, or have one chosen flaw, in virtual
//! time.
//!
//! It has no network and no disks. A writer that is down, paused or disconnected from the
//! coordination service is replaced after a session timeout, so that faults have an effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use checker::node_events::{Configuration, ShardEvent, Transition};
use checker::{EventKind, NodeEvent, NodeEventKind, Value, Version};
use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::cluster::record::RunRecorder;
use testbed::cluster::{self, Cluster, Endpoint, ResolvedFault, Roles, Unsupported};
use testbed::name::Name;
use testbed::nemesis::{Actions, FaultResult, Nemesis};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, Kind, RunResult};
use testbed::run::{Ending, Run};
use testbed::seed::stream;
use testbed::spec::scenario::{Action, Capability, DiskFault, End, Scenario, Target};
use testbed::workload::{Client, Completion, Function, Invocation};
use tokio::time::{Instant, sleep};

/// Time that a node takes to stop after its disk has failed.
const STOPPING: Duration = Duration::from_millis(50);
/// Time after which an unreachable writer is replaced.
const SESSION_TIMEOUT: Duration = Duration::from_secs(4);
const COORDINATION: Endpoint = Endpoint::Service(Name::new("coordination"));
/// Time that the coordination service takes to start.
const COORDINATION_STARTS: Duration = Duration::from_secs(2);

/// Flaw of the fake test cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// No flaw.
    Nothing,
    /// Some acknowledged writes are lost.
    LosesWrites,
    /// A new writer lacks all writes that its predecessor acknowledged.
    ForgetsAtFailover,
    /// No operation gets a reply.
    AnswersNothing,
    /// No shard ever has a writer.
    NeverReady,
    /// The client panics at the hundredth operation.
    Panics,
    /// A node stops by itself.
    NodeStops,
    /// Nodes continue after a disk fault.
    NodeGoesOn,
    /// No disk fault takes effect.
    DisksHold,
    /// A node whose data is damaged refuses to start.
    DamageIsSeen,
    /// Node events are not recorded, so some guarantees cannot be checked.
    RecordsNothing,
    /// The backend accepts a scenario, and then refuses its faults.
    RefusesFaults,
    /// No role is known before this second.
    NoRolesUntil(u64),
}

pub(crate) struct FakeBackend(pub(crate) Flaw);

impl Backend for FakeBackend {
    fn name(&self) -> &'static str {
        "fake"
    }

    fn capabilities(&self) -> Vec<Capability> {
        let lacking = [Capability::Clocks, Capability::SystemCalls, Capability::Connections];
        Capability::ALL.iter().copied().filter(|capability| !lacking.contains(capability)).collect()
    }

    fn run(&self, plan: &Plan) -> RunResult {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let scenario = plan.scenario.clone();
        let flaw = self.0;

        runtime.block_on(async move {
            let cluster = FakeCluster {
                start: Instant::now(),
                state: Arc::new(Mutex::new(State::new(&scenario, flaw))),
                scenario,
                seed: plan.seed,
                flaw,
            };
            if flaw == Flaw::NeverReady {
                return RunResult::failed(Failure::new(Kind::NotReady, "no writer".to_owned()));
            }

            let cluster = Arc::new(cluster);
            let mut run = Run::begin(plan.clone(), cluster.clone());
            run.workload(cluster.clone()).await;
            run.final_checks(&*cluster).await;
            run.finish(cluster.exited().await, Vec::new())
        })
    }
}

#[derive(Clone)]
struct FakeCluster {
    scenario: Arc<Scenario>,
    seed: u64,
    flaw: Flaw,
    start: Instant,
    state: Arc<Mutex<State>>,
}

struct State {
    next_index: u64,
    events: Vec<NodeEvent>,
    shards: BTreeMap<u32, Shard>,
    unreachable: BTreeSet<u64>,
    /// Nodes that refuse to start again.
    damaged: BTreeSet<u64>,
    /// Nodes that stop because of a disk fault, and the time from which they are down.
    stopped: BTreeMap<u64, Duration>,
    operations: u64,
    flaw: Flaw,
}

struct Shard {
    members: Vec<u64>,
    writer: u64,
    /// The log as a final log reports it: each epoch, with its first and its last offset.
    runs: Vec<(u64, u64, u64)>,
    values: BTreeMap<String, (Value, Version)>,
}

impl State {
    fn new(scenario: &Scenario, flaw: Flaw) -> Self {
        let n = u64::from(scenario.topology().members());
        let shard = |shard: u32| {
            let first = u64::from(shard) * n;
            let members: Vec<u64> = (first + 1..=first + n).collect();
            Shard { writer: members[0], members, runs: vec![(1, 1, 1)], values: BTreeMap::new() }
        };

        let shards = 0..u32::from(scenario.topology().shards());
        let mut state = Self {
            next_index: 0,
            events: Vec::new(),
            shards: shards.clone().map(|id| (id, shard(id))).collect(),
            unreachable: BTreeSet::new(),
            damaged: BTreeSet::new(),
            stopped: BTreeMap::new(),
            operations: 0,
            flaw,
        };

        for shard in shards {
            state.publish(Duration::ZERO, shard);
        }
        state
    }

    fn stamp(&mut self) -> u64 {
        self.next_index += 1;
        self.next_index
    }

    fn record(&mut self, time: Duration, node: u64, kind: NodeEventKind) {
        let index = self.stamp();
        let time = time.as_nanos() as u64;
        self.events.push(NodeEvent {
            index,
            time,
            node: Some(node),
            incarnation: 1,
            sequence: index,
            kind,
        });
    }

    fn record_in(&mut self, time: Duration, node: u64, shard: u32, event: Transition) {
        let event = ShardEvent::new(Some(shard), event).unwrap();
        self.record(time, node, NodeEventKind::Node(event));
    }

    fn publish(&mut self, time: Duration, id: u32) {
        let Some(shard) = self.shards.get(&id) else {
            return;
        };

        let writer = shard.writer;
        let epoch = shard.epoch();
        let published = Configuration {
            election_quorum: None,
            epoch,
            revision: None,
            voters: shard.members.iter().copied().collect(),
            write_quorum: 2,
            writer: Some(writer),
            slots: None,
        };
        self.record_in(time, writer, id, Transition::ShardRecord(published));
        self.record_in(time, writer, id, Transition::Promoted { epoch });
    }

    /// Replaces unreachable writers.
    fn fail_over(&mut self, time: Duration) {
        let ids: Vec<u32> = self.shards.keys().copied().collect();
        for id in ids {
            let shard = self.shards.get_mut(&id).unwrap();
            let is_reachable = |node: &u64| !self.unreachable.contains(node);
            if is_reachable(&shard.writer) {
                continue;
            }
            let Some(successor) = shard.members.iter().copied().find(is_reachable) else {
                continue;
            };

            shard.writer = successor;
            let (epoch, _, last) = *shard.runs.last().unwrap();
            shard.runs.push((epoch + 1, last + 1, last + 1));
            if self.flaw == Flaw::ForgetsAtFailover {
                shard.values.clear();
            }
            self.publish(time, id);
        }
    }
}

impl Shard {
    fn epoch(&self) -> u64 {
        self.runs.last().unwrap().0
    }

    fn append(&mut self) -> Version {
        let (epoch, _, last) = self.runs.last_mut().unwrap();
        *last += 1;
        Version { epoch: *epoch, offset: *last }
    }
}

impl FakeCluster {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Records a call of the nemesis.
    fn note(&self, call: &str) {
        let kind = NodeEventKind::other("call", [("call", call.into())]);
        self.state().record(self.now(), 1, kind);
    }
}

/// Node that the fault disconnects from the coordination service, if there is one.
fn unreachable(fault: &ResolvedFault) -> Option<u64> {
    match *fault {
        ResolvedFault::Kill(process) | ResolvedFault::Pause(process) => process.node(),
        ResolvedFault::PowerLoss(host) => host.node(),
        ResolvedFault::Cut { from, to } => from.node().filter(|_| to == COORDINATION),
        ResolvedFault::Network { .. }
        | ResolvedFault::Connection(..)
        | ResolvedFault::Stop(_)
        | ResolvedFault::Machine(..)
        | ResolvedFault::Action(_) => None,
    }
}

#[async_trait]
impl Cluster for FakeCluster {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn stamp(&self) -> u64 {
        self.state().stamp()
    }

    fn drain(&self) -> Vec<NodeEvent> {
        let events = std::mem::take(&mut self.state().events);
        if self.flaw == Flaw::RecordsNothing { Vec::new() } else { events }
    }

    async fn roles(&self, _wanted: &[Target]) -> Roles {
        if matches!(self.flaw, Flaw::NoRolesUntil(second) if self.now().as_secs() < second) {
            return Roles::default();
        }

        let shard = |(id, shard): (&u32, &Shard)| {
            let members = shard.members.iter().copied().collect();
            (*id as u16, cluster::Shard { leader: Some(shard.writer), members })
        };
        Roles { shards: self.state().shards.iter().map(shard).collect(), named: BTreeMap::new() }
    }

    fn client(&self, session: u64) -> Box<dyn Client> {
        Box::new(FakeClient { cluster: self.clone(), rng: stream(self.seed, "client", session) })
    }

    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.note(&format!("inject {fault:?}"));
        if self.flaw == Flaw::RefusesFaults {
            return Err(Unsupported);
        }

        if let ResolvedFault::Kill(Endpoint::Node(node))
        | ResolvedFault::PowerLoss(Endpoint::Node(node)) = fault
        {
            self.state().stopped.remove(node);
        }
        if let Some(node) = unreachable(fault) {
            self.state().unreachable.insert(node);
            let cluster = self.clone();
            tokio::spawn(async move {
                sleep(SESSION_TIMEOUT).await;
                let now = cluster.now();
                cluster.state().fail_over(now);
            });
        }
        Ok(())
    }

    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.note(&format!("heal {fault:?}"));
        if let ResolvedFault::Kill(Endpoint::Node(node)) = fault
            && self.state().damaged.contains(node)
        {
            self.state().stopped.insert(*node, self.now());
        } else if let Some(node) = unreachable(fault) {
            self.state().unreachable.remove(&node);
        }
        Ok(())
    }

    async fn why_not_ready(&self, _service: Endpoint) -> Option<String> {
        sleep(COORDINATION_STARTS).await;
        None
    }

    async fn repair_disk(&self, host: Endpoint, fault: DiskFault) {
        let node = host.node().unwrap();
        self.note(&format!("repair {node} {fault:?}"));
    }

    /// Breaks a disk one second later.
    async fn break_disk(
        &self,
        host: Endpoint,
        fault: DiskFault,
        _rng: StdRng,
    ) -> Result<String, Unsupported> {
        let node = host.node().ok_or(Unsupported)?;
        self.note(&format!("break {node} {fault:?}"));
        if self.flaw == Flaw::DisksHold {
            std::future::pending::<()>().await;
        }

        sleep(Duration::from_secs(1)).await;
        let stops = matches!(fault, DiskFault::FailedFsync | DiskFault::Full);
        if stops && self.flaw != Flaw::NodeGoesOn {
            self.state().stopped.insert(node, self.now() + STOPPING);
        }
        if matches!(fault, DiskFault::BitFlip(_)) && self.flaw == Flaw::DamageIsSeen {
            self.state().damaged.insert(node);
        }
        Ok("the disk fails".to_owned())
    }

    async fn exited(&self) -> BTreeMap<Endpoint, String> {
        let now = self.now();
        let mut stopped = self.state().stopped.clone();
        stopped.retain(|_, from| *from <= now);
        if self.flaw == Flaw::NodeStops {
            stopped.insert(2, now);
        }

        stopped
            .into_keys()
            .map(|node| (Endpoint::Node(node), "the disk is full".to_owned()))
            .collect()
    }
}

/// Every action is the loss of a session.
#[async_trait]
impl Actions for FakeCluster {
    async fn perform(
        &self,
        nemesis: &Nemesis,
        index: usize,
        actions: Vec<Action<Endpoint>>,
    ) -> FaultResult {
        let cut = ResolvedFault::Cut { from: actions[0].target.unwrap(), to: COORDINATION };
        nemesis.hold(index, &[cut], End::For(SESSION_TIMEOUT / 2)).await;
        FaultResult::Fired
    }
}

#[async_trait]
impl Ending for FakeCluster {
    async fn settle(&self, _record: &RunRecorder) -> Result<Vec<(u32, String)>, Failure> {
        let shards = 0..u32::from(self.scenario.topology().shards());
        Ok(shards.map(|shard| (shard, format!("probe-{shard}"))).collect())
    }

    async fn inspect(&self, record: &RunRecorder, _has_recovered: bool) -> Vec<Failure> {
        sleep(Duration::from_secs(2)).await;

        let mut states = Vec::new();
        for (&id, shard) in &self.state().shards {
            let (epoch, _, committed) = *shard.runs.last().unwrap();
            let log = NodeEventKind::FinalLog { shard: id, runs: shard.runs.clone(), committed };
            let state = NodeEventKind::FinalState {
                shard: id,
                epoch,
                committed,
                digest: 0,
                live: true,
                quiet_ns: 1_000_000_000,
            };
            states.push((shard.writer, log));
            states.extend(shard.members.iter().map(|node| (*node, state.clone())));
        }

        for (node, state) in states {
            record.note(Some(node), state);
        }
        Vec::new()
    }
}

struct FakeClient {
    cluster: FakeCluster,
    rng: StdRng,
}

#[async_trait]
impl Client for FakeClient {
    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let deadline = self.cluster.scenario.workload.deadline;
        let way = Duration::from_micros(self.rng.random_range(500..3_000));
        sleep(way).await;

        let completion = self.serve(invocation);
        match completion {
            Some(completion) => {
                sleep(way).await;
                completion
            }
            None => {
                sleep(deadline - way).await;
                let mut completion = Completion::of(EventKind::Info);
                completion.error = Some("no answer in time".to_owned());
                completion
            }
        }
    }
}

impl FakeClient {
    fn scan(&self, prefix: &str) -> Value {
        self.cluster
            .state()
            .shards
            .values()
            .flat_map(|shard| &shard.values)
            .filter(|(key, (value, _))| key.starts_with(prefix) && !value.is_null())
            .map(|(key, (value, _))| Value::from([Value::from(&**key), value.clone()]))
            .collect()
    }

    /// Executes an operation. Returns `None` if it gets no reply.
    fn serve(&self, invocation: &Invocation) -> Option<Completion> {
        let key = invocation.key.clone()?;
        let now = self.cluster.now();
        if invocation.function == Function::SCAN {
            return Some(Completion::ok(self.scan(&key)));
        }

        // The shard follows from the first digit of the key.
        let id = key.chars().find_map(|character| character.to_digit(10))?
            % u32::from(self.cluster.scenario.topology().shards());
        let mut state = self.cluster.state();
        state.operations += 1;
        let number = state.operations;
        let flaw = self.cluster.flaw;
        assert!(flaw != Flaw::Panics || number < 100, "the hundredth operation");

        let writer = state.shards.get(&id)?.writer;
        if state.unreachable.contains(&writer) || flaw == Flaw::AnswersNothing {
            return None;
        }
        let mut completion = Completion::of(EventKind::Ok);
        completion.shard = Some(id);
        completion.node = Some(writer);

        let shard = state.shards.get_mut(&id)?;
        if invocation.function == Function::READ {
            let (value, version) = shard.values.get(&key).cloned().unzip();
            completion.value = value.unwrap_or(Value::Null);
            completion.version = version;
            return Some(completion);
        }

        let mut value = &invocation.value;
        if let Some((from, to)) = value.as_pair() {
            if shard.values.get(&key).is_none_or(|(present, _)| present != from) {
                return Some(Completion::fail("the key has another value"));
            }
            value = to;
        }

        let version = shard.append();
        if flaw != Flaw::LosesWrites || !number.is_multiple_of(20) {
            shard.values.insert(key, (value.clone(), version));
        }
        completion.version = Some(version);
        completion.token = Some(version);

        let members = shard.members.clone();
        let chain = version.offset as u32;
        for member in &members {
            state.record_in(now, *member, id, Transition::Synced(version));
            state.record_in(now, *member, id, Transition::Committed { version, chain });
        }
        state.record_in(now, writer, id, Transition::Acknowledged { version, members });
        Some(completion)
    }
}
