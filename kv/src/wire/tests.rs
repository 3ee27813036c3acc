//! Properties: encoding and decoding returns the same value; decoding never panics.

use std::time::Duration;

use bytes::Bytes;
use kv_core::limits::{BATCH_ENTRIES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::migration::{Migration, MigrationId, SlotChange, SlotEntry};
use kv_core::{
    Body, Entry, Epoch, Fencing, Level, Message, NodeId, Offset, Operation, Outcome, OwnedSlots,
    Refusal, SessionId, ShardId, Slot, SlotRange, Version,
};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;

use super::*;
use crate::message::{Copied, CopyPosition, CopyReply, CopyRequest, Lane, SnapshotChunk};
use crate::request::{Reply, Request};
use crate::server::mock::one_shard;
use crate::status::{ClusterMap, ImportProgress, NodeStats, ReplicaProgress, ShardView, Status};
use crate::store::copied_entries;

const NODE: NodeId = NodeId(1);

/// A node that knows this cluster map.
fn node(cluster: &watch::Receiver<ClusterMap>) -> ReplyingNode<'_> {
    ReplyingNode { id: NODE, cluster }
}

fn any_version() -> impl Strategy<Value = Version> {
    (0..=NUMBER_MAX, 0..=NUMBER_MAX)
        .prop_map(|(epoch, offset)| Version::new(Epoch(epoch), Offset(offset)))
}

fn any_offset() -> impl Strategy<Value = Offset> {
    (0..=NUMBER_MAX).prop_map(Offset)
}

fn any_key() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 1..40).prop_map(Bytes::from)
}

fn any_value() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

fn any_entry() -> impl Strategy<Value = Entry> {
    let operation = prop_oneof![
        Just(Operation::EpochStart),
        (any_key(), any_value()).prop_map(|(key, value)| Operation::Set { key, value }),
        any_key().prop_map(|key| Operation::Delete { key }),
        any_change().prop_map(|change| Operation::Slots(Box::new(change))),
    ];
    (any_version(), operation).prop_map(|(version, operation)| Entry { version, operation })
}

fn any_change() -> impl Strategy<Value = SlotEntry> {
    let row = (any_key(), any_value(), any_version());
    (any::<u64>(), vec(any_range(), 0..4), any_offset(), row).prop_map(
        |(migration, slots, at, (key, value, version))| {
            let entry = Entry { version, operation: Operation::Set { key, value } };
            let slots = SlotRange::joined(slots);
            SlotEntry {
                migration: MigrationId(migration),
                rows: copied_entries(&[entry], &slots, ShardId(3)),
                slots,
                change: SlotChange::Begin { at },
            }
        },
    )
}

fn any_migration() -> impl Strategy<Value = Migration> {
    let numbers = any::<[u64; 3]>();
    (numbers, vec(any_range(), 0..4), 0..=NUMBER_MAX).prop_map(
        |([id, source, target], slots, since)| Migration {
            id: MigrationId(id),
            source: ShardId(source),
            target: ShardId(target),
            slots,
            since: Epoch(since),
        },
    )
}

/// Messages between a migration's target and its source.
fn any_copy() -> impl Strategy<Value = PeerMessage> {
    let position = || {
        prop_oneof![
            any_value().prop_map(|after| CopyPosition::Rows { after }),
            any_offset().prop_map(|after| CopyPosition::Entries { after }),
        ]
    };
    let copied = (any_change(), any_value(), any::<bool>())
        .prop_map(|(entry, last, is_caught_up)| Copied { entry, last, is_caught_up });
    let epoch = || (0..=NUMBER_MAX).prop_map(Epoch);

    prop_oneof![
        (epoch(), any_migration(), position(), any::<bool>()).prop_map(
            |(epoch, migration, from, is_caught_up)| PeerMessage::CopyRequest {
                epoch,
                request: CopyRequest { migration, from, is_caught_up, bytes_max: 7 },
            }
        ),
        (epoch(), any::<u64>(), position(), option::of(copied)).prop_map(
            |(epoch, migration, from, copied)| PeerMessage::CopyReply {
                epoch,
                reply: CopyReply {
                    migration: MigrationId(migration),
                    from,
                    copied,
                    is_outpaced: true,
                    client_rate: 9
                },
            }
        ),
    ]
}

