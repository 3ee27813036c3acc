//! Lets a shard continue without data that is permanently lost.
//!
//! An election needs E members whose disks hold all that they had synced (R13, R18). With fewer, a
//! shard waits for the others: they may have writes that were acknowledged. Only an operator can
//! know that their disks will never return.
//!
//! An accepted loss is an element of the list `losses/<shard>`. The same transaction writes the new
//! number of losses to the disk records of all running members. They see it with their next lease
//! write, and count as intact again, whatever entries they lack. A disk that returns later may hold
//! writes that the shard has given up. Its node finds a lower number of losses on it, moves the
//! data aside, and is repaired from nothing (`agent/disk.rs`).

use std::collections::BTreeSet;

use kv::coordination::registry::{self, DiskRecord, LossRecord};
use kv::coordination::{CoordinationError, Session};
use kv::operator::names;
use kv_core::{NodeId, ShardId, ShardRecord};

/// Reason that a loss was not accepted. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum AcceptLossError {
    #[error("there is no shard {0}")]
    NoShard(ShardId),
    #[error("shard {shard} has a writer ({writer}), so no data has to be given up")]
    HasWriter { shard: ShardId, writer: NodeId },
    #[error(
        "shard {shard} can elect a writer without a loss: {needed} members with intact disks are enough, and it has {}; wait for the election",
        names(intact)
    )]
    CanElect { shard: ShardId, intact: BTreeSet<NodeId>, needed: usize },
    /// The operator named other nodes than those whose data would be given up.
    #[error(
        "this would give up the data of {}, but --lost names {}; name exactly the nodes whose data is permanently lost",
        names(lost),
        names(named)
    )]
    OtherNodes { lost: BTreeSet<NodeId>, named: BTreeSet<NodeId> },
    #[error(
        "an election in shard {shard} needs {needed} running members, and it has {}; start another one first, with an empty directory if its data is lost",
        names(running)
    )]
    TooFew { shard: ShardId, running: BTreeSet<NodeId>, needed: usize },
    #[error(transparent)]
    Coordination(#[from] CoordinationError),
}

/// A loss that was accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedLoss {
    /// The nodes whose data was given up.
    pub lost: BTreeSet<NodeId>,
    /// The nodes whose disks count as intact from now on.
    pub kept: BTreeSet<NodeId>,
}

/// A voter as the coordination service knows it.
struct Voter {
    node: NodeId,
    is_running: bool,
    disk: Option<(u64, DiskRecord)>,
}

impl Voter {
    fn is_intact(&self) -> bool {
        self.is_running && self.disk.is_some_and(|(_, disk)| !disk.is_repairing)
    }
}

/// Gives up the data of `lost`, the members that do not run or whose disks were replaced, so that
/// the running ones can elect a writer. With `is_dry_run`, only finds out whether that is possible.
/// `at` is the present time in seconds since 1970.
///
/// # Errors
/// If the loss cannot be accepted. Nothing has changed then, unless the service did not answer.
pub async fn accept_loss(
    session: &dyn Session,
    shard: ShardId,
    lost: &BTreeSet<NodeId>,
    at: u64,
    is_dry_run: bool,
) -> Result<AcceptedLoss, AcceptLossError> {
    let record = registry::record(session, shard).await?;
    let (revision, record) = record.ok_or(AcceptLossError::NoShard(shard))?;
    let observed = registry::observe(session, revision, record.clone()).await?;
    if let Some(writer) = record.writer
        && observed.writer_session == Some(writer.session)
    {
        let writer = writer.node;
        return Err(AcceptLossError::HasWriter { shard, writer });
    }
    let voters = voters(session, &record).await?;
    let those = |is: &dyn Fn(&Voter) -> bool| -> BTreeSet<NodeId> {
        let those = voters.iter().filter(|voter| is(voter));
        those.map(|voter| voter.node).collect()
    };
    let (intact, running) = (those(&Voter::is_intact), those(&|voter| voter.is_running));
    let needed = record.election_quorum;
    if intact.len() >= needed {
        return Err(AcceptLossError::CanElect { shard, intact, needed });
    }
    if running.len() < needed {
        return Err(AcceptLossError::TooFew { shard, running, needed });
    }
    let given_up = those(&|voter| !voter.is_intact());
    if given_up != *lost {
        let (lost, named) = (given_up, lost.clone());
        return Err(AcceptLossError::OtherNodes { lost, named });
    }
    let accepted = AcceptedLoss { lost: given_up, kept: running };
    if !is_dry_run {
        write(session, revision, &record, &voters, &accepted, at).await?;
    }
    Ok(accepted)
}

async fn voters(
    session: &dyn Session,
    record: &ShardRecord,
) -> Result<Vec<Voter>, CoordinationError> {
    let mut voters = Vec::new();
    for &node in &record.voters {
        voters.push(Voter {
            node,
            is_running: registry::registration(session, node).await?.is_some(),
            disk: registry::disk(session, node).await?,
        });
    }
    Ok(voters)
}

/// Adds the loss to the list, and writes the new number of losses to the records of the kept disks.
/// Changes nothing if the shard record or a disk record has changed meanwhile.
async fn write(
    session: &dyn Session,
    revision: u64,
    record: &ShardRecord,
    voters: &[Voter],
    accepted: &AcceptedLoss,
    at: u64,
) -> Result<(), CoordinationError> {
    let (version, mut losses) = registry::losses(session, record.shard).await?;
    let ids = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect();
    losses.push(LossRecord { at, lost: ids(&accepted.lost), kept: ids(&accepted.kept) });
    let list = registry::set_losses(record.shard, version, &losses);
    // Cleared, so that R18 does not choose the last writer: its disk may have been replaced, and
    // still counts as intact from now on.
    let record = ShardRecord { last_writer: None, ..record.clone() };
    let mut changes = vec![list, registry::change_shard(revision, &record)];
    for voter in voters.iter().filter(|voter| voter.is_running) {
        if let Some((version, disk)) = voter.disk {
            let disk = DiskRecord { losses: losses.len() as u64, is_repairing: false, ..disk };
            changes.push(registry::set_disk(voter.node, Some(version), &disk));
        }
    }
    session.multi(changes).await.map(drop)
}
