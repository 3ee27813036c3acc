//! The durable state of this member, and the replies that wait for it (R3, R4, R6).
//!
//! `Append`, `Truncate` and `Promise` are durable effects. The driver performs them in order and
//! reports by [`Input::Synced`] how many more are durable. Messages that depend on durability are
//! sent only after that.
//!
//! [`Input::Synced`]: crate::Input::Synced

use std::collections::VecDeque;

use super::{Member, send};
use crate::step::{Effect, Event};
use crate::{Body, Entry, Epoch, NodeId, Offset, Operation, Version};

/// The durable state, the durable effects in flight, and the replies that wait for a promise.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Durability {
    /// The promise on disk.
    pub(super) promised: Epoch,
    /// The last offset up to which the disk holds the present log.
    pub(super) log: Offset,
    /// The durable effects that were not reported yet, oldest first.
    pending: VecDeque<Pending>,
    /// Replies that are sent once the promise is on disk: receiver, epoch and content.
    pub(super) deferred: Vec<(NodeId, Epoch, DeferredReply)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Pending {
    /// An append or a truncation. Once it is durable, so is the present log up to `upto`. A later
    /// truncation lowers `upto`: the same entry may be appended again, and until then the disk
    /// holds another one.
    Log {
        upto: Offset,
    },
    Promise(Epoch),
}

/// A reply that must not be sent before the promise of its epoch is synced (R3).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum DeferredReply {
    PrepareRejected {
        prev: Version,
        hint: Version,
    },
    /// It will contain the end of the log on disk at that time.
    Sealed,
}

impl Durability {
    pub(super) fn recovered(promised: Epoch, log: Offset) -> Self {
        Self { promised, log, pending: VecDeque::new(), deferred: Vec::new() }
    }

    /// Whether all durable effects are on disk.
    pub(super) fn is_settled(&self) -> bool {
        self.pending.is_empty()
    }

    /// The log was replaced by one that the engine holds durably up to `upto`. Effects in flight
    /// belong to the old one.
    pub(super) fn restarted(&mut self, upto: Offset) {
        self.truncated(Offset::ZERO);
        self.log = upto;
    }

    /// A truncation was issued: the entries that it removes no longer count as durable from now on.
    pub(super) fn truncated(&mut self, after: Offset) {
        self.log = self.log.min(after);
        for pending in &mut self.pending {
            if let Pending::Log { upto } = pending {
                *upto = after.min(*upto);
            }
        }
        self.pending.push_back(Pending::Log { upto: after });
    }
}

impl Member {
    /// Appends entries to the log and issues their write to the disk.
    pub(super) fn append(&mut self, entries: Vec<Entry>, effects: &mut Vec<Effect>) {
        for entry in &entries {
            self.log.append(entry.version);
            if let Operation::Slots(change) = &entry.operation {
                self.slots.append(entry.version, change);
            }
        }
        let upto = self.log.end().offset;
        self.durability.pending.push_back(Pending::Log { upto });
        effects.push(Effect::Append(entries));
    }

    /// Raises the promise (R3).
    pub(super) fn promise(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        if epoch <= self.promised {
            return;
        }
        self.promised = epoch;
        self.durability.pending.push_back(Pending::Promise(epoch));
        effects.push(Effect::Promise(epoch));
        effects.push(Effect::Emit(Event::Promised(epoch)));
    }

    pub(super) fn is_promise_synced(&self) -> bool {
        self.durability.promised >= self.promised
    }

    /// The oldest durable effects have reached the disk.
    pub(super) fn on_synced(&mut self, count: usize, effects: &mut Vec<Effect>) {
        for _ in 0..count {
            let durable = self.durability.pending.pop_front();
            match durable.expect("the driver reports each durable effect once") {
                Pending::Log { upto } => self.durability.log = self.durability.log.max(upto),
                Pending::Promise(epoch) => self.durability.promised = epoch,
            }
        }
        self.send_deferred(effects);
    }

    /// Sends a reply once the promise is on disk, and only once however often it was requested
    /// until then.
    pub(super) fn defer_reply(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        reply: DeferredReply,
        effects: &mut Vec<Effect>,
    ) {
        let deferred = (to, epoch, reply);
        if !self.durability.deferred.contains(&deferred) {
            self.durability.deferred.push(deferred);
        }
        self.send_deferred(effects);
    }

    /// Sends the replies whose promise is durable. Drops those of epochs below a newer promise.
    fn send_deferred(&mut self, effects: &mut Vec<Effect>) {
        if !self.is_promise_synced() {
            return;
        }
        for (to, epoch, reply) in std::mem::take(&mut self.durability.deferred) {
            if epoch != self.promised && self.fencing.has_promises() {
                continue;
            }
            let body = match (reply, self.session) {
                (DeferredReply::PrepareRejected { prev, hint }, _) => {
                    Body::PrepareRejected { prev, hint }
                }
                (DeferredReply::Sealed, Some(session)) => {
                    let end = self.synced();
                    Body::Sealed { end, session }
                }
                // Without a session this member could not be published. The elector repeats the
                // seal.
                (DeferredReply::Sealed, None) => continue,
            };
            effects.push(send(to, epoch, body));
        }
    }
}
