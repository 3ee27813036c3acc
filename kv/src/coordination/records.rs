//! Format of the znodes' data: JSON, so that an operator can read it with any ZooKeeper browser.
//!
//! Decoding is strict: an unknown field is an error, since a conditional set by this version would
//! drop it.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use kv_core::migration::{Migration, MigrationId};
use kv_core::placement::{Command, Desired, PlacementMode};
use kv_core::{
    Epoch, Fencing, Membership, NodeId, OwnedSlots, SLOT_COUNT, SessionId, ShardId, ShardRecord,
    SlotRange, WriterRecord, election_quorum,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::coordination::CoordinationError;
use crate::wal::LogPosition;

/// The desired state and the shard records, as some node has read them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Records {
    pub desired: Desired,
    pub shards: BTreeMap<ShardId, Revised>,
}

/// A shard record with its revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Revised {
    pub revision: u64,
    #[serde(serialize_with = "serialize_shard", deserialize_with = "deserialize_shard")]
    pub record: ShardRecord,
}

impl Revised {
    /// Position among the records of a shard: a later one has a higher position. A restore raises
    /// the epoch, but may lower the revision.
    #[must_use]
    pub fn position(&self) -> (Epoch, u64) {
        (self.record.epoch, self.revision)
    }

    /// R34: whether this record lacks a change that `seen` has. An operator who writes an older
    /// content back raises the revision, so the content counts, too.
    #[must_use]
    pub fn is_behind(&self, seen: &Self) -> bool {
        self.position() < seen.position() || !self.record.can_follow(&seen.record)
    }
}

impl Records {
    /// Takes from `other` what is newer there.
    pub fn merge(&mut self, other: &Self) {
        match other.desired.generation.cmp(&self.desired.generation) {
            Ordering::Less => return,
            Ordering::Equal => {}
            Ordering::Greater => self.shards.clear(),
        }

        if other.desired.position() >= self.desired.position() {
            self.desired.clone_from(&other.desired);
        }
        for shard in other.shards.values() {
            self.merge_shard(shard);
        }
        self.shards.retain(|shard, _| !self.desired.is_removed(*shard));
    }

    /// Takes a shard record if it is newer.
    pub fn merge_shard(&mut self, other: &Revised) {
        let known = self.shards.entry(other.record.shard).or_insert_with(|| other.clone());
        if other.position() > known.position() {
            known.clone_from(other);
        }
    }

    /// R34: whether the records contradict each other. Each change keeps these true in one step:
    /// every shard has a record, every slot has one owner, and both shards of a migration list it.
    /// Records that were read at different moments may be torn, too.
    #[must_use]
    pub fn are_torn(&self) -> bool {
        let records = || self.shards.values().map(|revised| &revised.record);
        let lacks_shard = self.desired.shards.iter().any(|shard| !self.shards.contains_key(shard));

        let owned: Vec<SlotRange> =
            records().flat_map(|record| OwnedSlots::ranges(&record.slots)).collect();
        let has_owners =
            owned.iter().map(|range| usize::from(range.end() - range.start())).sum::<usize>()
                == usize::from(SLOT_COUNT)
                && SlotRange::count(&SlotRange::joined(owned)) == SLOT_COUNT;

        let is_in_both = |migration: &Migration| {
            let lists_it = |shard| {
                self.shards
                    .get(shard)
                    .is_some_and(|revised| revised.record.migrations.contains(migration))
            };
            lists_it(&migration.source) && lists_it(&migration.target)
        };
        let agree = has_owners && records().flat_map(|record| &record.migrations).all(is_in_both);
        lacks_shard || (!self.shards.is_empty() && !agree)
    }

    /// R34: whether these records, all that the service has, lack a change that `seen` has.
    #[must_use]
    pub fn are_behind(&self, seen: &Self) -> bool {
        let is_behind = |(shard, seen): (&ShardId, &Revised)| match self.shards.get(shard) {
            Some(present) => present.is_behind(seen),
            None => self.shards.is_empty(), // A removal would have changed the desired state.
        };
        self.are_torn()
            || self.desired.position() < seen.desired.position()
            || seen.shards.iter().any(is_behind)
    }
}

/// Content of `placement` in earlier versions of the program.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct EarlierRequests {
    last_migration: MigrationId,
    drained: BTreeSet<NodeId>,
    removed: BTreeSet<ShardId>,
    moves: Vec<(Vec<SlotRange>, ShardId)>,
    is_balancing: bool,
    is_paused: bool,
}

/// Decodes the content of `placement`, in the format of this version or of an earlier one.
pub(super) fn decode_desired(data: &[u8]) -> Result<Desired, CoordinationError> {
    decode(data).or_else(|_| {
        let earlier: EarlierRequests = decode(data)?;
        let removals = earlier.removed.into_iter().map(Command::RemoveShard);
        let moves = earlier.moves.into_iter().map(|(slots, to)| Command::Move { slots, to });
        let balancing = earlier.is_balancing.then_some(Command::Rebalance);
        Ok(Desired {
            last_migration: earlier.last_migration,
            drained: earlier.drained,
            mode: earlier.is_paused.then_some(PlacementMode::OnRequest),
            inherited: removals.chain(moves).chain(balancing).collect(),
            ..Desired::default()
        })
    })
}

