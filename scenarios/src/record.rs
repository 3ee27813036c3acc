//! Recorder of a run: the history of the clients and the events of the nodes, in one order.
//!
//! All sessions and the nemesis share one recorder. It also counts completed operations and notices
//! events of the cluster, since faults wait for these.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use checker::{Event, EventKind, Function, NodeEvent, NodeEventKind};
use kv_core::migration::SlotChange;
use kv_core::{Configuration, NodeId, RecordedMessage};
use serde_json::Value;
use tokio::sync::watch;

use crate::backend::{Completion, Invocation, TestCluster};
use crate::scenario::{Counted, Trigger, WriterEvent};

/// Recorder of one run.
pub struct RunRecorder {
    cluster: Arc<dyn TestCluster>,
    /// Start of the workload. All recorded times count from there.
    origin: Duration,
    state: Mutex<State>,
    counts: watch::Sender<Counts>,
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
        let record = Self {
            origin: cluster.now(),
            cluster,
            state: Mutex::default(),
            counts: watch::Sender::default(),
        };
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
            self.counts.send_modify(|counts| match invocation.function {
                Function::Read => counts.reads += 1,
                Function::Write | Function::Delete => counts.writes += 1,
            });
        }
    }

    fn event(&self, who: ClientId, kind: EventKind, invocation: &Invocation) -> Event {
        let mut event =
            Event::new(who.process, kind, invocation.function, &invocation.key, Value::Null);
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
            node: node.map(NodeId),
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

    /// Returns a receiver for the numbers of `ok` operations, which can also wait for more.
    #[must_use]
    pub fn counts(&self) -> watch::Receiver<Counts> {
        self.counts.subscribe()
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
        kv_core::Event::Promoted(_) => WriterEvent::Elected,
        kv_core::Event::Demoted(_) => WriterEvent::Demoted,
        kv_core::Event::Released(_) => WriterEvent::Released,
        kv_core::Event::RolledBack { .. } => WriterEvent::RolledBack,
        kv_core::Event::DataLost { .. } => WriterEvent::RepairStarted,
        kv_core::Event::Installed { .. } => WriterEvent::SnapshotInstalled,
        kv_core::Event::ShardRecord(record) => {
            let first = first_records.entry(event.kind.shard()?).or_insert_with(|| record.clone());
            if (&first.voters, first.write_quorum) == (&record.voters, record.write_quorum) {
                return None;
            }
            WriterEvent::MembersChanged
        }
        kv_core::Event::Slots { change, .. } => match change {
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
