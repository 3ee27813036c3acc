//! Placement of nodes and slots while the cluster serves.
//!
//! ```text
//! operator ── Request ──▶ `placement` in the coordination service ──▶ a node: `advance` ──▶ records of the shards ──▶ writers
//! ```
//!
//! The plan (`kv_core::placement`) is computed again before each change. So it does not matter
//! which node makes the next change, or whether two nodes try: every change is conditional on the
//! data from which it was computed.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::migration::{EndedMigration, Migration, MigrationId};
use kv_core::placement::{Change as Planned, Cluster, Shard, plan};
use kv_core::{
    Epoch, Fencing, NodeId, OwnedSlots, ShardId, ShardRecord, SlotRange, WriterRecord, placement,
};

use super::members::{MemberChange, change_members};
use crate::coordination::records::Requests;
use crate::coordination::registry::{self, change_shard, create_shard, remove_shard};
use crate::coordination::{CoordinationError, Session};

/// Maximum number of migrations at a time.
const MIGRATIONS_MAX: usize = 2;
/// Attempts to change data that others change, too.
const ATTEMPTS_MAX: u32 = 20;

/// Request of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Gives roles to idle nodes, and spreads the slots evenly.
    Rebalance,
    /// Moves slots to a shard, and pauses all changes without a request.
    Move { slots: Vec<SlotRange>, to: ShardId },
    /// Moves all slots of a shard to others, and ends the shard.
    RemoveShard(ShardId),
    /// Replaces a node wherever it is a member.
    Drain(NodeId),
    /// Lets a drained node have roles again.
    Undrain(NodeId),
    /// Aborts a migration, and pauses all changes without a request.
    Abort(MigrationId),
}

/// Reason that a request is not possible. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("there is no shard {0}")]
    NoShard(ShardId),
    #[error("shard {0} owns these slots already")]
    SameShard(ShardId),
    #[error("shard {0} is the only one; its slots have no other place")]
    LastShard(ShardId),
    #[error("{0} is a replica of no shard")]
    NotMember(NodeId),
    #[error("{0} is not drained")]
    NotDrained(NodeId),
    #[error("no node is idle that could replace {0}; start one first")]
    NoIdleNode(NodeId),
    #[error("there is no migration {0}; it may have finished")]
    NoMigration(MigrationId),
    #[error("shard {0} has fencing = none, under which slots cannot move")]
    Unfenced(ShardId),
    #[error(transparent)]
    Coordination(#[from] CoordinationError),
}

/// The cluster as the coordination service has it.
#[derive(Clone, Debug)]
pub struct Placement {
    version: Option<u64>,
    /// The requests.
    pub requests: Requests,
    /// The shards, with the revisions of their records.
    pub shards: BTreeMap<ShardId, (u64, ShardRecord)>,
    /// Running nodes that have neither a role nor the data of a shard.
    pub idle: BTreeSet<NodeId>,
    /// Running nodes that have the data of a shard, and no longer a role in it.
    pub retired: BTreeSet<NodeId>,
}

impl Placement {
    /// Reads everything that the plan depends on.
    pub async fn read(session: &dyn Session) -> Result<Self, CoordinationError> {
        let (version, requests) = registry::placement(session).await?;
        let mut shards = BTreeMap::new();
        for shard in registry::shards(session).await? {
            shards.extend(registry::record(session, shard).await?.map(|it| (shard, it)));
        }
        let mut idle = registry::nodes(session).await?;
        idle.retain(|node| !shards.values().any(|(_, record)| record.has_member(*node)));
        let mut retired = BTreeSet::new();
        for node in idle.clone() {
            let disk = registry::disk(session, node).await?;
            let Some((_, disk)) = disk else {
                idle.remove(&node); // It is still registering.
                continue;
            };
            if disk.shard.is_some() {
                idle.remove(&node);
                retired.insert(node);
            }
        }
        Ok(Self { version, requests, shards, idle, retired })
    }

    /// The records of all shards.
    pub fn records(&self) -> impl Iterator<Item = &ShardRecord> {
        self.shards.values().map(|(_, record)| record)
    }

