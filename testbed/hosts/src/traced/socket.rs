//! A TCP connection of the runner in the network of the tracer.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use world::network::{Family, Protocol, SocketError};
use world::{Network, SocketId};

use super::driver::Driver;
use super::shared::SharedDriver;

/// A socket on a machine that belongs to none of its programs.
pub(super) struct Socket {
    driver: SharedDriver,
    id: SocketId,
    /// Its number in the journal of the network, if the page of the run shows its traffic.
    author: Option<u64>,
}

impl Socket {
    pub(super) async fn connect(
        driver: SharedDriver,
        from: Ipv4Addr,
        to: SocketAddr,
        author: Option<u64>,
    ) -> io::Result<Self> {
        if !driver.get().tracer.network().is_inside(to.ip()) {
            return Err(ErrorKind::HostUnreachable.into());
        }

        let id = driver.get().change().network().open(from, Family::V4, Protocol::Tcp);
        let socket = Self { driver, id, author };
        poll_fn(|task| socket.poll(task, |network| network.connect(id, to))).await?;
        Ok(socket)
    }

    /// Makes a call. If that would block, the next change of the socket wakes the task.
    fn poll<T>(
        &self,
        task: &Context<'_>,
        call: impl FnOnce(&mut Network) -> Result<T, SocketError>,
    ) -> Poll<io::Result<T>> {
        let mut driver = self.driver.get();
        let now = driver.now;
        driver.tracer.set_time(now);

        let network = driver.tracer.network();
        network.journal().author = self.author;
        let result = call(network);
        network.journal().author = None;

        // The watch comes first, since planning a step completes a handshake on loopback.
        let must_wait = matches!(
            result,
            Err(SocketError::WouldBlock | SocketError::InProgress | SocketError::StillInProgress)
        );
        if must_wait {
            let Driver { sockets, tracer, .. } = &mut *driver;
            sockets.watch(tracer, self.id, task.waker());
        }

        // Planning a step wakes the task of the driver, which may be this one. If a call without an
        // effect did so, that task would never rest, and time would stand still.
        if !matches!(result, Err(SocketError::WouldBlock | SocketError::StillInProgress)) {
            driver.change();
        }

        let kind = match result {
            Ok(result) => return Poll::Ready(Ok(result)),
            Err(_) if must_wait => return Poll::Pending,
            Err(SocketError::Refused) => ErrorKind::ConnectionRefused,
            Err(SocketError::Reset | SocketError::BrokenPipe) => ErrorKind::ConnectionReset,
            Err(SocketError::TimedOut) => ErrorKind::TimedOut,
            Err(SocketError::Unreachable) => ErrorKind::HostUnreachable,
            Err(_) => ErrorKind::ConnectionAborted,
        };
        Poll::Ready(Err(kind.into()))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(task, |network| network.receive(self.id, buffer.remaining(), false))
            .map_ok(|received| buffer.put_slice(&received.bytes))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(task, |network| network.send(self.id, bytes, None))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(task, |network| network.shutdown(self.id, Shutdown::Write))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut driver = self.driver.get();
        driver.sockets.forget(self.id);
        driver.change().network().close(self.id);
    }
}
