//! Real ZooKeeper servers, from the test bed's system file. A server can be paused, killed and
//! restarted. It stops when its handle is dropped, also after a panic.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hosts::servers::{Servers, Signal};

/// Short, so that short session timeouts are granted: the minimum is two ticks.
pub(crate) const TICK: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(60);
const PORT: &str = "12181";
/// Number of lines of the server's log that a failed test prints.
const LOG_LINES: usize = 20;

/// Server, which may be down.
pub(crate) struct Server {
    servers: Arc<Servers>,
    node: u64,
}

impl Server {
    /// Starts a server, and waits until it replies.
    pub(crate) fn start() -> Self {
        Self::with_tick(TICK)
    }

    pub(crate) fn with_tick(tick: Duration) -> Self {
        Self::start_in(memory(), tick)
    }

    /// Starts a server that keeps its data below `parent`, or below `TMPDIR`.
    pub(crate) fn start_in(parent: Option<&Path>, tick: Duration) -> Self {
        Self { servers: start("1", parent, tick, "50"), node: 1 }
    }

    /// Starts an ensemble of three servers, and waits until they reply.
    pub(crate) fn ensemble() -> [Self; 3] {
        Self::ensemble_with_sync_limit("50")
    }

    /// The same, with followers that give up on a silent leader after this many ticks.
    pub(crate) fn ensemble_with_sync_limit(ticks: &str) -> [Self; 3] {
        // On a busy machine, servers need some time to start and to elect a leader. A session must
        // survive that time.
        let servers = start("3", memory(), TICK * 5, ticks);
        [1, 2, 3].map(|node| Self { servers: servers.clone(), node })
    }

    /// Starts the process without waiting for it.
    pub(crate) fn run(&mut self) {
        self.servers.restart(self.node).unwrap();
    }

    /// Waits until all servers of the ensemble reply.
    pub(crate) fn wait(&mut self) {
        self.servers.wait().unwrap();
    }

    pub(crate) fn address(&self) -> String {
        format!("{}:{PORT}", self.servers.ip(self.node))
    }

    pub(crate) fn is_leader(&self) -> bool {
        let mut connection = TcpStream::connect(self.address()).unwrap();
        connection.write_all(b"srvr").unwrap();
        std::io::read_to_string(connection).unwrap().contains("Mode: leader")
    }

    /// Sends SIGKILL. Every change for which the server has replied is in its directory.
    pub(crate) fn kill(&mut self) {
        self.servers.kill(self.node);
    }

    /// Copies the data of the server.
    pub(crate) fn back_up(&self) -> tempfile::TempDir {
        let backup = tempfile::tempdir().unwrap();
        self.servers.back_up(self.node, backup.path()).unwrap();
        backup
    }

    /// Kills the server, and starts it again with the data of a backup, or with none.
    pub(crate) fn lose_data(&mut self, backup: Option<&Path>) {
        self.servers.replace_data(self.node, backup).unwrap();
        self.run();
        self.wait();
    }

    /// Sends SIGSTOP. The server keeps its connections, and does nothing.
    pub(crate) fn pause(&self) {
        self.servers.signal(self.node, Signal::SIGSTOP);
    }

    /// Sends SIGCONT.
    pub(crate) fn go_on(&self) {
        self.servers.signal(self.node, Signal::SIGCONT);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.servers.log(self.node)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("end of the log of ZooKeeper at {}:\n{end}", self.address());
        }
    }
}

fn start(nodes: &str, parent: Option<&Path>, tick: Duration, sync_ticks: &str) -> Arc<Servers> {
    let tick = tick.as_millis().to_string();
    let settings =
        [("nodes", nodes), ("port", PORT), ("tick_ms", &tick), ("sync_ticks", sync_ticks)];
    Arc::new(Servers::start("zookeeper", &settings, parent).unwrap())
}

/// A directory in memory, if the system has one. On a busy disk, one sync can take longer than the
/// session timeout of a test.
fn memory() -> Option<&'static Path> {
    Some(Path::new("/dev/shm")).filter(|dir| dir.is_dir())
}

/// Connect string with the addresses of all servers.
pub(crate) fn addresses(servers: &[Server]) -> String {
    let addresses: Vec<String> = servers.iter().map(Server::address).collect();
    addresses.join(",")
}

/// Ends a session at its server, as an administrator may: takes it over and closes it. The password
/// of a session follows from its id (`SessionTrackerImpl` and `ZooKeeperServer` draw it from
/// `java.util.Random` with a fixed secret).
pub(crate) fn end_session(address: &str, session: u64) {
    let started = Instant::now();
    // The owner may take the session back in between, which ends this connection. So it is repeated
    // until the server does not know the session any more.
    while !matches!(take_over_and_close(address, session), Ok(false)) {
        assert!(started.elapsed() < TIMEOUT, "the session does not end");
    }
}

/// Takes over a session and closes it. Returns whether the session existed.
fn take_over_and_close(address: &str, session: u64) -> std::io::Result<bool> {
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(TIMEOUT))?;

    let mut connect = Vec::new();
    connect.extend(0_i32.to_be_bytes()); // protocol version
    connect.extend(0_i64.to_be_bytes()); // last transaction seen
    connect.extend(4_000_i32.to_be_bytes()); // timeout
    connect.extend(session.to_be_bytes());
    connect.extend(16_i32.to_be_bytes());
    connect.extend(password(session));
    connect.push(0); // not read-only

    let mut close = 1_i32.to_be_bytes().to_vec();
    close.extend((-11_i32).to_be_bytes());
    connection.write_all(&[framed(&connect), framed(&close)].concat())?;

    let answer = receive(&mut connection)?;
    let granted = answer.get(8..16).map(<[u8]>::to_vec);
    if granted != Some(session.to_be_bytes().to_vec()) {
        return Ok(false);
    }
    let _ = receive(&mut connection); // A reply, or the end of the connection.
    Ok(true)
}

fn framed(message: &[u8]) -> Vec<u8> {
    let length = i32::try_from(message.len()).expect("it is short");
    [&length.to_be_bytes(), message].concat()
}

fn receive(connection: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut length = [0; 4];
    connection.read_exact(&mut length)?;
    let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or_default();
    let mut message = vec![0; length];
    connection.read_exact(&mut message)?;
    Ok(message)
}

/// Password of a session: sixteen bytes of `java.util.Random`.
fn password(session: u64) -> [u8; 16] {
    const SECRET: u64 = 0xB341_5C00;
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;

    let mut seed = ((session ^ SECRET) ^ MULTIPLIER) & MASK;
    let mut bytes = [0; 16];
    for chunk in bytes.chunks_mut(4) {
        seed = seed.wrapping_mul(MULTIPLIER).wrapping_add(0xB) & MASK;
        let word = (seed >> 16).to_le_bytes();
        chunk.copy_from_slice(&word[..4]);
    }
    bytes
}