    /// The running migrations.
    #[must_use]
    pub fn migrations(&self) -> BTreeMap<MigrationId, &Migration> {
        let migrations = self.records().flat_map(|record| &record.migrations);
        migrations.map(|migration| (migration.id, migration)).collect()
    }

    /// Whether a change of members or slots is not in effect yet.
    #[must_use]
    pub fn is_changing(&self) -> bool {
        self.records().any(|record| record.requested.is_some() || !record.migrations.is_empty())
    }

    /// Whether all requests are carried out. Drained nodes stay excluded afterwards.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let requests = &self.requests;
        let is_requested =
            requests.is_balancing || !requests.moves.is_empty() || !requests.removed.is_empty();
        let members = self.records().flat_map(|record| &record.voters);
        let is_draining = members.filter(|node| requests.drained.contains(node)).count() > 0;
        !is_requested && !is_draining && !self.is_changing()
    }

    /// The changes that follow from the requests. `lost` are members that have been missing for too
    /// long. With `is_automatic`, idle nodes get roles without a request.
    #[must_use]
    pub fn plan(&self, lost: &BTreeSet<NodeId>, is_automatic: bool) -> Vec<Planned> {
        if self.records().any(|record| record.fencing != Fencing::Epoch) {
            return Vec::new();
        }
        let requests = &self.requests;
        let moves: Vec<Planned> =
            requests.moves.iter().flat_map(|(slots, to)| self.moves(slots, *to)).collect();
        if !moves.is_empty() {
            return moves;
        }
        let excluded: BTreeSet<NodeId> = requests.drained.union(lost).copied().collect();
        let mut cluster = Cluster {
            replication_factor: self.records().map(|it| it.voters.len()).max().unwrap_or(1),
            shards: BTreeMap::new(),
            idle: self.idle.clone(),
            removed: requests.removed.clone(),
            excluded,
        };
        for (shard, (_, record)) in &self.shards {
            let members = record.requested.as_ref().map(|it| &it.voters);
            let content = Shard {
                voters: members.unwrap_or(&record.voters).clone(),
                slots: planned_slots(record),
            };
            cluster.shards.insert(*shard, content);
        }
        let spreads = requests.is_balancing || (is_automatic && !requests.is_paused);
        if !spreads {
            let members = cluster.shards.values().flat_map(|shard| &shard.voters);
            let leaving = members.filter(|node| cluster.excluded.contains(node)).count();
            cluster.idle = cluster.idle.into_iter().take(leaving).collect();
        }
        let mut changes = plan(&cluster);
        if !spreads && cluster.removed.is_empty() {
            changes.retain(|change| matches!(change, Planned::ReplaceMember { .. }));
        }
        changes
    }

    /// Whether a shard owns all of these slots, or no longer exists.
    fn owns(&self, shard: ShardId, slots: &[SlotRange]) -> bool {
        self.shards.get(&shard).is_none_or(|(_, record)| {
            SlotRange::without(slots, &OwnedSlots::ranges(&record.slots)).is_empty()
        })
    }

    /// The moves that bring all of these slots to one shard.
    fn moves(&self, slots: &[SlotRange], to: ShardId) -> Vec<Planned> {
        let others = self.shards.iter().filter(|(shard, _)| **shard != to);
        let moves = others.filter_map(|(from, (_, record))| {
            let slots = common(&planned_slots(record), slots);
            let from = *from;
            (!slots.is_empty()).then_some(Planned::MoveSlots { from, to, slots })
        });
        moves.collect()
    }

    fn set_requests(&self, requests: &Requests) -> crate::coordination::Change {
        registry::set_placement(self.version, requests)
    }

    /// Begins a migration of those of the slots that the source has owned since one epoch (R24).
    async fn begin(
        &self,
        session: &dyn Session,
        (from, to): (ShardId, ShardId),
        slots: &[SlotRange],
    ) -> Result<(), CoordinationError> {
        let missing = CoordinationError::Conflict;
        let (source_revision, source) = self.shards.get(&from).ok_or(missing)?;
        let (target_revision, target) = self.shards.get(&to).ok_or(missing)?;
        let first = slots.first().ok_or(missing)?.first();
        let since = source.since(first).ok_or(missing)?;
        let owned = source.slots.iter().filter(|owned| owned.since == since);
        let owned: Vec<SlotRange> = owned.map(|owned| owned.range).collect();
        let mut requests = self.requests.clone();
        requests.last_migration.0 += 1;
        let migration = Migration {
            id: requests.last_migration,
            source: from,
            target: to,
            slots: common(&owned, slots),
            since,
        };
        let with = |record: &ShardRecord| {
            let mut record = record.clone();
            record.migrations.push(migration.clone());
            record
        };
        let changes = vec![
            self.set_requests(&requests),
            change_shard(*source_revision, &with(source)),
            change_shard(*target_revision, &with(target)),
        ];
        session.multi(changes).await.map(drop)
    }

    /// Creates a shard without slots. It has the quorums of an existing one.
    async fn add_shard(
        &self,
        session: &dyn Session,
        shard: ShardId,
        voters: &BTreeSet<NodeId>,
    ) -> Result<(), CoordinationError> {
        let like = self.records().next().ok_or(CoordinationError::Conflict)?;
        let node = *voters.first().ok_or(CoordinationError::Conflict)?;
        let registration = registry::registration(session, node).await?;
        let registration = registration.ok_or(CoordinationError::Conflict)?;
        let session_id = registration.session;
        let record = ShardRecord {
            shard,
            epoch: Epoch(1),
            writer: Some(WriterRecord { node, session: session_id }),
            released_by: None,
            last_writer: Some(node),
            voters: voters.clone(),
            write_quorum: like.write_quorum.min(voters.len()),
            election_quorum: voters.len() + 1 - like.write_quorum.min(voters.len()),
            slots: Vec::new(),
            fencing: like.fencing,
            requested: None,
            migrations: Vec::new(),
            replaced_disks: [].into(),
        };
        session.multi(vec![create_shard(&record)]).await.map(drop)
    }

    /// Makes one change. Returns whether it was possible now.
    async fn change(
        &self,
        session: &dyn Session,
        change: &Planned,
    ) -> Result<bool, CoordinationError> {
        let members = |shard: ShardId, change| async move {
            let is_free = self.shards.get(&shard).is_some_and(|(_, it)| it.requested.is_none());
            is_free && change_members(session, shard, change, false).await.is_ok()
        };
        match change {
            Planned::AddMember { shard, node } => {
                Ok(members(*shard, MemberChange::Add(*node)).await)
            }
            Planned::ReplaceMember { shard, node, with } => {
                let (node, with) = (*node, *with);
                Ok(members(*shard, MemberChange::Replace { node, with }).await)
            }
            Planned::AddShard { shard, voters } => {
                self.add_shard(session, *shard, voters).await?;
                Ok(true)
            }
            Planned::MoveSlots { from, to, slots } => {
                let can_begin = self.migrations().len() < MIGRATIONS_MAX
                    && self.shards.get(to).is_some_and(|(_, it)| it.writer.is_some());
                if can_begin {
                    self.begin(session, (*from, *to), slots).await?;
                }
                Ok(can_begin)
            }
            Planned::RemoveShard(shard) => {
                let Some((revision, record)) = self.shards.get(shard) else {
                    return Ok(false);
                };
                if !record.slots.is_empty() || !record.migrations.is_empty() {
                    return Ok(false);
                }
                let mut requests = self.requests.clone();
                requests.removed.remove(shard);
                let changes = vec![self.set_requests(&requests), remove_shard(*shard, *revision)];
                session.multi(changes).await?;
                Ok(true)
            }
        }
    }
}

