//! The store's data in the coordination service, and the operations on it.
//!
//! ```text
//! format            persistent   the version of all these records
//! cluster           persistent   the cluster's id: a random number that the first node writes
//! nodes/<id>        ephemeral    the node's RPC address; owned by the session under which the node is registered
//! leases/<id>       ephemeral    the node's report; written with the lease
//! renewals/<id>     persistent   written periodically by the node; its lease rests on this (`lease.rs`)
//! disks/<id>        persistent   the disk that the node used last, and the synced end of its log (R40); written with the lease
//! domains/<id>      persistent   the failure domain in which the node ran last
//! losses/<shard>    persistent   the data losses that operators have accepted
//! placement         persistent   the desired state (`kv_core::placement`)
//! outdated          persistent   exists once a node has found that the records went back in time (R34)
//! shards/<id>       persistent   the shard record; its revision is the znode's version, on which every change is conditional
//! locks/<name>/…    ephemeral    the queue of a lock: `shard-<id>` for elections, `coordinator` for placement
//! ```
//!
//! The report has a znode of its own because every node watches `nodes/<id>`: a write there would
//! notify the whole cluster.
//!
//! # Errors
//!
//! The functions that take a session return any of its errors, and `Unreadable` if a znode is not
//! in the format of this version.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use kv_core::migration::EndedMigration;
use kv_core::placement::{Assignment, Desired, Domains, LossRecord, Setting};
use kv_core::{
    Epoch, Fencing, Membership, NodeId, ObservedRecord, OwnedSlots, SessionId, SetResult, ShardId,
    ShardRecord, WriterRecord,
};
use serde::de::DeserializeOwned;

use crate::config::{ClusterConfig, default_domain};
pub use crate::coordination::records::DiskRecord;
use crate::coordination::records::{
    NodeJson, decode, decode_desired, decode_shard, encode, encode_shard,
};
use crate::coordination::{Change, CoordinationError, CreateMode, Session, Znode, lock};
use crate::credentials::cluster_name;
use crate::status::Report;

/// Version of the records that this program reads and writes. Records without one have version 1.
pub const FORMAT: u32 = 1;

pub const FORMAT_PATH: &str = "format";
pub const CLUSTER: &str = "cluster";
pub const NODES: &str = "nodes";
pub const SHARDS: &str = "shards";
pub const PLACEMENT: &str = "placement";
pub const OUTDATED: &str = "outdated";
pub const DISKS: &str = "disks";
pub const LOSSES: &str = "losses";
const LOCKS: &str = "locks";
/// Lock that a node holds while it assigns shards.
pub const COORDINATOR_LOCK: &str = "locks/coordinator";

#[must_use]
pub fn node_path(node: NodeId) -> String {
    format!("{NODES}/{}", node.0)
}

#[must_use]
pub fn shard_path(shard: ShardId) -> String {
    format!("{SHARDS}/{}", shard.0)
}

#[must_use]
pub fn shard_lock(shard: ShardId) -> String {
    format!("{LOCKS}/shard-{}", shard.0)
}

#[must_use]
pub fn domain_path(node: NodeId) -> String {
    format!("domains/{}", node.0)
}

#[must_use]
pub fn lease_path(node: NodeId) -> String {
    format!("leases/{}", node.0)
}

#[must_use]
pub fn disk_path(node: NodeId) -> String {
    format!("{DISKS}/{}", node.0)
}

#[must_use]
pub fn losses_path(shard: ShardId) -> String {
    format!("{LOSSES}/{}", shard.0)
}

/// The node that a path under `nodes` names.
#[must_use]
pub fn node_of(path: &str) -> Option<NodeId> {
    id_in(path, NODES).map(NodeId)
}

/// The shard that a path under `shards` names.
#[must_use]
pub fn shard_of(path: &str) -> Option<ShardId> {
    id_in(path, SHARDS).map(ShardId)
}

