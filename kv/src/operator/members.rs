//! Changes the voters of a shard, or its write quorum, while the shard serves (R18).
//!
//! The operator's request is a part of the shard record. The writer brings it into effect: it sends
//! its log to the joining nodes, and publishes the new voters once they have caught up. So a
//! request survives the operator's command, the writer and the coordination service.

use std::collections::BTreeSet;

use kv_core::limits::REPLICATION_FACTOR_MAX;
use kv_core::{Fencing, Membership, NodeId, ShardId, ShardRecord};

use super::names;
use crate::coordination::registry::{self, DiskRecord};
use crate::coordination::{CoordinationError, Session};

/// Attempts to change a record that others change, too.
const ATTEMPTS_MAX: u32 = 20;

/// Change of a shard's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    Add(NodeId),
    Remove(NodeId),
    Replace { node: NodeId, with: NodeId },
    SetQuorum(usize),
}

/// Reason that members cannot be changed. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum MembersError {
    #[error("there is no shard {0}")]
    NoShard(ShardId),
    #[error("{0} is a replica of no shard")]
    NoMember(NodeId),
    #[error("no node is idle; start one first")]
    NoIdleNode,
    #[error("shard {0} has fencing = none, under which members cannot change")]
    Unfenced(ShardId),
    #[error("{node} is already a replica of shard {shard}")]
    AlreadyMember { node: NodeId, shard: ShardId },
    #[error("{node} is not a replica of shard {shard}, which has {}", names(members))]
    NotMember { node: NodeId, shard: ShardId, members: BTreeSet<NodeId> },
    #[error("{node} is a replica of shard {shard}; remove it there first")]
    InUse { node: NodeId, shard: ShardId },
    #[error("{0} is not running; start it first")]
    NotRunning(NodeId),
    #[error("{node} has the data of shard {shard}; start it with an empty directory first")]
    HasData { node: NodeId, shard: u64 },
    #[error("{node} is the only replica of shard {shard}; add another one first")]
    LastMember { node: NodeId, shard: ShardId },
    #[error("a shard has at most {REPLICATION_FACTOR_MAX} replicas")]
    TooMany,
    #[error(
        "a write quorum of {write_quorum} is not possible with {count} replicas; allowed: 1 to {count}{}",
        if *is_removal { "; change it first with `kv admin set-quorum`" } else { "" }
    )]
    Quorum { write_quorum: usize, count: usize, is_removal: bool },
    #[error("the shard has had this write quorum already: {0}")]
    SameQuorum(usize),
    #[error(transparent)]
    Coordination(#[from] CoordinationError),
}

/// A change that was requested, or would be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMembers {
    pub shard: ShardId,
    pub before: Membership,
    pub after: Membership,
}

/// Requests a change of a shard's members. With `is_dry_run`, only finds out whether that is
/// possible.
///
/// A change that was requested before and is not in effect yet is not an error: the command may
/// have been interrupted.
///
/// # Errors
/// If the change is not possible. Nothing has changed then, unless the service did not answer.
pub async fn change_members(
    session: &dyn Session,
    shard: ShardId,
    change: MemberChange,
    is_dry_run: bool,
) -> Result<PlannedMembers, MembersError> {
    let mut attempts = 1;
    loop {
        match try_to_change(session, shard, change, is_dry_run).await {
            Err(MembersError::Coordination(CoordinationError::Conflict))
                if attempts < ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            result => return result,
        }
    }
}

/// Requests that an idle node replaces a member of a shard.
///
/// # Errors
/// If the node is no member, or no node is idle. Nothing has changed then, unless the service did
/// not answer.
pub async fn replace_by_idle(session: &dyn Session, node: NodeId) -> Result<(), MembersError> {
    let shard = registry::shard_with(session, node).await?;
    let shard = shard.ok_or(MembersError::NoMember(node))?;
    for with in registry::nodes(session).await? {
        if registry::shard_with(session, with).await?.is_none() {
            let change = MemberChange::Replace { node, with };
            return change_members(session, shard, change, false).await.map(drop);
        }
    }
    Err(MembersError::NoIdleNode)
}

