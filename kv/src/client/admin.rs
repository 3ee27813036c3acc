//! Operator commands on the client side. Any node accepts them, so the client tries the nodes in
//! turn.

use std::time::Duration;

use kv_core::placement::{Accepted, Command, Overview, RequestState};
use kv_core::{NodeId, ShardId};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::pool::Rpc;
use super::{Client, ClientConfig};
use crate::error::ClientError;
use crate::wire::{command_to_proto, proto};

/// Interval at which the state of a request is read, and pause before the next node is tried.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a command was not observed to complete.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
pub enum AdminError {
    /// The command is not possible, or not allowed. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// No node could accept the command. Nothing has changed.
    #[error("{0}")]
    Unavailable(String),
    /// The command may have been accepted.
    #[error(
        "{0}; the outcome is unknown, and `kv admin status` shows whether a request is pending"
    )]
    Unknown(String),
    /// The request was accepted, and is not done yet.
    #[error(
        "request {request} is not done yet: it waits for {awaited}; the cluster continues with it, unless you run \
         `kv admin withdraw {request}`"
    )]
    Pending { request: u64, awaited: String },
    /// The request was withdrawn before it was done.
    #[error(
        "request {0} was withdrawn before it was done; `kv admin status` shows the present state"
    )]
    Withdrawn(u64),
}

/// Whether a call may change the cluster. Only then can its outcome be unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallKind {
    Query,
    Change,
}

impl Client {
    /// Fetches a summary of the cluster.
    ///
    /// # Errors
    /// Returns [`AdminError::Refused`] without operator credentials, and
    /// [`AdminError::Unavailable`] if no node can provide the summary.
    pub async fn overview(&mut self) -> Result<Overview, AdminError> {
        let call = async |mut rpc: Rpc, request| rpc.placement(request).await;
        let reply = self.operate(proto::PlacementRequest {}, CallKind::Query, call).await?;
        serde_json::from_str(&reply.json).map_err(|error| {
            AdminError::Refused(format!("the node's reply is unreadable: {error}; use its version"))
        })
    }

    /// Submits a command and returns its request number and plan. `token` is a random idempotency
    /// token: the command may be sent to several nodes, but takes effect once. With `is_dry_run`,
    /// nothing changes.
    ///
    /// # Errors
    /// Nothing has changed after [`AdminError::Refused`] or [`AdminError::Unavailable`]. After
    /// [`AdminError::Unknown`], the command may have been accepted.
    pub async fn submit(
        &mut self,
        command: &Command,
        token: u64,
        is_dry_run: bool,
    ) -> Result<Accepted, AdminError> {
        let change = Some(command_to_proto(command));
        let message = proto::ChangeRequest { change, token: Some(token), dry_run: is_dry_run };
        let call = async |mut rpc: Rpc, request| rpc.change(request).await;

        let kind = if is_dry_run { CallKind::Query } else { CallKind::Change };
        let proto::ChangeReply { plan, request, warnings } =
            self.operate(message, kind, call).await?;
        Ok(Accepted { request, plan, warnings })
    }

    /// Hands the writer's role to `to`, or to the member with the longest log. The shard may be
    /// omitted if it is unambiguous. Returns the shard and its new writer.
    ///
    /// # Errors
    /// Returns [`AdminError::Refused`] if no such member can take the role. After any other error,
    /// the shard may have another writer than before.
    pub async fn hand_over(
        &mut self,
        shard: Option<ShardId>,
        to: Option<NodeId>,
    ) -> Result<(ShardId, NodeId), AdminError> {
        let message = proto::HandOverRequest {
            shard: shard.map(|shard| shard.0),
            to: to.map(|to| to.0),
            is_forwarded: false,
        };
        let call = async |mut rpc: Rpc, request| rpc.hand_over(request).await;

        let reply = self.operate(message, CallKind::Change, call).await?;
        Ok((ShardId(reply.shard), NodeId(reply.writer)))
    }

    /// Passes a request for a hand-over to the writer, once.
    pub(crate) async fn forward_hand_over(
        &self,
        writer: NodeId,
        request: proto::HandOverRequest,
    ) -> Result<proto::HandOverReply, tonic::Status> {
        let not_sent = |error: ClientError| tonic::Status::aborted(error.to_string());
        let address = self.address_of(writer).map_err(not_sent)?;
        let call = async |mut rpc: Rpc, request| rpc.hand_over(request).await;

        let ClientConfig { attempt_timeout, timeout, .. } = self.config;
        self.pool
            .operate(address, attempt_timeout, timeout, request, call)
            .await
            .map_err(not_sent)?
    }

