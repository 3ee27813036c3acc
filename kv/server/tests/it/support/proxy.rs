//! TCP proxy that can stop forwarding, like a broken cable. Connections stay open, and new ones are
//! accepted, but no data arrives until the link is healed. Then all of it does.
//!
//! It can also limit the bandwidth toward its target, which all its connections share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Longest delay that a limited link makes up for. On a busy machine each sleep ends late, and the
/// link would otherwise have a fraction of its bandwidth.
const CATCH_UP_MAX: Duration = Duration::from_millis(100);

/// Running proxy. It stops when this handle is dropped.
pub(crate) struct Proxy {
    address: SocketAddr,
    is_cut: watch::Sender<bool>,
    inbound: Arc<Wire>,
    task: JoinHandle<()>,
}

/// One direction of the link.
#[derive(Default)]
struct Wire {
    /// Zero for no limit.
    bytes_per_second: AtomicU64,
    carried: AtomicU64,
    /// When the bytes so far have passed a limited link. The connections take turns.
    free_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Wire {
    async fn carry(&self, bytes: u64) {
        self.carried.fetch_add(bytes, Relaxed);
        let Some(micros) = (bytes * 1_000_000).checked_div(self.bytes_per_second.load(Relaxed))
        else {
            return;
        };

        let mut free_at = self.free_at.lock().await;
        let now = Instant::now();
        let start = free_at.unwrap_or(now).max(now - CATCH_UP_MAX);
        let end = *free_at.insert(start + Duration::from_micros(micros));
        if end > now {
            tokio::time::sleep_until(end).await;
        }
    }
}

impl Proxy {
    pub(crate) async fn start(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (is_cut, cut) = watch::channel(false);

        let inbound = Arc::<Wire>::default();
        let wire = inbound.clone();
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(connect(client, target.clone(), cut.clone(), wire.clone()));
            }
        });

        Self { address, is_cut, inbound, task }
    }

    pub(crate) fn address(&self) -> String {
        self.address.to_string()
    }

    pub(crate) fn limit(&self, bytes_per_second: u64) {
        self.inbound.bytes_per_second.store(bytes_per_second, Relaxed);
    }

    /// Bytes that it has forwarded to its target.
    pub(crate) fn carried(&self) -> u64 {
        self.inbound.carried.load(Relaxed)
    }

    pub(crate) fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    pub(crate) fn heal(&self) {
        self.is_cut.send_replace(false);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn connect(
    client: TcpStream,
    target: String,
    cut: watch::Receiver<bool>,
    inbound: Arc<Wire>,
) {
    let mut gate = cut.clone();
    let Ok(_) = gate.wait_for(|is_cut| !is_cut).await else {
        return;
    };
    let Ok(server) = TcpStream::connect(&target).await else {
        return;
    };

    for socket in [&client, &server] {
        let _ = socket.set_nodelay(true); // It may be closed already.
    }

    let (from_client, to_client) = tokio::io::split(client);
    let (from_server, to_server) = tokio::io::split(server);
    tokio::join!(
        forward(from_client, to_server, cut.clone(), inbound),
        forward(from_server, to_client, cut, Arc::default()),
    );
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut cut: watch::Receiver<bool>,
    wire: Arc<Wire>,
) {
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let count = from.read(&mut buffer).await.unwrap_or_default();

        // The end of a connection is held back, too.
        if cut.wait_for(|is_cut| !is_cut).await.is_err() {
            return;
        }
        wire.carry(count as u64).await;
        if count == 0 || to.write_all(&buffer[..count]).await.is_err() {
            let _ = to.shutdown().await;
            return;
        }
    }
}
