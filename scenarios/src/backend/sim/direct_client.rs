//! Client of a directed run. It calls one node directly, without the network, and never another
//! one.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use checker::EventKind;
use kv::error::client_outcome;
use kv::handle::NodeHandle;
use kv::request::Request;
use kv_core::Epoch;

use crate::backend::client::{completion, level};
use crate::backend::{Client, Completion, Invocation};
use crate::scenario::Function;
use crate::scenario::key_bytes;

/// A client of one node.
pub(super) struct DirectClient {
    /// The node, or `None` if it is down.
    pub(super) node: Option<NodeHandle>,
    /// Timeout of an operation.
    pub(super) deadline: Duration,
}

#[async_trait]
impl Client for DirectClient {
    async fn perform(&mut self, invocation: &Invocation) -> Completion {
        let Some(node) = &self.node else {
            return Completion::of(EventKind::Fail);
        };
        let key = Bytes::from(key_bytes(&invocation.key));
        let request = match invocation.function {
            Function::Read => {
                Request::Get { key, level: level(invocation.level), token: None, since: Epoch(0) }
            }
            Function::Write => {
                let value = invocation.value.expect("a write has a value").to_string();
                Request::Set { key, value: value.into() }
            }
            Function::Delete => Request::Delete { key },
        };
        let (outcome, _) = node.request(request, self.deadline).await;
        completion(client_outcome(outcome))
    }
}
