//! The network between the members: every message that was ever sent and may still matter.
//!
//! A message stays after it has arrived. So loss (it never arrives), duplication (it arrives
//! again), delay and reordering need no actions of their own. Messages that can no longer change
//! anything are removed, so that equivalent states become equal:
//!
//! - A `Prepared`, `Committed` or `Commit` that another message of the same link and epoch covers.
//!   Sending the greater one commutes with the arrival of the smaller one. A run in which the
//!   smaller one arrives is therefore explored in another order.
//! - The `Prepare`s of one link and epoch are merged into one, of which any prefix may arrive,
//!   because a driver may split them anywhere.
//! - `Stale`, whose only effect is that the writer reads the record. It may do that at any time
//!   anyway.
//! - Messages that their receivers will ignore (`Network::retain`).
//!
//! Messages that a member sends while its replaced disk is being repaired ([`Merging::Never`]) are
//! kept beside its earlier ones: an older `Prepared` may name more entries than the new disk holds.

use kv_core::{Body, Epoch, Message, NodeId, Offset, Replica, Version};

use crate::bounds::Bounds;
use crate::interned::{Interned, internable};

/// A message in flight. The derived order is the canonical order of messages in a state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Envelope {
    pub to: NodeId,
    pub from: NodeId,
    pub message: Message,
}

impl Envelope {
    /// The link and the epoch of the message.
    pub fn link(&self) -> (NodeId, NodeId, Epoch) {
        (self.from, self.to, self.message.epoch)
    }

    /// The message with its first `count` entries only, if it is a `Prepare`.
    pub fn prefix(&self, count: usize) -> Self {
        let mut envelope = self.clone();
        if let Body::Prepare { entries, .. } = &mut envelope.message.body {
            entries.truncate(count);
        }
        envelope
    }

    /// Number of entries, if it is a `Prepare`.
    pub fn entry_count(&self) -> usize {
        match &self.message.body {
            Body::Prepare { entries, .. } => entries.len(),
            _ => 0,
        }
    }
}

/// Rule for merging a new message with those already in the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merging {
    /// Merges nothing.
    Never,
    /// Replaces messages that the new one covers.
    Covered,
    /// Also merges messages that together say the same as one.
    All,
}

impl Merging {
    /// The rule for the messages of a member.
    pub fn of(sender: &Replica, bounds: &Bounds) -> Self {
        if bounds.prunes() {
            Self::All
        } else if sender.is_repairing() {
            Self::Never
        } else {
            Self::Covered
        }
    }
}

/// All messages that may still arrive, in a canonical order.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct Network {
    envelopes: Vec<Interned<Envelope>>,
}

internable!(Envelope, Network);

/// Clones with capacity for the messages that a transition sends.
impl Clone for Network {
    fn clone(&self) -> Self {
        const MORE: usize = 3;
        let mut envelopes = Vec::with_capacity(self.envelopes.len() + MORE);
        envelopes.extend_from_slice(&self.envelopes);
        Self { envelopes }
    }
}

impl Network {
    pub fn of(mut envelopes: Vec<Envelope>) -> Self {
        envelopes.sort_unstable();
        let envelopes = envelopes.into_iter().map(Interned::new).collect();
        Self { envelopes }
    }

    pub fn envelopes(&self) -> &[Interned<Envelope>] {
        &self.envelopes
    }

    /// Whether sending a message would change nothing: the network has it, or one that covers it,
    /// or does not need it.
    pub fn has_sent(&self, envelope: &Interned<Envelope>, merging: Merging) -> bool {
        let is_there = || self.envelopes.contains(envelope);
        let is_covered = || self.envelopes.iter().any(|known| covers(known, envelope));
        match envelope.message.body {
            Body::Stale { .. } => true,
            Body::Prepared { .. } | Body::Committed { .. } | Body::Commit { .. } => {
                is_there() || merging != Merging::Never && is_covered()
            }
            _ => is_there(),
        }
    }

    /// Whether the network already has a `Prepare` that covers these entries of a writer's log.
    pub fn has_shipped(
        &self,
        from: NodeId,
        to: NodeId,
        epoch: Epoch,
        (prev, last): (Offset, Offset),
        committed: Offset,
    ) -> bool {
        self.envelopes.iter().any(|known| match &known.message.body {
            Body::Prepare { prev: first, entries, committed: known_committed } => {
                let end = first.offset.0 + entries.len() as u64;
                known.link() == (from, to, epoch)
                    && first.offset <= prev
                    && last.0 <= end
                    && committed <= *known_committed
            }
            _ => false,
        })
    }

