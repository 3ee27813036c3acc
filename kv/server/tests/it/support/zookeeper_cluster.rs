//! Three `kv serve` processes over a real coordination service, and clients that record their
//! history. The writer is killed and restarted.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use checker::{History, Limits};
use kv::client::Client;
use kv::credentials::Credentials;
use kv::status::Status;
use kv::wire::Info;
use kv_core::NodeId;
use tokio::runtime::Runtime;

use super::clients::{Clients, GUARANTEES};
use super::ports::free_address;
use super::served::{Served, kv};
use super::zookeeper::Server;

const NODES: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time after which messages that were in flight when a writer was killed have arrived.
const IN_FLIGHT: Duration = Duration::from_millis(100);

/// Running cluster and its clients.
pub(crate) struct Cluster<S = Server> {
    /// The servers of the coordination service, and the value of `--coordination`.
    pub(crate) service: S,
    location: String,
    /// The program with which nodes are started, and its further flags.
    pub(crate) program: PathBuf,
    flags: &'static str,
    nodes: Vec<Option<Served>>,
    addresses: Vec<String>,
    dir: tempfile::TempDir,
    session_timeout: String,
    seed: u64,
    clients: Clients,
    runtime: Runtime,
}

impl Cluster {
    /// Starts a cluster, and waits until it acknowledges writes.
    pub(crate) fn start(zookeeper: Server, session_timeout: &str, seed: u64) -> Self {
        let location = format!("zookeeper://{}/test", zookeeper.address());
        Self::over(zookeeper, location, session_timeout, seed)
    }

    /// Starts two shards with another program. Their logs are short, so that they take checkpoints.
    pub(crate) fn of_program(zookeeper: Server, program: PathBuf, seed: u64) -> Self {
        let location = format!("zookeeper://{}/test", zookeeper.address());
        let flags = "--shards 2 --checkpoint-mib 1 --wal-segment-mib 1 --log-retain-mib 1";
        Self { program, flags, ..Self::new(zookeeper, location, 2 * NODES, "2s", seed) }.run()
    }

    /// Address of ZooKeeper, with the cluster's chroot.
    pub(crate) fn zookeeper_address(&self) -> String {
        format!("{}/test", self.service.address())
    }
}

impl<S> Cluster<S> {
    /// Like [`Cluster::start`], with any service.
    pub(crate) fn over(service: S, location: String, session_timeout: &str, seed: u64) -> Self {
        Self::new(service, location, NODES, session_timeout, seed).run()
    }

    fn new(service: S, location: String, nodes: usize, session_timeout: &str, seed: u64) -> Self {
        let addresses: Vec<String> = (0..nodes).map(|_| free_address()).collect();
        Self {
            program: kv().get_program().into(),
            flags: "",
            service,
            location,
            nodes: (0..nodes).map(|_| None).collect(),
            dir: tempfile::tempdir().unwrap(),
            session_timeout: session_timeout.to_owned(),
            seed,
            clients: Clients::start(&addresses, seed),
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap(),
            addresses,
        }
    }

    fn run(mut self) -> Self {
        for index in 0..self.nodes.len() {
            self.revive(index);
        }
        self.wait_for_writes(1);
        self
    }

    /// Starts the process of a node that is down.
    pub(crate) fn revive(&mut self, index: usize) {
        // Every release has the flag `--zookeeper`.
        let service = match self.location.strip_prefix("zookeeper://") {
            Some(address) => ["--zookeeper", address],
            None => ["--coordination", &self.location],
        };

        let mut serve = Command::new(&self.program);
        serve.args(["serve", "--data"]).arg(self.dir.path().join(index.to_string()));
        serve.args(["--node-id", &(index + 1).to_string(), "--listen", &self.addresses[index]]);
        serve.args(service).args(["--session-timeout", &self.session_timeout]);
        self.nodes[index] = Some(Served::run(serve.args(self.flags.split_whitespace())).wait());
    }

    /// Stops a node gracefully, starts it again, and waits until it serves.
    pub(crate) fn restart(&mut self, index: usize) {
        let node = self.nodes[index].take().unwrap();
        node.terminate();
        let (code, stderr) = node.stops();
        assert_eq!(code, Some(0), "{stderr}");

        self.revive(index);
        wait("the node serves", || {
            let info = self.info(index).filter(|info| info.cluster.down.is_empty());
            info.is_some_and(|info| {
                info.status.is_some_and(|status| {
                    status.shard.is_some() && status.problem(&info.cluster).is_none()
                })
            })
        });
        self.wait_for_writes(20);
    }

    /// The address of a node.
    pub(crate) fn address(&self, index: usize) -> &str {
        &self.addresses[index]
    }

    /// Starts another node, which is idle. Returns its index.
    pub(crate) fn add_node(&mut self) -> usize {
        let index = self.nodes.len();
        self.addresses.push(free_address());
        self.nodes.push(None);
        self.revive(index);

        wait("the node is registered", || {
            let map = self.info(index).map(|info| info.cluster);
            map.is_some_and(|map| map.nodes.contains_key(&NodeId(index as u64 + 1)))
        });
        index
    }

