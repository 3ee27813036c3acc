//! Recorder of a run: the history of the clients and the events of the nodes, in one order.
//!
//! All sessions and the nemesis share one recorder. It also counts completed operations and notices
//! events of the cluster, since faults wait for these.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use checker::{Event, EventKind, NodeEvent, NodeEventKind};
use futures::future::{Either, select};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::cluster::messages::Message;
use crate::cluster::patience::Patience;
use crate::fault_event::{FaultEvent, Phase};
use crate::name::Name;
use crate::plan::Plan;
use crate::spec::scenario::{CountUnit, PartId, Pick, Start, Target, Trigger};
use crate::units::nanoseconds;
use crate::workload::protocol::Message as Request;
use crate::workload::{Completion, Function, Invocation, Shared};

/// Recorder of one run.
pub struct RunRecorder {
    cluster: Arc<dyn Cluster>,
    /// Start of the workload. All recorded times are relative to there.
    origin: Duration,
    state: Mutex<State>,
    /// It has no permits, and is closed if the workload ends before its duration.
    early_end: Semaphore,
    /// Tells the active faults that a command has asked for a quiet period.
    quiet: Notify,
    /// What the sessions of the workload share.
    pub(crate) shared: Arc<Shared>,
    /// How long the end of the run waits.
    pub patience: Arc<Patience>,
    /// Whether some writes must stay as they are after each fault. If reads may be stale, only the
    /// final ones can show a loss.
    preserves_writes: bool,
}

#[derive(Default)]
struct State {
    history: Vec<Event>,
    events: Vec<NodeEvent>,
    /// Whether further events of the nodes are dropped.
    ignores_nodes: bool,
    /// The triggers that faults wait for.
    watches: Vec<Watch>,
    /// The slot of each key.
    slots: BTreeMap<String, u32>,
    counts: Counts,
    /// The end of the last quiet period that a command has asked for.
    quiet_until: Option<Duration>,
    /// The nodes that are lost for good.
    lost: BTreeSet<u64>,
    /// The indexes of the faults that have fired and ended.
    healed: BTreeSet<usize>,
    /// First broken invariant of a client.
    violation: Option<String>,
}

/// Numbers of operations that were `ok`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Reads.
    pub reads: u64,
    /// Sets and deletes.
    pub writes: u64,
}

impl Counts {
    /// Reads and writes.
    #[must_use]
    pub fn operations(self) -> u64 {
        self.reads + self.writes
    }

    /// Number of operations of the given kind.
    #[must_use]
    pub fn of(self, what: CountUnit) -> u64 {
        match what {
            CountUnit::Writes => self.writes,
            CountUnit::Reads => self.reads,
            CountUnit::Operations => self.operations(),
        }
    }
}

/// Logical client of an operation: a session and its current process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientId {
    /// The session.
    pub session: u64,
    /// Process. The session gets a new one after every operation with an indeterminate outcome.
    pub process: u64,
}

impl RunRecorder {
    /// Creates the recorder of a workload that begins now.
    #[must_use]
    pub fn begin(cluster: Arc<dyn Cluster>, plan: &Plan) -> Arc<Self> {
        let scenario = &plan.scenario;
        let triggers = scenario.faults.iter().filter_map(|fault| match &fault.start {
            Start::When(trigger) => {
                Some(Watch { trigger: trigger.clone(), first: None, is_seen: false })
            }
            _ => None,
        });
        let state = State { watches: triggers.collect(), ..State::default() };
        let shared = Shared::new(
            scenario.workload.clone(),
            scenario.client_capabilities(),
            scenario.variant().sharding.is_some() && scenario.topology().shards() > 1,
        );
        let record = Self {
            origin: cluster.now(),
            patience: Arc::new(Patience::new(plan, cluster.is_real_time())),
            preserves_writes: scenario.variant().events.is_none()
                && !scenario.promises().has_real_time_order(),
            cluster,
            state: Mutex::new(state),
            early_end: Semaphore::new(0),
            quiet: Notify::new(),
            shared: Arc::new(shared),
        };

        // Earlier events trigger nothing, but the watches compare later ones with them.
        record.collect();
        for watch in &mut record.state.lock().watches {
            watch.is_seen = false;
        }

        Arc::new(record)
    }

    /// The ids of the nodes that are lost for good.
    #[must_use]
    pub fn lost(&self) -> BTreeSet<u64> {
        self.state.lock().lost.clone()
    }

    /// Notes that these nodes are lost for good, too.
    pub(crate) fn lose(&self, nodes: BTreeSet<u64>) {
        self.state.lock().lost.extend(nodes);
    }