fn id_in(path: &str, parent: &str) -> Option<u64> {
    path.strip_prefix(parent)?.strip_prefix('/')?.parse().ok()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The session that owns it.
    pub session: SessionId,
    pub address: String,
}

/// Result of an attempt to register a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Registered {
    Yes,
    /// Another session is registered. It belongs to an earlier incarnation of the node and will
    /// end, or to another process with the same id.
    TakenBy(SessionId),
}

/// A record that its owner writes again if it is missing or unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found<T> {
    /// `None` if there is no znode.
    pub version: Option<u64>,
    /// `None` if there is no znode, or it is unreadable.
    pub value: Option<T>,
}

/// Reads a record that may be unreadable. Sets a watch.
pub async fn find<T: DeserializeOwned>(
    session: &dyn Session,
    path: &str,
) -> Result<Found<T>, CoordinationError> {
    let znode = session.read(path).await?;
    let version = znode.as_ref().map(|znode| znode.version);
    Ok(Found { version, value: znode.and_then(|znode| decode(&znode.data).ok()) })
}

/// Whether the records state their version. `Newer`, if this program cannot read that version. Sets
/// a watch.
pub async fn has_format(session: &dyn Session) -> Result<bool, CoordinationError> {
    match read(session, FORMAT_PATH).await? {
        Some((_, format)) if format > FORMAT => Err(CoordinationError::Newer(format)),
        found => Ok(found.is_some()),
    }
}

/// Checks the version of the records, and states it if they have none.
pub async fn check_format(session: &dyn Session) -> Result<(), CoordinationError> {
    while !has_format(session).await? {
        match session.multi(vec![write(FORMAT_PATH.to_owned(), None, encode(&FORMAT))]).await {
            Err(CoordinationError::Conflict) => {} // Another node was first.
            created => return created.map(drop),
        }
    }
    Ok(())
}

/// The cluster's id. Sets a watch.
pub async fn cluster(session: &dyn Session) -> Result<Found<u64>, CoordinationError> {
    let znode = session.read(CLUSTER).await?;
    let version = znode.as_ref().map(|znode| znode.version);
    Ok(Found { version, value: znode.and_then(|znode| decode_cluster(&znode.data).ok()) })
}

/// The change that writes the cluster's id, under the same condition as [`set_disk`].
#[must_use]
pub fn set_cluster(version: Option<u64>, cluster: u64) -> Change {
    write(CLUSTER.to_owned(), version, encode_cluster(cluster))
}

#[must_use]
pub fn encode_cluster(cluster: u64) -> Vec<u8> {
    cluster_name(cluster).into_bytes()
}

/// Decodes a cluster's id from text. `Unreadable`, if it is not a hexadecimal number.
pub fn decode_cluster(data: &[u8]) -> Result<u64, CoordinationError> {
    std::str::from_utf8(data)
        .ok()
        .and_then(|text| u64::from_str_radix(text, 16).ok())
        .ok_or(CoordinationError::Unreadable)
}

