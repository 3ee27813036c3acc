//! The service in a directed run. A session receives no events, not even its own expiry, until a
//! step allows it. The conditional set of a rollback (R9) is also held. Optionally, the service
//! holds the first read of a new session, and the handoff of a lock to the next session in its
//! queue.

use std::collections::{BTreeMap, BTreeSet};

use kv::coordination::records::decode_shard;
use kv::coordination::registry::{NODES, SHARDS, shard_of};
use kv::coordination::tree::Tree;
use kv::coordination::{Change, CoordinationError};
use kv_core::{Fencing, SessionId, ShardRecord};

use super::{Call, CoordinationService, Reply, ReplyTo, State, queue_of};

/// Prefix of the locks' paths.
const LOCKS: &str = "locks/";

/// Notifications and calls that are held back.
#[derive(Default)]
pub(super) struct ManualControl {
    /// Sessions that receive notifications.
    notified: BTreeSet<SessionId>,
    /// Held calls, in the order in which they are released at the end.
    held: BTreeMap<Hold, Vec<HeldCall>>,
    /// Whether the first read of new sessions is held.
    holds_first_reads: bool,
    /// Sessions that have read no shard record yet.
    before_first_read: BTreeSet<SessionId>,
    /// Whether a lock passes to the next session only when a directed step allows it.
    holds_turns: bool,
    /// Sessions that were notified that another one holds a lock.
    queued: BTreeSet<SessionId>,
    /// Number of shard record writes that have arrived, by session.
    arrived: BTreeMap<SessionId, u64>,
}

/// Reason for holding a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Hold {
    /// The session has ended, and does not know it.
    Ended,
    /// It is the session's first read of a shard record.
    FirstRead,
    /// The session holds a lock now, and does not know it.
    LockTurn,
    /// It writes the shard record of a rollback.
    Rollback,
}

struct HeldCall {
    session: SessionId,
    reply_to: ReplyTo,
    /// `None` if the session has ended.
    call: Option<Call>,
}

impl ManualControl {
    pub(super) fn opened(&mut self, session: SessionId) {
        if self.holds_first_reads {
            self.before_first_read.insert(session);
        }
    }

    pub(super) fn is_notified(&self, session: SessionId) -> bool {
        self.notified.contains(&session)
    }

    fn hold(&mut self, reason: Hold, session: SessionId, reply_to: ReplyTo, call: Option<&Call>) {
        self.held.entry(reason).or_default().push(HeldCall {
            session,
            reply_to,
            call: call.cloned(),
        });
    }
}

impl CoordinationService {
    /// Starts directed mode: holds back all notifications from now on.
    pub fn direct(&self) {
        self.state().control.get_or_insert_default();
    }

    /// Ends the directed run: delivers everything that was held back, and applies the writes that
    /// wait.
    pub fn end_directed(&self) {
        let mut state = self.state();
        let Some(control) = state.control.take() else {
            return;
        };

        for held in control.held.into_values().flatten() {
            state.finish(held);
        }

        drop(state);
        self.shared.changed_by_test.notify_one();
    }

    /// Allows or holds back the notifications of a session from now on.
    pub fn set_notified(&self, session: SessionId, is_notified: bool) {
        let mut state = self.state();
        let Some(control) = &mut state.control else {
            return;
        };

        if !is_notified {
            control.notified.remove(&session);
            return;
        }

        control.notified.insert(session);
        state.release(Hold::Ended, session);
        state.release_reads(session);

        drop(state);
        self.shared.changed_by_test.notify_one();
    }

    /// Sets whether sessions opened from now on wait for the shard record until they are notified
    /// or request a change.
    pub fn hold_first_reads(&self, hold: bool) {
        if let Some(control) = &mut self.state().control {
            control.holds_first_reads = hold;
        }
    }

    /// From now on, holds back the handoff of a lock to the next session in its queue until
    /// [`take_turn`](Self::take_turn) is called.
    pub fn hold_turns(&self) {
        if let Some(control) = &mut self.state().control {
            control.holds_turns = true;
        }
    }

    /// Allows a session to acquire a lock if it is the next in the queue.
    pub fn take_turn(&self, session: SessionId) {
        let mut state = self.state();
        let Some(control) = &mut state.control else {
            return;
        };

        control.queued.remove(&session);
        state.release(Hold::LockTurn, session);
        drop(state);
        self.shared.changed_by_test.notify_one();
    }

    /// Applies the held record writes of a session. Returns whether there were any.
    pub fn release_sets(&self, session: SessionId) -> bool {
        let mut state = self.state();
        if state.control.is_none() {
            return false;
        }

        let has_released = state.release(Hold::Rollback, session);
        drop(state);
        self.shared.changed_by_test.notify_one();
        has_released
    }