    /// Runs `kv admin`. Returns what it prints.
    pub(crate) fn admin(&self, arguments: &[&str]) -> String {
        let output = self.run_admin(arguments);
        let said = |bytes| String::from_utf8(bytes).unwrap();
        assert!(output.status.success(), "{}", said(output.stderr));
        said(output.stdout)
    }

    /// Runs `kv admin` with a request that is not possible. Returns the error.
    pub(crate) fn refused(&self, arguments: &[&str]) -> String {
        let output = self.run_admin(arguments);
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    }

    fn run_admin(&self, arguments: &[&str]) -> Output {
        kv().arg("admin")
            .args(arguments)
            .args(self.addresses.iter().flat_map(|address| ["--node", address]))
            .output()
            .unwrap()
    }

    /// Sends SIGKILL to a node.
    pub(crate) fn kill(&mut self, index: usize) {
        if let Some(node) = self.nodes[index].take() {
            node.kill();
        }
    }

    /// Kills the writer, and waits until a write is acknowledged again. Returns the killed node,
    /// and the time until then.
    pub(crate) fn kill_writer(&mut self) -> (usize, Duration) {
        let writer = self.writer();
        let killed_at = Instant::now();
        self.kill(writer);
        std::thread::sleep(IN_FLIGHT);
        self.wait_for_writes(1);
        (writer, killed_at.elapsed())
    }

    /// Requests a graceful shutdown of the writer. Returns the node, and its output.
    pub(crate) fn stop_writer(&mut self) -> (usize, String) {
        let writer = self.writer();
        let node = self.nodes[writer].take().unwrap();
        node.terminate();
        let said = node.says();
        let (code, stderr) = node.stops();
        assert_eq!(code, Some(0), "{stderr}");
        (writer, said)
    }

    /// Sends SIGTERM to all nodes at once. Returns the time until all have ended.
    pub(crate) fn stop_all(&mut self) -> Duration {
        let asked_at = Instant::now();
        let nodes: Vec<_> = self.nodes.iter_mut().filter_map(Option::take).collect();
        nodes.iter().for_each(Served::terminate);
        for node in nodes {
            let (code, stderr) = node.stops();
            assert_eq!(code, Some(0), "{stderr}");
        }
        asked_at.elapsed()
    }

    /// Waits until that many more writes are acknowledged.
    pub(crate) fn wait_for_writes(&self, count: usize) {
        let before = self.clients.acknowledged();
        wait("a write is acknowledged", || self.clients.acknowledged() >= before + count);
    }

    pub(crate) fn wait_until(&self, what: &str, is_done: impl FnMut() -> bool) {
        wait(what, is_done);
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.clients.acknowledged()
    }

    fn info(&self, index: usize) -> Option<Info> {
        self.nodes[index].as_ref()?;
        let access = Credentials::default();
        let info = Client::info(&self.addresses[index], Duration::from_secs(1), false, &access);
        self.runtime.block_on(info).ok()
    }

    /// Waits for a writer, and returns its index.
    pub(crate) fn writer(&self) -> usize {
        self.writer_and_status().0
    }

    fn writer_and_status(&self) -> (usize, Status) {
        let mut found = None;
        wait("a node is the writer", || {
            found = (0..self.nodes.len()).find_map(|index| {
                let status = self.info(index)?.status?;
                status.writer_of.is_some().then_some((index, status))
            });
            found.is_some()
        });
        found.unwrap()
    }

    /// Waits until a restarted node has all entries that the writer had.
    pub(crate) fn wait_until_caught_up(&self, index: usize) {
        let (_, writer) = self.writer_and_status();
        wait("the node has caught up", || {
            let status = self.info(index).and_then(|info| info.status);
            status.is_some_and(|status| {
                let is_registered = self
                    .info(index)
                    .is_some_and(|info| info.cluster.nodes.contains_key(&NodeId(index as u64 + 1)));
                is_registered
                    && status.promised >= writer.promised
                    && status.committed >= writer.committed
            })
        });
    }

    /// Stops the clients and checks their history. If it violates a guarantee, it is kept in a
    /// file.
    pub(crate) fn judge(self) {
        let events = self.clients.finish();

        let name = format!("zookeeper-cluster-{}.jsonl", self.seed);
        let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let lines = events.iter().map(|event| serde_json::to_string(event).unwrap() + "\n");
        std::fs::write(&file, lines.collect::<String>()).unwrap();

        let history = History::from_events(&events).unwrap();
        let verdicts = checker::check_all(&history, &[], &GUARANTEES, &Limits::default());
        for (guarantee, verdict) in verdicts {
            let (name, file) = (guarantee.name(), file.display());
            assert!(verdict.holds(), "{name}: {verdict} (what the clients saw is in {file})");
        }
        std::fs::remove_file(file).unwrap();
    }
}

fn wait(what: &str, mut is_done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < TIMEOUT, "not in time: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}
