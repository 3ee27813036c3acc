//! Conversion of clients' requests and their replies.

use std::time::Duration;

use bytes::Bytes;
use kv_core::{Condition, Epoch, Etag, Level, NodeId, Outcome, Refusal, ShardId, Slot, Version};

use super::{
    ReplyingNode, WireError, check_key, check_value, detach, epoch, proto, version,
    version_to_proto,
};
use crate::request::{Reply, ReplyKind, Request};

type ReadResult = proto::read_reply::Result;
type WriteResult = proto::write_reply::Result;
type RefusalKind = proto::refusal::Kind;
type Write = proto::write_if_request::Write;

/// Encodes a read.
#[must_use]
pub fn get_to_proto(
    key: Bytes,
    level: Level,
    token: Option<Version>,
    since: Epoch,
    deadline: Duration,
) -> proto::GetRequest {
    let level = match level {
        Level::Local => proto::Level::Local,
        Level::Lease => proto::Level::Lease,
        Level::Quorum => proto::Level::Quorum,
        Level::Replica => proto::Level::Replica,
    };

    proto::GetRequest {
        key,
        level: level.into(),
        token: token.map(version_to_proto),
        deadline_ms: deadline_to_proto(deadline),
        since: since.0,
    }
}

/// Decodes a read and its timeout. Without a limit, the node chooses one.
///
/// # Errors
/// Names the field that exceeds the limits.
pub fn get_from_proto(
    request: proto::GetRequest,
) -> Result<(Request, Option<Duration>), WireError> {
    check_key(&request.key)?;
    let level = level_from_proto(request.level)?;
    let token = match request.token {
        Some(token) => Some(version("token", Some(token))?),
        None => None,
    };
    let since = epoch("since", request.since)?;

    let deadline = deadline_from_proto(request.deadline_ms);
    Ok((Request::Get { key: request.key, level, token, since }, deadline))
}

pub(super) fn level_from_proto(level: i32) -> Result<Level, WireError> {
    match proto::Level::try_from(level) {
        Ok(proto::Level::Local) => Ok(Level::Local),
        Ok(proto::Level::Unspecified | proto::Level::Lease) => Ok(Level::Lease),
        Ok(proto::Level::Quorum) => Ok(Level::Quorum),
        Ok(proto::Level::Replica) => Ok(Level::Replica),
        Err(_) => Err(WireError::Missing("level")),
    }
}

/// Encodes a set.
#[must_use]
pub fn set_to_proto(key: Bytes, value: Bytes, deadline: Duration) -> proto::SetRequest {
    proto::SetRequest { key, value, deadline_ms: deadline_to_proto(deadline) }
}

/// Decodes a set and its timeout.
///
/// # Errors
/// Names the field that exceeds the limits.
pub fn set_from_proto(
    request: proto::SetRequest,
) -> Result<(Request, Option<Duration>), WireError> {
    check_key(&request.key)?;
    check_value(&request.value)?;
    let (key, value) = detach(&request.key, &request.value);
    let deadline = deadline_from_proto(request.deadline_ms);
    Ok((Request::Set { key, value }, deadline))
}

/// Encodes a delete.
#[must_use]
pub fn delete_to_proto(key: Bytes, deadline: Duration) -> proto::DeleteRequest {
    proto::DeleteRequest { key, deadline_ms: deadline_to_proto(deadline) }
}

/// Decodes a delete and its timeout.
///
/// # Errors
/// Names the field that exceeds the limits.
pub fn delete_from_proto(
    request: proto::DeleteRequest,
) -> Result<(Request, Option<Duration>), WireError> {
    check_key(&request.key)?;
    let deadline = deadline_from_proto(request.deadline_ms);
    let (key, _) = detach(&request.key, &[]);
    Ok((Request::Delete { key }, deadline))
}

/// Encodes a conditional set, or without a value a conditional delete.
#[must_use]
pub fn write_if_to_proto(
    key: Bytes,
    value: Option<Bytes>,
    condition: Condition,
    deadline: Duration,
) -> proto::WriteIfRequest {
    let mut encoded = proto::Condition::default();
    match condition {
        Condition::Absent => encoded.absent = true,
        Condition::Unwritten => encoded.unwritten = true,
        Condition::Exists => encoded.exists = true,
        Condition::Version(etag) => encoded.version = Some(etag.to_string()),
        Condition::OtherVersion(etag) => encoded.other_version = Some(etag.to_string()),
        Condition::Value(value) => encoded.value = Some(value),
    }

    let write = match value {
        Some(value) => Write::Set(set_to_proto(key, value, deadline)),
        None => Write::Delete(delete_to_proto(key, deadline)),
    };
    proto::WriteIfRequest { condition: Some(encoded), write: Some(write) }
}