/// Registers the session as the node, in one step with other changes. If the id is taken, it sets a
/// watch on `nodes/<id>`. `ended` are earlier sessions of the node whose processes have ended; they
/// are replaced immediately.
///
/// After `Unknown` it may be registered; the next call finds out. After `Conflict` the caller can
/// retry: the id was taken and became free meanwhile, or another change was refused.
pub async fn register(
    session: &dyn Session,
    node: NodeId,
    address: &str,
    ended: &[SessionId],
    with: impl IntoIterator<Item = Change>,
) -> Result<Registered, CoordinationError> {
    let path = node_path(node);
    let address = address.to_owned();
    let data = encode(&NodeJson { address });
    let ephemeral =
        |path: String, data: Vec<u8>| Change::Create { path, data, mode: CreateMode::Ephemeral };
    let mut changes = vec![ephemeral(path.clone(), data), ephemeral(lease_path(node), Vec::new())];
    changes.extend(with);

    match session.multi(changes.clone()).await {
        Ok(_) => return Ok(Registered::Yes),
        Err(CoordinationError::Conflict) => {}
        Err(error) => return Err(error),
    }

    // The id is taken, perhaps by an earlier call of this session that got no reply. An operator
    // may have deleted either znode, or made one that no session owns.
    let mut deletions = Vec::new();
    let mut replaced = BTreeSet::new();
    for path in [path, lease_path(node)] {
        let Some(Znode { owner, version, .. }) = session.read(&path).await? else { continue };
        match owner {
            Some(owner) if owner == session.id() => return Ok(Registered::Yes),
            Some(owner) if ended.contains(&owner) => drop(replaced.insert(owner)),
            Some(owner) => return Ok(Registered::TakenBy(owner)),
            None => {}
        }
        deletions.push(Change::Delete { path, version: owner.is_none().then_some(version) });
    }
    if deletions.is_empty() {
        return Err(CoordinationError::Conflict); // The id has become free meanwhile: retry.
    }

    session.multi(deletions).await?;
    session.multi(changes).await?;
    for owner in replaced {
        release_locks(session, owner).await?;
    }
    Ok(Registered::Yes)
}

/// Removes an ended session from the queues of all locks, so that no other session waits for it.
async fn release_locks(session: &dyn Session, ended: SessionId) -> Result<(), CoordinationError> {
    for name in session.children(LOCKS).await? {
        lock::release(session, &format!("{LOCKS}/{name}"), ended).await?;
    }
    Ok(())
}

/// The change that stores a registered node's report, if its znode still has this version.
#[must_use]
pub fn set_report(node: NodeId, version: Option<u64>, report: Option<&Report>) -> Change {
    let data = report.map(encode).unwrap_or_default();
    Change::Set { path: lease_path(node), data, version }
}

/// The report of a node's last lease write; `None` if there is none that can be read now.
pub async fn report(session: &dyn Session, node: NodeId) -> Option<Report> {
    let (_, report) = read(session, &lease_path(node)).await.ok()??;
    Some(report)
}

/// The session that is registered as the node, and the number of its lease writes. Sets a watch.
pub async fn lease_writes(
    session: &dyn Session,
    node: NodeId,
) -> Result<Option<(SessionId, u64)>, CoordinationError> {
    let znode = session.read(&lease_path(node)).await?;
    Ok(znode.and_then(|znode| Some((znode.owner?, znode.version))))
}

/// Reads a znode and its version. Sets a watch.
async fn read<T: DeserializeOwned>(
    session: &dyn Session,
    path: &str,
) -> Result<Option<(u64, T)>, CoordinationError> {
    let znode = session.read(path).await?;
    znode.map(|znode| Ok((znode.version, decode(&znode.data)?))).transpose()
}

/// Writes a persistent znode if it still has this version. `None` creates it.
pub(crate) fn write(path: String, version: Option<u64>, data: Vec<u8>) -> Change {
    match version {
        Some(_) => Change::Set { path, data, version },
        None => Change::Create { path, data, mode: CreateMode::Persistent },
    }
}

/// The change that records a node's failure domain; `None` if it is recorded already.
pub async fn set_domain(
    session: &dyn Session,
    node: NodeId,
    domain: &str,
) -> Result<Option<Change>, CoordinationError> {
    let path = domain_path(node);
    let Found { version, value } = find::<String>(session, &path).await?;
    Ok((value.as_deref() != Some(domain)).then(|| write(path, version, encode(domain))))
}

/// The failure domains of some nodes.
pub async fn domains(
    session: &dyn Session,
    nodes: &BTreeSet<NodeId>,
) -> Result<Domains, CoordinationError> {
    let found = try_join_all(nodes.iter().map(|node| domain(session, *node))).await?;
    let known = nodes.iter().zip(found).filter_map(|(node, domain)| Some((*node, domain?)));
    Ok(Domains(known.collect()))
}

