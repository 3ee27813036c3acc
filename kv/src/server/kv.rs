//! The gRPC service for clients.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use kv_core::placement::Accepted;
use kv_core::{NodeId, Offset, Outcome, ShardId, Slot};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::shutdown::stopping;
use super::statuses::reply_or_status;
use super::{DEADLINE_DEFAULT, DEADLINE_MAX, ServerEnd, Shutdown, check_cluster, pipeline};
use crate::admission::{Caller, ClientAddress, ONLY_OPERATORS, ReplyPermit};
use crate::credentials::{is_direct, is_forwarded};
use crate::error::node_outcome;
use crate::forward::Forwarder;
use crate::hand_over;
use crate::handle::NodeHandle;
use crate::operator::CommandError;
use crate::request::{self, MANY_MAX, Reply, ReplyKind};
use crate::wire::proto::kv_server::Kv;
use crate::wire::{self, Info, WireError, proto};

/// Delay between the reply to a kill and the end of the node, so that the reply can be sent.
const KILL_DELAY: Duration = Duration::from_millis(50);

/// Timeout of a status report.
const STATUS_DEADLINE: Duration = Duration::from_secs(1);

/// Handles the requests of clients.
#[derive(Clone, Debug)]
pub struct KvService {
    pub(super) handle: NodeHandle,
    forwarder: Forwarder,
    allow_kill: bool,
    ended: mpsc::Sender<ServerEnd>,
    stop: Shutdown,
}

impl KvService {
    fn node(&self) -> wire::ReplyingNode<'_> {
        wire::ReplyingNode { id: self.handle.node, cluster: &self.handle.cluster }
    }

    /// Answers one request of a stream.
    fn answer_streamed(
        self: Arc<Self>,
        client: ClientAddress,
        request: proto::PipelineRequest,
    ) -> pipeline::Answer {
        let number = request.number;
        // The future is copied into its box, so it holds as little as possible.
        match wire::pipeline_request_from_proto(request) {
            Ok((request, deadline)) => Box::pin(async move {
                let kind = wire::RequestKind::from(&request);
                let slot = request.slot();
                let (outcome, permit) =
                    self.handle.request_of(client, request, bounded_timeout(deadline)).await;
                (wire::pipeline_reply_to_proto(number, kind, self.node(), slot, outcome), permit)
            }),
            Err(error) => Box::pin(ready((wire::pipeline_rejected_to_proto(number, &error), None))),
        }
    }

    pub(super) fn new(
        handle: NodeHandle,
        forwarder: Forwarder,
        allow_kill: bool,
        ended: mpsc::Sender<ServerEnd>,
        stop: Shutdown,
    ) -> Self {
        Self { handle, forwarder, allow_kill, ended, stop }
    }

    /// Answers a unary call about keys, unless the server stops first.
    ///
    /// A direct call gets this node's outcome as its reply. Any other call is forwarded if
    /// necessary, and gets a reply only if it succeeds: in generated code, a reply with a refusal
    /// would look like an empty success.
    async fn answer<M, R>(
        &self,
        call: Request<M>,
        decode: impl FnOnce(M) -> Result<(request::Request, Option<Duration>), WireError>,
        encode: fn(wire::ReplyingNode<'_>, Slot, Outcome<Reply>) -> R,
    ) -> Result<Response<R>, Status> {
        check_cluster(&self.handle, &call)?;
        let is_direct = is_direct(&call);
        let is_forwarded = is_forwarded(&call);
        let client = client_of(&call);
        let (request, deadline) = decode(call.into_inner())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let slot = request.slot();

        let answered = async {
            if is_direct && !is_forwarded {
                let (outcome, permit) =
                    self.handle.request_of(client, request, bounded_timeout(deadline)).await;
                return Ok(respond(encode(self.node(), slot, outcome), permit));
            }

            let (outcome, permit) =
                self.forwarder.perform(client, request, bounded_timeout(deadline)).await;
            let outcome = if is_direct {
                node_outcome(outcome)
            } else {
                Outcome::Ok(reply_or_status(outcome)?)
            };
            let id = if let Outcome::Ok(reply) = &outcome { reply.node } else { self.handle.node };
            Ok(respond(encode(wire::ReplyingNode { id, ..self.node() }, slot, outcome), permit))
        };

        tokio::select! {
            biased;
            answered = answered => answered,
            () = self.stopped() => Err(stopping()),
        }
    }

    /// Completes when the server stops.
    pub(super) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        self.stop.clone().wait()
    }
}