/// Content of `nodes/<id>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeJson {
    pub address: String,
}

/// Content of `disks/<id>`: the disk that the node used last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskRecord {
    /// Its random id.
    pub disk: u64,
    /// End of the synced log when this was written.
    pub end: LogPosition,
    /// Whether the disk may lack synced data. The node takes part in no election then.
    pub is_repairing: bool,
    /// Number of accepted data losses that this disk has survived.
    pub losses: u64,
    /// The shard whose data it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u64>,
}

impl DiskRecord {
    /// The number of a shard's accepted losses that the disk has survived, if it has data of that
    /// shard.
    #[must_use]
    pub fn losses_in(&self, shard: ShardId) -> Option<u64> {
        (self.shard == Some(shard.0)).then_some(self.losses)
    }
}

/// Content of `shards/<id>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShardJson {
    shard: u64,
    epoch: u64,
    writer: Option<WriterJson>,
    released_by: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_writer: Option<u64>,
    voters: BTreeSet<u64>,
    write_quorum: usize,
    election_quorum: usize,
    slots: Vec<SlotsJson>,
    fencing: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    requested: Option<Membership>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    migrations: Vec<Migration>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    replaced_disks: BTreeMap<u64, u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loss_epoch: Option<Epoch>,
}

/// A half-open range of slots: the first one, and the one after the last. After a migration, the
/// epoch since which the shard owns them follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum SlotsJson {
    First(u16, u16),
    Moved(u16, u16, u64),
}

impl From<&OwnedSlots> for SlotsJson {
    fn from(owned: &OwnedSlots) -> Self {
        let start = owned.range.start();
        let end = owned.range.end();
        match owned.since {
            OwnedSlots::FIRST => Self::First(start, end),
            since => Self::Moved(start, end, since.0),
        }
    }
}

