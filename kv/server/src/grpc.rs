//! Serves gRPC on a real network, with admission control in front of every service.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream;
use kv::config::NodeConfig;
use kv::credentials::Credentials;
use kv::environment::Environment;
use kv::error::{NodeError, ServerError};
use kv::node::Node;
use kv::server::{DEADLINE_MAX, GrpcServer, Services, Serving};
use kv::wire::proto::kv_server::KvServer;
use kv::wire::proto::peer_server::PeerServer;
use kv::wire::{MESSAGE_BYTES_MAX, REQUEST_MESSAGE_BYTES_MAX};
use tonic::transport::Server as Tonic;

use crate::admission::Admission;
use crate::net::{AuthService, Listener, Protocol};
use crate::security::AllowedCallers::{Anyone, Clients, Peers};

mod health;

/// Time without data after which a connection is pinged, and maximum time for the reply.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Flow-control window of a stream: bytes that may arrive before they are read.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;

/// Flow-control window of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 2 * 1024 * 1024;

/// Maximum size of the head of a request.
const HEAD_BYTES_MAX: u32 = 16 * 1024;

/// Maximum time that a request may take beside the node's own work.
const TRAVEL_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum size of a message to the health service: the name of a service.
const HEALTH_BYTES_MAX: usize = 1024;

/// Maximum size of a message to the reflection service.
const REFLECTION_BYTES_MAX: usize = 4 * 1024;

/// Maximum time of a client's request, whatever deadline it sets. Its body must also arrive within
/// this time.
pub(crate) const REQUEST_TIME_MAX: Duration = DEADLINE_MAX.saturating_add(TRAVEL_TIME_MAX);

/// Starts a node that serves admitted callers only.
///
/// # Errors
/// As [`Node::start`].
pub async fn start_node(
    config: NodeConfig,
    environment: Environment,
    admission: Admission,
) -> Result<Node, NodeError> {
    let requests = admission.requests.clone();
    Node::start_with(config, environment, requests, &admission).await
}

/// Serves admitted callers only.
#[async_trait]
impl GrpcServer for Admission {
    async fn serve(
        &self,
        address: SocketAddr,
        listen: &str,
        services: Services,
    ) -> Result<(SocketAddr, Serving), ServerError> {
        let Services { kv, peer, node, shutdown: stop } = services;

        let listener = Listener::bind(address, Protocol::Grpc, self)
            .await
            .map_err(|error| ServerError::from_io(listen, error))?;
        let address = listener.address();
        let connections = stream::unfold(listener, |mut listener| async {
            let connection = listener.accept().await?;
            Some((Ok::<_, std::io::Error>(connection), listener))
        });

        let health = health::health(node, stop.clone()).max_decoding_message_size(HEALTH_BYTES_MAX);
        let reflection = health::reflection().max_decoding_message_size(REFLECTION_BYTES_MAX);
        let old_reflection =
            health::old_reflection().max_decoding_message_size(REFLECTION_BYTES_MAX);
        let kv = KvServer::new(kv).max_decoding_message_size(REQUEST_MESSAGE_BYTES_MAX);
        let peer = PeerServer::new(peer).max_decoding_message_size(MESSAGE_BYTES_MAX);

        // Only members get no timeout: their streams last as long as their connections.
        let travel_time = Some(TRAVEL_TIME_MAX);
        let request_time = Some(REQUEST_TIME_MAX);
        let serving = Tonic::builder()
            .http2_keepalive_interval(Some(KEEPALIVE))
            .http2_keepalive_timeout(Some(KEEPALIVE))
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(self.limits.requests_per_connection)
            .http2_max_header_list_size(HEAD_BYTES_MAX)
            .add_service(AuthService::new(kv, self, Clients, request_time))
            .add_service(AuthService::new(reflection, self, Clients, travel_time))
            .add_service(AuthService::new(old_reflection, self, Clients, travel_time))
            .add_service(AuthService::new(health, self, Anyone, travel_time))
            .add_service(AuthService::new(peer, self, Peers, None))
            .serve_with_incoming_shutdown(connections, stop.wait());
        Ok((address, Box::pin(serving)))
    }

    fn access(&self) -> Credentials {
        self.access.clone()
    }
}
