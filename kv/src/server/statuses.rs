//! The gRPC statuses of unary calls that did not succeed, as `kv.proto` documents them.
//!
//! A definite failure is never `UNAVAILABLE`, since gRPC libraries report a broken connection with
//! that code. Nor is an unknown outcome, since callers and proxies often retry it.

use kv_core::Refusal;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::error::{ClientError, Outcome};
use crate::forward::explain;
use crate::request::Reply;

/// The status of a request that admission control refuses for lack of resources.
#[must_use]
pub fn busy(message: &str) -> Status {
    labelled(Status::resource_exhausted(message), "fail", Refusal::Busy.name())
}

/// Returns the reply of a success, and a status for every other outcome.
pub(super) fn reply_or_status(outcome: Outcome<Reply>) -> Result<Reply, Status> {
    match outcome {
        Outcome::Ok(reply) => Ok(reply),
        Outcome::Fail(error) => Err(failed(&error)),
        Outcome::Info(reason) => {
            Err(labelled(Status::deadline_exceeded(reason.to_string()), "info", reason.name()))
        }
    }
}

fn failed(error: &ClientError) -> Status {
    let code = match error {
        ClientError::Mismatch(_) => Code::FailedPrecondition,
        ClientError::Limits(_) => Code::InvalidArgument,
        ClientError::Refused(Refusal::Busy | Refusal::DiskFull) => Code::ResourceExhausted,
        _ => Code::Aborted,
    };
    let mut status = labelled(Status::new(code, explain(error)), "fail", error.name());

    if let ClientError::Mismatch(present) = error
        && let Some(etag) = present.etag
    {
        let etag = etag.to_string().parse().expect("a version is ASCII");
        status.metadata_mut().insert("kv-etag", etag);
    }
    status
}

fn labelled(mut status: Status, outcome: &'static str, error: &'static str) -> Status {
    status.metadata_mut().insert("kv-outcome", MetadataValue::from_static(outcome));
    status.metadata_mut().insert("kv-error", MetadataValue::from_static(error));
    status
}
