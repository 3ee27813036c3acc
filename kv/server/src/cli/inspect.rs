//! `kv slot`, `kv info` and `kv kill`: inspecting a cluster, and stopping one of its nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use kv::client::{Client, ReplicaChoice};
use kv::credentials::cluster_name;
use kv::error::{ClientError, Outcome};
use kv::status::{ClusterMap, ImportProgress, ShardView, Status};
use kv::units::ByteSize;
use kv_core::placement::quorum_warning;
use kv_core::{NodeId, ShardId, SlotRange, slot_of};
use serde_json::{Value, json};

use super::arguments::{self, CredentialFlags, Target};
use super::{Exit, output, print};

mod compare;
mod watch;

use compare::Comparison;
use watch::Watch;

/// Show which slot, shard and node a key belongs to.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv slot greeting

The slot is crc32(key) % 1024. The shard and its writer are looked up at a node; if none is
reachable, only the slot is printed.")]
pub(super) struct Slot {
    /// Key, 1 to 4096 bytes.
    #[arg(value_parser = arguments::key, allow_negative_numbers = true)]
    key: Bytes,
    #[command(flatten)]
    target: Target,
}

impl Slot {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let access = self.target.credentials.load()?;
        let client = self.target.connect(ReplicaChoice::Random, &access).await;
        let unreachable = client.as_ref().err().map(ClientError::to_string);
        let map = client.map_or_else(|_| ClusterMap::default(), |client| client.cluster().clone());

        print(&slot_line(&self.key, &map, self.target.json));
        if let Some(reason) = unreachable
            && !self.target.json
        {
            eprintln!("note: the shard is unknown: {reason}");
        }
        Ok(Exit::Done)
    }
}

/// Slot of a key, with its shard and its writer if the map has them.
pub(super) fn slot_line(key: &[u8], map: &ClusterMap, json: bool) -> String {
    let slot = slot_of(key);
    let shard = map.owner(slot);
    let writer = shard.and_then(|shard| map.shards.get(&shard)?.writer);
    let address = writer.and_then(|writer| map.nodes.get(&writer));

    if json {
        return json!({
            "key": output::text(key),
            "slot": slot.number(),
            "shard": shard.map(|shard| shard.0),
            "writer": writer.map(|writer| writer.0),
            "address": address,
        })
        .to_string();
    }

    match (shard, writer, address) {
        (Some(shard), Some(writer), Some(address)) => {
            format!("slot {slot}, shard {shard}, writer {writer} at {address}")
        }
        (Some(shard), Some(writer), None) => format!("slot {slot}, shard {shard}, writer {writer}"),
        (Some(shard), None, _) => format!("slot {slot}, shard {shard}, currently without a writer"),
        (None, _, _) => format!("slot {slot}"),
    }
}

/// Show the nodes and shards of a cluster.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv info
  kv info --node 127.0.0.1:7004 --json
  kv info --watch --interval 200ms

The cluster map comes from the first reachable node. Every node in the map then reports its status.")]
pub(super) struct Info {
    #[command(flatten)]
    target: Target,
    /// Compare the data of each shard's members, and fail unless it is the same; reads all data,
    /// and needs operator credentials if authentication is enabled.
    #[arg(long)]
    digest: bool,
    #[command(flatten)]
    watch: Watch,
}

impl Info {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let access = self.target.credentials.load()?;
        let client = match self.target.connect(ReplicaChoice::Random, &access).await {
            Ok(client) if self.watch.watch => {
                return self.watch.run(client, &self.target).await;
            }
            Ok(client) => client,
            Err(fail) => {
                output::failed(&fail, self.target.json);
                return Ok(Exit::Failed);
            }
        };

        let map = client.cluster().clone();
        let mut nodes = fetch_statuses(&client, self.target.timeout).await;
        if !self.digest {
            print(&describe(&map, &nodes, self.target.json));
            return Ok(Exit::Done);
        }

