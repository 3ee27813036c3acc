//! A client's connection pool, and single attempts over its connections.
//!
//! The outcome of a failed write depends on whether it was sent, so connecting and sending are
//! separate steps. A failure to connect is definite. Once the request has been handed to a
//! connection, any failure is indeterminate, whatever the gRPC status (`Unavailable`, `Cancelled`,
//! `DeadlineExceeded`), because the request may still have been executed. The exceptions are:
//!
//! - the status codes with which a node refuses an invalid or unauthorized request, or one for
//!   another cluster;
//! - connection errors of a kept connection that was found closed and could not be reopened:
//!   nothing was sent;
//! - HTTP/2's report that a stopping node has not accepted the request, and will not
//!   (`was_not_accepted`).
//!
//! A failed connection is dropped, so the next attempt reconnects. When clients share a pool, one
//! of them connects while the others wait.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kv_core::{NodeId, Refusal};
use parking_lot::Mutex;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::ClientConfig;
use super::identity::{Identity, Route};
use super::retry::RetryState;
use super::stream::{RequestStream, StreamError};
use crate::credentials::Credentials;
use crate::error::{ClientError, Indeterminate, Outcome, client_outcome};
use crate::request::{Reply, Request};
use crate::wire::proto::kv_client::KvClient;
use crate::wire::{self, Info, MESSAGE_BYTES_MAX, proto};

/// Interval of keepalive pings on an idle connection, and the timeout of each.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// The generated client of the service.
pub(super) type Rpc = KvClient<Channel>;

/// Connection pool of a client. A clone shares the connections.
#[derive(Clone, Debug)]
pub(super) struct ConnectionPool {
    /// The connections, by address.
    kept: Arc<Mutex<BTreeMap<String, PooledConnection>>>,
    connect_each_time: bool,
    pub(super) caller: Identity,
    streams: bool,
}

/// The connection to one address, once there is one. The client that connects holds the lock.
type PooledConnection = Arc<tokio::sync::Mutex<Option<Connection>>>;

#[derive(Clone, Debug)]
struct Connection {
    client: Rpc,
    /// The stream for requests, if they are not separate calls.
    stream: Option<RequestStream>,
    /// Distinguishes it from later connections to the same address.
    identity: Arc<()>,
    /// The cluster that the client had when it connected, which the stream has named.
    cluster: Option<u64>,
    /// The generation of the credentials with which it was opened.
    generation: u64,
}

impl ConnectionPool {
    pub(super) fn new(config: &ClientConfig) -> Self {
        Self {
            kept: Arc::default(),
            connect_each_time: config.connect_each_time,
            streams: config.streams,
            caller: Identity::new(config.access.clone(), config.cluster),
        }
    }

    /// Creates a pool for single calls to a node of any cluster.
    pub(super) fn with_access(access: &Credentials) -> Self {
        Self::new(&ClientConfig { access: access.clone(), ..ClientConfig::default() })
    }

    /// Sends a request to an address and waits for the reply. A read without a reply has failed,
    /// because it has no effect.
    pub(super) async fn attempt(
        &self,
        address: &str,
        route: Route,
        request: &Request,
        retry: &RetryState,
    ) -> Outcome<Reply> {
        let mut connection = match self.connect(address, retry.attempt_time()).await {
            Ok(connection) => connection,
            Err(error) => return Outcome::Fail(error),
        };

        let time = if request.is_read() {
            retry.attempt_time()
        } else if retry.has_time_to_send() {
            // An unanswered write is not repeated, so it may use all the remaining time.
            retry.time()
        } else {
            // Connecting has used up the time. Nothing was sent, so the failure is definite.
            return Outcome::Fail(unreachable(address));
        };

        // From here on, the node may execute the request even if no reply arrives.
        let sent = async {
            match &connection.stream {
                Some(stream) if route == Route::Direct && !matches!(request, Request::Scan(_)) => {
                    send_over(stream, address, request, time).await
                }
                _ => {
                    call(&mut connection.client, &self.caller, address, route, request, time).await
                }
            }
        };
        let replied = tokio::time::timeout(time, sent).await;
        let outcome = match replied {
            Ok(Ok(replied)) => return client_outcome(replied),
            Ok(Err(outcome)) => outcome,
            Err(_) => unanswered(address),
        };

        self.drop_failed(address, &connection).await;
        match outcome {
            Outcome::Info(_) if request.is_read() => Outcome::Fail(unreachable(address)),
            outcome => outcome,
        }
    }

    /// Requests the cluster map and the status from an address.
    pub(super) async fn info(&self, address: &str, timeout: Duration) -> Result<Info, ClientError> {
        self.request_info(address, timeout, proto::InfoRequest::default()).await
    }

