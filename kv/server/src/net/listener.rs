//! Accepts the connections of a port, within the limits of its admission control.
//!
//! Each handshake runs in its own task (`handshake.rs`). `admission/connections.rs` decides which
//! connection to evict when there are too many.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use kv::admission::{AdmissionResult, Caller};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use super::connection::{Connection, ConnectionInfo};
use super::handshake::{Handshake, Protocol};
use crate::admission::connections::{ConnectionClass, ConnectionPermit, Connections};
use crate::admission::log_limit::LogLimit;
use crate::admission::{Admission, descriptors};

/// Connections that wait for the server to take them.
const READY_MAX: usize = 16;

/// Delay after `accept` fails, most likely because the process has run out of file descriptors.
const PAUSE: Duration = Duration::from_millis(50);

/// A port on which the node listens. Dropping it closes the port.
#[derive(Debug)]
pub struct Listener {
    ready: mpsc::Receiver<Connection>,
    address: SocketAddr,
    task: AbortHandle,
}

impl Listener {
    /// Listens on an address.
    ///
    /// # Errors
    /// The error of the operating system.
    pub async fn bind(
        address: SocketAddr,
        protocol: Protocol,
        admission: &Admission,
    ) -> io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        let address = socket.local_addr()?;

        let (sender, ready) = mpsc::channel(READY_MAX);
        let acceptor = Acceptor {
            admission: admission.clone(),
            handshake: Handshake::new(protocol, admission.security.clone()),
            ready: sender,
            refusals: Arc::default(),
        };

        let connections =
            Connections::new(&admission.limits, admission.requests.counters().clone());
        let task = tokio::spawn(acceptor.accept_all(socket, connections));
        Ok(Self { ready, address, task: task.abort_handle() })
    }

    /// The address that it listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the next connection, or `None` if the accept task has panicked. Cancel-safe.
    pub async fn accept(&mut self) -> Option<Connection> {
        self.ready.recv().await
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Context for the handshake of a connection.
#[derive(Clone)]
struct Acceptor {
    admission: Admission,
    handshake: Handshake,
    ready: mpsc::Sender<Connection>,
    refusals: Arc<LogLimit>,
}

impl Acceptor {
    /// Accepts connections, and starts a handshake for each. Aborting it aborts the handshakes.
    async fn accept_all(self, socket: TcpListener, connections: Arc<Connections>) {
        let mut handshakes = JoinSet::new();
        let mut numbers = 0..;
        loop {
            tokio::select! {
                biased;
                Some(_) = handshakes.join_next() => {}
                accepted = socket.accept() => match accepted {
                    Ok((tcp, address)) => {
                        let number = numbers.next().unwrap_or_default();
                        connections.fit(descriptors()); // An operator can change that at any time.
                        let permit = connections.accept(number, address.ip());
                        handshakes.spawn(self.clone().run(tcp, address, permit));

                        // An evicted connection keeps its descriptor until its task has run.
                        tokio::task::yield_now().await;
                    }
                    Err(_) => tokio::time::sleep(PAUSE).await,
                },
            }
        }
    }

    /// Performs the handshake, and passes the connection to the server if it is admitted.
    async fn run(self, tcp: TcpStream, address: SocketAddr, permit: ConnectionPermit) {
        let counters = self.admission.requests.counters().clone();
        let _ = tcp.set_nodelay(true); // A failure only adds latency.
        let Ok(local) = tcp.local_addr() else {
            return counters.add(AdmissionResult::ProtocolError);
        };

        let timeout = self.admission.limits.handshake_timeout.0;
        let handshake = tokio::time::timeout(timeout, self.handshake.run(tcp));
        let evicted = std::future::poll_fn(|context| {
            if permit.stop.poll(context) { Poll::Ready(()) } else { Poll::Pending }
        });
        let result = tokio::select! {
            biased;
            () = evicted => return,
            result = handshake => result,
        };
        let result = match result {
            Ok(Some(result)) => result,
            Ok(None) => return counters.add(AdmissionResult::ProtocolError),
            Err(_) => return counters.add(AdmissionResult::HandshakeTimeout),
        };

        let class = match result.trust.caller.unwrap_or(Caller::Anyone) {
            Caller::Anyone => ConnectionClass::Unauthenticated,
            Caller::Client | Caller::Operator => ConnectionClass::Client,
            Caller::Peer(_) => ConnectionClass::Peer,
        };
        if !permit.request(class) {
            return;
        }

        // The connection of a refused caller is served, too: its requests fail with the reason.
        if let Err(why) = result.trust.caller {
            counters.add(AdmissionResult::CertificateRefused);
            if let Some(suppressed) = self.refusals.check() {
                tracing::warn!(from = %address, %why, suppressed, "refused a caller's certificate");
            }
        } else {
            counters.add(AdmissionResult::Accepted);
        }

        let connection = Connection {
            stream: result.stream,
            first: result.first,
            info: ConnectionInfo {
                caller: result.trust.caller,
                address,
                local: local.ip().to_canonical(),
                permit: permit.into(),
            },
            trust: result.trust,
            counters,
        };
        let _ = self.ready.send(connection).await; // It is dropped if the server has ended.
    }
}