        let comparisons = compare::all(&client, &nodes).await?;
        for status in nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
            status.digest = comparisons.iter().find_map(|it| it.digests.get(&status.node)).copied();
        }

        if self.target.json {
            let mut all = as_json(&map, &nodes);
            all["comparisons"] = comparisons.iter().map(Comparison::as_json).collect();
            print(&all.to_string());
        } else {
            print(&format!("{}\n", describe(&map, &nodes, false)));
            comparisons.iter().for_each(|comparison| print(&comparison.to_string()));
        }

        // A node that has just started knows no shards, and so nothing was compared.
        let is_equal = !comparisons.is_empty() && comparisons.iter().all(Comparison::is_equal);
        Ok(if is_equal { Exit::Done } else { Exit::Failed })
    }
}

/// A node of the map, and the status that it reports.
pub(super) struct NodeReport {
    id: NodeId,
    address: String,
    answers: bool,
    status: Option<Status>,
}

/// Requests the status of all nodes of the map, concurrently.
pub(super) async fn fetch_statuses(client: &Client, timeout: Duration) -> Vec<NodeReport> {
    let timeout = timeout.min(Duration::from_secs(2)); // One dead node must not delay the result.
    let map = client.cluster();

    let requests = map.nodes.iter().map(async |(id, address)| {
        // Another node, even of another cluster, may have taken the address.
        let info = client.info_of(*id, timeout).await.ok().filter(|info| {
            let is_of_cluster = info.cluster.id.zip(map.id).is_none_or(|(found, own)| found == own);
            is_of_cluster && info.status.as_ref().is_none_or(|status| status.node == *id)
        });

        NodeReport {
            id: *id,
            address: address.clone(),
            answers: info.is_some(),
            status: info.and_then(|info| info.status),
        }
    });
    futures::future::join_all(requests).await
}

/// The lags of the replicas, and the slots that are not served.
fn lags_and_outages(
    map: &ClusterMap,
    nodes: &[NodeReport],
) -> (BTreeMap<NodeId, u64>, Vec<String>) {
    let status = |id: &NodeId| nodes.iter().find(|node| node.id == *id)?.status.as_ref();
    (lags(map, nodes), map.outages_by(status))
}

fn as_json(map: &ClusterMap, nodes: &[NodeReport]) -> Value {
    let (lags, outages) = lags_and_outages(map, nodes);
    let nodes = nodes.iter().map(|node| node_json(map, &lags, node, health(map, node, &outages)));
    json!({
        "cluster": map.id.map(cluster_name),
        "nodes": Vec::from_iter(nodes),
        "shards": map.shards_as_json(),
        "outages": outages,
    })
}

/// Describes the map and its nodes.
pub(super) fn describe(map: &ClusterMap, nodes: &[NodeReport], json: bool) -> String {
    if json {
        return as_json(map, nodes).to_string();
    }

    let (lags, outages) = lags_and_outages(map, nodes);
    let health = |node: &NodeReport| health(map, node, &outages);
    let rows: Vec<_> = nodes.iter().map(|node| node_row(map, &lags, node, health(node))).collect();
    let headings =
        ["NODE", "ADDRESS", "SHARD", "ROLE", "HEALTH", "PROMISED", "LOG END", "COMMITTED", "LAG"];

    let mut parts = vec![output::table(&headings, &rows), shard_table(map)];
    parts.extend(map.id.map(|id| format!("cluster {}", cluster_name(id))));
    parts.extend(migrations(map, nodes));
    parts.extend((!outages.is_empty()).then(|| outages.join("\n")));
    parts.extend(missing_disks(map, nodes));

    let warning = |(shard, view): (&ShardId, &ShardView)| {
        Some(format!("warning: {}", quorum_warning(*shard, view.voters.len(), view.write_quorum)?))
    };
    parts.extend(map.shards.iter().filter_map(warning));
    parts.join("\n\n")
}