async fn try_to_change(
    session: &dyn Session,
    shard: ShardId,
    change: MemberChange,
    is_dry_run: bool,
) -> Result<PlannedMembers, MembersError> {
    let record = registry::record(session, shard).await?;
    let (revision, record) = record.ok_or(MembersError::NoShard(shard))?;
    if record.fencing != Fencing::Epoch {
        return Err(MembersError::Unfenced(shard));
    }
    let before = Membership { voters: record.voters.clone(), write_quorum: record.write_quorum };
    let requested = record.requested.as_ref();
    let is_repeated =
        requested.is_some() && apply(&before, shard, change).ok().as_ref() == requested;
    let after = match requested {
        Some(requested) if is_repeated => requested.clone(),
        Some(requested) => apply(requested, shard, change)?,
        None => apply(&before, shard, change)?,
    };
    let planned = PlannedMembers { shard, before, after };
    if is_repeated {
        return Ok(planned);
    }
    let mut changes = Vec::new();
    let (_, losses) = registry::losses(session, shard).await?;
    for &node in planned.after.voters.difference(&record.members()) {
        let (version, disk) = idle_disk(session, shard, node).await?;
        if disk.losses != losses.len() as u64 {
            // The node has no data that the shard has given up.
            let losses = losses.len() as u64;
            let disk = DiskRecord { losses, ..disk };
            changes.push(registry::set_disk(node, Some(version), &disk));
        }
    }
    let is_current = planned.after == planned.before;
    let record = ShardRecord { requested: (!is_current).then(|| planned.after.clone()), ..record };
    changes.push(registry::change_shard(revision, &record));
    if !is_dry_run {
        session.multi(changes).await?;
    }
    Ok(planned)
}

/// The members after a change.
fn apply(
    members: &Membership,
    shard: ShardId,
    change: MemberChange,
) -> Result<Membership, MembersError> {
    let Membership { mut voters, mut write_quorum } = members.clone();
    let (removed, added) = match change {
        MemberChange::Add(node) => (None, Some(node)),
        MemberChange::Remove(node) => (Some(node), None),
        MemberChange::Replace { node, with } => (Some(node), Some(with)),
        MemberChange::SetQuorum(quorum) if quorum == write_quorum => {
            return Err(MembersError::SameQuorum(quorum));
        }
        MemberChange::SetQuorum(quorum) => {
            write_quorum = quorum;
            (None, None)
        }
    };
    if let Some(node) = removed.filter(|node| !voters.contains(node)) {
        let members = voters;
        return Err(MembersError::NotMember { node, shard, members });
    }
    if let Some(node) = added.filter(|node| voters.contains(node)) {
        return Err(MembersError::AlreadyMember { node, shard });
    }
    voters.retain(|node| Some(*node) != removed);
    voters.extend(added);
    let count = voters.len();
    match removed {
        Some(node) if count == 0 => Err(MembersError::LastMember { node, shard }),
        _ if count > REPLICATION_FACTOR_MAX => Err(MembersError::TooMany),
        _ if !(1..=count).contains(&write_quorum) => {
            Err(MembersError::Quorum { write_quorum, count, is_removal: removed.is_some() })
        }
        _ => Ok(Membership { voters, write_quorum }),
    }
}

/// The disk of a node that can join the shard, and the version of its record.
async fn idle_disk(
    session: &dyn Session,
    shard: ShardId,
    node: NodeId,
) -> Result<(u64, DiskRecord), MembersError> {
    if let Some(other) = registry::shard_with(session, node).await? {
        return Err(MembersError::InUse { node, shard: other });
    }
    let is_running = registry::registration(session, node).await?.is_some();
    let disk = registry::disk(session, node).await?;
    let (version, disk) = disk.filter(|_| is_running).ok_or(MembersError::NotRunning(node))?;
    match disk.shard {
        Some(other) if other != shard.0 => Err(MembersError::HasData { node, shard: other }),
        _ => Ok((version, disk)),
    }
}

/// Whether the last requested change is in effect. Sets a watch.
///
/// # Errors
/// If the service does not answer, or the shard no longer exists.
pub async fn has_taken_effect(
    session: &dyn Session,
    shard: ShardId,
) -> Result<Option<ShardRecord>, MembersError> {
    let record = registry::record(session, shard).await?;
    let (_, record) = record.ok_or(MembersError::NoShard(shard))?;
    Ok(Some(record).filter(|record| record.requested.is_none()))
}
