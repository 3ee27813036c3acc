//! Actions of the model: the events that can happen next in a state.

use std::fmt;

use kv_core::NodeId;

use crate::interned::Interned;
use crate::network::Envelope;

/// An event at a member, with the time of the disk sync that it requires.
#[derive(Clone, Copy, PartialEq)]
pub struct Action {
    pub node: NodeId,
    pub event: Event,
    pub sync: Sync,
}

/// When the disk syncs the writes that an action causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sync {
    AtOnce,
    /// In a later action, [`Event::Sync`].
    Later,
    /// Never: the member sends the messages that do not depend on the sync, and then crashes.
    Never,
}

/// What happens in an [`Action`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    /// A message arrives. A `Prepare` is cut to the given number of entries.
    Deliver(Interned<Envelope>, usize),
    /// A `Sealed` arrives, and the elector breaks a tie between equal logs in the reverse order of
    /// names (`symmetry.rs`).
    Mirrored(Interned<Envelope>),
    /// A client writes the next value.
    Write,
    /// A client writes the next value if the key has the `expected` one; 0 means no value.
    Cas { expected: u8 },
    /// A client starts a `quorum` read.
    Read,
    /// The disk syncs all of the member's pending writes.
    Sync,
    /// The coordination service expires the writer's session, and this member is the first to see
    /// it. The writer is not notified yet. With good clocks, its lease has already expired.
    LoseSession { writer: NodeId },
    /// The member learns that its session has expired (possibly just now), and opens a new one.
    Expire,
    /// The member reads the current shard record and the liveness of its writer.
    RefreshRecord,
    /// The member crashes, its session ends, and it starts again under a new one.
    Crash,
    /// Like `Crash`, but the member restarts on another disk with the first `kept` entries: a blank
    /// one, or an older copy (R40).
    ReplaceDisk { kept: usize },
    /// The writer's commit timeout expires, and it proposes a rollback (R9).
    Rollback,
    /// The member's conditional set reaches the coordination service, and the reply returns.
    Set,
    /// The writer's quorum timeout expires, and it steps down (R17).
    Release,
    /// The member's election backoff expires (R12).
    Retry,
    /// The elector stops waiting for more voters than it needs.
    StopWaiting,
}

impl Event {
    /// The message that arrives, if the event delivers one.
    pub fn arriving(&self) -> Option<Envelope> {
        match self {
            Self::Deliver(envelope, count) => Some(envelope.prefix(*count)),
            Self::Mirrored(envelope) => Some(Envelope::clone(envelope)),
            _ => None,
        }
    }

    /// Whether only some entries of a message arrive.
    pub fn is_partial(&self) -> bool {
        matches!(self, Self::Deliver(envelope, count) if *count < envelope.entry_count())
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        if let Some(Envelope { from, message, .. }) = self.event.arriving() {
            let body = &message.body;
            write!(f, "{node} receives from {from} ({}): {body}", message.epoch)?;
        }

        match self.event {
            Event::Deliver(..) => Ok(()),
            Event::Mirrored(_) => f.write_str(", and prefers the last of equal logs"),
            Event::Write => write!(f, "a client writes at {node}"),
            Event::Cas { expected: 0 } => {
                write!(f, "a client writes at {node} if the key has no value")
            }
            Event::Cas { expected } => {
                write!(f, "a client writes at {node} if the key has the value {expected}")
            }
            Event::Read => write!(f, "a client begins a quorum read at {node}"),
            Event::Sync => write!(f, "the disk of {node} syncs"),
            Event::LoseSession { writer } => {
                write!(f, "the session of {writer} ends, and {node} observes it")
            }
            Event::Expire => {
                write!(f, "{node} learns that its session has ended, and opens a new one")
            }
            Event::RefreshRecord => write!(f, "{node} reads the shard record"),
            Event::Crash => write!(f, "{node} crashes and restarts"),
            Event::ReplaceDisk { kept: 0 } => {
                write!(f, "{node} crashes and restarts on an empty disk")
            }
            Event::ReplaceDisk { kept } => write!(
                f,
                "{node} crashes and restarts on an older copy of its disk, up to entry {kept}"
            ),
            Event::Rollback => write!(f, "{node} requests a rollback"),
            Event::Set => write!(f, "the conditional set of {node} takes effect"),
            Event::Release => write!(f, "{node} steps down"),
            Event::Retry => write!(f, "{node} considers an election again after its backoff"),
            Event::StopWaiting => write!(f, "the elector {node} stops waiting for more voters"),
        }?;

        f.write_str(match self.sync {
            Sync::AtOnce => "",
            Sync::Later => " (not synced yet)",
            Sync::Never => " (crashes before the sync, and restarts)",
        })
    }
}

/// Uses the `Display` form, so that failing tests are readable.
impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