fn any_message() -> impl Strategy<Value = PeerMessage> {
    let body = prop_oneof![
        (any_version(), vec(any_entry(), 0..5), any_offset())
            .prop_map(|(prev, entries, committed)| Body::Prepare { prev, entries, committed }),
        (any_offset(), any_offset())
            .prop_map(|(upto, committed)| Body::Prepared { upto, committed }),
        (any_version(), any_version())
            .prop_map(|(prev, hint)| Body::PrepareRejected { prev, hint }),
        (0..=NUMBER_MAX).prop_map(|promised| Body::Stale { promised: Epoch(promised) }),
        any_offset().prop_map(|upto| Body::Commit { upto }),
        any_offset().prop_map(|upto| Body::Committed { upto }),
        Just(Body::Seal),
        (any_version(), any::<u64>())
            .prop_map(|(end, session)| Body::Sealed { end, session: SessionId(session) }),
        any::<u64>().prop_map(|round| Body::Confirm { round }),
        any::<u64>().prop_map(|round| Body::Confirmed { round }),
        any_offset().prop_map(|after| Body::Rollback { after }),
        any::<u64>().prop_map(|session| Body::RepairRequest { session: SessionId(session) }),
        (any::<u64>(), any_offset())
            .prop_map(|(session, end)| Body::RepairTarget { session: SessionId(session), end }),
        (any_version(), any::<u64>()).prop_map(|(at, bytes)| Body::SnapshotOffer { at, bytes }),
    ];
    let body = (0..=NUMBER_MAX, body).prop_map(|(epoch, body)| {
        let epoch = Epoch(epoch);
        Message { epoch, body }.into()
    });

    let request =
        (0..=NUMBER_MAX, any_version(), any::<u64>()).prop_map(|(epoch, at, position)| {
            PeerMessage::SnapshotRequest { bytes_max: 7, epoch: Epoch(epoch), at, position }
        });

    let chunk = (any_version(), any::<u64>(), any_value(), any::<u32>());
    let chunk = (0..=NUMBER_MAX, chunk).prop_map(|(epoch, (at, position, bytes, crc))| {
        PeerMessage::SnapshotChunk {
            client_rate: 9,
            epoch: Epoch(epoch),
            chunk: SnapshotChunk { at, position, bytes, crc },
        }
    });

    let time = || any::<u32>().prop_map(|micros| Duration::from_micros(micros.into()));
    let probe = (0..=NUMBER_MAX, time(), option::of((time(), option::of(time()))));
    let probe = probe.prop_map(|(epoch, sent, reply)| match reply {
        None => PeerMessage::Probe { epoch: Epoch(epoch), sent },
        Some((sync, commit)) => PeerMessage::ProbeReply { epoch: Epoch(epoch), sent, sync, commit },
    });

    let flow = (0..=NUMBER_MAX, any::<u64>()).prop_flat_map(|(epoch, nonce)| {
        let epoch = Epoch(epoch);
        proptest::sample::select(vec![
            PeerMessage::LowSpace { epoch },
            PeerMessage::Stalled { epoch },
            PeerMessage::Ping { epoch, nonce },
            PeerMessage::Pong { epoch, nonce, lane: Lane::Control },
            PeerMessage::Pong { epoch, nonce, lane: Lane::Data },
        ])
    });

    prop_oneof![14 => body, 1 => request, 1 => chunk, 1 => probe, 2 => flow]
}

fn any_refusal() -> impl Strategy<Value = Outcome<Reply>> {
    let refusal = prop_oneof![
        option::of(any::<u64>()).prop_map(|writer| Refusal::NotWriter(writer.map(NodeId))),
        Just(Refusal::NotReady),
        Just(Refusal::Behind),
        Just(Refusal::RolledBack),
        Just(Refusal::Unconfirmed),
        Just(Refusal::Busy),
        Just(Refusal::DiskFull),
    ];
    refusal.prop_map(Outcome::Fail)
}

fn any_read_outcome() -> impl Strategy<Value = Outcome<Reply>> {
    let value = (option::of(any_value()), option::of(any_version()), any_version(), any::<u64>());
    let value = value.prop_map(|(value, version, token, shard)| {
        Outcome::Ok(Reply {
            kind: crate::request::ReplyKind::Key,
            etag: version.map(|version| kv_core::Etag { cluster: shard, version }),
            value,
            version,
            token,
            shard: ShardId(shard),
            version_shard: ShardId(shard / 2),
            since: Epoch(shard % NUMBER_MAX),
            node: NODE,
        })
    });
    prop_oneof![value, any_refusal()]
}