/// The slots that a shard will own once all migrations are over.
fn planned_slots(record: &ShardRecord) -> Vec<SlotRange> {
    let mut slots = OwnedSlots::ranges(&record.slots);
    for migration in &record.migrations {
        if migration.target == record.shard {
            slots.extend(&migration.slots)
        } else {
            slots = SlotRange::without(&slots, &migration.slots)
        }
    }
    SlotRange::joined(slots)
}

/// The slots that are in both.
fn common(one: &[SlotRange], other: &[SlotRange]) -> Vec<SlotRange> {
    SlotRange::without(one, &SlotRange::without(one, other))
}

/// Makes the next change that follows from the requests. Returns whether there was one.
///
/// # Errors
/// `Conflict`, if the cluster has changed meanwhile: the next call sees it.
pub async fn advance(
    session: &dyn Session,
    lost: &BTreeSet<NodeId>,
    is_automatic: bool,
) -> Result<bool, CoordinationError> {
    let placement = Placement::read(session).await?;
    let plan = placement.plan(lost, is_automatic);
    for change in &plan {
        if placement.change(session, change).await? {
            return Ok(true);
        }
    }
    let mut requests = placement.requests.clone();
    requests.moves.retain(|(slots, to)| !placement.owns(*to, slots));
    requests.is_balancing &= !plan.is_empty() || placement.is_changing();
    if requests != placement.requests {
        session.multi(vec![placement.set_requests(&requests)]).await?;
    }
    Ok(false)
}

