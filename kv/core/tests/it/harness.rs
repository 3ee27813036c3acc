//! A cluster in memory: replicas, disks, a network and a coordination service, all controlled by
//! the test.
//!
//! It performs the effects as the crate's documentation requires of a driver. Nothing happens by
//! itself: a test (or a seeded generator) delivers, drops and duplicates messages, syncs disks,
//! fires timers, answers coordination requests and crashes nodes. Every event is checked at once,
//! and the first error is kept.

pub(crate) mod ledger;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod service;
pub(crate) mod story;
pub(crate) mod words;

use std::collections::{BTreeMap, BTreeSet};

use kv_audit::Audit;
use kv_core::migration::SlotTable;
use kv_core::{
    Body, Effect, Epoch, Event, Fencing, Input, Level, Message, NodeId, Offset, Operation, Replica,
    RequestId, ShardId, Timer, Version, election_quorum,
};

use ledger::{Answer, Ledger};
use network::Network;
use node::{Durable, Node};
use service::{Delivery, Service, ServiceCall};

/// The shard of all tests.
pub(crate) const SHARD: ShardId = ShardId(1);

/// The cluster.
pub(crate) struct Cluster {
    pub(crate) fencing: Fencing,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) service: Service,
    pub(crate) network: Network,
    pub(crate) ledger: Ledger,
    audit: Audit,
    /// The newest epoch that has had a writer.
    pub(crate) newest_writer_epoch: Epoch,
    /// The protocol events that the replicas emitted.
    pub(crate) events: Vec<(NodeId, Event)>,
    /// Nodes whose disks sync only when the test requests it.
    pub(crate) slow_disks: BTreeSet<NodeId>,
    /// Nodes without a connection to the coordination service.
    pub(crate) cut_off: BTreeSet<NodeId>,
    /// The first error.
    pub(crate) violation: Option<String>,
    /// The transcript of the run, if the test wants one.
    pub(crate) transcript: Option<Vec<String>>,
    pub(crate) round: u64,
}

impl Cluster {
    /// Voters n1 to nN, all of them down, and a record without a writer.
    pub(crate) fn new(voter_count: u64, write_quorum: usize, fencing: Fencing) -> Self {
        let voters: BTreeSet<_> = (1..=voter_count).map(NodeId).collect();
        let election_quorum = election_quorum(voters.len(), write_quorum, None).unwrap();
        Self {
            fencing,
            nodes: voters.iter().map(|id| (*id, Node::new(*id))).collect(),
            service: Service::new(&voters, write_quorum, election_quorum, fencing),
            network: Network::default(),
            ledger: Ledger::default(),
            audit: Audit::default(),
            newest_writer_epoch: Epoch(0),
            events: Vec::new(),
            slow_disks: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            violation: None,
            transcript: None,
            round: 0,
        }
    }

    /// Adds a node that is in no shard, and starts it.
    pub(crate) fn add_spare(&mut self, id: NodeId) {
        self.nodes.insert(id, Node::new(id));
        self.start(id);
        self.open_session(id);
    }

    /// Whether the guarantees that only the fenced protocol gives are checked.
    pub(crate) fn is_strict(&self) -> bool {
        self.fencing == Fencing::Epoch
    }

    pub(crate) fn is_up(&self, id: NodeId) -> bool {
        self.nodes[&id].replica.is_some()
    }

    pub(crate) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(crate) fn replica(&self, id: NodeId) -> &Replica {
        self.nodes[&id].replica.as_ref().unwrap()
    }