#[tonic::async_trait]
impl Kv for KvService {
    type PipelineStream = BoxStream<'static, Result<proto::PipelineReply, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<proto::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        check_cluster(&self.handle, &request)?;
        let service = Arc::new(self.clone());
        let client = client_of(&request);
        let answer = move |request| Arc::clone(&service).answer_streamed(client, request);
        let replies = pipeline::replies(request.into_inner(), Box::pin(self.stopped()), answer);
        Ok(Response::new(Box::pin(replies)))
    }

    async fn get(
        &self,
        request: Request<proto::GetRequest>,
    ) -> Result<Response<proto::ReadReply>, Status> {
        self.answer(request, wire::get_from_proto, wire::read_reply_to_proto).await
    }

    async fn scan(
        &self,
        request: Request<proto::ScanRequest>,
    ) -> Result<Response<proto::ScanReply>, Status> {
        let decode = |scan| wire::scan_from_proto(scan, self.handle.cluster_id());
        self.answer(request, decode, wire::scan_reply_to_proto).await
    }

    async fn write_if(
        &self,
        request: Request<proto::WriteIfRequest>,
    ) -> Result<Response<proto::WriteReply>, Status> {
        self.answer(request, wire::write_if_from_proto, wire::write_reply_to_proto).await
    }

    async fn write_many(
        &self,
        request: Request<proto::WriteManyRequest>,
    ) -> Result<Response<proto::WriteManyReply>, Status> {
        check_cluster(&self.handle, &request)?;
        let client = client_of(&request);
        let writes = request.into_inner().writes;
        if writes.len() > MANY_MAX {
            return Err(Status::invalid_argument(format!("a call has at most {MANY_MAX} writes")));
        }
        let writes: Result<Vec<_>, _> = writes.into_iter().map(wire::write_if_from_proto).collect();
        let writes = writes.map_err(|error| Status::invalid_argument(error.to_string()))?;

        let write = async |(request, deadline)| {
            let (outcome, _) =
                self.handle.request_of(client, request, bounded_timeout(deadline)).await;
            matches!(outcome, Outcome::Ok(Reply { kind: ReplyKind::Key, .. }))
        };
        tokio::select! {
            biased;
            is_done = futures::future::join_all(writes.into_iter().map(write)) => {
                Ok(Response::new(proto::WriteManyReply { is_done }))
            }
            () = self.stopped() => Err(stopping()),
        }
    }

    async fn set(
        &self,
        request: Request<proto::SetRequest>,
    ) -> Result<Response<proto::WriteReply>, Status> {
        self.answer(request, wire::set_from_proto, wire::write_reply_to_proto).await
    }

    async fn delete(
        &self,
        request: Request<proto::DeleteRequest>,
    ) -> Result<Response<proto::WriteReply>, Status> {
        self.answer(request, wire::delete_from_proto, wire::write_reply_to_proto).await
    }

    async fn change(
        &self,
        request: Request<proto::ChangeRequest>,
    ) -> Result<Response<proto::ChangeReply>, Status> {
        check_cluster(&self.handle, &request)?;
        if !is_operator(&request) {
            return Err(Status::permission_denied(ONLY_OPERATORS));
        }

        let proto::ChangeRequest { change, token, dry_run } = request.into_inner();
        let command = wire::command_from_proto(change)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let accepted = self.handle.commands()?.submit(&command, token, dry_run).await?;
        let Accepted { request, plan, warnings } = accepted;
        Ok(Response::new(proto::ChangeReply { plan, request, warnings }))
    }

    async fn placement(
        &self,
        request: Request<proto::PlacementRequest>,
    ) -> Result<Response<proto::PlacementReply>, Status> {
        check_cluster(&self.handle, &request)?;
        if !is_operator(&request) {
            return Err(Status::permission_denied(ONLY_OPERATORS));
        }

        let overview = self.handle.commands()?.overview().await?;
        let json = serde_json::to_string(&overview).expect("text and numbers are JSON");
        Ok(Response::new(proto::PlacementReply { json }))
    }

    async fn info(
        &self,
        request: Request<proto::InfoRequest>,
    ) -> Result<Response<proto::InfoReply>, Status> {
        // A node that has not joined yet has an empty map, and its status helps to find out why.
        if self.handle.cluster_id().is_some() {
            check_cluster(&self.handle, &request)?;
        }
        let proto::InfoRequest { digest, digest_at, node } = *request.get_ref();
        if digest && !is_operator(&request) {
            return Err(Status::permission_denied(
                "only operators may request a digest, which reads all data: use an operator's \
                 certificate or token",
            ));
        }

        if let Some(other) = node.map(NodeId).filter(|node| *node != self.handle.node) {
            let timeout = if digest { DEADLINE_MAX } else { 2 * STATUS_DEADLINE };
            let request = proto::InfoRequest { digest, digest_at, node: None };
            let asking =
                async { self.forwarder.session(timeout).await?.ask(other, timeout, request).await };
            let info = asking.await.map_err(|error| Status::unavailable(error.to_string()))?;
            return Ok(Response::new(wire::info_to_proto(&info)));
        }

        let status = async {
            if digest {
                let status = self.handle.status_with_digest(digest_at.map(Offset));
                tokio::time::timeout(DEADLINE_MAX, status).await
            } else {
                tokio::time::timeout(STATUS_DEADLINE, self.handle.status()).await
            }
        };
        let status = tokio::select! {
            biased;
            status = status => status.ok().flatten(),
            () = self.stop.clone().wait() => return Err(stopping()),
        };

        let cluster = self.handle.cluster();
        Ok(Response::new(wire::info_to_proto(&Info { cluster, status })))
    }

    async fn hand_over(
        &self,
        request: Request<proto::HandOverRequest>,
    ) -> Result<Response<proto::HandOverReply>, Status> {
        check_cluster(&self.handle, &request)?;
        if !is_operator(&request) {
            return Err(Status::permission_denied(ONLY_OPERATORS));
        }

        let request = request.into_inner();
        let to = request.to.map(NodeId);
        let map = self.handle.cluster();
        let (shard, view) = hand_over::shard_of(&map, request.shard.map(ShardId), to)
            .map_err(CommandError::from)?;

        let new_writer = match view.writer {
            Some(writer) if writer == self.handle.node && to == Some(writer) => to,
            Some(writer) if writer == self.handle.node => {
                hand_over::hand_over(&self.handle, &self.forwarder, to).await?
            }
            Some(writer) if !request.is_forwarded => {
                let client = self.forwarder.session(DEADLINE_DEFAULT).await;
                let client = client.map_err(|error| Status::aborted(error.to_string()))?;
                let request = proto::HandOverRequest { is_forwarded: true, ..request };
                return client.forward_hand_over(writer, request).await.map(Response::new);
            }
            _ => None,
        };

        let writer = new_writer.ok_or_else(|| {
            Status::aborted(format!(
                "shard {shard} has not got the requested writer; see `kv info`"
            ))
        })?;
        Ok(Response::new(proto::HandOverReply { shard: shard.0, writer: writer.0 }))
    }

    async fn kill(
        &self,
        request: Request<proto::KillRequest>,
    ) -> Result<Response<proto::KillReply>, Status> {
        check_cluster(&self.handle, &request)?;
        if !self.allow_kill {
            return Err(Status::permission_denied(
                "this node may not be killed by clients; it was started without --allow-kill",
            ));
        }

        let ended = self.ended.clone();
        tokio::spawn(async move {
            tokio::time::sleep(KILL_DELAY).await;
            // If it is full or closed, the server is already stopping.
            let _ = ended.try_send(ServerEnd::Killed);
        });
        Ok(Response::new(wire::kill_to_proto(self.handle.node)))
    }
}

