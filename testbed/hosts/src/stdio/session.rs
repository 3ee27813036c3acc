//! The clients of the nodes. They are no processes: the router carries their requests.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use testbed::units::HumanDuration;
use testbed::workload::{Client, Completion, Invocation, protocol};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::fatal::Fatal;
use super::hosts::RoutedHosts;
use super::network::{Address, Packet};
use super::routing::Reply;
use crate::host::Hosts as _;

/// A client that has one request open at a time.
pub(super) struct Session {
    pub(super) hosts: Arc<RoutedHosts>,
    pub(super) client: u64,
    pub(super) node: u64,
}

impl Session {
    /// Gives a request its `msg_id`, and sends it unless the node is down.
    pub(super) fn send(&self, request: &mut Value) -> Option<oneshot::Receiver<Reply>> {
        let mut router = self.hosts.router_now();
        if !router.ports.contains_key(&self.node) {
            return None;
        }

        let (reply, replied) = oneshot::channel();
        let requests = router.clients.entry(self.client).or_default();
        requests.node = Some(self.node);
        requests.last += 1;
        requests.reply = Some(reply);
        request["msg_id"] = requests.last.into();

        let src = Address::Client(self.client);
        router.send(Packet::to_node(src, self.node, request.to_string()));
        Some(replied)
    }

    /// Performs an operation. An invalid reply ends the run.
    async fn call(&self, invocation: &Invocation) -> Completion {
        let workload = &self.hosts.layout().scenario().workload;
        let mut request = protocol::request(&workload.kind, invocation);
        let Some(replied) = self.send(&mut request) else {
            // As with a refused connection, it is certain that nothing has happened.
            return Completion::fail("the node is down");
        };

        let Ok(Ok(reply)) = timeout(workload.deadline, replied).await else {
            return protocol::without_reply(
                invocation,
                format!("no reply in {}", HumanDuration(workload.deadline)),
            );
        };

        let completion =
            protocol::completion(&workload.kind, invocation, &reply.body).and_then(|completion| {
                protocol::check_fields(&workload.kind, invocation, &reply.body).map(|()| completion)
            });
        completion.unwrap_or_else(|error| {
            let fatal = Fatal::WrongReply {
                request: request.to_string(),
                reply: reply.text,
                error: Box::new(error),
            };
            self.hosts.router_now().fail(reply.node, fatal);
            Completion::info("the reply is wrong")
        })
    }
}

#[async_trait]
impl Client for Session {
    /// The clients of a retired node turn to its successor.
    async fn prepare(&mut self) {
        let router = self.hosts.router.lock();
        self.node = router.groups.successor(self.node).unwrap_or(self.node);
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        Completion { node: Some(self.node), ..self.call(invocation).await }
    }
}