    /// Number of shard record writes of a session that have arrived in the directed run.
    pub fn sets_of(&self, session: SessionId) -> u64 {
        let state = self.state();
        state
            .control
            .as_ref()
            .and_then(|control| control.arrived.get(&session))
            .copied()
            .unwrap_or_default()
    }
}

impl State {
    /// Holds a call back if the directed run requires it. Returns whether it did.
    pub(super) fn holds(&mut self, session: SessionId, reply_to: ReplyTo, call: &Call) -> bool {
        if !self.sessions.contains_key(&session) {
            return self.holds_end(session, reply_to);
        }
        let tree = &self.tree;
        let Some(control) = &mut self.control else {
            return false;
        };

        let reason = match call {
            // Before a node registers, it reads the record only to compare its disk.
            Call::Read(path) => {
                let is_first =
                    shard_of(path).is_some() && control.before_first_read.contains(&session);
                (is_first && is_registered(tree, session)).then_some(Hold::FirstRead)
            }
            Call::Multi(changes) if changes.iter().any(is_of_shard) => {
                *control.arrived.entry(session).or_default() += 1;
                let is_rollback = changes.iter().any(|change| is_rollback(tree, change));
                self.release_reads(session);
                is_rollback.then_some(Hold::Rollback)
            }
            Call::Children(path) if control.holds_turns && path.starts_with(LOCKS) => {
                let is_next = is_next(tree, session, path);
                if is_next == Some(false) {
                    control.queued.insert(session);
                }
                let waits = is_next == Some(true) && control.queued.contains(&session);
                waits.then_some(Hold::LockTurn)
            }
            _ => None,
        };

        if let (Some(reason), Some(control)) = (reason, &mut self.control) {
            control.hold(reason, session, reply_to, Some(call));
        }
        reason.is_some()
    }

    /// Holds back the end of a session. Returns whether it did.
    pub(super) fn holds_end(&mut self, session: SessionId, reply_to: ReplyTo) -> bool {
        match &mut self.control {
            Some(control) if !control.is_notified(session) => {
                control.hold(Hold::Ended, session, reply_to, None);
                true
            }
            _ => false,
        }
    }

    /// Releases the calls of a session that are held for a reason. Returns whether there were any.
    fn release(&mut self, reason: Hold, session: SessionId) -> bool {
        let control = self.control.as_mut();
        let Some(held) = control.and_then(|control| control.held.get_mut(&reason)) else {
            return false;
        };

        let released: Vec<_> = held.extract_if(.., |call| call.session == session).collect();
        let has_released = !released.is_empty();
        for call in released {
            self.finish(call);
        }
        has_released
    }

    fn release_reads(&mut self, session: SessionId) {
        if let Some(control) = &mut self.control {
            control.before_first_read.remove(&session);
        }
        self.release(Hold::FirstRead, session);
    }

    fn finish(&mut self, held: HeldCall) {
        match held.call {
            Some(call) => self.perform(held.reply_to, held.session, call),
            None => self.reply(held.reply_to, Reply::Failed(CoordinationError::Expired)),
        }
    }
}

/// Whether a node is registered under a session.
fn is_registered(tree: &Tree, session: SessionId) -> bool {
    let owner = |name: &str| tree.peek(&format!("{NODES}/{name}"))?.owner;
    tree.peek_children(NODES).any(|name| owner(name) == Some(session))
}

/// Whether a session is the first in the queue of a lock; `None` if it is not in the queue.
fn is_next(tree: &Tree, session: SessionId, lock: &str) -> Option<bool> {
    let place = queue_of(tree, lock).into_iter().position(|owner| owner == session)?;
    Some(place == 0)
}

/// Whether a change is the record write of a rollback (R9): it raises the epoch and names a writer
/// at once. (An election does these in two writes.)
fn is_rollback(tree: &Tree, change: &Change) -> bool {
    let Change::Set { path, data, .. } = change else {
        return false;
    };

    let old = tree.peek(path).and_then(|znode| decode_shard(&znode.data).ok());
    let raises = |new: &ShardRecord| old.is_some_and(|old| old.epoch < new.epoch);
    let new = decode_shard(data).ok();
    new.is_some_and(|new| new.fencing == Fencing::Epoch && new.writer.is_some() && raises(&new))
}

fn is_of_shard(change: &Change) -> bool {
    matches!(change, Change::Set { path, .. } if path.starts_with(SHARDS))
}
