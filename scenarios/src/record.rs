//! Recorder of a run: the history of the clients and the events of the nodes, in one order.
//!
//! All sessions and the nemesis share one recorder. It also counts completed operations and notices
//! events of the cluster, since faults wait for these.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use checker::node_events::{Configuration, ShardEvent, Transition};
use checker::{Event, EventKind, NodeEvent, NodeEventKind, Value};
use kv_core::migration::SlotChange;
use kv_core::{RecordedMessage, slot_of};
use serde::Deserialize;

use crate::backend::{Completion, Invocation, TestCluster, version};
use crate::scenario::Function;
use crate::scenario::{Counted, Trigger, WriterEvent};

/// Recorder of one run.
pub struct RunRecorder {
    cluster: Arc<dyn TestCluster>,
    /// Start of the workload. All recorded times count from there.
    origin: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    history: Vec<Event>,
    events: Vec<NodeEvent>,
    /// Events of writers since the workload began.
    turns: Vec<Trigger>,
    /// The first record of each shard.
    first_records: BTreeMap<u32, Configuration>,
    next_value: i64,
    counts: Counts,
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
    pub fn of(self, what: Counted) -> u64 {
        match what {
            Counted::Writes => self.writes,
            Counted::Reads => self.reads,
            Counted::Operations => self.operations(),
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
    pub fn begin(cluster: Arc<dyn TestCluster>) -> Arc<Self> {
        cluster.begin_workload();
        let record = Self { origin: cluster.now(), cluster, state: Mutex::default() };
        record.collect();
        record.state().turns.clear(); // Earlier events trigger nothing.
        Arc::new(record)
    }

    /// Time since the workload began.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.cluster.now().saturating_sub(self.origin)
    }

    /// Returns a value that no operation has written yet.
    pub fn next_value(&self) -> i64 {
        let mut state = self.state();
        state.next_value += 1;
        state.next_value
    }

    /// Records the invocation of an operation.
    pub fn invoke(&self, who: ClientId, invocation: &Invocation) {
        let mut event = self.event(who, EventKind::Invoke, invocation);
        event.value = invocation.value.map_or(Value::Null, Value::from);
        event.token = invocation.token;
        event.slot = Some(slot_of(invocation.key.as_bytes()).number().into());
        self.push(event);
    }

    /// Records the completion of an operation.
    pub fn complete(&self, who: ClientId, invocation: &Invocation, completion: Completion) {
        let mut event = self.event(who, completion.kind, invocation);
        let value = match invocation.function {
            Function::Read => completion.value,
            Function::Write | Function::Delete => invocation.value,
        };
        event.value = value.map_or(Value::Null, Value::from);
        event.version = completion.version;
        event.version_shard = completion.version_shard;
        event.token = completion.token;
        event.shard = completion.shard;
        event.node = completion.node;
        event.error = completion.error;
        if let Some(what) = completion.violation {
            let (seconds, session) = (self.now().as_secs_f64(), who.session);
            let what = format!("at {seconds:.3} s, client {session} {what}");
            self.state().violation.get_or_insert(what);
        }
        self.push(event);
        if completion.kind == EventKind::Ok {
            let counts = &mut self.state().counts;
            match invocation.function {
                Function::Read => counts.reads += 1,
                Function::Write | Function::Delete => counts.writes += 1,
            }
        }
    }

    fn event(&self, who: ClientId, kind: EventKind, invocation: &Invocation) -> Event {
        let mut event =
            Event::new(who.process, kind, invocation.function.name(), &invocation.key, Value::Null);
        event.session = Some(who.session);
        event.level = invocation.level;
        event.time = nanoseconds(self.now());
        event
    }

    fn push(&self, mut event: Event) {
        let mut state = self.state();
        event.index = Some(self.cluster.stamp());
        state.history.push(event);
    }

    /// Records an event that no node reports, such as a fault or the final log.
    pub fn note(&self, node: Option<u64>, kind: NodeEventKind) {
        let time = nanoseconds(self.now());
        let index = self.cluster.stamp();
        self.collect(); // Earlier events of the nodes come first.
        self.state().events.push(NodeEvent {
            index,
            time,
            node,
            incarnation: 0,
            sequence: 0,
            kind,
        });
    }

    /// Adds the new events of the nodes.
    fn collect(&self) {
        let mut state = self.state();
        let origin = nanoseconds(self.origin);
        for mut event in self.cluster.drain() {
            event.time = event.time.saturating_sub(origin);
            let turn = turn(&event, &mut state.first_records);
            state.turns.extend(turn);
            state.events.push(event);
        }
    }

    /// Whether the event has happened since the workload began. For an election: whether one is in
    /// progress.
    #[must_use]
    pub fn has_seen(&self, trigger: Trigger) -> bool {
        if trigger.turn == WriterEvent::ElectionStarted {
            // No node reports an election. It is visible only while it lasts.
            let roles = self.cluster.shard(u32::from(trigger.shard));
            return roles.is_some_and(|roles| roles.elector.is_some());
        }
        self.collect();
        self.state().turns.contains(&trigger)
    }

    /// The numbers of `ok` operations so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Takes the whole record: the history and the nodes' events, both in the order of their
    /// indexes.
    #[must_use]
    pub fn finish(&self) -> (Vec<Event>, Vec<NodeEvent>) {
        self.collect();
        let mut state = self.state();
        let mut events = std::mem::take(&mut state.events);
        events.sort_by_key(|event| event.index);
        (std::mem::take(&mut state.history), events)
    }

    /// Takes the first broken invariant of a client, if there is one.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.state().violation.take()
    }

