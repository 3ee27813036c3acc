//! A Splitbrain cluster with three nodes for each shard, N = 3 and Q = 2, each a process of its
//! own, coordinated by a ZooKeeper server; and clients of it.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use hosts::servers::Servers;
use kv::client::{Client, ClientConfig};
use kv_core::{Condition, Level};

use crate::NODES;
use crate::load::{Operation, Store};

/// The running nodes.
pub(crate) struct SplitbrainCluster {
    /// The processes.
    pub(crate) nodes: Servers,
    pub(crate) addresses: Vec<String>,
}

impl SplitbrainCluster {
    /// Starts the nodes, and waits until they have a writer.
    pub(crate) fn start(program: &Path, dir: &Path, shards: u64) -> anyhow::Result<Self> {
        // The load must not make a busy node lose its session.
        Self::start_with(program, dir, shards, &[("session_timeout", "20s")])
    }

    /// The same with these parameters of the system `kv`, and otherwise the default timeouts.
    pub(crate) fn start_with(
        program: &Path,
        dir: &Path,
        shards: u64,
        parameters: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let program = std::path::absolute(program)?.display().to_string();
        let settings = [
            ("program", &*program),
            ("shards", &shards.to_string()),
            ("nodes", &(shards * NODES).to_string()),
            ("engine", "redb"),
            ("recording", ""),
            ("preallocation", ""),
        ];
        let nodes = Servers::start("kv", &[&settings, parameters].concat(), Some(dir))?;
        let addresses =
            (1..=shards * NODES).map(|node| format!("{}:7001", nodes.ip(node))).collect();
        Ok(Self { nodes, addresses })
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

impl Store for Client {
    async fn perform(&mut self, operation: Operation, key: Bytes, value: Bytes) -> bool {
        let outcome = match operation {
            Operation::Write => self.set(key, value).await,
            Operation::WriteIf => self.set_if(key, value.clone(), Condition::Value(value)).await,
            Operation::Read => self.get(key, Level::Lease).await,
        };
        outcome.ok().is_some_and(|reply| reply.etag.is_some())
    }
}
