//! Record of a message between members, for the diagram of a run.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::{Body, Epoch, Message, NodeId};

/// A message as it was recorded, without its data: one line of `messages.jsonl`.
///
/// The sender and the receiver each record their own time. A message without a time of arrival was
/// lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedMessage {
    /// Time in nanoseconds at which it was sent, on the clock of the program that recorded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<u64>,
    /// Time of its arrival.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<u64>,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The epoch of the message.
    pub epoch: Epoch,
    /// Short description of its content.
    pub text: Cow<'static, str>,
    /// First and last offset of the log entries that it refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<(u64, u64)>,
}

impl RecordedMessage {
    /// Text of a heartbeat.
    pub const HEARTBEAT: &str = "Prepare";

    /// Describes a message, without timestamps. Returns `None` for commits and confirmations, which
    /// do not help to explain a violation.
    #[must_use]
    pub fn new(from: NodeId, to: NodeId, message: &Message) -> Option<Self> {
        let mut entries = None;
        let text = match &message.body {
            Body::Prepare { entries, .. } if entries.is_empty() => Self::HEARTBEAT.into(),
            Body::Prepare { prev, entries: sent, .. } => {
                let (first, last) = (prev.offset.0 + 1, prev.offset.0 + sent.len() as u64);
                entries = Some((first, last));
                if first == last {
                    format!("Prepare {first}").into()
                } else {
                    format!("Prepare {first} to {last}").into()
                }
            }
            Body::Prepared { upto, .. } => {
                entries = Some((1, upto.0));
                format!("Prepared {}", upto.0).into()
            }
            Body::PrepareRejected { prev, .. } => format!("lacks entry {}", prev.offset.0).into(),
            Body::Stale { promised } => format!("Stale: promised epoch {}", promised.0).into(),
            Body::Seal => "Seal".into(),
            Body::Sealed { end, .. } => format!("Sealed, log ends at {}", end.offset.0).into(),
            Body::Commit { .. }
            | Body::Committed { .. }
            | Body::Confirm { .. }
            | Body::Confirmed { .. } => return None,
            Body::RepairRequest { .. } => "RepairRequest".into(),
            Body::RepairTarget { end, .. } => format!("RepairTarget {}", end.0).into(),
            Body::SnapshotOffer { at, .. } => format!("SnapshotOffer {}", at.offset.0).into(),
            Body::Rollback { after } => format!("Rollback after {}", after.0).into(),
        };
        Some(Self { sent: None, received: None, from, to, epoch: message.epoch, text, entries })
    }

    /// Whether both records describe the same message, apart from their times.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        let content = |it: &Self| (it.from, it.to, it.epoch, it.entries);
        content(self) == content(other) && self.text == other.text
    }
}
