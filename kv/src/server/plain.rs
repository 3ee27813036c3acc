//! Server for any caller, without TLS and without limits on connections. For the simulator and for
//! tests.

use std::net::SocketAddr;
use std::pin::Pin;

use async_trait::async_trait;
use futures::FutureExt as _;
use tonic::transport::Server;

use super::{GrpcServer, Services, Serving, server_error};
use crate::error::ServerError;
use crate::wire::proto::kv_server::KvServer;
use crate::wire::proto::peer_server::PeerServer;
use crate::wire::{MESSAGE_BYTES_MAX, REQUEST_MESSAGE_BYTES_MAX};

/// Server for any caller, without TLS.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainServer;

#[async_trait]
impl GrpcServer for PlainServer {
    async fn serve(
        &self,
        address: SocketAddr,
        listen: &str,
        services: Services,
    ) -> Result<(SocketAddr, Serving), ServerError> {
        let kv = KvServer::new(services.kv).max_decoding_message_size(REQUEST_MESSAGE_BYTES_MAX);
        let peer = PeerServer::new(services.peer).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let serving = Server::builder()
            .add_service(kv)
            .add_service(peer)
            .serve_with_shutdown(address, services.shutdown.wait());
        let mut serving: Pin<Box<_>> = Box::pin(serving);

        // The first poll binds a real socket, so that an address in use is reported before the node
        // starts.
        if let Some(Err(error)) = (&mut serving).now_or_never() {
            return Err(server_error(listen, error));
        }
        Ok((address, serving))
    }
}
