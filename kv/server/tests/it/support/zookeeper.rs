//! Real ZooKeeper servers. A server can be paused, killed and restarted.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::ports::free_addresses;
use super::service::{Service, memory};

/// Short, so that short session timeouts are granted: the minimum is two ticks.
pub(crate) const TICK: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Debian's server, on a JVM that starts quickly.
const COMMAND: &str = "java -Xmx256m -XX:+UseSerialGC -XX:-UsePerfData -XX:TieredStopAtLevel=1 \
                       -cp /usr/share/java/slf4j-simple.jar:/usr/share/java/zookeeper.jar \
                       org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg";

/// Server, which may be down.
pub(crate) struct Server {
    service: Service,
    address: String,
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
        let mut server = Self::new(parent, 1, &format!("tickTime={}", tick.as_millis()));
        server.wait();
        server
    }

    /// Starts an ensemble of three servers, and waits until they reply.
    pub(crate) fn ensemble() -> [Self; 3] {
        Self::ensemble_with_sync_limit("50")
    }

    /// The same, with followers that give up on a silent leader after this many ticks.
    pub(crate) fn ensemble_with_sync_limit(ticks: &str) -> [Self; 3] {
        // On a busy machine, servers need some time to start and to elect a leader. A session must
        // survive that time.
        let tick = TICK * 5;
        let mut settings =
            format!("tickTime={}\ninitLimit=20\nsyncLimit={ticks}", tick.as_millis());
        for id in 1..=3 {
            let [quorum, election] = free_addresses(2).try_into().unwrap();
            settings += &format!("\nserver.{id}={quorum}:{}", port_of(&election));
        }

        let mut servers = [1, 2, 3].map(|id| Self::new(memory(), id, &settings));
        servers.iter_mut().for_each(Self::wait);
        servers
    }

    fn new(parent: Option<&Path>, id: u8, settings: &str) -> Self {
        let mut service = Service::new(parent, COMMAND);
        let address = free_addresses(1).remove(0);
        let config = format!(
            "dataDir=./data\nclientPortAddress=127.0.0.1\nclientPort={}\nmaxClientCnxns=0\n\
             admin.enableServer=false\n4lw.commands.whitelist=srvr\n{settings}\n",
            port_of(&address)
        );
        fs::write(service.dir().join("zoo.cfg"), config).unwrap();
        fs::create_dir(service.dir().join("data")).unwrap();
        fs::write(service.dir().join("data/myid"), id.to_string()).unwrap();

        service.run();
        Self { service, address }
    }

    /// Starts the process without waiting for it.
    pub(crate) fn run(&mut self) {
        self.service.run();
    }

    /// Waits until the server replies. In an ensemble, that needs a leader.
    pub(crate) fn wait(&mut self) {
        self.service.wait_until(|| status(&self.address).is_ok_and(|text| text.contains("Mode:")));
    }

    pub(crate) fn address(&self) -> String {
        self.address.clone()
    }

    pub(crate) fn is_leader(&self) -> bool {
        status(&self.address).unwrap().contains("Mode: leader")
    }

    /// Sends SIGKILL. Every change for which the server has replied is in its directory.
    pub(crate) fn kill(&mut self) {
        self.service.kill();
    }

    /// Copies the data of the server.
    pub(crate) fn back_up(&self) -> tempfile::TempDir {
        let backup = tempfile::tempdir().unwrap();
        copy_into(&self.service.dir().join("data/version-2"), backup.path());
        backup
    }

    /// Kills the server, and starts it again with the data of a backup, or with none.
    pub(crate) fn lose_data(&mut self, backup: Option<&Path>) {
        self.kill();
        let data = self.service.dir().join("data");
        fs::remove_dir_all(data.join("version-2")).unwrap();
        if let Some(backup) = backup {
            copy_into(&backup.join("version-2"), &data);
        }

        self.run();
        self.wait();
    }

    /// Sends SIGSTOP. The server keeps its connections, and does nothing.
    pub(crate) fn pause(&self) {
        self.service.pause();
    }

    /// Sends SIGCONT.
    pub(crate) fn go_on(&self) {
        self.service.go_on();
    }
}

fn port_of(address: &str) -> &str {
    address.rsplit_once(':').unwrap().1
}

/// The reply to the command `srvr`.
fn status(address: &str) -> std::io::Result<String> {
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(Duration::from_secs(5)))?;
    connection.write_all(b"srvr")?;
    std::io::read_to_string(connection)
}

fn copy_into(dir: &Path, parent: &Path) {
    assert!(Command::new("cp").arg("-r").args([dir, parent]).status().unwrap().success());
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
