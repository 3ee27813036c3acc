//! The coordination service: the shard record with its revision, the sessions, and the election
//! lock.

use kv_core::{NodeId, ObservedRecord, SessionId, ShardRecord};

use crate::interned::{Interned, internable};

/// The coordination service. It is always available: an unreachable service is modelled as one
/// whose replies are late.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Service {
    /// Revision of the record. It grows with every set.
    pub revision: u64,
    pub record: Interned<ShardRecord>,
    /// The session under which each member is registered, by the member's index; `None` if it has
    /// ended.
    pub sessions: Vec<Option<SessionId>>,
    /// The member that holds the election lock.
    pub lock: Option<NodeId>,
}

internable!(Service);

impl Service {
    /// Result of reading the record and then checking its writer's session (R12).
    pub fn observe(&self) -> ObservedRecord {
        let record = (*self.record).clone();
        let writer_session = record.writer.and_then(|writer| self.sessions[place(writer.node)]);
        ObservedRecord { revision: self.revision, record, writer_session }
    }

    /// Replaces the record and returns the new revision, if the record still has the given
    /// revision.
    pub fn set(&mut self, revision: u64, record: ShardRecord) -> Option<u64> {
        if revision != self.revision {
            return None;
        }

        self.revision += 1;
        self.record = Interned::new(record);
        Some(self.revision)
    }

    /// Starts a new session for a member. Its identifier was never used before.
    pub fn register(&mut self, node: NodeId, number: u8) -> SessionId {
        let session = session(node, number);
        *self.sessions[place(node)].insert(session)
    }

    /// Ends the session of a member, and releases the lock that is bound to it.
    pub fn end_session(&mut self, node: NodeId) {
        self.sessions[place(node)] = None;
        self.unlock(node);
    }

    /// Takes the lock if it is free. Returns whether the member holds it.
    pub fn lock(&mut self, node: NodeId) -> bool {
        let holder = *self.lock.get_or_insert(node);
        holder == node
    }

    pub fn unlock(&mut self, node: NodeId) {
        if self.lock == Some(node) {
            self.lock = None;
        }
    }
}

/// Identifier of a member's session with the given number.
pub fn session(node: NodeId, number: u8) -> SessionId {
    SessionId(node.0 * 100 + u64::from(number))
}

/// Identifier of a session after its member was renamed.
pub fn renamed_session(session: SessionId, rename: impl Fn(NodeId) -> NodeId) -> SessionId {
    let node = NodeId(session.0 / 100);
    let number = session.0 % 100;
    SessionId(rename(node).0 * 100 + number)
}

/// Index of a member in lists.
pub fn place(node: NodeId) -> usize {
    usize::try_from(node.0 - 1).expect("there are few members")
}