    /// Like [`Self::info`], with a request that may also ask for a digest of the node's data.
    pub(super) async fn request_info(
        &self,
        address: &str,
        timeout: Duration,
        request: proto::InfoRequest,
    ) -> Result<Info, ClientError> {
        let mut connection = self.connect(address, timeout).await?;

        let pending = connection.client.info(self.caller.request(request));
        let info = match tokio::time::timeout(timeout, pending).await {
            Ok(Ok(reply)) => wire::info_from_proto(reply.into_inner()).map_err(ClientError::from),
            Ok(Err(status)) => Err(self.refused(address, status)),
            Err(_) => Err(unreachable(address)),
        };

        if info.is_err() {
            self.drop_failed(address, &connection).await;
        }
        info
    }

    /// Makes a call at an address, once. The outer error means that it had no effect.
    pub(super) async fn operate<M, R, F>(
        &self,
        address: &str,
        connect_timeout: Duration,
        reply_timeout: Duration,
        message: M,
        call: impl FnOnce(Rpc, tonic::Request<M>) -> F,
    ) -> Result<Result<R, tonic::Status>, ClientError>
    where
        F: Future<Output = Result<tonic::Response<R>, tonic::Status>>,
    {
        let connection = self.connect(address, connect_timeout).await?;

        let pending = call(connection.client.clone(), self.caller.request(message));
        let late = || Err(tonic::Status::deadline_exceeded(format!("{address} does not answer")));
        let replied = tokio::time::timeout(reply_timeout, pending).await.unwrap_or_else(|_| late());

        if let Err(status) = &replied {
            self.drop_failed(address, &connection).await;
            if let Some(refusal) = self.caller.refusal(address, status) {
                return Err(refusal);
            }
        }
        Ok(replied.map(tonic::Response::into_inner))
    }

    /// Requests the node at an address to stop.
    pub(super) async fn kill(&self, address: &str, timeout: Duration) -> Outcome<NodeId> {
        let mut connection = match self.connect(address, timeout).await {
            Ok(connection) => connection,
            Err(fail) => return Outcome::Fail(fail),
        };

        let pending = connection.client.kill(self.caller.request(proto::KillRequest {}));
        match tokio::time::timeout(timeout, pending).await {
            Ok(Ok(reply)) => Outcome::Ok(wire::kill_from_proto(reply.get_ref())),
            Ok(Err(status)) => classify(address, status),
            Err(_) => unanswered(address),
        }
    }

    /// Returns a connection to an address. On an error, nothing was sent.
    async fn connect(&self, address: &str, timeout: Duration) -> Result<Connection, ClientError> {
        tokio::time::timeout(timeout, self.reuse_or_open(address, timeout))
            .await
            .unwrap_or_else(|_| Err(unreachable(address)))
    }

    /// Returns the kept connection to an address, or opens one and keeps it.
    async fn reuse_or_open(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<Connection, ClientError> {
        let pooled = self.pooled(address);
        let mut pooled = pooled.lock().await;

        // A stream that has named no cluster may lead to any.
        let cluster = self.caller.cluster();
        pooled.take_if(|kept| self.connect_each_time || (self.streams && kept.cluster != cluster));

        // A connection keeps its certificate and CA, even when it reconnects by itself.
        let generation = self.caller.access.generation();
        pooled.take_if(|kept| kept.generation != generation);

        if let Some(connection) = &*pooled {
            return Ok(connection.clone());
        }

        if self.caller.access.would_leak_token(address) {
            return Err(ClientError::PlainToken { address: address.to_owned() });
        }

        let failed = |error: tonic::transport::Error| self.unreachable(address, &error);
        let endpoint = self
            .caller
            .access
            .endpoint(address)
            .map_err(failed)?
            .connect_timeout(timeout)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE);
        let channel = endpoint.connect().await.map_err(failed)?;
        let client = KvClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);

        let stream = if self.streams {
            let opened = RequestStream::open(client.clone(), &self.caller).await;
            Some(opened.map_err(|status| self.refused(address, status))?)
        } else {
            None
        };

