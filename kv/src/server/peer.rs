//! The gRPC service for other members: a stream of messages. Each is delivered to the node or
//! dropped.

use futures::stream::{self, BoxStream, Stream};
use tonic::{Request, Response, Status, Streaming};

use super::shutdown::stopping;
use super::{Shutdown, check_cluster, named_cluster};
use crate::admission::Caller;
use crate::environment::MessageHandler;
use crate::error::OtherCluster;
use crate::handle::{NodeHandle, OfferedSnapshot};
use crate::message::SnapshotChunk;
use crate::store::{PART_BYTES, snapshot};
use crate::wire::proto::peer_server::Peer;
use crate::wire::{self, proto};

/// Handles the messages of members.
pub struct PeerService {
    handle: NodeHandle,
    deliver: MessageHandler,
    stop: Shutdown,
}

impl PeerService {
    pub(super) fn new(handle: NodeHandle, deliver: MessageHandler, stop: Shutdown) -> Self {
        Self { handle, deliver, stop }
    }

    /// Refuses a node of another cluster. Its epochs and offsets refer to other logs, and nodes may
    /// reuse an address. A node that is starting decides when it has joined its cluster.
    async fn check_cluster(&self, named: Option<u64>) -> Result<(), Status> {
        if named.is_none() {
            return Ok(());
        }

        let own = tokio::select! {
            biased;
            () = self.stop.clone().wait() => return Err(stopping()),
            own = self.handle.joined() => own,
        };
        OtherCluster::check(own, named)
            .inspect_err(|mismatch| tracing::warn!("refused a peer: {mismatch}"))
            .map_err(Status::from)
    }

    /// Delivers a message, if it is for this node.
    fn deliver_envelope(&self, caller: Caller, envelope: proto::Envelope) -> Result<(), Status> {
        // The connection of a peer that sends invalid messages is closed with the reason, which its
        // operator sees, too.
        let (from, to, message) = wire::envelope_from_proto(envelope)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if let Caller::Peer(Some(node)) = caller
            && node != from
        {
            let reason = format!(
                "the certificate identifies {node}, but the message claims to be from {from}"
            );
            tracing::warn!("disconnected a peer: {reason}");
            return Err(Status::permission_denied(reason));
        }

        if to == self.handle.node {
            (self.deliver)(from, message);
        }
        Ok(())
    }
}

/// Returns the caller. Without admission control, that is `Anyone`.
fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get::<Caller>().copied().unwrap_or_default()
}

/// Reads a snapshot in chunks.
fn parts(offered: OfferedSnapshot) -> impl Stream<Item = Result<proto::SnapshotChunk, Status>> {
    stream::unfold(Some((offered, 0)), |state| async {
        let (offered, position) = state?;
        let bytes = match snapshot::chunk(offered.file.as_ref(), position, PART_BYTES) {
            Ok(bytes) if bytes.is_empty() => return None,
            Ok(bytes) => bytes,
            Err(error) => return Some((Err(Status::data_loss(error.to_string())), None)),
        };

        let next = position + bytes.len() as u64;
        let chunk = SnapshotChunk::new(offered.at, position, bytes);
        Some((Ok(wire::chunk_to_proto(chunk)), Some((offered, next))))
    })
}

#[tonic::async_trait]
impl Peer for PeerService {
    type FetchSnapshotStream = BoxStream<'static, Result<proto::SnapshotChunk, Status>>;

    async fn fetch_snapshot(
        &self,
        request: Request<proto::FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        check_cluster(&self.handle, &request)?;
        let offered = tokio::select! {
            biased;
            () = self.stop.clone().wait() => None,
            offered = self.handle.snapshot() => offered,
        };
        let offered = offered.ok_or_else(|| {
            Status::unavailable("the node is stopping, or its disk has no space for a snapshot")
        })?;
        Ok(Response::new(Box::pin(parts(offered))))
    }

    async fn deliver(
        &self,
        request: Request<Streaming<proto::Envelope>>,
    ) -> Result<Response<proto::DeliverReply>, Status> {
        let cluster = named_cluster(&request)?;
        self.check_cluster(cluster).await?;

        let caller = caller(&request);
        let mut envelopes = request.into_inner();
        let mut stop = std::pin::pin!(self.stop.clone().wait());
        loop {
            let envelope = tokio::select! {
                biased;
                () = &mut stop => return Err(Status::unavailable("the node is stopping")),
                envelope = envelopes.message() => envelope?,
            };
            match envelope {
                Some(envelope) => self.deliver_envelope(caller, envelope)?,
                None => return Ok(Response::new(proto::DeliverReply {})),
            }
        }
    }
}
