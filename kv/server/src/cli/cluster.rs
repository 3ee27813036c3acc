//! `kv cluster`: a local cluster in one process, for experiments.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::admission::Admission;
use crate::grpc::start_node;
use crate::http::{HttpServer, KnownHosts};
use anyhow::Context as _;
use clap::Args;
use kv::config::{
    ClusterConfig, MIGRATION_BYTES_PER_SECOND, NodeConfig, REPLICATION_FACTOR, Timing,
};
use kv::credentials::Credentials;
use kv::error::NodeError;
use kv::events::NoEvents;
use kv::handle::NodeHandle;
use kv::node::Node;
use kv::status::{ClusterMap, ShardView};
use kv_core::{NodeId, ShardId};
use tokio::sync::mpsc;

use super::arguments::seed;
use super::cluster_flags::{ClusterFlags, Fencing};
use super::environment::{EMBEDDED_DIR, Service, environment_for_serve};
use super::inspect::shard_table;
use super::serve::serve_http;
use super::{Exit, print, process, usage};

/// Poll interval for the state of the running cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Number of polls without a writer for every shard after which a message is printed.
const TIMEOUT_POLLS: u32 = 100;

/// Run a local cluster in one process, for experiments.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv cluster                                       two shards of three nodes
  kv cluster --shards 1 --replication-factor 5
  kv cluster --data ./cluster --base-port 9001     keep the data
  kv cluster --http                                also serve HTTP, starting at port 8001
  kv cluster --fencing none                        the unfenced protocol, which can lose writes

Then, in another terminal:
  kv set greeting hello
  kv info
  kv kill --node 127.0.0.1:7001                    the other nodes then elect a new writer")]
pub(super) struct Cluster {
    /// Create this many shards, each with its own writer and its share of the keys.
    #[arg(long, value_name = "NUMBER", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=100))]
    shards: u16,
    #[command(flatten)]
    cluster_flags: ClusterFlags,
    /// Serve gRPC on consecutive ports, starting at this one.
    #[arg(long, value_name = "PORT", default_value_t = 7001, value_parser = clap::value_parser!(u16).range(1..))]
    base_port: u16,
    /// Also serve HTTP on consecutive ports, starting at this one.
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "8001", value_parser = clap::value_parser!(u16).range(1..))]
    http: Option<u16>,
    /// Keep all data in this directory [default: a temporary directory, removed on exit].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

impl Cluster {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let configs = self.configs()?;
        let http_ports = match self.http {
            Some(first) => ports(first, configs.len(), "--http")?,
            None => Vec::new(),
        };

        process::prepare(&crate::admission::Limits::default())?;
        let temporary = match &self.data {
            Some(_) => None,
            None => Some(tempfile::tempdir().context("cannot create a temporary directory")?),
        };
        let data = temporary.as_ref().map(tempfile::TempDir::path);
        let data = data.or(self.data.as_deref()).unwrap_or(Path::new("."));

        let (stopped, stops) = mpsc::unbounded_channel();
        let mut running = BTreeMap::new();
        let coordination = Service::embedded(&data.join(EMBEDDED_DIR), &Timing::default())?;
        for (index, config) in configs.into_iter().enumerate() {
            let id = config.id;
            let http_port = http_ports.get(index).copied();
            let (mut node, http) = start_local_node(config, data, &coordination, http_port).await?;
            running.insert(id, node.handle().clone());

            let stopped = stopped.clone();
            tokio::spawn(async move {
                let error = node.stopped().await;
                drop((http, node)); // This stops the node. The others continue.

                // The receiver is gone when the program ends.
                let _ = stopped.send((id, error));
            });
        }
        drop(stopped); // The channel now closes when the last node has stopped.

        let monitor = ClusterMonitor {
            running,
            stops,
            shard_count: usize::from(self.shards),
            base_port: self.base_port,
            http: self.http,
            known: ClusterMap::default(),
        };
        tokio::select! {
            () = monitor.run() => Ok(Exit::Done),
            broken = coordination.broken() => Err(broken.into()),
        }
    }

    /// Config of each node.
    fn configs(&self) -> anyhow::Result<Vec<NodeConfig>> {
        let flags = &self.cluster_flags;
        let members = flags.replication_factor.unwrap_or(REPLICATION_FACTOR);
        let quorum = flags.write_quorum.unwrap_or(ClusterConfig::majority(members));
        let fencing = flags.fencing.unwrap_or(Fencing::Epoch).into();
        let cluster =
            ClusterConfig::new(self.shards, members, quorum, None, fencing).map_err(usage)?;

        let ports = ports(self.base_port, usize::from(self.shards) * members, "--base-port")?;

        let config = |(id, port)| {
            let address = format!("127.0.0.1:{port}");
            NodeConfig {
                id: NodeId(id),
                listen: address.clone(),
                advertise: address,
                failure_domain: None,
                cluster: cluster.clone(),
                timing: Timing::default(),
                wal: kv::wal::WalConfig::default(),
                log_retain_bytes: kv::config::LOG_RETAIN_BYTES,
                engine: kv::engine::EngineKind::MEMORY,
                store: kv::store::StoreConfig::default(),
                allow_kill: true,
                migration_bytes_per_second: MIGRATION_BYTES_PER_SECOND,
            }
        };
        Ok((1..).zip(ports).map(config).collect())
    }
}