/// Decodes a conditional write and its timeout.
///
/// # Errors
/// Names the field that is missing, malformed or beyond the limits.
pub fn write_if_from_proto(
    request: proto::WriteIfRequest,
) -> Result<(Request, Option<Duration>), WireError> {
    let proto::Condition { absent, exists, version, other_version, value, unwritten } =
        request.condition.unwrap_or_default();
    value.as_deref().map_or(Ok(()), check_value)?;

    let stated = [
        absent.then_some(Condition::Absent),
        exists.then_some(Condition::Exists),
        version.map(|text| text.parse()).transpose()?.map(Condition::Version),
        other_version.map(|text| text.parse()).transpose()?.map(Condition::OtherVersion),
        value.map(Condition::Value),
        unwritten.then_some(Condition::Unwritten),
    ];

    let count = stated.iter().flatten().count();
    let condition = stated
        .into_iter()
        .flatten()
        .next()
        .filter(|_| count == 1)
        .ok_or(WireError::Conditions(count))?;

    let (write, deadline) = match request.write.ok_or(WireError::Missing("write"))? {
        Write::Set(set) => set_from_proto(set)?,
        Write::Delete(delete) => delete_from_proto(delete)?,
    };
    let key = write.key().clone();
    let value = write.value().cloned();
    Ok((Request::WriteIf { key, value, condition }, deadline))
}

fn etag_to_proto(etag: Option<Etag>) -> String {
    etag.map_or_else(String::new, |etag| etag.to_string())
}

fn etag_from_proto(text: &str) -> Result<Option<Etag>, WireError> {
    Ok((!text.is_empty()).then(|| text.parse()).transpose()?)
}

fn value_to_proto(reply: Reply) -> proto::Value {
    proto::Value {
        value: reply.value,
        version: reply.version.map(version_to_proto),
        token: Some(version_to_proto(reply.token)),
        shard: reply.shard.0,
        version_shard: (reply.version_shard != reply.shard).then_some(reply.version_shard.0),
        since: reply.since.0,
        etag: etag_to_proto(reply.etag),
    }
}

fn value_from_proto(read: proto::Value, kind: ReplyKind, node: u64) -> Result<Reply, WireError> {
    if let Some(value) = &read.value {
        check_value(value)?;
    }

    let found = read.version.map(|found| version("version", Some(found)));
    Ok(Reply {
        kind,
        etag: etag_from_proto(&read.etag)?,
        value: read.value,
        version: found.transpose()?,
        token: version("token", read.token)?,
        shard: ShardId(read.shard),
        version_shard: ShardId(read.version_shard.unwrap_or(read.shard)),
        since: epoch("since", read.since)?,
        node: NodeId(node),
    })
}

/// Encodes the outcome that a read has at a node.
#[must_use]
pub fn read_reply_to_proto(
    node: ReplyingNode<'_>,
    slot: Slot,
    outcome: Outcome<Reply>,
) -> proto::ReadReply {
    let refused = |refusal| ReadResult::Refusal(refusal_to_proto(node, slot, refusal));
    let result = match outcome {
        Outcome::Ok(reply) => ReadResult::Value(value_to_proto(reply)),
        Outcome::Fail(refusal) => refused(refusal),
        Outcome::Info(()) => refused(Refusal::NotReady), // A read has no effect.
    };
    proto::ReadReply { node: node.id.0, result: Some(result) }
}

/// Decodes the reply to a read.
///
/// # Errors
/// Names the field that is missing or exceeds the limits.
pub fn read_reply_from_proto(reply: proto::ReadReply) -> Result<Outcome<Reply>, WireError> {
    match reply.result.ok_or(WireError::Missing("result"))? {
        ReadResult::Value(read) => {
            value_from_proto(read, ReplyKind::Key, reply.node).map(Outcome::Ok)
        }
        ReadResult::Refusal(refusal) => refusal_from_proto(&refusal).map(Outcome::Fail),
    }
}

