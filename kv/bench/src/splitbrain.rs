//! A Splitbrain cluster of one shard on three nodes, N = 3 and Q = 2, each a process of its own,
//! coordinated by a ZooKeeper server; and clients of it.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use kv::client::{Client, ClientConfig};

use crate::load::Store;
use crate::processes::{POLL_INTERVAL, Process, free_ports};

const NODES: usize = 3;

/// The running nodes.
#[derive(Debug)]
pub(crate) struct SplitbrainCluster {
    /// The processes.
    pub(crate) nodes: Vec<Process>,
    addresses: Vec<String>,
    _zookeeper: Process,
}

impl SplitbrainCluster {
    /// Starts the nodes, and waits until a writer accepts a write.
    pub(crate) async fn start(program: &Path, dir: &Path) -> anyhow::Result<Self> {
        let ports = free_ports(NODES + 1)?;
        let (&zookeeper_port, ports) = ports.split_last().context("there are ports")?;
        let mut zookeeper = start_zookeeper(dir, zookeeper_port)?;
        let addresses = ports.iter().map(|port| format!("127.0.0.1:{port}"));
        let addresses: Vec<_> = addresses.collect();
        let mut nodes = Vec::new();
        for (id, address) in (1..).zip(&addresses) {
            let mut command = Command::new(program);
            command.args(["serve", "--node-id", &format!("{id}")]);
            command.args(["--listen", address, "--zookeeper"]);
            command.arg(format!("127.0.0.1:{zookeeper_port}/bench"));
            // The load must not make a busy node lose its session.
            command.args(["--session-timeout", "20s"]);
            command.args(["--replication-factor", "3", "--write-quorum", "2"]);
            command.arg("--data").arg(dir.join(format!("n{id}")));
            let log = dir.join(format!("n{id}.log"));
            nodes.push(Process::start("kv serve", command, &log)?);
        }
        let began = Instant::now();
        loop {
            zookeeper.check(began)?;
            for node in &mut nodes {
                node.check(began)?;
            }
            let mut client = Client::new(addresses.clone(), ClientConfig::default());
            if client.put("ready".into(), "".into()).await {
                return Ok(Self { nodes, addresses, _zookeeper: zookeeper });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Clients that share `connections` connections to the writer.
    pub(crate) async fn clients(
        &self,
        count: usize,
        connections: usize,
        unary: bool,
    ) -> anyhow::Result<Vec<Client>> {
        let mut connected = Vec::new();
        for _ in 0..connections.min(count) {
            let options = ClientConfig {
                timeout: Duration::from_secs(10),
                streams: !unary,
                ..ClientConfig::default()
            };
            connected.push(Client::connect(self.addresses.clone(), options).await?);
        }
        let clients = (0..).zip(connected.iter().cycle()).take(count);
        Ok(clients.map(|(seed, client)| client.new_session(seed)).collect())
    }
}

/// Starts Debian's ZooKeeper, on the same disk.
fn start_zookeeper(dir: &Path, port: u16) -> anyhow::Result<Process> {
    let data = dir.join("zookeeper");
    std::fs::create_dir(&data)?;
    let config = format!(
        "tickTime=2000\ndataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
        data.display()
    );
    let file = dir.join("zoo.cfg");
    std::fs::write(&file, config)?;
    let mut command = Command::new("java");
    command.args(["-Xmx128m", "-cp", "/usr/share/java/*"]);
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
    command.arg(file);
    let started = Process::start("ZooKeeper", command, &dir.join("zookeeper.log"));
    started.context("is it installed? `apt-get install zookeeper default-jre-headless`")
}

impl Store for Client {
    async fn put(&mut self, key: Bytes, value: Bytes) -> bool {
        self.set(key, value).await.ok().is_some()
    }
}