/// Starts a node with its data below `data`, and its HTTP API if it has a port for that.
async fn start_local_node(
    config: NodeConfig,
    data: &Path,
    coordination: &Service,
    http_port: Option<u16>,
) -> anyhow::Result<(Node, Option<HttpServer>)> {
    let environment = environment_for_serve(
        &data.join(config.id.to_string()),
        &config,
        coordination,
        Credentials::default(),
        Arc::new(NoEvents),
        seed(),
    )?;
    let admission = Admission::default();
    let node = start_node(config.clone(), environment, admission.clone()).await?;

    let Some(port) = http_port else { return Ok((node, None)) };
    let listen = format!("127.0.0.1:{port}");
    let hosts = KnownHosts::new([listen.as_str()]);
    let access = Credentials::default();
    let http = serve_http(&listen, &admission, &node, &config.advertise, access, hosts).await?;
    Ok((node, Some(http)))
}

/// Consecutive ports for the nodes. `flag` names the option that set `first`, for the error.
fn ports(first: u16, count: usize, flag: &str) -> anyhow::Result<Vec<u16>> {
    let ports: Vec<u16> = (first..=u16::MAX).take(count).collect();
    if ports.len() < count {
        return Err(usage(format!(
            "{count} nodes need {count} ports starting at {first}, but the last port is 65535; \
             choose a lower {flag}"
        )));
    }
    Ok(ports)
}

/// Polls the running cluster and prints its changes.
struct ClusterMonitor {
    running: BTreeMap<NodeId, NodeHandle>,
    stops: mpsc::UnboundedReceiver<(NodeId, NodeError)>,
    shard_count: usize,
    base_port: u16,
    http: Option<u16>,
    known: ClusterMap,
}

impl ClusterMonitor {
    /// Runs until Ctrl-C or SIGTERM, or until the last node has stopped.
    async fn run(mut self) {
        eprintln!("starting {} nodes ...", self.running.len());
        let mut shutdown = std::pin::pin!(super::shutdown_requested());
        let mut polls = tokio::time::interval(POLL_INTERVAL);
        let mut poll_count = 0;
        let mut ready = false;

        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => return,
                stop = self.stops.recv() => match stop {
                    Some((id, error)) => self.on_stop(id, &error),
                    None => {
                        print("all nodes have stopped");
                        return;
                    }
                },
                _ = polls.tick() => {
                    poll_count += 1;
                    let map = self.poll();
                    if ready {
                        self.print_changes(&map);
                    } else if self.is_ready(&map) {
                        ready = true;
                        print(&banner(&map, self.base_port, self.http));
                    } else if poll_count == TIMEOUT_POLLS {
                        eprintln!("still waiting: not every shard has a writer yet ...");
                    }
                    self.known = map;
                }
            }
        }
    }

    fn on_stop(&mut self, id: NodeId, error: &NodeError) {
        self.running.remove(&id);
        let left = self.running.len();
        print(&format!("{id} has stopped: {error}; still running: {left}"));
    }

    /// Merges the maps of all running nodes: the newest state of each shard.
    fn poll(&self) -> ClusterMap {
        let mut newest = ClusterMap::default();
        for map in self.running.values().map(NodeHandle::cluster) {
            newest.nodes.extend(map.nodes);
            for (shard, view) in map.shards {
                let known = newest.shards.get(&shard).map(|known| known.epoch);
                if known.is_none_or(|known| known < view.epoch) {
                    newest.shards.insert(shard, view);
                }
            }
        }
        newest
    }

    fn is_ready(&self, map: &ClusterMap) -> bool {
        map.shards.len() == self.shard_count
            && map.shards.values().all(|view| view.writer.is_some())
    }

    fn print_changes(&self, map: &ClusterMap) {
        for (shard, view) in &map.shards {
            if let Some(change) = change(*shard, self.known.shards.get(shard), view) {
                print(&change);
            }
        }
    }
}

/// Message about a shard whose writer has changed.
fn change(shard: ShardId, before: Option<&ShardView>, now: &ShardView) -> Option<String> {
    let old = before.and_then(|view| view.writer);
    let epoch = now.epoch;
    match (old, now.writer) {
        (Some(old), None) => Some(format!(
            "shard {shard}: {old} is no longer the writer; an election has started (epoch {epoch})"
        )),
        (old, Some(new)) if old != Some(new) => {
            Some(format!("shard {shard}: {new} is the writer now (epoch {epoch})"))
        }
        _ => None,
    }
}

fn banner(map: &ClusterMap, base_port: u16, http: Option<u16>) -> String {
    let addresses: Vec<&str> = map.nodes.values().map(String::as_str).collect();
    let first = addresses.first().copied().unwrap_or("127.0.0.1:7001");
    let node_flags = match base_port {
        7001 => String::new(),
        // With a second node, the commands also work after the first one has stopped.
        _ => addresses.iter().take(2).map(|address| format!(" --node {address}")).collect(),
    };

    let curl = http
        .map(|port| format!("curl -i http://127.0.0.1:{port}/kv/greeting\n  "))
        .unwrap_or_default();
    format!(
        "the cluster is up: {}\n\n{}\n\nTry, in another terminal:\n  \
         kv set greeting hello{node_flags}\n  \
         kv get greeting{node_flags}\n  \
         kv info{node_flags}\n  \
         {curl}kv kill --node {first}\n\n\
         Ctrl-C stops the cluster. Writer changes are printed below:",
        addresses.join(" "),
        shard_table(map),
    )
}