    /// Waits until a request is done, and returns the state of the cluster at that point. After an
    /// accepted loss, also waits for a writer. Calls `show` whenever what the request is waiting
    /// for changes.
    ///
    /// # Errors
    /// Returns [`AdminError::Withdrawn`] if the request was withdrawn. On timeout, returns
    /// [`AdminError::Pending`], or [`AdminError::Unknown`] if no node has reported the request's
    /// state.
    pub async fn wait_for(
        &mut self,
        request: u64,
        command: &Command,
        limit: Duration,
        mut show: impl FnMut(&str),
    ) -> Result<Overview, AdminError> {
        let deadline = Instant::now() + limit;
        let mut last = AdminError::Unknown(format!("no node knows request {request}"));

        loop {
            match self.overview().await {
                Ok(overview) => match progress(&overview, request, command) {
                    Some(Ok(())) => return Ok(overview),
                    Some(Err(AdminError::Pending { awaited, .. })) => {
                        let pending = AdminError::Pending { request, awaited: awaited.clone() };
                        if std::mem::replace(&mut last, pending) != last {
                            show(&awaited);
                        }
                    }
                    Some(Err(error @ AdminError::Withdrawn(_))) => return Err(error),
                    Some(Err(error)) => last = error,
                    None => {} // The node may read from a server that lags.
                },
                Err(error) => last = AdminError::Unknown(error.to_string()),
            }

            if Instant::now() >= deadline {
                return Err(last);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes a call at one node after the other, until one decides it or the deadline has passed.
    async fn operate<M: Clone, R, F>(
        &mut self,
        message: M,
        kind: CallKind,
        call: impl Fn(Rpc, tonic::Request<M>) -> F,
    ) -> Result<R, AdminError>
    where
        F: Future<Output = Result<tonic::Response<R>, tonic::Status>>,
    {
        if self.cluster().nodes.is_empty() {
            self.refresh().await.map_err(|error| match error {
                ClientError::Rejected(_) => AdminError::Refused(error.to_string()),
                error => AdminError::Unavailable(error.to_string()),
            })?;
        }

        let deadline = Instant::now() + self.config.timeout;
        let connect_timeout = self.config.attempt_timeout;
        let reply_timeout = self.config.timeout / 2;
        let mut may_have_happened = false;
        let mut answer: Option<String> = None;

        loop {
            let addresses = self.addresses_seeds_first();
            let address = &addresses[self.admin_node % addresses.len()];
            let pending =
                self.pool.operate(address, connect_timeout, reply_timeout, message.clone(), &call);

            let reason = match pending.await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(status)) => {
                    let mut reason = status.message().to_owned();
                    match status.code() {
                        Code::Aborted => {}
                        Code::Unimplemented => {
                            reason = format!(
                                "{address} runs an earlier version; upgrade the nodes, or use the `kv admin` of their version"
                            );
                        }
                        code if !is_refusal(code) => may_have_happened |= kind == CallKind::Change,
                        // The earlier attempt may still take effect.
                        _ if may_have_happened => return Err(AdminError::Unknown(reason)),
                        _ => return Err(AdminError::Refused(reason)),
                    }
                    answer.insert(reason).clone()
                }
                // What a node has said explains more than a later node that is out of reach.
                Err(error) => answer.clone().unwrap_or_else(|| error.to_string()),
            };

            self.admin_node += 1;
            if Instant::now() >= deadline {
                let error =
                    if may_have_happened { AdminError::Unknown } else { AdminError::Unavailable };
                return Err(error(reason));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns all addresses that this client knows, beginning with those it was created with.
    fn addresses_seeds_first(&self) -> Vec<String> {
        let others = self.addresses().into_iter().filter(|known| !self.seeds.contains(known));
        self.seeds.iter().cloned().chain(others).collect()
    }
}

/// Whether every node would refuse the call with this status.
fn is_refusal(code: Code) -> bool {
    use Code::{FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated};
    matches!(code, FailedPrecondition | InvalidArgument | PermissionDenied | Unauthenticated)
}

/// The state of a request. `None` if the overview does not have it.
fn progress(overview: &Overview, number: u64, command: &Command) -> Option<Result<(), AdminError>> {
    // After a restore without some nodes, another request may have the number.
    let request = overview
        .requests
        .iter()
        .find(|request| request.number == number && request.command == *command)?;

    Some(match (request.state, &request.command) {
        (RequestState::Withdrawn, _) => Err(AdminError::Withdrawn(number)),
        (RequestState::Pending, _) => {
            let awaited = overview.waits_for.get(&number).cloned().unwrap_or_default();
            Err(AdminError::Pending { request: number, awaited })
        }
        (RequestState::Done, Command::AcceptLoss { lost, .. }) => {
            match overview
                .shards
                .iter()
                .find(|shard| lost.is_subset(&shard.voters) && shard.writer.is_none())
            {
                Some(shard) => Err(AdminError::Unknown(format!(
                    "the loss is accepted, but shard {} has not elected a writer yet",
                    shard.shard
                ))),
                None => Ok(()),
            }
        }
        (RequestState::Done, _) => Ok(()),
    })
}
