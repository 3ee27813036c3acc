//! Conversion of messages between the members of a shard.

use std::time::Duration;

use kv_core::limits::BATCH_ENTRIES_MAX;
use kv_core::{Body, Entry, Message, NodeId, Operation, SessionId};

use super::copy::{self, change_from_proto, change_to_proto};
use super::{WireError, check_key, check_value, detach, epoch, in_range, offset, proto};
use super::{version, version_to_proto};
use crate::message::{Lane, PeerMessage, SnapshotChunk};

type ProtoBody = proto::peer_message::Body;
type ProtoOperation = proto::entry::Operation;

/// Encodes a message in an envelope.
#[must_use]
pub fn envelope_to_proto(from: NodeId, to: NodeId, message: &PeerMessage) -> proto::Envelope {
    proto::Envelope { from: from.0, to: to.0, message: Some(message_to_proto(message)) }
}

/// Decodes an envelope: the sender, the receiver, and the message.
///
/// # Errors
/// If the message is invalid or exceeds the limits.
pub fn envelope_from_proto(
    envelope: proto::Envelope,
) -> Result<(NodeId, NodeId, PeerMessage), WireError> {
    let message = envelope.message.ok_or(WireError::Missing("message"))?;
    Ok((NodeId(envelope.from), NodeId(envelope.to), message_from_proto(message)?))
}

/// Encodes a chunk of a snapshot.
#[must_use]
pub fn chunk_to_proto(chunk: SnapshotChunk) -> proto::SnapshotChunk {
    proto::SnapshotChunk {
        at: Some(version_to_proto(chunk.at)),
        position: chunk.position,
        bytes: chunk.bytes,
        crc: chunk.crc,
        client_rate: 0,
    }
}

/// Decodes a chunk of a snapshot.
///
/// # Errors
/// If it is invalid.
pub fn chunk_from_proto(chunk: proto::SnapshotChunk) -> Result<SnapshotChunk, WireError> {
    Ok(SnapshotChunk {
        at: version("at", chunk.at)?,
        position: chunk.position,
        bytes: chunk.bytes,
        crc: chunk.crc,
    })
}