impl From<CommandError> for Status {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Refused(_) => Self::failed_precondition(error.to_string()),
            CommandError::Unavailable => Self::aborted(error.to_string()),
            CommandError::Unknown => Self::deadline_exceeded(error.to_string()),
        }
    }
}

/// Returns the timeout of a request: the one that its client asks for, within the limit.
fn bounded_timeout(deadline: Option<Duration>) -> Duration {
    deadline.unwrap_or(DEADLINE_DEFAULT).min(DEADLINE_MAX)
}

/// Attaches a permit to a reply. The server holds the permit until the reply has been sent.
fn respond<T>(reply: T, permit: Option<ReplyPermit>) -> Response<T> {
    let mut response = Response::new(reply);
    if let Some(permit) = permit {
        response.extensions_mut().insert(permit);
    }
    response
}

/// The connection of a call. Without admission control, the server of gRPC knows it.
fn client_of<T>(call: &Request<T>) -> ClientAddress {
    call.extensions().get().copied().unwrap_or_else(|| ClientAddress(call.remote_addr()))
}

/// Whether the caller may do what only operators may. Without admission control, any caller may.
fn is_operator<T>(request: &Request<T>) -> bool {
    request.extensions().get::<Caller>().is_none_or(|caller| caller.is_operator())
}
