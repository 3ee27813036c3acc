//! The coordination service: one shard record with a revision, sessions, and a lock.
//!
//! Possible faults: a conditional set may take effect or not while its result is lost, and it may
//! take effect long after that. A read may be answered late. A session may end at any time, and its
//! node may learn of it much later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kv_core::{
    Epoch, Fencing, NodeId, ObservedRecord, OwnedSlots, SessionId, SetResult, ShardId, ShardRecord,
    SlotRange,
};

/// A request of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServiceCall {
    Record,
    Set { revision: u64, record: ShardRecord },
}

/// Fate of a conditional set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// It is tried, and its result is delivered.
    Answered,
    /// It is tried, but its result is lost.
    AnswerLost,
    /// It is never tried, and no result is delivered.
    Lost,
    /// No result is delivered, and it is tried later.
    Late,
}

/// The service.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub(crate) revision: u64,
    pub(crate) record: ShardRecord,
    pub(crate) sessions: BTreeMap<NodeId, SessionId>,
    sessions_count: u64,
    pub(crate) lock: Option<NodeId>,
    waiting: VecDeque<NodeId>,
    pub(crate) calls: Vec<(NodeId, ServiceCall)>,
    /// Sets whose result is no longer awaited, but which may still take effect.
    pub(crate) late: Vec<(u64, ShardRecord)>,
}

impl Service {
    pub(crate) fn new(
        voters: &BTreeSet<NodeId>,
        write_quorum: usize,
        election_quorum: usize,
        fencing: Fencing,
    ) -> Self {
        Self {
            revision: 1,
            record: ShardRecord {
                shard: ShardId(1),
                epoch: Epoch(0),
                writer: None,
                released_by: None,
                last_writer: None,
                voters: voters.clone(),
                write_quorum,
                election_quorum,
                slots: OwnedSlots::first(&SlotRange::partition(1).unwrap()),
                migrations: Vec::new(),
                replaced_disks: [].into(),
                loss_epoch: Epoch(0),
                fencing,
                requested: None,
            },
            sessions: BTreeMap::new(),
            sessions_count: 0,
            lock: None,
            waiting: VecDeque::new(),
            calls: Vec::new(),
            late: Vec::new(),
        }
    }

    /// The record, and whether the writer that it names is registered.
    pub(crate) fn observe(&self) -> ObservedRecord {
        let writer = self.record.writer.map(|writer| writer.node);
        ObservedRecord {
            revision: self.revision,
            record: self.record.clone(),
            writer_session: writer.and_then(|writer| self.sessions.get(&writer).copied()),
        }
    }

    /// Tries a conditional set.
    pub(crate) fn set(&mut self, revision: u64, record: ShardRecord) -> SetResult {
        if revision != self.revision {
            return SetResult::Conflict;
        }
        self.revision += 1;
        self.record = record;
        SetResult::Done(self.revision)
    }

    pub(crate) fn open_session(&mut self, node: NodeId) -> SessionId {
        self.sessions_count += 1;
        let session = SessionId(self.sessions_count);
        self.sessions.insert(node, session);
        session
    }

    /// Ends a session. Returns the new holder of the lock, if it has changed.
    pub(crate) fn end_session(&mut self, node: NodeId) -> Option<NodeId> {
        self.sessions.remove(&node);
        self.unlock(node)
    }

    /// Requests the lock. Returns its new holder, if it has changed.
    pub(crate) fn wait_for_lock(&mut self, node: NodeId) -> Option<NodeId> {
        if !self.waiting.contains(&node) {
            self.waiting.push_back(node);
        }
        self.grant()
    }

    /// Releases the lock. Returns its new holder, if it has changed.
    pub(crate) fn unlock(&mut self, node: NodeId) -> Option<NodeId> {
        self.waiting.retain(|waiting| *waiting != node);
        if self.lock == Some(node) {
            self.lock = None;
        }
        self.grant()
    }

    fn grant(&mut self) -> Option<NodeId> {
        if self.lock.is_some() {
            return None;
        }
        self.lock = self.waiting.pop_front();
        self.lock
    }

    pub(crate) fn ask(&mut self, node: NodeId, call: ServiceCall) {
        let known =
            call == ServiceCall::Record && self.calls.contains(&(node, ServiceCall::Record));
        if !known {
            self.calls.push((node, call));
        }
    }

    /// Handles a crash of the node: its requests get no replies, but its sets may still take
    /// effect.
    pub(crate) fn forget(&mut self, node: NodeId) {
        for (from, call) in std::mem::take(&mut self.calls) {
            match call {
                call if from != node => self.calls.push((from, call)),
                ServiceCall::Set { revision, record } => self.late.push((revision, record)),
                ServiceCall::Record => {}
            }
        }
    }
}
