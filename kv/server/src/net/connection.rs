//! An admitted connection: its decrypted stream and its caller.

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes};
use kv::admission::{Caller, Counters};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::trust::ConnectionTrust;
use crate::admission::connections::ConnectionPermit;
use crate::security::CertificateProblem;

/// Bytes to and from the other end, over TCP or TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Debug + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Unpin> Stream for T {}

/// An admitted connection. It is closed when it is evicted or no longer trusted.
#[derive(Debug)]
pub struct Connection {
    pub(super) stream: Box<dyn Stream>,
    /// Bytes that the handshake has already read.
    pub(super) first: Bytes,
    pub(super) info: ConnectionInfo,
    pub(super) trust: ConnectionTrust,
    pub(super) counters: Arc<Counters>,
}

/// The caller of a connection. Each request has it among its extensions.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The caller that the certificate names, or why the certificate is refused.
    pub caller: Result<Caller, CertificateProblem>,
    pub address: SocketAddr,
    /// The address of this machine that it has connected to.
    pub local: IpAddr,
    pub(crate) permit: Arc<ConnectionPermit>,
}

impl Connection {
    #[must_use]
    pub fn info(&self) -> ConnectionInfo {
        self.info.clone()
    }

    /// Fails once the connection has to end.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.info.permit.stop.poll(context) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }

        if let Err(distrust) = self.trust.check(context) {
            self.info.permit.stop.set();
            if let Some(result) = distrust.result() {
                self.counters.add(result);
            }
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        self.info()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check(context)?;

        if this.first.has_remaining() {
            let count = this.first.remaining().min(buffer.remaining());
            buffer.put_slice(&this.first.split_to(count));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut this.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check(context)?;
        Pin::new(&mut this.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check(context)?;
        Pin::new(&mut this.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.check(context)?;
        Pin::new(&mut this.stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}