    /// Adds a message that is not there yet, and merges it with others according to `merging`.
    pub fn post(&mut self, mut envelope: Interned<Envelope>, merging: Merging) {
        while merging == Merging::All
            && let Some((place, union)) = self
                .envelopes
                .iter()
                .enumerate()
                .find_map(|(place, known)| Some((place, union(known, &envelope)?)))
        {
            self.envelopes.remove(place);
            envelope = Interned::new(union);
        }

        if merging != Merging::Never {
            self.envelopes.retain(|known| !covers(&envelope, known));
        }

        let place = self.envelopes.partition_point(|known| **known < *envelope);
        self.envelopes.insert(place, envelope);
    }

    pub fn remove(&mut self, envelope: &Interned<Envelope>) {
        self.envelopes.retain(|known| known != envelope);
    }

    /// Removes from the `Prepare`s the entries that their receivers hold permanently.
    pub fn trim(&mut self, holds_upto: impl Fn(&Envelope) -> Option<Version>) {
        for known in &mut self.envelopes {
            if let Some(upto) = holds_upto(known) {
                let mut envelope = Envelope::clone(known);
                if let Body::Prepare { prev, entries, .. } = &mut envelope.message.body {
                    entries.retain(|entry| entry.version.offset > upto.offset);
                    *prev = upto;
                }
                *known = Interned::new(envelope);
            }
        }

        self.envelopes.sort_by(|one, other| (**one).cmp(other));
    }

    /// Removes the messages that no longer matter.
    pub fn retain(&mut self, matters: impl Fn(&Envelope) -> bool) {
        self.envelopes.retain(|known| matters(known));
    }
}

/// Whether a receiver of `greater` no longer needs `smaller`.
fn covers(greater: &Envelope, smaller: &Envelope) -> bool {
    greater.link() == smaller.link() && implies(&greater.message.body, &smaller.message.body)
}

/// Whether, on one link and in one epoch, `greater` contains the information of `smaller`.
fn implies(greater: &Body, smaller: &Body) -> bool {
    match (greater, smaller) {
        (Body::Prepared { committed, .. }, Body::Committed { upto }) => committed >= upto,
        (Body::Prepared { upto, committed }, Body::Prepared { upto: less, committed: fewer }) => {
            upto >= less && committed >= fewer
        }
        (Body::Committed { upto }, Body::Committed { upto: less })
        | (Body::Commit { upto }, Body::Commit { upto: less }) => upto >= less,
        _ => false,
    }
}

/// Merges two messages of one link and epoch.
fn union(one: &Envelope, other: &Envelope) -> Option<Envelope> {
    union_of_prepares(one, other)
        .or_else(|| union_of_replies(one, other))
        .or_else(|| union_of_replies(other, one))
}

/// Merges a `Prepared` with a later `Committed`: the result is the replica's reply to the next
/// heartbeat.
fn union_of_replies(one: &Envelope, other: &Envelope) -> Option<Envelope> {
    match (&one.message.body, &other.message.body) {
        (&Body::Prepared { upto, committed }, &Body::Committed { upto: now })
            if one.link() == other.link() =>
        {
            let mut union = one.clone();
            union.message.body = Body::Prepared { upto, committed: committed.max(now) };
            Some(union)
        }
        _ => None,
    }
}

/// Merges two `Prepare`s of one link and epoch, if their entries adjoin or overlap and agree.
fn union_of_prepares(one: &Envelope, other: &Envelope) -> Option<Envelope> {
    let (
        Body::Prepare { prev: first, entries: early, committed },
        Body::Prepare { prev: second, entries: late, committed: second_committed },
    ) = (&one.message.body, &other.message.body)
    else {
        return None;
    };
    if one.link() != other.link() {
        return None;
    }
    if first.offset > second.offset {
        return union_of_prepares(other, one);
    }

    let skip = usize::try_from(second.offset.0 - first.offset.0).expect("logs are short");
    let version_before = match skip {
        0 => *first,
        _ => early.get(skip - 1)?.version,
    };
    let overlap = &early[skip..];
    let agrees =
        version_before == *second && overlap.iter().zip(late).all(|(one, other)| one == other);
    if !agrees {
        return None;
    }

    let mut entries = early.clone();
    entries.extend(late.iter().skip(overlap.len()).cloned());
    let mut union = one.clone();
    union.message.body =
        Body::Prepare { prev: *first, entries, committed: *committed.max(second_committed) };
    Some(union)
}
