//! Conversion of pipelined requests and replies: those of unary calls, plus a request number.

use std::time::Duration;

use kv_core::{Outcome, Slot};

use super::request::{
    delete_from_proto, delete_to_proto, get_from_proto, get_to_proto, read_reply_from_proto,
    read_reply_to_proto, set_from_proto, set_to_proto, write_if_from_proto, write_if_to_proto,
    write_reply_from_proto, write_reply_to_proto,
};
use super::{ReplyingNode, WireError, proto};
use crate::request::{Reply, Request};

type ProtoRequest = proto::pipeline_request::Request;
type ProtoReply = proto::pipeline_reply::Reply;

/// The kind of a request, which decides the message that answers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    Read,
    Write,
}

impl From<&Request> for RequestKind {
    fn from(request: &Request) -> Self {
        if request.is_read() { Self::Read } else { Self::Write }
    }
}

/// The reason why a node has rejected a request of a stream as invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(pub String);

/// Encodes a request for a stream. The sender sets its number.
///
/// # Panics
/// If it is a scan, whose pages would delay the other replies.
#[must_use]
pub fn pipeline_request_to_proto(request: Request, deadline: Duration) -> proto::PipelineRequest {
    let request = match request {
        Request::Get { key, level, token, since } => {
            ProtoRequest::Get(get_to_proto(key, level, token, since, deadline))
        }
        Request::Set { key, value } => ProtoRequest::Set(set_to_proto(key, value, deadline)),
        Request::Delete { key } => ProtoRequest::Delete(delete_to_proto(key, deadline)),
        Request::WriteIf { key, value, condition } => {
            ProtoRequest::WriteIf(write_if_to_proto(key, value, condition, deadline))
        }
        Request::Scan(_) => unreachable!("a scan is a call of its own"),
    };
    proto::PipelineRequest { number: 0, request: Some(request) }
}

/// Decodes a request from a stream, and its timeout.
///
/// # Errors
/// Names the field that is missing or exceeds the limits.
pub fn pipeline_request_from_proto(
    request: proto::PipelineRequest,
) -> Result<(Request, Option<Duration>), WireError> {
    match request.request.ok_or(WireError::Missing("request"))? {
        ProtoRequest::Get(get) => get_from_proto(get),
        ProtoRequest::Set(set) => set_from_proto(set),
        ProtoRequest::Delete(delete) => delete_from_proto(delete),
        ProtoRequest::WriteIf(write) => write_if_from_proto(write),
    }
}

/// Encodes the outcome that a request of a stream has at a node.
#[must_use]
pub fn pipeline_reply_to_proto(
    number: u64,
    kind: RequestKind,
    node: ReplyingNode<'_>,
    slot: Slot,
    outcome: Outcome<Reply>,
) -> proto::PipelineReply {
    let reply = match kind {
        RequestKind::Read => ProtoReply::Read(read_reply_to_proto(node, slot, outcome)),
        RequestKind::Write => ProtoReply::Write(write_reply_to_proto(node, slot, outcome)),
    };
    proto::PipelineReply { number, reply: Some(reply) }
}

/// Encodes the reply to an invalid request of a stream.
#[must_use]
pub fn pipeline_rejected_to_proto(number: u64, error: &WireError) -> proto::PipelineReply {
    let reply = ProtoReply::Rejected(error.to_string());
    proto::PipelineReply { number, reply: Some(reply) }
}

/// Decodes the reply to a request of a stream. The inner error means that the request was invalid.
///
/// # Errors
/// Names the field that is missing or exceeds the limits. `Mismatch` if the reply does not match
/// the request.
pub fn pipeline_reply_from_proto(
    kind: RequestKind,
    reply: proto::PipelineReply,
) -> Result<Result<Outcome<Reply>, Rejection>, WireError> {
    match (kind, reply.reply.ok_or(WireError::Missing("reply"))?) {
        (RequestKind::Read, ProtoReply::Read(read)) => read_reply_from_proto(read).map(Ok),
        (RequestKind::Write, ProtoReply::Write(written)) => write_reply_from_proto(written).map(Ok),
        (_, ProtoReply::Rejected(why)) => Ok(Err(Rejection(why))),
        _ => Err(WireError::Mismatch),
    }
}
