//! The gRPC API of a node: two services on one port, in front of a [`NodeHandle`].
//!
//! The services check requests against the limits, so the node receives only valid ones, each with
//! a deadline. A [`GrpcServer`] accepts connections and serves them. If a request outlives the
//! server, its connection is closed, and its client must assume that it may have happened.

use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::mpsc;

use crate::client::{Client, ClientConfig};
use crate::credentials::{CLUSTER_HEADER, Credentials, MALFORMED_CLUSTER, parse_cluster};
use crate::environment::MessageHandler;
use crate::error::{OtherCluster, ServerError};
use crate::forward::Forwarder;
use crate::handle::NodeHandle;

mod kv;
mod peer;
mod pipeline;
mod plain;
mod shutdown;
mod statuses;

#[cfg(test)]
pub(crate) mod mock;
#[cfg(test)]
mod tests;

pub use kv::KvService;
pub use peer::PeerService;
pub use plain::PlainServer;
pub use shutdown::Shutdown;
pub use statuses::busy;

/// Timeout of a request whose client does not set one.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(5);

/// Maximum timeout of a request, even if its client sets a longer one.
pub const DEADLINE_MAX: Duration = Duration::from_secs(60);

/// A running server. Dropping it stops it: it accepts no more requests, and closes the connections
/// of unanswered ones.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    shutdown: Shutdown,
    /// Its senders exist as long as any connection is served.
    ends: mpsc::Receiver<ServerEnd>,
}

/// Why a server asks its node to stop.
#[derive(Debug)]
pub enum ServerEnd {
    /// An authorized client requested it, and has received the reply.
    Killed,
    /// The server has failed.
    Failed(ServerError),
}

impl Server {
    /// Returns the address that the server listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the server requests its node to stop. Cancel-safe.
    pub async fn ended(&mut self) -> ServerEnd {
        match self.ends.recv().await {
            Some(end) => end,
            // The server was stopped from outside, so no caller waits for this.
            None => std::future::pending().await,
        }
    }

    /// Accepts no more requests. Waits at most `timeout` until all replies have been sent and the
    /// connections are closed.
    pub(crate) async fn drain(&mut self, timeout: Duration) {
        self.shutdown.set();
        let closed = async { while self.ends.recv().await.is_some() {} };
        // The remaining connections are closed then.
        let _ = tokio::time::timeout(timeout, closed).await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shutdown.set();
    }
}

/// A running server. Completes at its shutdown or with an error.
pub type Serving = Pin<Box<dyn Future<Output = Result<(), tonic::transport::Error>> + Send>>;

/// Services and control of a node's gRPC server.
pub struct Services {
    /// Service for clients' requests.
    pub kv: KvService,
    /// Service for members' messages.
    pub peer: PeerService,
    /// The node.
    pub node: NodeHandle,
    /// Signal that stops the server.
    pub shutdown: Shutdown,
}

/// Accepts connections and serves a node's services on them: [`PlainServer`] for any caller,
/// `kv_server` with admission control.
#[async_trait]
pub trait GrpcServer: Send + Sync {
    /// Listens on an address and returns the actual one. Errors contain `listen`.
    ///
    /// # Errors
    /// If it cannot listen there.
    async fn serve(
        &self,
        address: SocketAddr,
        listen: &str,
        services: Services,
    ) -> Result<(SocketAddr, Serving), ServerError>;

    /// Credentials with which the node forwards requests. Default: none.
    fn access(&self) -> Credentials {
        Credentials::default()
    }
}

/// Starts a node's server on `listen` (`HOST:PORT`). Clients' requests go to `handle`, members'
/// messages to `deliver`.
///
/// # Errors
/// If it cannot listen there. In the simulator, where listening takes time, [`Server::ended`]
/// returns that error instead.
pub async fn serve(
    listen: &str,
    handle: NodeHandle,
    deliver: MessageHandler,
    allow_kill: bool,
    server: &dyn GrpcServer,
) -> Result<Server, ServerError> {
    let address = resolve(listen).await?;
    let shutdown = Shutdown::default();
    let (ended, ends) = mpsc::channel(2);

    let peer = PeerService::new(handle.clone(), deliver, shutdown.clone());
    let config = ClientConfig { access: server.access(), ..ClientConfig::default() };
    let forwarder = Forwarder::new(handle.clone(), Client::new(Vec::new(), config));
    let kv = KvService::new(handle.clone(), forwarder, allow_kill, ended.clone(), shutdown.clone());
    let services = Services { kv, peer, node: handle, shutdown: shutdown.clone() };

    let (address, serving) = server.serve(address, listen, services).await?;
    let listen = listen.to_owned();
    tokio::spawn(async move {
        if let Err(error) = serving.await {
            let end = ServerEnd::Failed(server_error(&listen, error));
            let _ = ended.try_send(end); // If it is full or closed, the node stops anyway.
        }
    });
    Ok(Server { address, shutdown, ends })
}

/// The cluster that a request names, if it does.
fn named_cluster<T>(request: &tonic::Request<T>) -> Result<Option<u64>, tonic::Status> {
    let malformed = || tonic::Status::invalid_argument(MALFORMED_CLUSTER);
    request
        .metadata()
        .get(CLUSTER_HEADER)
        .map(|name| parse_cluster(name.as_bytes()).ok_or_else(malformed))
        .transpose()
}

/// Refuses a request that is meant for another cluster, whose node may have had this address.
fn check_cluster<T>(node: &NodeHandle, request: &tonic::Request<T>) -> Result<(), tonic::Status> {
    Ok(OtherCluster::check(node.cluster_id(), named_cluster(request)?)?)
}

/// Resolves a `HOST:PORT` to its first address.
///
/// # Errors
/// If it cannot be resolved.
pub async fn resolve(listen: &str) -> Result<SocketAddr, ServerError> {
    let refused = || ServerError::Address { listen: listen.to_owned() };
    let mut addresses = tokio::net::lookup_host(listen).await.map_err(|_| refused())?;
    addresses.next().ok_or_else(refused)
}

/// Converts an error of the server. Prefers an I/O error among its causes.
fn server_error(listen: &str, error: tonic::transport::Error) -> ServerError {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(&error);
    while let Some(current) = cause {
        if let Some(io) = current.downcast_ref::<std::io::Error>() {
            return ServerError::from_io(listen, io.kind().into());
        }
        cause = current.source();
    }

    ServerError::Broken { listen: listen.to_owned(), source: error }
}
