//! Actions of the model: the events that can happen next in a state.

use std::fmt;

use kv_core::NodeId;

use crate::interned::Interned;
use crate::network::Envelope;
use crate::show;

/// An event at a member, with the time of the disk sync that it requires.
#[derive(Clone, Copy, PartialEq)]
pub struct Action {
    pub node: NodeId,
    pub event: Event,
    pub sync: Sync,
}

/// Time at which the disk syncs the data that a member wants durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sync {
    AtOnce,
    /// It is synced by a separate action.
    Later,
    /// The member crashes before the sync, after it has sent the messages that do not wait for it.
    Never,
}

/// An event, apart from its member and the sync of the disk.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    /// A message arrives. Of a `Prepare`, only the given number of entries arrives.
    Deliver(Interned<Envelope>, usize),
    /// A `Sealed` arrives, and the elector breaks a tie between equal logs in the reverse order of
    /// names (`symmetry.rs`).
    Mirrored(Interned<Envelope>),
    /// A client asks for a write of the next value.
    Write,
    /// A client asks for a write of the next value if the key has this one; 0 stands for none.
    Cas { expected: u8 },
    /// A client asks for a `quorum` read.
    Read,
    /// The disk syncs everything that the member has requested.
    Sync,
    /// The coordination service ends the writer's session. With good clocks, the writer's lease has
    /// ended before. The writer does not know it yet; this member is the first to see it.
    LoseSession { writer: NodeId },
    /// The member learns that its session has ended (it may end at this moment), and gets a new
    /// one.
    Expire,
    /// The member reads the current shard record and the liveness of its writer.
    RefreshRecord,
    /// The member crashes, its session ends, and it starts again under a new one.
    Crash,
    /// Like `Crash`, but the member restarts on another disk with the first `kept` entries: a blank
    /// one, or an older copy (R40).
    ReplaceDisk { kept: usize },
    /// The writer has waited too long for Q voters and asks for a rollback (R9).
    Rollback,
    /// The member's conditional set arrives at the service, and the reply at the member.
    Set,
    /// The writer has missed Q voters for too long and steps down (R17).
    Release,
    /// The member's backoff before its next election attempt ends (R12).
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
            let body = show::body(&message.body);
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

/// Text in failing tests.
impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
