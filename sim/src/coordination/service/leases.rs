//! Tells the checks what the writes of the nodes mean for their leases (R16).

use kv::coordination::lease::{self, LeaseRecord, RENEWALS};
use kv::coordination::records::decode_shard;
use kv::coordination::registry::shard_of;
use kv::coordination::{Change, Changed, CoordinationError};
use kv_core::{Fencing, NodeId, SessionId};

use super::State;

impl State {
    /// Applies the changes of a node's session.
    pub(super) fn multi(
        &mut self,
        session: SessionId,
        changes: Vec<Change>,
    ) -> Result<Vec<Changed>, CoordinationError> {
        let own_lease =
            changes.iter().filter_map(lease_record).find(|record| record.session == session.0);
        let deposed = Vec::from_iter(changes.iter().filter_map(|change| self.deposed(change)));
        let changed = self.tree.multi(session, changes)?;

        // A node gives up its own lease, or that of an earlier session of its directory.
        if let Some(record) = own_lease {
            self.checks.lease_renewed(session, record.term());
            if let Some(ended) = record.ended {
                self.checks.lease_given_up(SessionId(ended));
            }
        }
        for writer in deposed.into_iter().filter(|writer| *writer != session) {
            self.checks.writer_deposed(writer);
        }
        Ok(changed)
    }

    /// The session that loses the writer's role by a change.
    fn deposed(&self, change: &Change) -> Option<SessionId> {
        let Change::Set { path, data, .. } = change else { return None };
        shard_of(path)?;

        let before = decode_shard(&self.tree.peek(path)?.data).ok()?;
        let after = decode_shard(data).ok()?;
        let is_deposed = before.fencing == Fencing::Epoch && after.writer != before.writer;
        before.writer.filter(|_| is_deposed).map(|writer| writer.session)
    }

    /// Writes that the lease of a session has ended.
    pub(super) fn end_term(&mut self, session: SessionId) {
        let held = self.tree.peek_children(RENEWALS).find_map(|name| {
            let node = NodeId(name.parse().ok()?);
            let znode = self.tree.peek(&lease::path(node))?;
            let record: LeaseRecord = serde_json::from_slice(&znode.data).ok()?;
            record
                .is_held_by(session)
                .then(|| lease::write(node, Some(znode.version), &record.after_end()))
        });

        // The session may have ended before.
        let _ = self.tree.multi(session, Vec::from_iter(held));
    }
}

/// The record of a lease that a change writes.
fn lease_record(change: &Change) -> Option<LeaseRecord> {
    let (Change::Set { path, data, .. } | Change::Create { path, data, .. }) = change else {
        return None;
    };
    path.strip_prefix(RENEWALS)?;
    serde_json::from_slice(data).ok()
}
