//! Real ZooKeeper server (Debian's package `zookeeper`) on a free loopback port, with its own
//! directory. Several servers can form an ensemble. A server can be paused, killed and restarted.
//! It stops when its handle is dropped, also after a panic.
//!
//! Any test may include this file by its path.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Short, so that short session timeouts are granted: the minimum is two ticks.
pub(crate) const TICK: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(60);
/// Number of lines of the server's log that a failed test prints.
const LOG_LINES: usize = 20;

/// Server, which may be down.
pub(crate) struct Server {
    port: u16,
    dir: tempfile::TempDir,
    process: Option<Child>,
}

impl Server {
    /// Starts a server, and waits until it replies.
    pub(crate) fn start() -> Self {
        Self::with_tick(TICK)
    }

    pub(crate) fn with_tick(tick: Duration) -> Self {
        Self::start_in(memory_dir(), tick)
    }

    /// Starts a server that keeps its data in `dir`.
    pub(crate) fn start_in(dir: tempfile::TempDir, tick: Duration) -> Self {
        let mut server = Self::make(dir, tick, free_port(), "");
        server.run();
        server.wait();
        server
    }

    /// Starts an ensemble of three servers, and waits until they reply.
    pub(crate) fn ensemble() -> [Self; 3] {
        let ports = [(); 3].map(|()| [free_port(), free_port(), free_port()]);
        let line = |(number, [_, follow, elect]): (usize, [u16; 3])| {
            format!("server.{number}=127.0.0.1:{follow}:{elect}\n")
        };
        let members: String = (1..).zip(ports).map(line).collect();
        let mut number = 0;
        let mut servers = ports.map(|[port, ..]| {
            number += 1;
            // On a busy machine, servers need some time to start and to elect a leader. A session
            // must survive that time.
            let mut server = Self::make(memory_dir(), TICK * 5, port, &members);
            std::fs::write(server.dir.path().join("data/myid"), number.to_string())
                .expect("the directory can be written");
            server.run();
            server
        });
        servers.iter_mut().for_each(Self::wait);
        servers
    }

    fn make(dir: tempfile::TempDir, tick: Duration, port: u16, members: &str) -> Self {
        let path = dir.path();
        std::fs::create_dir(path.join("data")).expect("the directory can be written");
        let config = format!(
            "tickTime={tick}\ninitLimit=100\nsyncLimit=50\ndataDir={data}\nclientPort={port}\nclientPortAddress=127.0.0.1\n\
             admin.enableServer=false\n4lw.commands.whitelist=ruok,srvr\nmaxClientCnxns=0\n{members}",
            tick = tick.as_millis(),
            data = path.join("data").display(),
        );
        std::fs::write(path.join("zoo.cfg"), config).expect("the directory can be written");
        Self { port, dir, process: None }
    }

    /// Starts the process without waiting for it.
    pub(crate) fn run(&mut self) {
        assert!(self.process.is_none(), "it runs already");
        let dir = self.dir.path();
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .expect("the directory can be written");
        let errors = log.try_clone().expect("a file can be shared");
        let process = Command::new("java")
            .args(["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=info")
            .args(["-cp", "/usr/share/java/slf4j-simple.jar:/usr/share/java/*"])
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(dir.join("zoo.cfg"))
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .expect("java starts");
        self.process = Some(process);
    }

    /// Waits until the server replies. In an ensemble, this requires a majority.
    pub(crate) fn wait(&mut self) {
        let started = Instant::now();
        while !self.serves() {
            let process = self.process.as_mut().expect("it has been started");
            let ended = process.try_wait().expect("it is our process");
            let log = || std::fs::read_to_string(self.log()).unwrap_or_default();
            assert!(ended.is_none(), "ZooKeeper ended: {}", log());
            assert!(started.elapsed() < TIMEOUT, "no answer: {}", log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn serves(&self) -> bool {
        let ask = || {
            let mut connection = TcpStream::connect(("127.0.0.1", self.port))?;
            connection.set_read_timeout(Some(Duration::from_secs(5)))?;
            connection.write_all(b"srvr")?;
            let mut answer = String::new();
            connection.read_to_string(&mut answer)?;
            std::io::Result::Ok(answer)
        };
        ask().is_ok_and(|answer| answer.contains("Mode:"))
    }

    fn log(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sends SIGKILL. Every change for which the server has replied is in its directory.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // It may have ended by itself.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Copies the data of the server.
    pub(crate) fn back_up(&self) -> tempfile::TempDir {
        let backup = memory_dir();
        copy(&self.dir.path().join("data"), backup.path());
        backup
    }

    /// Kills the server, and starts it again with the data of a backup, or with none.
    pub(crate) fn lose_data(&mut self, backup: Option<&Path>) {
        self.kill();
        let data = self.dir.path().join("data");
        std::fs::remove_dir_all(&data).expect("the directory can be written");
        std::fs::create_dir(&data).expect("the directory can be written");
        backup.inspect(|backup| copy(backup, &data));
        self.run();
        self.wait();
    }

    /// Sends SIGSTOP. The server keeps its connections, and does nothing.
    pub(crate) fn pause(&self) {
        self.signal("STOP");
    }

    /// Sends SIGCONT.
    pub(crate) fn go_on(&self) {
        self.signal("CONT");
    }

    fn signal(&self, name: &str) {
        let process = self.process.as_ref().expect("it runs");
        let status =
            Command::new("kill").args([format!("-{name}"), process.id().to_string()]).status();
        assert!(status.is_ok_and(|status| status.success()), "kill -{name}");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.log()).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("end of the log of ZooKeeper on port {}:\n{end}", self.port);
        }
    }
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status();
    assert!(status.is_ok_and(|status| status.success()), "cp");
}

/// Directory in memory, if the system has one. On a busy disk, one sync can take longer than the
/// session timeout of a test.
fn memory_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    dir.expect("a directory can be made")
}

/// Connect string with the addresses of all servers.
pub(crate) fn addresses(servers: &[Server]) -> String {
    let addresses: Vec<String> = servers.iter().map(Server::address).collect();
    addresses.join(",")
}

/// Port without a listener.
pub(crate) fn free_port() -> u16 {
    super::ports::free_ports(1).start
}

/// Ends a session at its server, as an administrator may: takes it over and closes it. The password
/// of a session follows from its id (`SessionTrackerImpl` and `ZooKeeperServer` draw it from
/// `java.util.Random` with a fixed secret).
pub(crate) fn end_session(port: u16, session: u64) {
    let started = Instant::now();
    // The owner may take the session back in between, which ends this connection. So it is repeated
    // until the server does not know the session any more.
    while !matches!(take_over_and_close(port, session), Ok(false)) {
        assert!(started.elapsed() < TIMEOUT, "the session does not end");
    }
}

/// Takes over a session and closes it. Returns whether the session existed.
fn take_over_and_close(port: u16, session: u64) -> std::io::Result<bool> {
    let mut connection = TcpStream::connect(("127.0.0.1", port))?;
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