/// Records a request, and returns the plan that follows from it. With `is_dry_run`, nothing
/// changes.
///
/// # Errors
/// If the request is not possible. Nothing has changed then, unless the service did not answer.
pub async fn request(
    session: &dyn Session,
    request: &Request,
    is_dry_run: bool,
) -> Result<Vec<placement::Change>, RequestError> {
    let mut attempts = 1;
    loop {
        match try_to_request(session, request, is_dry_run).await {
            Err(RequestError::Coordination(CoordinationError::Conflict))
                if attempts < ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            result => return result,
        }
    }
}

async fn try_to_request(
    session: &dyn Session,
    request: &Request,
    is_dry_run: bool,
) -> Result<Vec<placement::Change>, RequestError> {
    let mut placement = Placement::read(session).await?;
    if let Some(record) = placement.records().find(|it| it.fencing != Fencing::Epoch) {
        return Err(RequestError::Unfenced(record.shard));
    }
    let exists = |shard: &ShardId| {
        if placement.shards.contains_key(shard) {
            Ok(())
        } else {
            Err(RequestError::NoShard(*shard))
        }
    };
    let mut requests = placement.requests.clone();
    let mut changes = Vec::new();
    match request {
        Request::Rebalance => {
            requests.is_balancing = true;
            requests.is_paused = false;
        }
        Request::Move { slots, to } => {
            exists(to)?;
            // Only the latest request for a slot counts. With two, the slot would move back and
            // forth without end.
            let earlier = requests.moves.clone();
            for (moved, _) in &mut requests.moves {
                *moved = SlotRange::without(moved, slots);
            }
            requests.moves.retain(|(moved, _)| !moved.is_empty());
            if requests.moves == earlier && placement.moves(slots, *to).is_empty() {
                return Err(RequestError::SameShard(*to));
            }
            requests.moves.push((slots.clone(), *to));
            requests.is_balancing = false;
            requests.is_paused = true; // Otherwise the slots would be spread evenly again.
        }
        Request::RemoveShard(shard) => {
            exists(shard)?;
            requests.removed.insert(*shard);
            if placement.shards.keys().all(|it| requests.removed.contains(it)) {
                return Err(RequestError::LastShard(*shard));
            }
        }
        Request::Drain(node) => {
            if !placement.records().any(|record| record.has_member(*node)) {
                return Err(RequestError::NotMember(*node));
            }
            if placement.idle.iter().all(|idle| requests.drained.contains(idle)) {
                return Err(RequestError::NoIdleNode(*node));
            }
            requests.drained.insert(*node);
        }
        Request::Undrain(node) => {
            if !requests.drained.remove(node) {
                return Err(RequestError::NotDrained(*node));
            }
        }
        Request::Abort(id) => {
            let migration = placement.migrations().get(id).copied().cloned();
            let end = EndedMigration {
                migration: migration.ok_or(RequestError::NoMigration(*id))?,
                since: None,
            };
            for (revision, record) in placement.shards.values() {
                let after = record.after_end(&end);
                changes.extend(after.map(|record| change_shard(*revision, &record)));
            }
            requests.moves.clear();
            requests.is_balancing = false;
            requests.is_paused = true;
        }
    }
    changes.push(placement.set_requests(&requests));
    if !is_dry_run {
        session.multi(changes).await?;
    }
    placement.requests = requests;
    Ok(placement.plan(&BTreeSet::new(), false))
}