fn any_write_outcome() -> impl Strategy<Value = Outcome<Reply>> {
    let written = (any_version(), any::<u64>()).prop_map(|(version, shard)| {
        Outcome::Ok(Reply::written(version, ShardId(shard), Epoch(4), NODE))
    });
    prop_oneof![written, Just(Outcome::Info(())), any_refusal()]
}

fn any_level() -> impl Strategy<Value = Level> {
    prop_oneof![Just(Level::Local), Just(Level::Lease), Just(Level::Quorum), Just(Level::Replica),]
}

fn any_range() -> impl Strategy<Value = SlotRange> {
    (0u16..1024).prop_flat_map(|start| {
        (start + 1..=1024).prop_map(move |end| SlotRange::new(start, end).unwrap())
    })
}

fn any_shard() -> impl Strategy<Value = ShardView> {
    let fencing = prop_oneof![Just(Fencing::Epoch), Just(Fencing::None)];
    (
        0..=NUMBER_MAX,
        option::of(any::<u64>()),
        btree_set(any::<u64>().prop_map(NodeId), 0..5),
        btree_set(any::<u64>().prop_map(NodeId), 0..3),
        0usize..20,
        (vec(any_range(), 0..4), vec(any_migration(), 0..2)),
        fencing,
    )
        .prop_map(
            |(epoch, writer, voters, joining, write_quorum, (slots, migrations), fencing)| {
                ShardView {
                    epoch: Epoch(epoch),
                    writer: writer.map(NodeId),
                    voters,
                    joining,
                    write_quorum,
                    slots: OwnedSlots::first(&slots),
                    migrations,
                    fencing,
                }
            },
        )
}

fn any_gauges() -> impl Strategy<Value = NodeStats> {
    let follower =
        (any::<u64>(), any_offset(), any_offset()).prop_map(|(node, matched, committed)| {
            ReplicaProgress { node: NodeId(node), matched, committed }
        });
    (any_offset(), any_offset(), vec(follower, 0..4), any::<[u64; 5]>()).prop_map(
        |(applied, checkpoint, followers, numbers)| {
            let [log_bytes, engine_bytes, requests_queued, requests_in_flight, messages_queued] =
                numbers;
            NodeStats {
                applied,
                checkpoint,
                followers,
                log_bytes,
                engine_bytes,
                requests_queued,
                requests_in_flight,
                messages_queued,
            }
        },
    )
}

fn any_status() -> impl Strategy<Value = Status> {
    let number = || 0..=NUMBER_MAX;
    let run = (number(), any_offset(), any_offset())
        .prop_map(|(epoch, first, last)| (Epoch(epoch), first, last));
    (
        (any::<u64>(), option::of(any::<u64>()), option::of(any::<u32>()), any::<bool>()),
        option::of(number()),
        number(),
        any_version(),
        any_offset(),
        (vec(run, 0..4), any_gauges()),
    )
        .prop_map(
            |(
                (node, shard, digest, is_repairing),
                writer_of,
                promised,
                end,
                committed,
                (runs, gauges),
            )| {
                Status {
                    node: NodeId(node),
                    shard: shard.map(ShardId),
                    writer_of: writer_of.map(Epoch),
                    promised: Epoch(promised),
                    end,
                    committed,
                    runs,
                    digest,
                    gauges,
                    is_repairing,
                    own_problem: None,
                    unserved: SlotRange::new(3, 9).into_iter().collect(),
                    imports: vec![ImportProgress {
                        migration: MigrationId(node),
                        slots_copied: 7,
                        bytes: promised,
                        elapsed_ms: 8,
                    }],
                }
            },
        )
}

fn any_info() -> impl Strategy<Value = Info> {
    (
        btree_map(any::<u64>().prop_map(NodeId), "[a-z]{1,9}:[0-9]{4}", 0..4),
        btree_map(any::<u64>().prop_map(ShardId), any_shard(), 0..4),
        0..9_usize,
        option::of(any_status()),
    )
        .prop_map(|(nodes, shards, nodes_needed, status)| Info {
            cluster: ClusterMap {
                id: Some(7),
                down: nodes.keys().copied().skip(1).collect(),
                nodes,
                shards,
                nodes_needed,
            },
            status,
        })
}

