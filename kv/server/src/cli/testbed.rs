//! `kv testbed`: the commands that `scenarios/systems/kv.toml` runs.
//!
//! The commands share state through files in one directory: the initial cluster, the operator's
//! reports, and the final placement.

mod client;
mod coordination;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use futures::future::join_all;
use kv::client::{Client, ClientConfig};
use kv::credentials::Credentials;
use kv::wire::Info;
use kv_core::placement::Overview;
use kv_core::{NodeId, SLOT_COUNT, ShardId, SlotRange};
use kv_testbed::ending::{Placement, SILENCE, Statuses};
use kv_testbed::operator::Operator;
use kv_testbed::order::Order;
use rand::SeedableRng as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::arguments::{address, duration, node_id};
use super::services::ServiceFlags;
use super::{Exit, print, usage};

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST: &str = "first.json";
const PLACEMENT: &str = "placement.json";
/// The names of the files with the operator's reports begin with this.
const REPORTS: &str = "reports-";

/// Run the helper commands that `splitbrain` uses to test this store.
#[derive(Debug, Args)]
pub(super) struct Testbed {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one client session: read requests from stdin and print the replies.
    Client {
        #[command(flatten)]
        nodes: Nodes,
        /// Seed the retry jitter.
        #[arg(long, default_value_t = 0)]
        seed: u64,
    },
    /// Succeed if every node responds and every shard has a writer.
    Ready(Cluster),
    /// Run the admin command for a scenario action; exit with 75 if none applies yet, and with 3 on
    /// timeout.
    Order {
        /// Action name.
        action: String,
        /// Argument of the action, or the ID of its node.
        value: String,
        #[command(flatten)]
        cluster: Cluster,
        /// Seed the random choices; must differ for each call.
        #[arg(long)]
        seed: u64,
        /// Wait this long for the command to complete.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        timeout: Duration,
    },
    /// Wait for all admin commands to complete, check the result, and print a key of each shard.
    Settle {
        #[command(flatten)]
        cluster: Cluster,
        /// Session timeout of the nodes.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        session_timeout: Duration,
    },
    /// Read every slot range and print the final state of each member.
    Final {
        #[command(flatten)]
        cluster: Cluster,
        /// Time out each read after this long.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        timeout: Duration,
    },
    /// Print an event whenever a shard's election lock gets a new holder.
    Electors {
        #[command(flatten)]
        service: ServiceFlags,
        /// Watch this many shards.
        #[arg(long)]
        shards: u64,
    },
    /// Wait until a node's session has expired.
    Expiry {
        /// Node ID.
        #[arg(value_parser = node_id)]
        node: NodeId,
        #[command(flatten)]
        service: ServiceFlags,
    },
}

#[derive(Debug, Args)]
struct Nodes {
    /// Address of a node; repeat for all nodes, in order of their IDs.
    #[arg(long = "node", value_name = "HOST:PORT", value_parser = address, required = true)]
    addresses: Vec<String>,
}

#[derive(Debug, Args)]
struct Cluster {
    #[command(flatten)]
    nodes: Nodes,
    /// Keep the files of the run in this directory.
    #[arg(long, value_name = "DIR")]
    state: PathBuf,
}

impl Testbed {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        match self.command {
            Command::Client { nodes, seed } => client::serve(&nodes.client(), seed).await?,
            Command::Ready(cluster) => cluster.ready().await?,
            Command::Order { action, value, cluster, seed, timeout } => {
                let order = Order::parse(&action, &value).map_err(usage)?;
                return cluster.order(order, seed, timeout).await;
            }
            Command::Settle { cluster, session_timeout } => cluster.settle(session_timeout).await?,
            Command::Final { cluster, timeout } => cluster.print_final_state(timeout).await?,
            Command::Electors { service, shards } => {
                coordination::electors(&service, shards).await?
            }
            Command::Expiry { node, service } => coordination::expiry(&service, node).await?,
        }
        Ok(Exit::Done)
    }
}

impl Nodes {
    fn client(&self) -> Client {
        Client::new(self.addresses.clone(), ClientConfig::default())
    }