async fn domain(session: &dyn Session, node: NodeId) -> Result<Option<String>, CoordinationError> {
    if let Some(domain) = find(session, &domain_path(node)).await?.value {
        return Ok(Some(domain));
    }

    // Version 0.3 records no domain.
    Ok(registration(session, node).await?.map(|found| default_domain(&found.address)))
}

/// The disk that a node used last, and the version of its record, if that is readable.
pub async fn disk(
    session: &dyn Session,
    node: NodeId,
) -> Result<Option<(u64, DiskRecord)>, CoordinationError> {
    let Found { version, value } = find(session, &disk_path(node)).await?;
    Ok(version.zip(value))
}

/// The change that writes a node's disk record, if the record still has this version. With `None`
/// there must be no record yet.
#[must_use]
pub fn set_disk(node: NodeId, version: Option<u64>, record: &DiskRecord) -> Change {
    write(disk_path(node), version, encode(record))
}

/// The change that names a member's new disk in the record of its shard (R40). `None` if the shard
/// is gone or unfenced.
pub async fn replace_disk(
    session: &dyn Session,
    shard: ShardId,
    node: NodeId,
    disk: u64,
) -> Result<Option<Change>, CoordinationError> {
    let found = record(session, shard).await?;
    let fenced = found.filter(|(_, record)| record.fencing == Fencing::Epoch);
    Ok(fenced.map(|(revision, mut record)| {
        let members = record.members();
        record.replaced_disks.retain(|member, _| members.contains(member));
        record.replaced_disks.insert(node, disk);
        change_shard(revision, &record)
    }))
}

/// The accepted data losses of a shard, and the version of the list. One that is unreadable counts
/// as empty.
pub async fn losses(
    session: &dyn Session,
    shard: ShardId,
) -> Result<(Option<u64>, Vec<LossRecord>), CoordinationError> {
    let Found { version, value } = find(session, &losses_path(shard)).await?;
    Ok((version, value.unwrap_or_default()))
}

/// The number of a shard's accepted data losses. The list of losses may have been deleted or set
/// back, but the members' disks count them, too.
pub async fn loss_count(
    session: &dyn Session,
    record: &ShardRecord,
) -> Result<u64, CoordinationError> {
    if record.loss_epoch == Epoch(0) {
        return Ok(losses(session, record.shard).await?.1.len() as u64);
    }

    let paths: Vec<String> = record.members().into_iter().map(disk_path).collect();
    let disks = try_join_all(paths.iter().map(|path| find::<DiskRecord>(session, path)));
    let ((_, listed), disks) = futures::try_join!(losses(session, record.shard), disks)?;

    let survived = disks.iter().filter_map(|disk| disk.value?.losses_in(record.shard));
    Ok(survived.fold(listed.len() as u64, u64::max))
}

/// The change that replaces the list of a shard's accepted data losses, under the same condition as
/// [`set_disk`].
#[must_use]
pub fn set_losses(shard: ShardId, version: Option<u64>, losses: &[LossRecord]) -> Change {
    write(losses_path(shard), version, encode(losses))
}

/// The record of the shard that has a node as a member.
pub async fn shard_with(
    session: &dyn Session,
    node: NodeId,
) -> Result<Option<ShardRecord>, CoordinationError> {
    let ids = shards(session).await?;
    let records = try_join_all(ids.into_iter().map(|shard| record(session, shard))).await?;
    Ok(records
        .into_iter()
        .flatten()
        .map(|(_, record)| record)
        .find(|record| record.has_member(node)))
}

async fn ids(
    session: &dyn Session,
    parent: &str,
) -> Result<impl Iterator<Item = u64> + use<>, CoordinationError> {
    let names = session.children(parent).await?;
    Ok(names.into_iter().filter_map(|name| name.parse().ok()))
}