pub(super) fn message_to_proto(message: &PeerMessage) -> proto::PeerMessage {
    let (epoch, body) = match message {
        PeerMessage::Protocol(message) => (message.epoch, body_to_proto(&message.body)),
        PeerMessage::CopyRequest { epoch, request } => {
            (*epoch, ProtoBody::CopyRequest(copy::request_to_proto(request)))
        }
        PeerMessage::CopyReply { epoch, reply } => {
            (*epoch, ProtoBody::CopyReply(copy::reply_to_proto(reply)))
        }
        PeerMessage::LowSpace { epoch } => {
            (*epoch, ProtoBody::LowSpace(proto::LowSpace { stalled: false }))
        }
        // Version 0.3 closes a link when it gets an unknown message. So `Stalled` and `Ping` are
        // encoded as messages that it knows, and that do no harm there.
        PeerMessage::Stalled { epoch } => {
            (*epoch, ProtoBody::LowSpace(proto::LowSpace { stalled: true }))
        }
        PeerMessage::Ping { epoch, nonce } => {
            (*epoch, ProtoBody::Probe(proto::Probe { sent: 0, nonce: Some(*nonce) }))
        }
        PeerMessage::Pong { epoch, nonce, lane } => (
            *epoch,
            ProtoBody::Pong(proto::Pong { nonce: *nonce, behind_data: *lane == Lane::Data }),
        ),
        PeerMessage::Probe { epoch, sent } => {
            (*epoch, ProtoBody::Probe(proto::Probe { sent: micros(*sent), nonce: None }))
        }
        PeerMessage::ProbeReply { epoch, sent, sync, commit } => {
            let reply = proto::ProbeReply {
                sent: micros(*sent),
                sync: micros(*sync),
                commit: commit.map(micros),
            };
            (*epoch, ProtoBody::ProbeReply(reply))
        }
        PeerMessage::SnapshotRequest { epoch, at, position, bytes_max } => {
            let request = proto::SnapshotRequest {
                at: Some(version_to_proto(*at)),
                position: *position,
                bytes_max: *bytes_max as u64,
            };
            (*epoch, ProtoBody::SnapshotRequest(request))
        }
        PeerMessage::SnapshotChunk { epoch, chunk, client_rate } => {
            let chunk =
                proto::SnapshotChunk { client_rate: *client_rate, ..chunk_to_proto(chunk.clone()) };
            (*epoch, ProtoBody::SnapshotChunk(chunk))
        }
    };
    proto::PeerMessage { epoch: epoch.0, body: Some(body) }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn body_to_proto(body: &Body) -> ProtoBody {
    match body {
        Body::Prepare { prev, entries, committed } => ProtoBody::Prepare(proto::Prepare {
            prev: Some(version_to_proto(*prev)),
            entries: entries.iter().map(entry_to_proto).collect(),
            committed: committed.0,
        }),
        Body::Prepared { upto, committed } => {
            ProtoBody::Prepared(proto::Prepared { upto: upto.0, committed: committed.0 })
        }
        Body::PrepareRejected { prev, hint } => {
            ProtoBody::PrepareRejected(proto::PrepareRejected {
                prev: Some(version_to_proto(*prev)),
                hint: Some(version_to_proto(*hint)),
            })
        }
        Body::Stale { promised } => ProtoBody::Stale(proto::Stale { promised: promised.0 }),
        Body::Commit { upto } => ProtoBody::Commit(proto::Commit { upto: upto.0 }),
        Body::Committed { upto } => ProtoBody::Committed(proto::Committed { upto: upto.0 }),
        Body::Seal => ProtoBody::Seal(proto::Seal {}),
        Body::Sealed { end, session } => ProtoBody::Sealed(proto::Sealed {
            end: Some(version_to_proto(*end)),
            session: session.0,
        }),
        Body::Confirm { round } => ProtoBody::Confirm(proto::Confirm { round: *round }),
        Body::Confirmed { round } => ProtoBody::Confirmed(proto::Confirmed { round: *round }),
        Body::Rollback { after } => ProtoBody::Rollback(proto::Rollback { after: after.0 }),
        Body::RepairRequest { session } => {
            ProtoBody::RepairRequest(proto::RepairRequest { session: session.0 })
        }
        Body::RepairTarget { session, end } => {
            ProtoBody::RepairTarget(proto::RepairTarget { session: session.0, end: end.0 })
        }
        Body::SnapshotOffer { at, bytes } => ProtoBody::SnapshotOffer(proto::SnapshotOffer {
            at: Some(version_to_proto(*at)),
            bytes: *bytes,
        }),
    }
}

pub(super) fn message_from_proto(message: proto::PeerMessage) -> Result<PeerMessage, WireError> {
    let message_epoch = epoch("epoch", message.epoch)?;

    let body = match message.body.ok_or(WireError::Missing("body"))? {
        ProtoBody::Prepare(body) => prepare_from_proto(body)?,
        ProtoBody::Prepared(body) => Body::Prepared {
            upto: offset("upto", body.upto)?,
            committed: offset("committed", body.committed)?,
        },
        ProtoBody::PrepareRejected(body) => Body::PrepareRejected {
            prev: version("prev", body.prev)?,
            hint: version("hint", body.hint)?,
        },
        ProtoBody::Stale(body) => Body::Stale { promised: epoch("promised", body.promised)? },
        ProtoBody::Commit(body) => Body::Commit { upto: offset("upto", body.upto)? },
        ProtoBody::Committed(body) => Body::Committed { upto: offset("upto", body.upto)? },
        ProtoBody::Seal(proto::Seal {}) => Body::Seal,
        ProtoBody::Sealed(body) => {
            Body::Sealed { end: version("end", body.end)?, session: SessionId(body.session) }
        }
        ProtoBody::Confirm(body) => Body::Confirm { round: body.round },
        ProtoBody::Confirmed(body) => Body::Confirmed { round: body.round },
        ProtoBody::Rollback(body) => Body::Rollback { after: offset("after", body.after)? },
        ProtoBody::RepairRequest(body) => Body::RepairRequest { session: SessionId(body.session) },
        ProtoBody::RepairTarget(body) => {
            Body::RepairTarget { session: SessionId(body.session), end: offset("end", body.end)? }
        }
        ProtoBody::SnapshotOffer(body) => {
            Body::SnapshotOffer { at: version("at", body.at)?, bytes: body.bytes }
        }

        // The remaining messages belong to the node, not to the protocol.
        ProtoBody::SnapshotRequest(body) => {
            return Ok(PeerMessage::SnapshotRequest {
                epoch: message_epoch,
                at: version("at", body.at)?,
                position: body.position,
                bytes_max: copy::bytes_max(body.bytes_max),
            });
        }
        ProtoBody::SnapshotChunk(body) => {
            return Ok(PeerMessage::SnapshotChunk {
                epoch: message_epoch,
                client_rate: body.client_rate,
                chunk: chunk_from_proto(body)?,
            });
        }
        ProtoBody::Probe(proto::Probe { nonce: Some(nonce), .. }) => {
            return Ok(PeerMessage::Ping { epoch: message_epoch, nonce });
        }
        ProtoBody::Pong(proto::Pong { nonce, behind_data }) => {
            let lane = if behind_data { Lane::Data } else { Lane::Control };
            return Ok(PeerMessage::Pong { epoch: message_epoch, nonce, lane });
        }
        ProtoBody::LowSpace(proto::LowSpace { stalled: true }) => {
            return Ok(PeerMessage::Stalled { epoch: message_epoch });
        }
        ProtoBody::LowSpace(_) => return Ok(PeerMessage::LowSpace { epoch: message_epoch }),
        ProtoBody::Probe(body) => {
            let sent = Duration::from_micros(body.sent);
            return Ok(PeerMessage::Probe { epoch: message_epoch, sent });
        }
        ProtoBody::ProbeReply(body) => {
            return Ok(PeerMessage::ProbeReply {
                epoch: message_epoch,
                sent: Duration::from_micros(body.sent),
                sync: Duration::from_micros(body.sync),
                commit: body.commit.map(Duration::from_micros),
            });
        }
        ProtoBody::CopyRequest(body) => {
            return Ok(PeerMessage::CopyRequest {
                epoch: message_epoch,
                request: copy::request_from_proto(body)?,
            });
        }
        ProtoBody::CopyReply(body) => {
            return Ok(PeerMessage::CopyReply {
                epoch: message_epoch,
                reply: copy::reply_from_proto(body)?,
            });
        }
    };

    Ok(Message { epoch: message_epoch, body }.into())
}

fn prepare_from_proto(body: proto::Prepare) -> Result<Body, WireError> {
    let count = u64::try_from(body.entries.len()).unwrap_or(u64::MAX);
    in_range("entries", count, 0, BATCH_ENTRIES_MAX)?;
    Ok(Body::Prepare {
        prev: version("prev", body.prev)?,
        entries: body.entries.into_iter().map(entry_from_proto).collect::<Result<_, _>>()?,
        committed: offset("committed", body.committed)?,
    })
}

fn entry_to_proto(entry: &Entry) -> proto::Entry {
    let operation = match &entry.operation {
        Operation::EpochStart => ProtoOperation::EpochStart(proto::EpochStart {}),
        Operation::Set { key, value } => {
            ProtoOperation::Set(proto::SetOperation { key: key.clone(), value: value.clone() })
        }
        Operation::Delete { key } => {
            ProtoOperation::Delete(proto::DeleteOperation { key: key.clone() })
        }
        Operation::Slots(change) => ProtoOperation::Slots(change_to_proto(change)),
    };
    proto::Entry { version: Some(version_to_proto(entry.version)), operation: Some(operation) }
}

fn entry_from_proto(entry: proto::Entry) -> Result<Entry, WireError> {
    let operation = match entry.operation.ok_or(WireError::Missing("operation"))? {
        ProtoOperation::EpochStart(proto::EpochStart {}) => Operation::EpochStart,
        ProtoOperation::Set(proto::SetOperation { key, value }) => {
            check_key(&key)?;
            check_value(&value)?;
            let (key, value) = detach(&key, &value);
            Operation::Set { key, value }
        }
        ProtoOperation::Delete(proto::DeleteOperation { key }) => {
            check_key(&key)?;
            let (key, _) = detach(&key, &[]);
            Operation::Delete { key }
        }
        ProtoOperation::Slots(change) => Operation::Slots(Box::new(change_from_proto(change)?)),
    };
    Ok(Entry { version: version("version", entry.version)?, operation })
}