    pub(crate) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(transcript) = &mut self.transcript {
            transcript.push(line());
        }
    }

    pub(crate) fn check<E: std::fmt::Display>(&mut self, result: Result<(), E>) {
        if let Err(violation) = result
            && self.violation.is_none()
        {
            self.note(|| format!("!! {violation}"));
            self.violation = Some(violation.to_string());
        }
    }

    // Inputs.

    /// Passes an input to a node and performs the effects.
    pub(crate) fn input(&mut self, id: NodeId, input: Input) {
        if !self.is_up(id) {
            return;
        }
        self.note(|| words::input(id, &input));
        let mut effects = Vec::new();
        let node = self.nodes.get_mut(&id).unwrap();
        let (process, replica) = (node.process(), node.replica.as_mut().unwrap());
        self.audit.before_step(process, &input, replica);
        replica.step(input, &mut effects);
        let checked = self.audit.after_step(process, &effects, replica);
        for effect in effects {
            self.perform(id, effect);
        }
        self.check(checked);
    }

    /// Syncs the oldest durable effects of a node.
    pub(crate) fn sync(&mut self, id: NodeId, count: usize) {
        let node = self.node(id);
        let count = count.min(node.unsynced.len());
        node.sync(count);
        if count > 0 {
            self.input(id, Input::Synced(count));
        }
    }

    /// Fires a timer, if it is set.
    pub(crate) fn fire(&mut self, id: NodeId, timer: Timer) {
        if self.node(id).timers.remove(&timer).is_some() {
            self.input(id, Input::Timer(timer));
        }
    }

    /// A client sends writes to a node, each with a unique value.
    pub(crate) fn write(&mut self, id: NodeId, key: &'static str, count: usize) -> Vec<RequestId> {
        let to = self.nodes[&id].process();
        let requests: Vec<_> = (0..count).map(|_| self.ledger.open(to, None)).collect();
        let set = |request: &RequestId| Operation::Set {
            key: key.into(),
            value: Ledger::value(*request),
        };
        let writes = requests.iter().map(|request| (*request, set(request)));
        let writes = writes.collect();
        self.input(id, Input::Write(writes));
        requests
    }

    /// A client reads.
    pub(crate) fn read(&mut self, id: NodeId, level: Level, token: Option<Version>) -> RequestId {
        let to = self.nodes[&id].process();
        let request = self.ledger.open(to, Some(level));
        self.input(id, Input::Read { request, level, token });
        request
    }

    /// A node has fetched a complete snapshot, and installs it. Returns whether the node had
    /// fetched one and could use it.
    pub(crate) fn install(&mut self, id: NodeId) -> bool {
        if !self.is_up(id) {
            return false;
        }
        let Some(names) = self.node(id).install() else {
            return false;
        };
        self.note(|| format!("{id} installs a snapshot up to {}", names.end()));
        self.input(id, Input::Installed(names, SlotTable::default()));
        let upto = self.nodes[&id].applied();
        self.committed(id, Offset::ZERO, upto);
        true
    }

    // Faults.

    /// The disk of a node that is down loses synced entries above `kept` and promises above
    /// `promised`. The node will detect the damage.
    pub(crate) fn rot(&mut self, id: NodeId, kept: usize, promised: Epoch) {
        assert!(!self.is_up(id), "what is lost is found out at the start");
        self.note(|| {
            format!(
                "the disk of {id} loses all above {kept}, and what was promised above {promised}"
            )
        });
        let disk = &mut self.node(id).disk;
        disk.entries.truncate(kept.max(disk.checkpoint.len()));
        disk.promised = disk.promised.min(promised);
        disk.suspect = true;
    }

    /// Power loss.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.note(|| format!("{id} crashes"));
        self.node(id).crash();
        self.service.forget(id);
    }

    /// Starts a node that is down, without a session.
    pub(crate) fn start(&mut self, id: NodeId) {
        self.note(|| format!("{id} starts"));
        let fencing = self.fencing;
        self.node(id).start(fencing);
        let applied = self.nodes[&id].applied();
        self.committed(id, Offset::ZERO, applied);
        self.service.ask(id, ServiceCall::Record);
    }

    /// Ends the session of a node. The node learns of it when the news is delivered.
    pub(crate) fn end_session(&mut self, id: NodeId) {
        if !self.service.sessions.contains_key(&id) {
            return;
        }
        if self.nodes[&id].lease {
            self.set_lease(id, false); // R16: the lease is timed so that it ends first.
        }
        self.note(|| format!("the session of {id} ends"));
        let granted = self.service.end_session(id);
        self.grant(granted);
        self.node(id).session_news.push_back(None);
        self.notify_all();
    }

    /// Gives a node a new session.
    pub(crate) fn open_session(&mut self, id: NodeId) {
        self.end_session(id);
        let session = self.service.open_session(id);
        self.note(|| format!("{id} gets session {session}"));
        self.node(id).session_news.push_back(Some(session));
        self.notify_all();
    }

    pub(crate) fn set_lease(&mut self, id: NodeId, holds: bool) {
        self.node(id).lease = holds;
        self.input(id, Input::Lease(holds));
    }

    // Steps of the coordination service.

    /// An operator requests these members (R39).
    pub(crate) fn request_members(&mut self, voters: BTreeSet<NodeId>, write_quorum: usize) {
        self.change_record(|record| {
            record.requested = Some(kv_core::Membership { voters, write_quorum });
        });
    }

    /// Another program changes the record.
    pub(crate) fn change_record(&mut self, change: impl FnOnce(&mut kv_core::ShardRecord)) {
        let mut record = self.service.record.clone();
        change(&mut record);
        self.set(self.service.revision, record);
    }

    /// Handles a request of a node.
    pub(crate) fn serve_call(&mut self, index: usize, delivery: Delivery) {
        let (id, call) = self.service.calls.remove(index);
        let answer = match call {
            ServiceCall::Record => Input::Record(self.service.observe()),
            ServiceCall::Set { revision, record } => {
                self.note(|| format!("{id}'s set on revision {revision}: {delivery:?}"));
                let unknown = Input::Set(kv_core::SetResult::Unknown);
                match delivery {
                    Delivery::Answered => Input::Set(self.set(revision, record)),
                    Delivery::AnswerLost => {
                        self.set(revision, record);
                        unknown
                    }
                    Delivery::Lost => unknown,
                    Delivery::Late => {
                        self.service.late.push((revision, record));
                        unknown
                    }
                }
            }
        };
        self.node(id).inbox.push_back(answer);
    }

    /// Tries a conditional set whose result is no longer awaited.
    pub(crate) fn set_late(&mut self, index: usize) {
        let (revision, record) = self.service.late.remove(index);
        self.note(|| format!("a late set on revision {revision}"));
        self.set(revision, record);
    }

    fn set(&mut self, revision: u64, record: kv_core::ShardRecord) -> kv_core::SetResult {
        let result = self.service.set(revision, record);
        if matches!(result, kv_core::SetResult::Done(_)) {
            let seen = self.service.observe();
            self.note(|| words::record(&seen));
            self.notify_all();
        }
        result
    }

    fn notify_all(&mut self) {
        for id in self.nodes.keys() {
            if self.is_up(*id) {
                self.service.ask(*id, ServiceCall::Record);
            }
        }
    }

    fn grant(&mut self, granted: Option<NodeId>) {
        if let Some(id) = granted {
            self.node(id).inbox.push_back(Input::Lock(true));
        }
    }

    /// Delivers the news at an index of a node's inbox.
    pub(crate) fn take_news(&mut self, id: NodeId, index: usize) {
        if let Some(input) = self.node(id).inbox.remove(index) {
            self.input(id, input);
        }
    }

    /// Delivers the oldest news of a node's session.
    pub(crate) fn take_session_news(&mut self, id: NodeId) {
        if let Some(session) = self.node(id).session_news.pop_front() {
            self.input(id, Input::Session(session));
        }
    }

    // Effects.

    fn perform(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::Append(entries) => self.node(id).write(Durable::Append(entries)),
            Effect::Truncate { after } => self.node(id).write(Durable::Truncate(after)),
            Effect::Promise(epoch) => self.node(id).write(Durable::Promise(epoch)),
            Effect::Send { to, message } => self.network.send(id, to, message),
            Effect::SendEntries { to, epoch, prev, last, committed, .. } => {
                let node = &self.nodes[&id];
                if prev.offset < node.trimmed && prev.offset < last {
                    let at = node.disk.checkpoint.last().unwrap().version;
                    let body = Body::SnapshotOffer { at, bytes: 0 };
                    self.network.send(id, to, Message { epoch, body });
                } else {
                    let entries = &node.entries;
                    self.network.ship((id, to), epoch, prev, last, committed, entries);
                }
            }
            Effect::ResetLog(log) => {
                let entries = self.nodes[&id].disk.checkpoint.clone();
                let names: Vec<_> = entries.iter().map(|entry| entry.version).collect();
                assert_eq!(log.end(), names.last().copied().unwrap());
                self.node(id).write(Durable::ResetLog(entries));
                let (version, chain) = (log.end(), 0);
                self.observe(id, Event::Installed { version, chain });
            }
            Effect::FinishRepair => self.node(id).disk.suspect = false,
            Effect::Fetch { from, at, epoch, .. } => {
                let covered = usize::try_from(at.offset.0).unwrap();
                let entries = self.nodes[&from].disk.checkpoint.get(..covered);
                if let Some(entries) = entries.filter(|it| it.last().unwrap().version == at) {
                    let entries = entries.to_vec();
                    self.node(id).fetched = Some(entries);
                    if !self.network.links.contains_key(&(id, from)) {
                        self.input(from, Input::SnapshotRequested { by: id, epoch });
                    }
                }
            }
            Effect::Apply { upto } => {
                let before = self.nodes[&id].applied();
                self.node(id).apply(upto);
                self.committed(id, before, upto);
            }
            Effect::Rewind { after } => self.node(id).rewind(after),
            Effect::Read { request, level } => self.serve(id, request, level),
            Effect::Reply { request, outcome } => {
                self.answered(id, request, Answer::Reply(outcome));
            }
            Effect::SetTimer(timer) => {
                let due = self.round + story::delay(id, timer);
                self.node(id).timers.insert(timer, due);
            }
            Effect::CancelTimer(timer) => {
                self.node(id).timers.remove(&timer);
            }
            Effect::Lock if self.service.sessions.contains_key(&id) => {
                let granted = self.service.wait_for_lock(id);
                self.grant(granted);
            }
            Effect::Lock => self.node(id).inbox.push_back(Input::Lock(false)),
            Effect::Unlock => {
                let granted = self.service.unlock(id);
                self.grant(granted);
            }
            Effect::ReadRecord => self.service.ask(id, ServiceCall::Record),
            Effect::SetRecord { revision, record, .. } => {
                let record = *record;
                self.service.ask(id, ServiceCall::Set { revision, record });
            }
            Effect::Emit(event) => self.observe(id, event),
        }
    }

    fn serve(&mut self, id: NodeId, request: RequestId, level: Level) {
        let node = &self.nodes[&id];
        let applied = node.applied();
        let last = match applied {
            Offset::ZERO => Version::ZERO,
            _ => node.entry(applied).version,
        };
        let value = node.engine.values.get(&b"k"[..]);
        let value = value.and_then(|(_, value)| value.clone());
        let answer = Answer::Served { level, applied: last, value };
        self.answered(id, request, answer);
    }

    fn answered(&mut self, id: NodeId, request: RequestId, answer: Answer) {
        self.note(|| words::answer(id, request, &answer));
        let strict = self.is_strict();
        let result = self.ledger.answered(request, answer, strict);
        self.check(result);
    }

    fn committed(&mut self, id: NodeId, after: Offset, upto: Offset) {
        let strict = self.is_strict();
        let process = self.nodes[&id].process();
        for offset in after.0 + 1..=upto.0 {
            let node = &self.nodes[&id];
            let entry = node.entry(Offset(offset)).clone();
            let hash = node.engine.chains[usize::try_from(offset).unwrap() - 1];
            let replica = node.replica.as_ref().unwrap();
            let agreed = self.audit.committed(SHARD, process, entry.version, hash, replica);
            self.check(agreed);
            let result = self.ledger.committed(&entry, strict);
            self.check(result);
        }
    }

    fn observe(&mut self, id: NodeId, event: Event) {
        self.note(|| words::event(id, &event));
        if let Event::Promoted(epoch) | Event::RolledBack { epoch, .. } = event {
            self.newest_writer_epoch = epoch.max(self.newest_writer_epoch);
        }
        self.events.push((id, event));
    }
}