/// A line for each migration, with its progress as the target's writer reports it.
fn migrations(map: &ClusterMap, nodes: &[NodeReport]) -> Option<String> {
    let imports: Vec<&ImportProgress> = nodes
        .iter()
        .filter_map(|node| node.status.as_ref())
        .flat_map(|status| &status.imports)
        .collect();

    // The records of both shards list a migration. Only the target's counts, so it appears once.
    let migrations = map.shards.iter().flat_map(|(shard, view)| {
        view.migrations.iter().filter(move |migration| migration.target == *shard)
    });

    let mut lines = Vec::new();
    for migration in migrations {
        let id = migration.id;
        let count = SlotRange::count(&migration.slots);
        let progress = match imports.iter().find(|import| import.migration == id) {
            Some(import) => progress_of(import, count),
            None => ", waiting; see `kv admin status`".to_owned(),
        };
        lines.push(format!(
            "migration {id}: {count} slots from {} to {}{progress}",
            migration.source, migration.target
        ));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// The copied part, the rate and the time that is left.
fn progress_of(import: &ImportProgress, slots: u16) -> String {
    let ImportProgress { slots_copied, bytes, elapsed_ms, .. } = *import;
    let copied = u64::from(slots_copied);
    let elapsed_ms = elapsed_ms.max(1);
    let rate = ByteSize(bytes * 1000 / elapsed_ms / 1024 * 1024); // Rounded down to whole KiB.

    // There is no estimate before the first slot has been copied.
    let slots_left = u64::from(slots).saturating_sub(copied);
    let left = (slots_left * elapsed_ms)
        .checked_div(copied)
        .map_or_else(String::new, |left_ms| format!(", about {} s left", left_ms.div_ceil(1000)));
    format!(", {copied} copied at {rate} per second{left}")
}

/// State of a member's disk, according to its status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DiskState {
    Intact,
    UnderRepair,
    /// The member has not reported its status.
    Unknown,
}

impl DiskState {
    fn of(member: NodeId, nodes: &[NodeReport]) -> Self {
        match nodes.iter().find(|node| node.id == member).and_then(|node| node.status.as_ref()) {
            Some(status) if status.is_repairing => Self::UnderRepair,
            Some(_) => Self::Intact,
            None => Self::Unknown,
        }
    }
}

/// Message about shards that cannot elect a writer because too few of their members have intact
/// disks.
fn missing_disks(map: &ClusterMap, nodes: &[NodeReport]) -> Option<String> {
    let mut lines = Vec::new();
    for (shard, view) in &map.shards {
        if view.writer.is_some_and(|writer| DiskState::of(writer, nodes) == DiskState::Intact) {
            continue;
        }

        let voters_with = |state: DiskState| -> Vec<&NodeId> {
            view.voters.iter().filter(|voter| DiskState::of(**voter, nodes) == state).collect()
        };
        let needed = view.voters.len() - view.write_quorum + 1; // The election quorum (R18).
        let intact = voters_with(DiskState::Intact).len();
        if intact >= needed {
            continue;
        }

        lines.push(format!(
            "shard {shard} cannot elect a writer: it needs {needed} members with intact disks, and has {intact}."
        ));
        let down = voters_with(DiskState::Unknown);
        if !down.is_empty() {
            lines.push(format!("Start {} with their data.", join(down.iter())));
        }
        let replaced = voters_with(DiskState::UnderRepair);
        if !replaced.is_empty() {
            lines.push(format!(
                "The disk of {} was replaced or damaged; its repair needs a writer.",
                join(replaced.iter())
            ));
        }
        lines.push("If data is permanently lost, see `kv admin accept-loss --help`.".to_owned());
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Table of a map's shards.
pub(super) fn shard_table(map: &ClusterMap) -> String {
    let headings = ["SHARD", "EPOCH", "WRITER", "VOTERS", "QUORUM", "SLOTS", "FENCING"];
    let rows: Vec<Vec<String>> = map
        .shards
        .iter()
        .map(|(id, view)| {
            vec![
                id.to_string(),
                view.epoch.to_string(),
                map.writer(view).map_or("none".to_owned(), |writer| writer.to_string()),
                if view.joining.is_empty() {
                    join(view.voters.iter())
                } else {
                    format!("{} (joining: {})", join(view.voters.iter()), join(view.joining.iter()))
                },
                format!("{} of {}", view.write_quorum, view.voters.len()),
                join(view.slots.iter().map(|owned| owned.range)),
                view.fencing.name().to_owned(),
            ]
        })
        .collect();
    output::table(&headings, &rows)
}

/// Role of a node as it reports it. Without a report, the map decides.
fn role(map: &ClusterMap, node: &NodeReport) -> &'static str {
    let is_member = map.shards.values().any(|view| view.voters.contains(&node.id));
    let joins = |view: &ShardView| view.joining.contains(&node.id);

    match &node.status {
        _ if !node.answers => "not answering",
        Some(status) if status.is_writer(map) => "writer",
        Some(Status { shard: None, .. }) => "idle",
        Some(_) if is_member => "replica",
        Some(_) if map.shards.values().any(joins) => "joining",
        Some(_) => "removed",
        None if is_member => "member",
        None => "idle",
    }
}

fn health(map: &ClusterMap, node: &NodeReport, outages: &[String]) -> &'static str {
    let Some(status) = &node.status else {
        return if node.answers { "busy" } else { "down" };
    };
    match status.problem(map) {
        Some(problem) => problem.kind.name(),
        None if outages.is_empty() => "ok",
        None => "degraded",
    }
}

/// Number of entries that each replica's disk lacks, as reported by its writer.
fn lags(map: &ClusterMap, nodes: &[NodeReport]) -> BTreeMap<NodeId, u64> {
    nodes
        .iter()
        .filter_map(|node| node.status.as_ref())
        .filter(|status| status.is_writer(map))
        .flat_map(|writer| {
            writer.gauges.followers.iter().map(|follower| (follower.node, writer.lag(follower)))
        })
        .collect()
}

fn node_row(
    map: &ClusterMap,
    lags: &BTreeMap<NodeId, u64>,
    node: &NodeReport,
    health: &str,
) -> Vec<String> {
    let dash = || "-".to_owned();
    let status = node.status.as_ref();
    vec![
        node.id.to_string(),
        node.address.clone(),
        status.and_then(|status| status.shard).map_or_else(dash, |shard| shard.to_string()),
        role(map, node).to_owned(),
        health.to_owned(),
        status.map_or_else(dash, |status| status.promised.to_string()),
        status.map_or_else(dash, |status| status.end.to_string()),
        status.map_or_else(dash, |status| status.committed.to_string()),
        lags.get(&node.id).map_or_else(dash, u64::to_string),
    ]
}

fn node_json(
    map: &ClusterMap,
    lags: &BTreeMap<NodeId, u64>,
    node: &NodeReport,
    health: &str,
) -> Value {
    let mut line = json!({
        "node": node.id.0,
        "address": node.address,
        "role": role(map, node),
        "health": health,
    });

    if let Some(lag) = lags.get(&node.id) {
        line["lag"] = json!(lag);
    }

    if let Some(status) = &node.status {
        line["shard"] = json!(status.shard.map(|shard| shard.0));
        line["promised"] = json!(status.promised.0);
        line["end"] = output::version(status.end);
        line["committed"] = json!(status.committed.0);
        line["suspect"] = json!(status.is_repairing);
        if let Some(digest) = status.digest {
            line["digest"] = json!(digest);
        }
    }
    line
}

fn join<T: ToString>(items: impl Iterator<Item = T>) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(" ")
}

