//! Changes of the voters and of Q while the shard serves (R39).
//!
//! ```text
//! an operator requests n1, n2, n4 instead of n1, n2, n3
//!     ──▶ n4 copies the log, and does not count ──▶ the writer proposes a new epoch with the new voters
//! ```
//!
//! The writer proposes the new voters when Q of them hold everything that an election must find,
//! and every joining node has caught up. The old voters need not agree, so a dead voter can be
//! replaced even if Q = N. While the result is unknown, every vote counts by both configurations.

use std::collections::BTreeSet;

use super::progress::Progress;
use super::proposal::{ProposalKind, Unresolved};
use super::{Member, Writer};
use crate::step::Effect;
use crate::{Epoch, Membership, NodeId, Offset, ShardRecord, election_quorum};

impl Writer {
    /// Takes the next step towards the requested members. This is repeated until the record shows
    /// them.
    pub(super) fn change_members(&mut self, member: &mut Member, effects: &mut Vec<Effect>) {
        let Some(seen) = &member.observed else { return };
        if requested(&seen.record).is_none() {
            self.committed_before = None;
            return;
        }
        if !member.fencing.changes_members() || self.start.is_none() || member.proposal.is_some() {
            return;
        }
        if let Some(Unresolved { record: proposed, .. }) = &member.unresolved {
            // An unchanged record does not show whether the earlier proposal can still take effect.
            // The same one again forces a new revision.
            let record = proposed.clone();
            return member.propose(ProposalKind::Members, record, effects);
        }
        let caught_up_at = self.committed_before.replace(member.committed);
        match next_record(&seen.record, member.id) {
            Some(record) if self.can_take_effect(member, &seen.record, &record, caught_up_at) => {
                member.propose(ProposalKind::Members, record, effects);
            }
            Some(_) => {}
            None => self.is_stepping_down = true,
        }
    }

    /// Whether enough of the new voters hold the log, and the joining ones have caught up with the
    /// commit offset of the last heartbeat.
    fn can_take_effect(
        &self,
        member: &Member,
        old: &ShardRecord,
        new: &ShardRecord,
        caught_up_at: Option<Offset>,
    ) -> bool {
        let has_joined = |node: &NodeId| {
            let matched = self.followers.get(node).map(|progress| progress.matched);
            caught_up_at.is_some() && matched >= caught_up_at
        };
        let mut joining = new.voters.difference(&old.voters);
        joining.all(has_joined) && self.holds_quorum(member, new)
    }

    /// Whether Q of the record's voters, this writer included, hold its log up to its own
    /// `EpochStart` and up to all that is committed.
    fn holds_quorum(&self, member: &Member, record: &ShardRecord) -> bool {
        let needed = self.start.max(Some(member.committed)).unwrap_or_default();
        let caught_up = self
            .followers
            .iter()
            .filter(|(node, progress)| record.voters.contains(node) && progress.matched >= needed);
        let is_own_synced = member.durability.log >= needed;
        is_own_synced && caught_up.count() + 1 >= record.write_quorum
    }

    /// Lists the members by the newest record as followers. Those that were followers before keep
    /// their progress.
    pub(super) fn update_followers(&mut self, member: &Member) {
        let Some(seen) = &member.observed else { return };
        let next = member.log.end().offset.next();
        let mut members = seen.record.members();
        members.remove(&member.id);
        self.followers.retain(|node, _| members.contains(node));
        for node in members {
            let progress = self.followers.entry(node);
            progress.or_insert_with(|| Progress::new(next));
        }
    }
}

/// The members that the writer has to propose. R35: after an accepted loss, it proposes the present
/// ones, by which E becomes the usual one again.
fn requested(record: &ShardRecord) -> Option<Membership> {
    let is_raised = record.is_election_quorum_raised();
    let after_loss = || (is_raised && record.loss_epoch != Epoch(0)).then(|| record.membership());
    record.requested.clone().or_else(after_loss)
}

/// The next record on the way to the requested members. A writer that is to leave stays a voter
/// until another one has its role: `None` if it has to step down now.
fn next_record(record: &ShardRecord, writer: NodeId) -> Option<ShardRecord> {
    let requested = requested(record)?;
    let is_leaving = !requested.voters.contains(&writer);
    let mut voters = requested.voters.clone();
    voters.insert(writer);
    let write_quorum = requested.write_quorum;
    if is_leaving && (&voters, write_quorum) == (&record.voters, record.write_quorum) {
        return None;
    }
    let election_quorum = election_quorum(voters.len(), write_quorum, None).ok()?;
    Some(ShardRecord {
        epoch: record.epoch.next(),
        voters,
        write_quorum,
        election_quorum,
        requested: record.requested.clone().filter(|_| is_leaving),
        ..record.clone()
    })
}

impl Member {
    /// The configurations by which votes count: that of the newest record, and one that was
    /// proposed and may have taken effect.
    pub(super) fn configurations(&self) -> impl Iterator<Item = &ShardRecord> {
        let observed = self.observed.iter().map(|seen| &seen.record);
        observed.chain(self.unresolved.iter().map(|unresolved| &unresolved.record))
    }

    /// Whether the writer and these followers are Q voters.
    pub(super) fn is_write_quorum(&self, followers: &BTreeSet<NodeId>) -> bool {
        let is_quorum = |record: &ShardRecord| {
            let voters = followers.intersection(&record.voters);
            voters.count() + 1 >= record.write_quorum
        };
        self.observed.is_some() && self.configurations().all(is_quorum)
    }
}