        let connection =
            Connection { client, stream, identity: Arc::default(), cluster, generation };
        *pooled = Some(connection.clone());
        Ok(connection)
    }

    /// Returns the error for a call without effect that ended with this status.
    fn refused(&self, address: &str, status: Status) -> ClientError {
        if let Some(refusal) = self.caller.refusal(address, &status) {
            return refusal;
        }

        match classify::<()>(address, status) {
            Outcome::Fail(error) => error,
            Outcome::Info(Indeterminate::Broken { status, .. }) => {
                self.unreachable(address, &status)
            }
            Outcome::Ok(()) | Outcome::Info(_) => unreachable(address),
        }
    }

    /// Returns the error for a node that could not be reached: TLS failed, or the network did.
    fn unreachable(&self, address: &str, error: &(dyn std::error::Error + 'static)) -> ClientError {
        match self.caller.access.tls_error(error) {
            Some(why) => ClientError::TlsFailed { address: address.to_owned(), why },
            None => unreachable(address),
        }
    }

    /// Returns the pool's entry for an address.
    fn pooled(&self, address: &str) -> PooledConnection {
        let mut kept = self.kept.lock();
        match kept.get(address) {
            Some(pooled) => Arc::clone(pooled),
            None => Arc::clone(kept.entry(address.to_owned()).or_default()),
        }
    }

    /// Drops a failed connection, unless another one has replaced it.
    async fn drop_failed(&self, address: &str, failed: &Connection) {
        let pooled = self.pooled(address);
        let is_failed = |kept: &mut Connection| Arc::ptr_eq(&kept.identity, &failed.identity);
        let _ = pooled.lock().await.take_if(is_failed);
    }
}

fn unreachable(address: &str) -> ClientError {
    ClientError::Unreachable { tried: vec![address.to_owned()] }
}

fn unanswered<T>(address: &str) -> Outcome<T> {
    Outcome::Info(Indeterminate::Unanswered { address: address.to_owned() })
}

/// Returns the node's part of an attempt's timeout. The rest is for the reply to arrive in.
fn deadline_in(time: Duration) -> Duration {
    time.mul_f64(0.9)
}

/// Reply of a node, or the outcome of a request without a reply.
type AttemptResult = Result<kv_core::Outcome<Reply>, Outcome<Reply>>;

/// Sends a request as a separate call.
#[expect(clippy::result_large_err, reason = "the error is the outcome that the caller returns")]
async fn call(
    client: &mut KvClient<Channel>,
    caller: &Identity,
    address: &str,
    route: Route,
    request: &Request,
    time: Duration,
) -> AttemptResult {
    let deadline = deadline_in(time);
    let replied = match request.clone() {
        Request::Get { key, level, token, since } => {
            let request = wire::get_to_proto(key, level, token, since, deadline);
            let reply = client.get(caller.routed(request, route)).await;
            reply.map(|reply| wire::read_reply_from_proto(reply.into_inner()))
        }
        Request::Set { key, value } => {
            let request = wire::set_to_proto(key, value, deadline);
            let reply = client.set(caller.routed(request, route)).await;
            reply.map(|reply| wire::write_reply_from_proto(reply.into_inner()))
        }
        Request::Delete { key } => {
            let request = wire::delete_to_proto(key, deadline);
            let reply = client.delete(caller.routed(request, route)).await;
            reply.map(|reply| wire::write_reply_from_proto(reply.into_inner()))
        }
        Request::WriteIf { key, value, condition } => {
            let request = wire::write_if_to_proto(key, value, condition, deadline);
            let reply = client.write_if(caller.routed(request, route)).await;
            reply.map(|reply| wire::write_reply_from_proto(reply.into_inner()))
        }
        Request::Scan(scan) => {
            let reply =
                client.scan(caller.routed(wire::scan_to_proto(*scan, deadline), route)).await;
            reply.map(|reply| wire::scan_reply_from_proto(reply.into_inner()))
        }
    };

    match replied {
        Ok(Ok(outcome)) => Ok(outcome),
        Ok(Err(error)) => Err(broken(address, Status::internal(error.to_string()))),
        Err(status) => Err(match caller.refusal(address, &status) {
            Some(refusal) => Outcome::Fail(refusal),
            None => classify(address, status),
        }),
    }
}

/// Sends a request over a stream.
#[expect(clippy::result_large_err, reason = "the error is the outcome that the caller returns")]
async fn send_over(
    stream: &RequestStream,
    address: &str,
    request: &Request,
    time: Duration,
) -> AttemptResult {
    let reply = match stream.send(request.clone(), deadline_in(time)).await {
        Ok(reply) => reply,
        Err(StreamError::Congested) => return Ok(kv_core::Outcome::Fail(Refusal::Busy)),
        Err(StreamError::NotTaken) => return Err(Outcome::Fail(unreachable(address))),
        Err(StreamError::Broken) => {
            return Err(broken(address, Status::unavailable("the stream broke")));
        }
    };

    match wire::pipeline_reply_from_proto(request.into(), reply) {
        Ok(Ok(outcome)) => Ok(outcome),
        Ok(Err(wire::Rejection(why))) => {
            Err(Outcome::Fail(ClientError::Rejected(Status::invalid_argument(why))))
        }
        Err(error) => Err(broken(address, Status::internal(error.to_string()))),
    }
}