    /// Time since the workload began.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.cluster.now().saturating_sub(self.origin)
    }

    /// Ends the workload before its duration is over.
    pub(crate) fn end_workload(&self) {
        self.early_end.close();
    }

    /// Whether that has happened.
    pub(crate) fn has_ended_early(&self) -> bool {
        self.early_end.is_closed()
    }

    /// Begins a quiet period, or extends it.
    pub(crate) fn keep_quiet(&self, length: Duration) {
        let end = Some(self.now() + length);
        let mut state = self.state.lock();
        state.quiet_until = state.quiet_until.max(end);
        self.quiet.notify_waiters();
    }

    pub(crate) fn is_quiet(&self) -> bool {
        let end = self.state.lock().quiet_until;
        end.is_some_and(|end| self.now() < end)
    }

    /// Waits for some work, unless a quiet period comes first.
    pub(crate) async fn until_quiet<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let notified = self.quiet.notified();
        if self.is_quiet() {
            return None;
        }
        match select(pin!(work), pin!(notified)).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    /// Sleeps for some time, but neither beyond an early end of the workload, nor into a quiet
    /// period.
    pub async fn sleep_in_workload(&self, time: Duration) {
        self.until_quiet(timeout(time, self.early_end.acquire())).await;
    }

    /// Waits for some work, for at most this time, and not beyond an early end of the workload.
    pub(crate) async fn timeout_in_workload<T>(
        &self,
        time: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        match select(pin!(self.early_end.acquire()), pin!(timeout(time, work))).await {
            Either::Left(_) => None,
            Either::Right((result, _)) => result.ok(),
        }
    }

    /// Records the invocation of an operation.
    pub fn invoke(&self, client_id: ClientId, invocation: &Invocation) {
        let mut event = self.event(client_id, EventKind::Invoke, invocation);
        event.token = invocation.token;
        self.push(event);
    }

    /// Records the completion of an operation.
    pub fn complete(&self, client_id: ClientId, invocation: &Invocation, completion: &Completion) {
        let mut event = self.event(client_id, completion.kind, invocation);
        let request = Request::of(&self.shared.settings.kind, invocation);
        if completion.kind == EventKind::Ok && request.is_some_and(Request::has_result) {
            event.value = completion.value.clone();
        }

        event.version = completion.version;
        event.version_shard = completion.version_shard;
        event.token = completion.token;
        event.shard = completion.shard;
        event.node = completion.node;
        event.error = completion.error.clone();
        event.refusal = completion.refusal.filter(|_| invocation.function == Function::CAS);

        self.learn_placement(invocation, completion);
        if let Some(what) = &completion.violation {
            let seconds = self.now().as_secs_f64();
            let what = format!("at {seconds:.3} s, client {} {what}", client_id.session);
            self.state.lock().violation.get_or_insert(what);
        }
        self.push(event);

        if completion.kind == EventKind::Ok {
            let counts = &mut self.state.lock().counts;
            if invocation.is_read() {
                counts.reads += 1;
            } else {
                counts.writes += 1;
            }
        }
    }

    /// Remembers the shard and the slot that a completion reports for its key.
    fn learn_placement(&self, invocation: &Invocation, completion: &Completion) {
        let Some(key) = &invocation.key else { return };
        // The prefix of a scan may equal a key, but its slot is not that of the key.
        if invocation.function == Function::SCAN {
            return;
        }

        if let Some(shard) = completion.shard {
            self.shared.learn_shard(key, shard);
        }
        if let Some(slot) = completion.slot {
            self.state.lock().slots.entry(key.clone()).or_insert(slot);
        }
    }

    /// Creates an event with the fields that an invocation and its completion have in common.
    fn event(&self, client_id: ClientId, kind: EventKind, invocation: &Invocation) -> Event {
        let mut event = Event::new(
            client_id.process,
            kind,
            invocation.function.name(),
            "",
            invocation.value.clone(),
        );
        event.key.clone_from(&invocation.key);
        event.session = Some(client_id.session);
        event.level = invocation.level;
        event.is_final = invocation.is_final;
        event.time = nanoseconds(self.now());
        event
    }

    fn push(&self, mut event: Event) {
        // The index is taken under the lock, so that the history is in the order of its indexes.
        let mut state = self.state.lock();
        event.index = Some(self.cluster.stamp());
        state.history.push(event);
    }

    /// Records an event that no node reports, such as a fault or the final log.
    pub fn note(&self, node: Option<u64>, kind: NodeEventKind) {
        let time = nanoseconds(self.now());
        let index = self.cluster.stamp();

        if self.preserves_writes && kind.has_name("fault") {
            self.shared.renamed_keys().retire_last_written();
        }

        self.collect(); // Earlier events of the nodes come first.
        let event = NodeEvent { index, time, node, incarnation: 0, sequence: 0, kind };
        self.state.lock().add(event);
    }

    /// Records no events of the nodes from now on.
    pub(crate) fn ignore_nodes(&self) {
        self.collect();
        self.state.lock().ignores_nodes = true;
    }

    /// Adds the new events of the nodes.
    fn collect(&self) {
        let mut state = self.state.lock();
        if state.ignores_nodes {
            return;
        }
        let origin = nanoseconds(self.origin);

        for mut event in self.cluster.drain() {
            event.time = event.time.saturating_sub(origin);
            for watch in &mut state.watches {
                watch.see(&event.kind);
            }
            state.add(event);
        }
    }

    /// Whether the event has happened since the workload began. For a role: whether a node has it
    /// now.
    pub async fn has_seen(&self, trigger: &Trigger) -> bool {
        if let Some(role) = &trigger.rule.role {
            let role = Target::Of(
                trigger.shard.map_or(PartId::Nodes, PartId::Shard),
                Pick::Role(Name::new(role)),
            );
            return self.cluster.roles(&[role]).await.named.contains_key(&role);
        }

        self.collect();
        self.state.lock().watches.iter().any(|watch| watch.trigger == *trigger && watch.is_seen)
    }

    /// Whether the scenario's fault of this index has fired and ended.
    pub(crate) fn has_healed(&self, index: usize) -> bool {
        self.state.lock().healed.contains(&index)
    }

    /// The numbers of `ok` operations so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.state.lock().counts
    }

    /// Looks at the history so far.
    pub(crate) fn with_history<T>(&self, look: impl FnOnce(&[Event]) -> T) -> T {
        look(&self.state.lock().history)
    }

    /// Looks at the events so far.
    pub(crate) fn with_events<T>(&self, look: impl FnOnce(&[NodeEvent]) -> T) -> T {
        look(&self.state.lock().events)
    }

    /// Takes the whole record: the history and the nodes' events, both in the order of their
    /// indexes.
    #[must_use]
    pub fn finish(&self) -> (Vec<Event>, Vec<NodeEvent>) {
        self.collect();
        let mut state = self.state.lock();
        let mut events = std::mem::take(&mut state.events);
        events.sort_by_key(|event| event.index);

        // A slot is known only from a completion, so the invocations get theirs now.
        let mut history = std::mem::take(&mut state.history);
        for event in history.iter_mut().filter(|event| event.kind == EventKind::Invoke) {
            event.slot = event.key.as_ref().and_then(|key| state.slots.get(key)).copied();
        }

        (history, events)
    }

    /// Takes the first broken invariant of a client, if there is one.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.state.lock().violation.take()
    }

    /// Makes the times of messages relative to the start of the workload, like all other times.
    #[must_use]
    pub fn align(&self, messages: Vec<Message>) -> Vec<Message> {
        let origin = nanoseconds(self.origin);
        messages.into_iter().filter_map(|message| message.since(origin)).collect()
    }
}