impl SlotsJson {
    fn decode(self) -> Option<OwnedSlots> {
        let (start, end, since) = match self {
            Self::First(start, end) => (start, end, OwnedSlots::FIRST),
            Self::Moved(start, end, since) => (start, end, Epoch(since)),
        };
        let range = SlotRange::new(start, end)?;
        Some(OwnedSlots { range, since })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WriterJson {
    node: u64,
    session: u64,
}

/// Encodes the data of a znode as JSON.
pub(crate) fn encode<T: Serialize + ?Sized>(data: &T) -> Vec<u8> {
    serde_json::to_vec(data).expect("text and numbers are JSON")
}

/// Decodes the data of a znode. `Unreadable`, if it is not in the format of this version.
pub(super) fn decode<T: DeserializeOwned>(data: &[u8]) -> Result<T, CoordinationError> {
    serde_json::from_slice(data).map_err(|_| CoordinationError::Unreadable)
}

#[must_use]
pub fn encode_shard(record: &ShardRecord) -> Vec<u8> {
    encode(&shard_to_json(record))
}

fn serialize_shard<S: Serializer>(record: &ShardRecord, to: S) -> Result<S::Ok, S::Error> {
    shard_to_json(record).serialize(to)
}

fn deserialize_shard<'de, D: Deserializer<'de>>(from: D) -> Result<ShardRecord, D::Error> {
    shard_from_json(ShardJson::deserialize(from)?)
        .map_err(|_| serde::de::Error::custom("a shard record has invalid quorums or slots"))
}

fn shard_to_json(record: &ShardRecord) -> ShardJson {
    ShardJson {
        shard: record.shard.0,
        epoch: record.epoch.0,
        writer: record
            .writer
            .map(|writer| WriterJson { node: writer.node.0, session: writer.session.0 }),
        released_by: record.released_by.map(|node| node.0),
        last_writer: record.last_writer.map(|node| node.0),
        voters: record.voters.iter().map(|node| node.0).collect(),
        write_quorum: record.write_quorum,
        election_quorum: record.election_quorum,
        slots: record.slots.iter().map(SlotsJson::from).collect(),
        fencing: record.fencing.name().to_owned(),
        requested: record.requested.clone(),
        migrations: record.migrations.clone(),
        replaced_disks: record.replaced_disks.iter().map(|(node, disk)| (node.0, *disk)).collect(),
        loss_epoch: Some(record.loss_epoch).filter(|epoch| *epoch != Epoch(0)),
    }
}

/// Decodes a shard record from JSON, and validates it.
///
/// # Errors
/// `Unreadable`, if it is not in the format of this version, or its quorums or slots are invalid.
pub fn decode_shard(data: &[u8]) -> Result<ShardRecord, CoordinationError> {
    shard_from_json(decode(data)?)
}

fn shard_from_json(json: ShardJson) -> Result<ShardRecord, CoordinationError> {
    election_quorum(json.voters.len(), json.write_quorum, Some(json.election_quorum))
        .map_err(|_| CoordinationError::Unreadable)?;
    if let Some(requested) = &json.requested {
        election_quorum(requested.voters.len(), requested.write_quorum, None)
            .map_err(|_| CoordinationError::Unreadable)?;
    }

    let slots: Option<Vec<_>> = json.slots.into_iter().map(SlotsJson::decode).collect();
    let fencing =
        [Fencing::Epoch, Fencing::None].into_iter().find(|mode| mode.name() == json.fencing);

    Ok(ShardRecord {
        shard: ShardId(json.shard),
        epoch: Epoch(json.epoch),
        writer: json.writer.map(|writer| WriterRecord {
            node: NodeId(writer.node),
            session: SessionId(writer.session),
        }),
        released_by: json.released_by.map(NodeId),
        last_writer: json.last_writer.map(NodeId),
        voters: json.voters.into_iter().map(NodeId).collect(),
        write_quorum: json.write_quorum,
        election_quorum: json.election_quorum,
        slots: slots.ok_or(CoordinationError::Unreadable)?,
        fencing: fencing.ok_or(CoordinationError::Unreadable)?,
        requested: json.requested,
        loss_epoch: json.loss_epoch.unwrap_or_default(),
        migrations: json.migrations,
        replaced_disks: json
            .replaced_disks
            .into_iter()
            .map(|(node, disk)| (NodeId(node), disk))
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use kv_core::migration::MigrationId;

    use super::*;

    fn record() -> ShardRecord {
        ShardRecord {
            shard: ShardId(1),
            epoch: Epoch(7),
            writer: Some(WriterRecord { node: NodeId(4), session: SessionId(99) }),
            released_by: None,
            last_writer: None,
            voters: [4, 5, 6].map(NodeId).into(),
            write_quorum: 2,
            election_quorum: 2,
            slots: OwnedSlots::first(&[SlotRange::new(512, 1024).unwrap()]),
            fencing: Fencing::Epoch,
            requested: None,
            migrations: Vec::new(),
            replaced_disks: [].into(),
            loss_epoch: Epoch(0),
        }
    }

    #[test]
    fn a_shard_record_is_read_as_it_was_written() {
        let released = ShardRecord {
            writer: None,
            released_by: Some(NodeId(4)),
            last_writer: Some(NodeId(4)),
            replaced_disks: [(NodeId(4), u64::MAX)].into(),
            fencing: Fencing::None,
            loss_epoch: Epoch(5),
            ..record()
        };
        let changing = ShardRecord {
            requested: Some(Membership { voters: [4, 5, 7].map(NodeId).into(), write_quorum: 3 }),
            ..record()
        };
        let range = SlotRange::new(0, 3).unwrap();
        let since = Epoch(6);
        let moving = ShardRecord {
            slots: vec![OwnedSlots { range, since }],
            migrations: vec![Migration {
                id: MigrationId(3),
                source: ShardId(1),
                target: ShardId(2),
                slots: vec![range],
                since,
            }],
            ..record()
        };

        for record in [record(), released, changing, moving] {
            assert_eq!(decode_shard(&encode_shard(&record)), Ok(record));
        }
    }

    #[test]
    fn the_json_of_a_shard_record_stays_as_it_is() {
        let json = String::from_utf8(encode_shard(&record())).unwrap();
        assert_eq!(
            json,
            r#"{"shard":1,"epoch":7,"writer":{"node":4,"session":99},"released_by":null,"#
                .to_string()
                + r#""voters":[4,5,6],"write_quorum":2,"election_quorum":2,"slots":[[512,1024]],"fencing":"epoch"}"#
        );
    }

    #[test]
    fn the_requests_of_an_earlier_version_are_read() {
        let json = r#"{"last_migration":4,"drained":[3],"removed":[2],"moves":[[[[0,9]],1]],
            "is_balancing":false,"is_paused":true}"#;
        let desired = decode_desired(json.as_bytes()).unwrap();
        assert_eq!((desired.last_migration, desired.inherited.len()), (MigrationId(4), 2));
        assert_eq!(desired.drained, [NodeId(3)].into());
        assert_eq!(decode_desired(&encode(&desired)), Ok(desired));
    }

    #[test]
    fn unknown_format_is_unreadable() {
        let json = String::from_utf8(encode_shard(&record())).unwrap();
        for (from, to) in [
            ("{\"shard\"", "{\"migration\":1,\"shard\""),
            ("\"write_quorum\":2", "\"write_quorum\":4"),
            ("\"election_quorum\":2", "\"election_quorum\":1"),
            ("[512,1024]", "[512,1025]"),
            ("\"epoch\"}", "\"paxos\"}"),
            ("{\"shard\"", "[\"shard\""),
        ] {
            let changed = json.replace(from, to);
            assert_ne!(changed, json);
            let read = decode_shard(changed.as_bytes());
            assert_eq!(read, Err(CoordinationError::Unreadable), "{changed}");
        }
        assert_eq!(decode::<NodeJson>(b"{}"), Err(CoordinationError::Unreadable));
    }
}