/// The registered nodes. Sets a watch on the list.
pub async fn nodes(session: &dyn Session) -> Result<BTreeSet<NodeId>, CoordinationError> {
    Ok(ids(session, NODES).await?.map(NodeId).collect())
}

/// The nodes that have ever been registered.
pub async fn known_nodes(session: &dyn Session) -> Result<BTreeSet<NodeId>, CoordinationError> {
    Ok(ids(session, DISKS).await?.map(NodeId).collect())
}

/// The existing shards. Sets a watch on the list.
pub async fn shards(session: &dyn Session) -> Result<BTreeSet<ShardId>, CoordinationError> {
    Ok(ids(session, SHARDS).await?.map(ShardId).collect())
}

/// The current registration of a node, if there is one. A znode that no node has written is none,
/// and the node replaces it. Sets a watch.
pub async fn registration(
    session: &dyn Session,
    node: NodeId,
) -> Result<Option<Registration>, CoordinationError> {
    let Some(znode) = session.read(&node_path(node)).await? else {
        return Ok(None);
    };
    let found = znode.owner.zip(decode(&znode.data).ok());
    Ok(found.map(|(session, NodeJson { address })| Registration { session, address }))
}

/// A shard's revision and record. Sets a watch.
pub async fn record(
    session: &dyn Session,
    shard: ShardId,
) -> Result<Option<(u64, ShardRecord)>, CoordinationError> {
    let Some(znode) = session.read(&shard_path(shard)).await? else {
        return Ok(None);
    };
    let record = decode_shard(&znode.data)?;
    if record.shard != shard {
        return Err(CoordinationError::Unreadable);
    }
    Ok(Some((znode.version, record)))
}

/// Adds the session of the record's writer to a shard record. The record must be read first, then
/// the writer's liveness (R12). In the reverse order, an election could depose a writer that was
/// published between the two reads. Sets a watch.
pub async fn observe(
    session: &dyn Session,
    revision: u64,
    record: ShardRecord,
) -> Result<ObservedRecord, CoordinationError> {
    let writer_session = match record.writer {
        Some(writer) => {
            let znode = session.read(&node_path(writer.node)).await?;
            znode.and_then(|znode| znode.owner)
        }
        None => None,
    };
    Ok(ObservedRecord { revision, record, writer_session })
}

/// Reads a shard in the order that R12 requires: [`record`], then [`observe`].
pub async fn read_shard(
    session: &dyn Session,
    shard: ShardId,
) -> Result<Option<ObservedRecord>, CoordinationError> {
    match record(session, shard).await? {
        Some((revision, record)) => observe(session, revision, record).await.map(Some),
        None => Ok(None),
    }
}

/// The desired state, and the version of its znode. Sets a watch.
pub async fn desired(session: &dyn Session) -> Result<(Option<u64>, Desired), CoordinationError> {
    match session.read(PLACEMENT).await? {
        Some(znode) => Ok((Some(znode.version), decode_desired(&znode.data)?)),
        None => Ok((None, Desired::default())),
    }
}

/// Whether a node has found that the records went back in time. Sets a watch.
pub async fn is_outdated(session: &dyn Session) -> Result<bool, CoordinationError> {
    Ok(session.read(OUTDATED).await?.is_some())
}