    /// The reports of the nodes that answer in time.
    async fn infos(&self) -> Vec<(u64, Info)> {
        let requests = (1..).zip(&self.addresses).map(|(node, address)| async move {
            let digest = true;
            let access = Credentials::default();
            let info = Client::info(address, STATUS_TIMEOUT, digest, &access).await.ok()?;
            Some((node, info))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }
}

fn statuses(infos: &[(u64, Info)]) -> Statuses {
    infos.iter().filter_map(|(node, info)| Some((*node, info.status.clone()?))).collect()
}

impl Cluster {
    fn read<T: DeserializeOwned>(&self, name: &str) -> anyhow::Result<T> {
        let path = self.state.join(name);
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(serde_json::from_slice(&text)?)
    }

    fn write(&self, name: &str, content: &impl Serialize) -> anyhow::Result<()> {
        let path = self.state.join(name);
        fs::write(&path, serde_json::to_vec(content)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    async fn ready(&self) -> anyhow::Result<()> {
        let infos = self.nodes.infos().await;
        let nodes = self.nodes.addresses.len();
        ensure!(infos.len() == nodes, "{} of {nodes} nodes answer", infos.len());

        let first = self.nodes.client().overview().await?;
        let slots = first.shards.iter().map(|shard| SlotRange::count(&shard.slots)).sum::<u16>();
        let is_served = slots == SLOT_COUNT && Placement::from(&first).is_served(&statuses(&infos));
        ensure!(is_served, "a shard has no serving writer");

        self.write(FIRST, &first)
    }

    async fn order(&self, order: Order, seed: u64, timeout: Duration) -> anyhow::Result<Exit> {
        let operator = Operator::new(Vec::new(), |event| print(&event.to_string()));
        let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
        let done_by = Instant::now() + timeout;
        let outcome = operator.attempt(&mut self.nodes.client(), order, &mut rng, done_by).await;

        // Reports are read in the order of their names.
        let name = format!("{REPORTS}{:020}-{seed}.json", kv::events::clock::monotonic());
        self.write(&name, &*operator.reports())?;

        Ok(match outcome {
            Some(Ok(())) => Exit::Done,
            Some(Err(error)) => {
                eprintln!("{error}");
                Exit::Unknown
            }
            None => {
                eprintln!(
                    "the cluster did not accept the command; see the `admin` event for the reason"
                );
                Exit::TryAgain
            }
        })
    }

    async fn settle(&self, session_timeout: Duration) -> anyhow::Result<()> {
        let files: BTreeSet<String> = fs::read_dir(&self.state)?
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name.starts_with(REPORTS))
            .collect();

        let mut cluster: Overview = self.read(FIRST)?;
        if !files.is_empty() {
            let reports = files
                .iter()
                .map(|name| self.read(name))
                .collect::<anyhow::Result<Vec<Vec<_>>>>()?;
            let operator = Operator::new(reports.concat(), drop);
            let nodes = self.nodes.addresses.len() as u64;
            let rest = operator.check_rest(self.nodes.client(), (&cluster, nodes), session_timeout);
            cluster = rest.await.map_err(|why| anyhow!(why))?;
        }

        let placement = Placement::from(&cluster);
        for (shard, key) in placement.probe_keys() {
            print(&json!({ "event": "key", "shard": shard, "key": key }).to_string());
        }
        self.write(PLACEMENT, &placement)
    }

    async fn print_final_state(&self, timeout: Duration) -> anyhow::Result<()> {
        let placement: Placement = self.read(PLACEMENT)?;
        let unreadable = placement.unreadable_slot(self.nodes.client(), timeout).await;

        sleep(SILENCE).await;
        let infos = self.nodes.infos().await;

        let members = |shard: u32| {
            let newest = infos
                .iter()
                .filter_map(|(_, info)| info.cluster.shards.get(&ShardId(shard.into())))
                .max_by_key(|view| view.epoch);
            newest.iter().flat_map(|view| &view.voters).map(|voter| voter.0).collect()
        };
        for event in placement.final_events(&statuses(&infos), members, SILENCE) {
            print(&event.to_string());
        }

        for (node, info) in &infos {
            eprintln!("n{node}: {info:?}");
        }
        if let Some(slot) = unreadable {
            bail!("slot {slot} cannot be read after the last fault");
        }
        Ok(())
    }
}