/// Encodes the outcome that a write has at a node.
#[must_use]
pub fn write_reply_to_proto(
    node: ReplyingNode<'_>,
    slot: Slot,
    outcome: Outcome<Reply>,
) -> proto::WriteReply {
    let result = match outcome {
        Outcome::Ok(reply) if reply.kind == ReplyKind::Mismatch => {
            WriteResult::Mismatch(value_to_proto(reply))
        }
        Outcome::Ok(reply) => WriteResult::Written(proto::Written {
            version: Some(version_to_proto(reply.token)),
            shard: reply.shard.0,
            since: reply.since.0,
            etag: etag_to_proto(reply.etag),
        }),
        Outcome::Fail(refusal) => WriteResult::Refusal(refusal_to_proto(node, slot, refusal)),
        Outcome::Info(()) => WriteResult::Unknown(proto::Unknown {}),
    };
    proto::WriteReply { node: node.id.0, result: Some(result) }
}

/// Decodes the reply to a write.
///
/// # Errors
/// Names the field that is missing or exceeds the limits.
pub fn write_reply_from_proto(reply: proto::WriteReply) -> Result<Outcome<Reply>, WireError> {
    match reply.result.ok_or(WireError::Missing("result"))? {
        WriteResult::Written(written) => Ok(Outcome::Ok(Reply {
            etag: etag_from_proto(&written.etag)?,
            ..Reply::written(
                version("version", written.version)?,
                ShardId(written.shard),
                epoch("since", written.since)?,
                NodeId(reply.node),
            )
        })),
        WriteResult::Mismatch(present) => {
            value_from_proto(present, ReplyKind::Mismatch, reply.node).map(Outcome::Ok)
        }
        WriteResult::Refusal(refusal) => refusal_from_proto(&refusal).map(Outcome::Fail),
        WriteResult::Unknown(proto::Unknown {}) => Ok(Outcome::Info(())),
    }
}

/// Encodes a refusal. A redirect also contains what the node knows about the slot, so that a client
/// need not look it up.
pub(super) fn refusal_to_proto(
    node: ReplyingNode<'_>,
    slot: Slot,
    refusal: Refusal,
) -> proto::Refusal {
    let reason = match refusal {
        Refusal::NotWriter(writer) => {
            let cluster = node.cluster.borrow();
            let address = writer.and_then(|writer| cluster.nodes.get(&writer));
            let moved = RefusalKind::Moved(proto::Moved {
                slot: u32::from(slot.number()),
                shard: cluster.owner(slot).map(|shard| shard.0),
                writer: writer.map(|writer| writer.0),
                address: address.cloned(),
            });
            return proto::Refusal { kind: Some(moved) };
        }
        Refusal::NotReady => proto::Reason::TryAgain,
        Refusal::Behind => proto::Reason::Behind,
        Refusal::RolledBack => proto::Reason::RolledBack,
        Refusal::Unconfirmed => proto::Reason::Unconfirmed,
        Refusal::Busy => proto::Reason::Busy,
        Refusal::DiskFull => proto::Reason::DiskFull,
    };
    proto::Refusal { kind: Some(RefusalKind::Reason(reason.into())) }
}

pub(super) fn refusal_from_proto(refusal: &proto::Refusal) -> Result<Refusal, WireError> {
    let reason = match refusal.kind.as_ref().ok_or(WireError::Missing("kind"))? {
        RefusalKind::Moved(moved) => return Ok(Refusal::NotWriter(moved.writer.map(NodeId))),
        RefusalKind::Reason(reason) => proto::Reason::try_from(*reason),
    };

    match reason {
        Ok(proto::Reason::TryAgain) => Ok(Refusal::NotReady),
        Ok(proto::Reason::Behind) => Ok(Refusal::Behind),
        Ok(proto::Reason::RolledBack) => Ok(Refusal::RolledBack),
        Ok(proto::Reason::Unconfirmed) => Ok(Refusal::Unconfirmed),
        Ok(proto::Reason::Busy) => Ok(Refusal::Busy),
        Ok(proto::Reason::DiskFull) => Ok(Refusal::DiskFull),
        Ok(proto::Reason::Unspecified) | Err(_) => Err(WireError::Missing("reason")),
    }
}

/// Returns whole milliseconds, at least one: with 0, the node would choose the limit.
pub(super) fn deadline_to_proto(deadline: Duration) -> u64 {
    u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX).max(1)
}

pub(super) fn deadline_from_proto(deadline_ms: u64) -> Option<Duration> {
    (deadline_ms > 0).then(|| Duration::from_millis(deadline_ms))
}