/// Stop a node, to test failover.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv kill --node 127.0.0.1:7001

The node must have been started by `kv cluster`, or with `kv serve --allow-kill`.")]
pub(super) struct Kill {
    /// Stop the node at this address.
    #[arg(long, value_name = "HOST:PORT", value_parser = arguments::address)]
    node: String,
    /// Time out after this long, such as `5s` or `300ms`.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "5s")]
    timeout: Duration,
    /// Print the result as one line of JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    credentials: CredentialFlags,
}

impl Kill {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let outcome = Client::kill(&self.node, self.timeout, &self.credentials.load()?).await;
        Ok(print_kill_outcome(&self.node, outcome, self.json))
    }
}

/// Prints the outcome of a kill request.
pub(super) fn print_kill_outcome(address: &str, outcome: Outcome<NodeId>, json: bool) -> Exit {
    match outcome {
        Outcome::Ok(node) if json => {
            print(&json!({ "outcome": "ok", "node": node.0, "address": address }).to_string());
            Exit::Done
        }
        Outcome::Ok(node) => {
            print(&format!("ok: {node} at {address} is stopping"));
            Exit::Done
        }
        Outcome::Fail(fail) => {
            output::failed(&fail, json);
            Exit::Failed
        }
        Outcome::Info(reason) => {
            output::unknown(&reason, json);
            Exit::Unknown
        }
    }
}