impl State {
    fn add(&mut self, event: NodeEvent) {
        let ended = FaultEvent::of(&event).filter(|fault| fault.phase == Phase::End);
        self.healed.extend(ended.map(|fault| fault.index));
        self.events.push(event);
    }
}

/// A trigger, and what the events so far mean for it.
struct Watch {
    trigger: Trigger,
    /// The fields that `changed` names, of the first event.
    first: Option<Vec<Value>>,
    is_seen: bool,
}

impl Watch {
    /// Checks whether an event sets off the trigger.
    fn see(&mut self, event: &NodeEventKind) {
        let Trigger { ref rule, shard, .. } = self.trigger;
        if self.is_seen || rule.event.as_ref().is_none_or(|kind| !event.has_name(kind)) {
            return;
        }

        let event = serde_json::to_value(event).expect("an event is JSON");
        let is_of_shard = shard.is_none_or(|shard| event["shard"] == shard);
        let has_fields = rule.with.iter().all(|(field, wanted)| is_match(&event[field], wanted));
        if !is_of_shard || !has_fields {
            return;
        }

        let fields: Vec<Value> = rule.changed.iter().map(|field| event[field].clone()).collect();
        let first = self.first.get_or_insert_with(|| fields.clone());
        self.is_seen = fields.is_empty() || *first != fields;
    }
}

/// Whether a value equals the wanted one, or is an object with a field of that name.
fn is_match(value: &Value, wanted: &Value) -> bool {
    value == wanted || wanted.as_str().is_some_and(|name| value.get(name).is_some())
}
