//! Conversion between protobuf messages and the types of the store.
//!
//! Only this module uses both. Decoding is total: for any bytes, the result is a value within the
//! limits or a [`WireError`], never a panic. A decoded value may still be stale or forged; the
//! protocol handles that.

use bytes::Bytes;
use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{Condition, Epoch, NodeId, Offset, Version};
use prost::Message as _;
use tokio::sync::watch;

use crate::message::PeerMessage;
use crate::request::Request;
use crate::status::ClusterMap;

mod change;
mod cluster;
mod copy;
mod many;
mod peer;
mod request;
mod scan;

#[cfg(test)]
mod tests;

pub use change::{command_from_proto, command_to_proto};
pub use cluster::{Info, info_from_proto, info_to_proto};
pub use many::{
    Rejection, RequestKind, pipeline_rejected_to_proto, pipeline_reply_from_proto,
    pipeline_reply_to_proto, pipeline_request_from_proto, pipeline_request_to_proto,
};
pub use peer::{chunk_from_proto, chunk_to_proto, envelope_from_proto, envelope_to_proto};
pub use request::{
    delete_from_proto, delete_to_proto, get_from_proto, get_to_proto, read_reply_from_proto,
    read_reply_to_proto, set_from_proto, set_to_proto, write_if_from_proto, write_if_to_proto,
    write_reply_from_proto, write_reply_to_proto,
};
pub use scan::{scan_from_proto, scan_reply_from_proto, scan_reply_to_proto, scan_to_proto};

/// The messages and services of `proto/kv.proto`, generated.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::use_self,
    reason = "generated; the documentation is in proto/kv.proto"
)]
pub mod proto {
    tonic::include_proto!("kv");
}

/// `proto/kv.proto`, compiled: for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("../proto/kv.descriptors");

/// Maximum size of a gRPC message that a node or a client accepts, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum size of a request of a client, in bytes: the largest key and value, the value
/// of a condition, and the fields around them.
pub const REQUEST_MESSAGE_BYTES_MAX: usize = KEY_BYTES_MAX + 2 * VALUE_BYTES_MAX + 1024;

/// Maximum epoch and offset in a message. Additions to it cannot overflow.
pub const NUMBER_MAX: u64 = 1 << 62;

const _: () = assert!(2 * kv_core::limits::BATCH_BYTES_MAX <= MESSAGE_BYTES_MAX);

/// The node whose reply is encoded.
#[derive(Clone, Copy, Debug)]
pub struct ReplyingNode<'a> {
    pub id: NodeId,
    /// Its cluster map. Only a redirect reads it.
    pub cluster: &'a watch::Receiver<ClusterMap>,
}

/// Reason why a message is invalid. No part of it took effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The bytes are not a protobuf message of that type.
    #[error("the message is malformed: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// A required field is missing, or has a value that this version does not know.
    #[error("the field `{0}` is missing or unknown")]
    Missing(&'static str),
    /// A number is out of its range.
    #[error("the field `{field}` is {value}; allowed: {min} to {max}")]
    OutOfRange {
        /// The field.
        field: &'static str,
        /// Its value.
        value: u64,
        /// Minimum.
        min: u64,
        /// Maximum.
        max: u64,
    },
    /// The key is empty or too long.
    #[error("the key has {0} bytes; allowed: 1 to {KEY_BYTES_MAX}")]
    KeyLength(usize),
    /// The value is too long.
    #[error("the value has {0} bytes; allowed: up to {VALUE_BYTES_MAX}")]
    ValueLength(usize),
    /// A conditional write has no condition, or several.
    #[error("the write has {0} conditions; set exactly one")]
    Conditions(usize),
    /// A version is malformed.
    #[error(transparent)]
    Etag(#[from] kv_core::MalformedEtag),
    /// The request for a page is invalid.
    #[error(transparent)]
    Scan(#[from] crate::scan::ScanError),
    /// The reply does not match the request.
    #[error("the reply does not match the request")]
    Mismatch,
}

/// Checks the length of a key.
///
/// # Errors
/// Returns [`WireError::KeyLength`] unless the key has 1 to 4096 bytes.
pub fn check_key(key: &[u8]) -> Result<(), WireError> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) {
        Ok(())
    } else {
        Err(WireError::KeyLength(key.len()))
    }
}

/// Checks the length of a value.
///
/// # Errors
/// Returns [`WireError::ValueLength`] if the value exceeds 1 MiB.
pub fn check_value(value: &[u8]) -> Result<(), WireError> {
    if value.len() <= VALUE_BYTES_MAX { Ok(()) } else { Err(WireError::ValueLength(value.len())) }
}

/// Checks a request against the limits.
///
/// # Errors
/// Returns a [`WireError`] for the field that exceeds its limit.
pub fn check_request(request: &Request) -> Result<(), WireError> {
    match request {
        Request::Scan(scan) => return Ok(scan.check(None)?),
        Request::WriteIf { condition: Condition::Value(expected), .. } => check_value(expected)?,
        _ => {}
    }

    request.value().map_or(Ok(()), |value| check_value(value))?;
    check_key(request.key())
}

/// Copies a key and a value into separate memory. A received field is a slice of its network
/// buffer, which has kilobytes even for a request of a hundred bytes. The slice would keep the
/// whole buffer in memory as long as the value exists.
fn detach(key: &[u8], value: &[u8]) -> (Bytes, Bytes) {
    let mut both = Vec::with_capacity(key.len() + value.len());
    both.extend_from_slice(key);
    both.extend_from_slice(value);

    let mut value = Bytes::from(both);
    let key = value.split_to(key.len());
    (key, value)
}

/// Encodes a message between members, for a transport that is not gRPC.
#[must_use]
pub fn encode(message: &PeerMessage) -> Bytes {
    peer::message_to_proto(message).encode_to_vec().into()
}

/// Decodes a message between members.
///
/// # Errors
/// If the bytes are not the output of [`encode`], or exceed the limits.
pub fn decode(bytes: Bytes) -> Result<PeerMessage, WireError> {
    peer::message_from_proto(proto::PeerMessage::decode(bytes)?)
}

/// Encodes the reply to a kill: the id of the node that stops.
#[must_use]
pub fn kill_to_proto(node: NodeId) -> proto::KillReply {
    proto::KillReply { node: node.0 }
}

/// Decodes the id of the node that stops.
#[must_use]
pub fn kill_from_proto(reply: &proto::KillReply) -> NodeId {
    NodeId(reply.node)
}

fn in_range(field: &'static str, value: u64, min: u64, max: u64) -> Result<u64, WireError> {
    if (min..=max).contains(&value) {
        Ok(value)
    } else {
        Err(WireError::OutOfRange { field, value, min, max })
    }
}

fn epoch(field: &'static str, value: u64) -> Result<Epoch, WireError> {
    in_range(field, value, 0, NUMBER_MAX).map(Epoch)
}

fn offset(field: &'static str, value: u64) -> Result<Offset, WireError> {
    in_range(field, value, 0, NUMBER_MAX).map(Offset)
}

fn version_to_proto(version: Version) -> proto::Version {
    proto::Version { epoch: version.epoch.0, offset: version.offset.0 }
}

fn version(field: &'static str, version: Option<proto::Version>) -> Result<Version, WireError> {
    let version = version.ok_or(WireError::Missing(field))?;
    Ok(Version::new(epoch(field, version.epoch)?, offset(field, version.offset)?))
}
