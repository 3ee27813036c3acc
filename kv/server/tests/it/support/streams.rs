//! gRPC calls with manual flow control of HTTP/2: the caller sends as much as the node accepts, and
//! reads nothing.

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use tokio::net::TcpStream;

/// Client connection.
pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
}

/// Call whose body is not complete.
pub(crate) struct Call {
    reply: ResponseFuture,
    body: SendStream<Bytes>,
}

impl Connection {
    pub(crate) async fn open(address: &str) -> Self {
        let tcp = TcpStream::connect(address).await.unwrap();
        let (requests, connection) = h2::client::handshake(tcp).await.unwrap();
        tokio::spawn(connection);
        Self { requests }
    }

    /// Starts a call. Returns `None` if the node has closed the connection.
    pub(crate) async fn call(&mut self, path: &str, token: Option<&str>) -> Option<Call> {
        let mut request = tonic::codegen::http::Request::post(format!("http://node{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }

        let mut requests = self.requests.clone().ready().await.ok()?;
        let (reply, body) = requests.send_request(request.body(()).unwrap(), false).ok()?;
        Some(Call { reply, body })
    }
}

impl Call {
    /// Sends the header of a message of that length, followed by `count` bytes of it, as far as the
    /// node accepts them.
    pub(crate) async fn send(&mut self, length: u32, mut count: usize) {
        let head = [&[0][..], &length.to_be_bytes()].concat();
        if self.body.send_data(head.into(), false).is_err() {
            return;
        }

        while count > 0 {
            self.body.reserve_capacity(count.min(16 * 1024));
            let capacity = std::future::poll_fn(|context| self.body.poll_capacity(context));
            let Some(Ok(capacity)) = capacity.await else {
                return;
            };
            let part = capacity.min(count);
            if self.body.send_data(vec![0x12; part].into(), false).is_err() {
                return;
            }
            count -= part;
        }
    }

    /// Sends a complete message, the last one.
    pub(crate) fn finish(&mut self, message: &[u8]) {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let message = [&[0][..], &length, message].concat();
        // The node may have closed the connection.
        let _ = self.body.send_data(message.into(), true);
    }

    /// Waits for the headers of the reply, and leaves its body unread. Returns `None` if the node
    /// has ended the call.
    pub(crate) async fn reply(self) -> Option<RecvStream> {
        self.reply.await.ok().map(|reply| reply.into_body())
    }
}
