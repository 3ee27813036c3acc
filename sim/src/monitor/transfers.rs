//! Transfers of snapshots and of slots make progress, one part at a time.
//!
//! Simulated stores are small, so a transfer that repeats work still ends soon. With gigabytes it
//! may never end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kv::message::{CopyPosition, CopyReply, PeerMessage};
use kv_core::migration::{MigrationId, SlotChange};
use kv_core::{Effect, Input, NodeId, Offset, Operation, Replica, Version};

use super::{Checked, require};

/// The transfers in which a process takes part.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// Time for which the log is kept after a request.
    timeout: Duration,
    /// The last request for a snapshot: the member, the snapshot and the byte.
    fetched: Option<(NodeId, Version, u64)>,
    /// The migrations for which the target waits for a reply.
    requested: BTreeSet<MigrationId>,
    /// The migration whose data is the input of this step.
    copied: Option<MigrationId>,
    /// The copied entry of each migration that the target has not committed yet.
    uncommitted: BTreeMap<MigrationId, Version>,
    /// The entry after which the source has to keep its log for each migration, and the time of the
    /// last request.
    kept: BTreeMap<MigrationId, (Offset, Duration)>,
}

impl Transfers {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, ..Self::default() }
    }

    pub(super) fn before_step(&mut self, input: &Input) -> Checked {
        let Input::Copied(entry) = input else {
            return Ok(());
        };
        self.copied = Some(entry.migration);
        require(self.requested.remove(&entry.migration), || {
            "accepts two replies to one request for the data of slots (R25)".to_owned()
        })
    }

    pub(super) fn after_step(&mut self, effects: &[Effect], replica: &Replica) {
        let copied = self.copied.take();
        for effect in effects {
            match (effect, copied) {
                (Effect::Append(entries), Some(migration)) => {
                    let of_migration = entries.iter().filter(|entry| {
                        matches!(&entry.operation, Operation::Slots(it) if it.migration == migration)
                    });
                    let versions = of_migration.map(|entry| (migration, entry.version));
                    self.uncommitted.extend(versions);
                }
                (Effect::ResetLog(_), _) => self.kept.clear(),
                _ => {}
            }
        }
        self.uncommitted.retain(|_, version| {
            replica.role_of() == Some(version.epoch) && replica.committed() < version.offset
        });
    }

    pub(super) fn sent(&mut self, time: Duration, to: NodeId, message: &PeerMessage) -> Checked {
        match *message {
            PeerMessage::SnapshotRequest { at, position, .. } => {
                let before = self.fetched.replace((to, at, position));
                let before = before.filter(|(node, snapshot, _)| (*node, *snapshot) == (to, at));
                let reached = before.map_or(0, |(.., position)| position);
                // A refused snapshot is fetched again from its start.
                require(position >= reached || position == 0, || {
                    format!(
                        "returns from byte {reached} to byte {position} of the snapshot at {at}"
                    )
                })
            }
            PeerMessage::CopyRequest { ref request, .. } => {
                self.requested.insert(request.migration.id);
                match self.uncommitted.get(&request.migration.id) {
                    Some(version) => Err(format!(
                        "requests more data of slots before the last part, {version}, is committed"
                    )),
                    None => Ok(()),
                }
            }
            PeerMessage::CopyReply { ref reply, .. } => self.replied(time, reply),
            PeerMessage::Protocol(_) | PeerMessage::SnapshotChunk { .. } => Ok(()),
        }
    }

    /// The source replies to a request for data.
    fn replied(&mut self, time: Duration, reply: &CopyReply) -> Checked {
        let kept = self.kept.remove(&reply.migration);
        let kept = kept.filter(|(_, asked)| time < *asked + self.timeout);
        let kept = kept.map(|(after, _)| after);
        let change = reply.copied.as_ref().map(|copied| copied.entry.change);
        let needed = match (&reply.from, change) {
            (CopyPosition::Entries { after }, None) => {
                return require(kept.is_none_or(|kept| *after < kept), || {
                    format!("has trimmed its log after {after}, which a migration still copies")
                });
            }
            (CopyPosition::Entries { after }, Some(_)) => Some(*after),
            (CopyPosition::Rows { .. }, Some(SlotChange::Begin { at })) => Some(at),
            (CopyPosition::Rows { .. }, _) => kept,
        };
        let needed = needed.map(|after| (reply.migration, (after, time)));
        self.kept.extend(needed);
        Ok(())
    }
}