/// R34: marks the records as outdated, which also informs nodes that never saw newer ones. Only a
/// restore removes the mark.
pub async fn mark_outdated(session: &dyn Session, by: NodeId) -> Result<(), CoordinationError> {
    let text = format!("{by} has seen newer records; see `kv admin restore-records --help`");
    match session.multi(vec![write(OUTDATED.to_owned(), None, encode(&text))]).await {
        Ok(_) | Err(CoordinationError::Conflict) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Makes later reads of the session show every change so far. Before its first write, a session may
/// read from a server that lags.
pub async fn catch_up(session: &dyn Session) -> Result<(), CoordinationError> {
    let path = format!("session-{}", session.id().0);
    let create =
        Change::Create { path: path.clone(), data: Vec::new(), mode: CreateMode::Ephemeral };
    for change in [create, Change::Delete { path, version: None }] {
        match session.multi(vec![change]).await {
            // An earlier call without a reply may have left the znode.
            Ok(_) | Err(CoordinationError::Conflict) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The change that replaces the desired state, under the same condition as [`set_disk`].
#[must_use]
pub fn set_desired(version: Option<u64>, desired: &Desired) -> Change {
    write(PLACEMENT.to_owned(), version, encode(desired))
}

/// The change that creates a shard.
#[must_use]
pub fn create_shard(record: &ShardRecord) -> Change {
    write(shard_path(record.shard), None, encode_shard(record))
}

/// The change that removes a shard, if its record still has that revision.
#[must_use]
pub fn remove_shard(shard: ShardId, revision: u64) -> Change {
    Change::Delete { path: shard_path(shard), version: Some(revision) }
}

/// The change that replaces a shard's record, if it still has that revision.
#[must_use]
pub fn change_shard(revision: u64, record: &ShardRecord) -> Change {
    write(shard_path(record.shard), Some(revision), encode_shard(record))
}

/// Replaces a shard's record, if it still has that revision. In the same step, a migration may end
/// in the record of the other shard (R24).
pub async fn set_shard(
    session: &dyn Session,
    revision: u64,
    record: &ShardRecord,
    ends: Option<&EndedMigration>,
) -> SetResult {
    let mut changes = vec![change_shard(revision, record)];
    if let Some(end) = ends {
        match end_in_other(session, record.shard, end).await {
            Ok(change) => changes.push(change),
            Err(_) => return SetResult::Conflict, // Nothing was changed yet.
        }
    }

    let count = changes.len();
    match session.multi(changes).await {
        Ok(changed) => {
            assert_eq!(changed.len(), count, "a change has one result");
            SetResult::Done(changed[0].version)
        }
        Err(CoordinationError::Conflict | CoordinationError::Unreachable) => SetResult::Conflict,
        // The session may have ended after it set the record and before it received the reply.
        Err(_) => SetResult::Unknown,
    }
}

/// The change that ends a migration in the record of the shard that is not `shard`. `Conflict`, if
/// that record does not name it.
async fn end_in_other(
    session: &dyn Session,
    shard: ShardId,
    end: &EndedMigration,
) -> Result<Change, CoordinationError> {
    let other = [end.migration.source, end.migration.target]
        .into_iter()
        .find(|other| *other != shard)
        .ok_or(CoordinationError::Conflict)?;

    let (revision, record) = record(session, other).await?.ok_or(CoordinationError::Conflict)?;
    let record = record.after_end(end).ok_or(CoordinationError::Conflict)?;
    Ok(change_shard(revision, &record))
}

/// Creates the records of all shards of the first assignment, and the desired state, atomically.
/// `Conflict`, if one of them already exists.
pub async fn create_shards(
    session: &dyn Session,
    plan: &[Assignment],
    config: &ClusterConfig,
    sessions: &BTreeMap<NodeId, SessionId>,
) -> Result<(), CoordinationError> {
    let changes = plan.iter().map(|assignment| {
        let node = assignment.writer;
        let session = sessions.get(&node);
        let writer = session.map(|&session| WriterRecord { node, session });
        let members =
            Membership { voters: assignment.voters.clone(), write_quorum: config.write_quorum };
        create_shard(&ShardRecord {
            election_quorum: config.election_quorum,
            slots: OwnedSlots::first(&assignment.slots),
            fencing: config.fencing,
            ..ShardRecord::new(assignment.shard, members, writer)
        })
    });

    let settings = [
        Setting::Shards(plan.len()),
        Setting::ReplicationFactor(config.replication_factor),
        Setting::WriteQuorum(config.write_quorum),
        Setting::ElectionQuorum(config.election_quorum),
        Setting::Placement(config.placement),
    ];
    let desired = Desired {
        revision: 1,
        shards: plan.iter().map(|assignment| assignment.shard).collect(),
        next_shard: ShardId(plan.len() as u64),
        mode: Some(config.placement),
        settings: settings.into(),
        ..Desired::default()
    };

    session.multi(changes.chain([set_desired(None, &desired)]).collect()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordination::{Changed, SessionEvent};
    use async_trait::async_trait;
    use kv_core::SlotRange;
    use std::sync::Mutex;
    use std::time::Duration;

    /// Returns predefined znodes, and records the order of the reads.
    struct ScriptedSession {
        znodes: BTreeMap<String, Znode>,
        read: Mutex<Vec<String>>,
        multi: Result<Vec<Changed>, CoordinationError>,
    }

    #[async_trait]
    impl Session for ScriptedSession {
        fn id(&self) -> SessionId {
            SessionId(1)
        }

        fn timeout(&self) -> Duration {
            Duration::from_secs(1)
        }

        async fn read(&self, path: &str) -> Result<Option<Znode>, CoordinationError> {
            self.read.lock().unwrap().push(path.to_string());
            Ok(self.znodes.get(path).cloned())
        }

        async fn children(&self, _path: &str) -> Result<Vec<String>, CoordinationError> {
            Ok(Vec::new())
        }

        async fn multi(&self, _: Vec<Change>) -> Result<Vec<Changed>, CoordinationError> {
            self.multi.clone()
        }

        async fn event(&self) -> SessionEvent {
            std::future::pending().await
        }

        async fn close(&self) {}
    }

    fn shard_record() -> ShardRecord {
        ShardRecord {
            shard: ShardId(0),
            epoch: Epoch(3),
            writer: Some(WriterRecord { node: NodeId(7), session: SessionId(5) }),
            released_by: None,
            last_writer: None,
            voters: [NodeId(7)].into(),
            write_quorum: 1,
            election_quorum: 1,
            slots: OwnedSlots::first(&[SlotRange::new(0, 1024).unwrap()]),
            fencing: Fencing::Epoch,
            requested: None,
            migrations: Vec::new(),
            replaced_disks: [].into(),
            loss_epoch: Epoch(0),
        }
    }

    fn script(multi: Result<Vec<Changed>, CoordinationError>) -> ScriptedSession {
        let znode = |data, owner| Znode { data, version: 9, owner };
        let record = znode(encode_shard(&shard_record()), None);
        let node = znode(Vec::new(), Some(SessionId(6)));
        ScriptedSession {
            znodes: [("shards/0".to_string(), record), ("nodes/7".to_string(), node)].into(),
            read: Mutex::new(Vec::new()),
            multi,
        }
    }

    #[tokio::test]
    async fn the_record_is_read_before_the_liveness_of_its_writer() {
        let session = script(Err(CoordinationError::Unknown));
        let observed = read_shard(&session, ShardId(0)).await.unwrap().unwrap();

        assert_eq!(*session.read.lock().unwrap(), ["shards/0", "nodes/7"]);
        assert_eq!(observed.revision, 9);
        assert_eq!(observed.record, shard_record());
        assert_eq!(observed.writer_session, Some(SessionId(6)));
        assert_eq!(read_shard(&session, ShardId(1)).await, Ok(None));
    }

    #[tokio::test]
    async fn only_definite_failures_are_conflicts() {
        let done = Changed { path: "shards/0".to_string(), version: 10 };
        for (answer, result) in [
            (Ok(vec![done]), SetResult::Done(10)),
            (Err(CoordinationError::Conflict), SetResult::Conflict),
            (Err(CoordinationError::Unreachable), SetResult::Conflict),
            (Err(CoordinationError::Unknown), SetResult::Unknown),
            (Err(CoordinationError::Expired), SetResult::Unknown),
        ] {
            let set = set_shard(&script(answer), 9, &shard_record(), None).await;
            assert_eq!(set, result);
        }
    }
}
