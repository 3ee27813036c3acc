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
    is_read: bool,
    node: ReplyingNode<'_>,
    slot: Slot,
    outcome: Outcome<Reply>,
) -> proto::PipelineReply {
    let reply = if is_read {
        ProtoReply::Read(read_reply_to_proto(node, slot, outcome))
    } else {
        ProtoReply::Write(write_reply_to_proto(node, slot, outcome))
    };
    proto::PipelineReply { number, reply: Some(reply) }
}

/// Encodes the reply to an invalid request of a stream.
#[must_use]
pub fn pipeline_rejected_to_proto(number: u64, error: &WireError) -> proto::PipelineReply {
    let reply = ProtoReply::Rejected(error.to_string());
    proto::PipelineReply { number, reply: Some(reply) }
}

/// Decodes the reply to a request of a stream. The inner error is the reason why the request was
/// invalid.
///
/// # Errors
/// Names the field that is missing or exceeds the limits. `Mismatch` if the reply does not match
/// the request.
pub fn pipeline_reply_from_proto(
    is_read: bool,
    reply: proto::PipelineReply,
) -> Result<Result<Outcome<Reply>, String>, WireError> {
    match (is_read, reply.reply.ok_or(WireError::Missing("reply"))?) {
        (true, ProtoReply::Read(read)) => read_reply_from_proto(read).map(Ok),
        (false, ProtoReply::Write(written)) => write_reply_from_proto(written).map(Ok),
        (_, ProtoReply::Rejected(why)) => Ok(Err(why)),
        _ => Err(WireError::Mismatch),
    }
}