/// Returns the outcome of a request that ended with a status after it had been handed to a
/// connection.
fn classify<T>(address: &str, status: Status) -> Outcome<T> {
    match status.code() {
        Code::InvalidArgument
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::Unimplemented => Outcome::Fail(ClientError::Rejected(status)),
        // Only a status from the node itself counts. One that the connection reports has a source,
        // and gives no information about the request.
        Code::ResourceExhausted if std::error::Error::source(&status).is_none() => {
            Outcome::Fail(Refusal::Busy.into())
        }
        _ if was_never_taken(&status) => Outcome::Fail(unreachable(address)),
        _ => broken(address, status),
    }
}

fn broken<T>(address: &str, status: Status) -> Outcome<T> {
    Outcome::Info(Indeterminate::Broken { address: address.to_owned(), status })
}

/// Errors of `hyper-util` for a connection that it could not make. Their type is private.
const CONNECT_ERRORS: [&str; 2] = ["dns error", "tcp connect error"];

/// Whether the request definitely reached no node: the operating system refused the connection, or
/// the node refused the request.
fn was_never_taken(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if CONNECT_ERRORS.contains(&error.to_string().as_str()) {
            return true;
        }
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return error.kind() == io::ErrorKind::ConnectionRefused;
        }
        if was_not_accepted(error) {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Whether HTTP/2 reports that the node has not accepted a request, and will not (RFC 9113, 6.8 and
/// 8.7).
///
/// - The node reset its stream with `REFUSED_STREAM`.
/// - The node sent `GOAWAY`. `h2` reports that error only for streams above the last one that the
///   node accepts, and for requests whose body it has not begun to send. If the connection breaks
///   later, the others end with an I/O error.
/// - The connection was closed while the request still waited for it: `hyper` cancels the request.
fn was_not_accepted(error: &(dyn std::error::Error + 'static)) -> bool {
    if let Some(error) = error.downcast_ref::<h2::Error>() {
        let was_refused = error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM);
        return error.is_remote() && (error.is_go_away() || was_refused);
    }
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tonic::transport::Endpoint;

    use super::*;

    /// A kept connection that was found closed reconnects by itself. Only the error shows that this
    /// failed.
    #[tokio::test]
    async fn refused_connection_differs_from_a_broken_one() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);

        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut client = KvClient::new(endpoint.connect_lazy());
        let request = wire::delete_to_proto(Bytes::from_static(b"k"), Duration::from_secs(1));
        let refused = client.delete(request).await.unwrap_err();
        assert!(classify::<()>(&address, refused).may_retry());

        // Regression test: the host name of a killed node no longer resolved, and the write ended
        // as `info`.
        let endpoint = Endpoint::from_static("http://no-such-host.invalid:7001");
        let mut client = KvClient::new(endpoint.connect_lazy());
        let request = wire::delete_to_proto(Bytes::from_static(b"k"), Duration::from_secs(1));
        let unresolved = client.delete(request).await.unwrap_err();
        assert!(classify::<()>(&address, unresolved).may_retry());

        let broke = Status::from_error(io::Error::from(io::ErrorKind::ConnectionReset).into());
        assert!(!classify::<()>(&address, broke).may_retry());
        let unavailable = Status::unavailable("connection refused");
        assert!(!classify::<()>(&address, unavailable).may_retry());
    }

    /// Returns the result of a request after which the server sends `frames`. `GOAWAY` names the
    /// last stream that it accepts.
    async fn after_frames(frames: &'static [&'static [u8]]) -> Outcome<()> {
        const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
        const KEY: &[u8] = b"read-by-the-server";

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(SETTINGS).await.unwrap();
            let mut read = Vec::new();
            while !read.windows(KEY.len()).any(|part| part == KEY) {
                socket.read_buf(&mut read).await.unwrap();
            }
            socket.write_all(&frames.concat()).await.unwrap();
            socket.shutdown().await.unwrap();
            while socket.read_buf(&mut read).await.is_ok_and(|count| count > 0) {}
        };

        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut client = KvClient::new(endpoint.connect_lazy());
        let request = wire::delete_to_proto(Bytes::from_static(KEY), Duration::from_secs(1));
        let (outcome, ()) = tokio::join!(client.delete(request), server);
        classify(&address, outcome.unwrap_err())
    }

    #[tokio::test]
    async fn request_that_http2_refuses_was_not_sent() {
        const TAKES_NONE: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        const TAKES_FIRST: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
        const REFUSED: &[u8] = &[0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 7];
        const CANCELLED: &[u8] = &[0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 8];

        for frames in [&[TAKES_NONE][..], &[REFUSED], &[TAKES_FIRST, REFUSED]] {
            let outcome = after_frames(frames).await;
            assert!(outcome.may_retry(), "{frames:?}: {outcome:?}");
        }
        for frames in [&[TAKES_FIRST][..], &[CANCELLED], &[]] {
            let outcome = after_frames(frames).await;
            assert!(!outcome.may_retry(), "{frames:?}: {outcome:?}");
        }
    }
}