    /// Takes the messages between the nodes. Their times count from the start of the workload, as
    /// all others.
    #[must_use]
    pub fn messages(&self) -> Vec<RecordedMessage> {
        let mut messages = self.cluster.messages();
        let origin = nanoseconds(self.origin);
        messages.retain(|message| message.sent.or(message.received) >= Some(origin));
        for message in &mut messages {
            message.map_times(|time| time - origin);
        }
        messages
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the change of the shard's writer that a node's event means, if any.
fn turn(event: &NodeEvent, first_records: &mut BTreeMap<u32, Configuration>) -> Option<Trigger> {
    let turn = match event.kind.node_event()? {
        Transition::Promoted { .. } => WriterEvent::Elected,
        Transition::Demoted { .. } => WriterEvent::Demoted,
        Transition::Released { .. } => WriterEvent::Released,
        Transition::RolledBack { .. } => WriterEvent::RolledBack,
        Transition::DataLost { .. } => WriterEvent::RepairStarted,
        Transition::Installed { .. } => WriterEvent::SnapshotInstalled,
        Transition::ShardRecord(record) => {
            let first = first_records.entry(event.kind.shard()?).or_insert_with(|| record.clone());
            if (&first.voters, first.write_quorum) == (&record.voters, record.write_quorum) {
                return None;
            }
            WriterEvent::MembersChanged
        }
        Transition::Slots { change, .. } => match SlotChange::deserialize(change).ok()? {
            SlotChange::Begin { .. } => WriterEvent::SlotsImporting,
            SlotChange::Freeze => WriterEvent::SlotsFrozen,
            SlotChange::Finish { .. } => WriterEvent::SlotsImported,
            SlotChange::Adopt { .. } => WriterEvent::SlotsAdopted,
            _ => return None,
        },
        _ => return None,
    };
    let shard = u16::try_from(event.kind.shard()?).ok()?;
    Some(Trigger { shard, turn })
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// An event of our store as the checker reads it from a file.
///
/// # Panics
/// If the checker does not read what the store writes. A test keeps the two in step.
#[must_use]
pub fn kind_of(recorded: kv_core::ShardEvent) -> NodeEventKind {
    // The events of each entry are too many for the way through JSON.
    let event = match recorded.event {
        kv_core::Event::Synced(it) => Transition::Synced(version(it)),
        kv_core::Event::Committed { version: it, chain } => {
            Transition::Committed { version: version(it), chain }
        }
        kv_core::Event::Acknowledged { version: it, members } => {
            let members = members.into_iter().map(|member| member.0).collect();
            Transition::Acknowledged { version: version(it), members }
        }
        _ => {
            let json = serde_json::to_value(recorded).and_then(serde_json::from_value);
            return json.expect("the checker reads the events of the store");
        }
    };
    let shard = recorded.shard.and_then(|shard| shard.0.try_into().ok());
    NodeEventKind::Node(ShardEvent { shard, event })
}