/// Encodes and decodes a message as bytes, as a network does.
fn over_the_wire<M: prost::Message + Default>(message: &M) -> M {
    M::decode(message.encode_to_vec().as_slice()).unwrap()
}

proptest! {
    #[test]
    fn peer_message_round_trips(message in prop_oneof![4 => any_message(), 1 => any_copy()]) {
        prop_assert_eq!(decode(encode(&message)).unwrap(), message.clone());
        let envelope = envelope_to_proto(NodeId(3), NodeId(7), &message);
        prop_assert_eq!(
            envelope_from_proto(over_the_wire(&envelope)).unwrap(),
            (NodeId(3), NodeId(7), message)
        );
    }

    #[test]
    fn read_round_trips(
        key in any_key(), level in any_level(), token in option::of(any_version()), ms in 1u64..u64::MAX
    ) {
        let deadline = Duration::from_millis(ms);
        let sent = get_to_proto(key.clone(), level, token, Epoch(ms % 9), deadline);
        prop_assert_eq!(
            get_from_proto(over_the_wire(&sent)).unwrap(),
            (Request::Get { key, level, token, since: Epoch(ms % 9) }, Some(deadline))
        );
    }

    #[test]
    fn write_round_trips(key in any_key(), value in any_value()) {
        let deadline = Duration::from_millis(250);
        let sent = set_to_proto(key.clone(), value.clone(), deadline);
        prop_assert_eq!(
            set_from_proto(over_the_wire(&sent)).unwrap(),
            (Request::Set { key: key.clone(), value }, Some(deadline))
        );

        let sent = delete_to_proto(key.clone(), deadline);
        prop_assert_eq!(
            delete_from_proto(over_the_wire(&sent)).unwrap(),
            (Request::Delete { key }, Some(deadline))
        );
    }

    #[test]
    fn outcome_round_trips(read in any_read_outcome(), write in any_write_outcome()) {
        let (_, cluster) = watch::channel(ClusterMap::default());
        let slot = Slot::new(0).unwrap();
        let sent = read_reply_to_proto(node(&cluster), slot, read.clone());
        prop_assert_eq!(read_reply_from_proto(over_the_wire(&sent)).unwrap(), read);

        let sent = write_reply_to_proto(node(&cluster), slot, write.clone());
        prop_assert_eq!(write_reply_from_proto(over_the_wire(&sent)).unwrap(), write);
    }

    #[test]
    fn cluster_map_and_status_round_trip(info in any_info()) {
        prop_assert_eq!(info_from_proto(over_the_wire(&info_to_proto(&info))).unwrap(), info);
    }

    #[test]
    fn no_bytes_make_reading_panic(bytes in vec(any::<u8>(), 0..200)) {
        let bytes = Bytes::from(bytes);
        let _ = decode(bytes.clone());
        let _ = proto::Envelope::decode(bytes.clone()).map(envelope_from_proto);
        let _ = proto::GetRequest::decode(bytes.clone()).map(get_from_proto);
        let _ = proto::SetRequest::decode(bytes.clone()).map(set_from_proto);
        let _ = proto::DeleteRequest::decode(bytes.clone()).map(delete_from_proto);
        let _ = proto::ReadReply::decode(bytes.clone()).map(read_reply_from_proto);
        let _ = proto::WriteReply::decode(bytes.clone()).map(write_reply_from_proto);
        let _ = proto::InfoReply::decode(bytes).map(info_from_proto);
    }

    /// Damaged messages get past the protobuf layer more often than random bytes do.
    #[test]
    fn no_damage_makes_reading_panic(message in prop_oneof![4 => any_message(), 1 => any_copy()], at in any::<usize>(), byte in any::<u8>()) {
        let mut bytes = encode(&message).to_vec();
        if !bytes.is_empty() {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        let _ = decode(Bytes::from(bytes));
    }
}

#[test]
fn copied_rows_of_other_slots_are_refused() {
    let key = Bytes::from("k");
    let value = Bytes::from("v");
    let slot = kv_core::slot_of(&key);
    let entry = Entry { version: Version::default(), operation: Operation::Set { key, value } };
    let rows = copied_entries(&[entry], &SlotRange::partition(1).unwrap(), ShardId(3));

    for half in SlotRange::partition(2).unwrap() {
        let slots = vec![half];
        let change = SlotChange::Begin { at: Offset(1) };
        let entry = SlotEntry { migration: MigrationId(1), slots, change, rows: rows.clone() };
        let read = copy::change_from_proto(copy::change_to_proto(&entry));
        assert_eq!(read.is_ok(), half.contains(slot));
    }
}

#[test]
fn keys_and_values_beyond_the_limits_are_refused() {
    let deadline = Duration::from_secs(1);
    let set = |key_bytes: usize, value_bytes: usize| {
        set_from_proto(set_to_proto(
            vec![0; key_bytes].into(),
            vec![0; value_bytes].into(),
            deadline,
        ))
    };

    assert!(set(1, 0).is_ok());
    assert!(set(KEY_BYTES_MAX, VALUE_BYTES_MAX).is_ok());
    assert_eq!(set(0, 0), Err(WireError::KeyLength(0)));
    let long = KEY_BYTES_MAX + 1;
    assert_eq!(set(long, 0), Err(WireError::KeyLength(long)));
    let large = VALUE_BYTES_MAX + 1;
    assert_eq!(set(1, large), Err(WireError::ValueLength(large)));

    let get = get_to_proto(Bytes::new(), Level::Lease, None, Epoch(0), deadline);
    assert_eq!(get_from_proto(get), Err(WireError::KeyLength(0)));
    let delete = delete_to_proto(Bytes::new(), deadline);
    assert_eq!(delete_from_proto(delete), Err(WireError::KeyLength(0)));
}

#[test]
fn a_prepare_beyond_the_limits_is_refused() {
    let prepare = |count: u64, key_bytes: usize| {
        let entry = Entry {
            version: Version::new(Epoch(1), Offset(1)),
            operation: Operation::Delete { key: vec![0; key_bytes].into() },
        };
        let message = Message {
            epoch: Epoch(1),
            body: Body::Prepare {
                prev: Version::ZERO,
                entries: (0..count).map(|_| entry.clone()).collect(),
                committed: Offset::ZERO,
            },
        };
        decode(encode(&message.into()))
    };

    assert!(prepare(BATCH_ENTRIES_MAX, 1).is_ok());
    assert!(prepare(BATCH_ENTRIES_MAX + 1, 1).is_err());
    assert!(prepare(1, 0).is_err());
    assert!(prepare(1, KEY_BYTES_MAX + 1).is_err());
}

#[test]
fn numbers_near_overflow_are_refused() {
    let commit = |epoch: u64, upto: u64| {
        let message = Message { epoch: Epoch(epoch), body: Body::Commit { upto: Offset(upto) } };
        decode(encode(&message.into()))
    };

    assert!(commit(NUMBER_MAX, NUMBER_MAX).is_ok());
    assert!(commit(u64::MAX, 1).is_err());
    assert!(commit(1, u64::MAX).is_err());
}

#[test]
fn redirect_contains_the_address_of_the_writer() {
    let map = one_shard(&["a:1", "b:2"], Some(2), 1);
    let slot = Slot::new(7).unwrap();
    let outcome = Outcome::Fail(Refusal::NotWriter(Some(NodeId(2))));
    let moved =
        proto::Moved { slot: 7, shard: Some(0), writer: Some(2), address: Some("b:2".to_owned()) };
    let refusal = proto::Refusal { kind: Some(proto::refusal::Kind::Moved(moved)) };
    let (_, cluster) = watch::channel(map);
    let reply = write_reply_to_proto(node(&cluster), slot, outcome);

    let expected = proto::write_reply::Result::Refusal(refusal);
    assert_eq!(reply.result, Some(expected));
}

#[test]
fn reply_of_another_kind_than_the_request_is_refused() {
    let outcome = Outcome::Ok(Reply::written(Version::ZERO, ShardId(0), Epoch(1), NODE));
    let slot = Slot::new(0).unwrap();
    let (_, cluster) = watch::channel(ClusterMap::default());

    let reply = pipeline_reply_to_proto(1, RequestKind::Write, node(&cluster), slot, outcome);
    assert!(pipeline_reply_from_proto(RequestKind::Write, reply.clone()).is_ok());
    assert_eq!(pipeline_reply_from_proto(RequestKind::Read, reply), Err(WireError::Mismatch));
}
