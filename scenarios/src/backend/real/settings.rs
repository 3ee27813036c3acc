//! Config of a node: its `kv.toml`, from the scenario.

use std::fmt::Write as _;
use std::path::Path;

use kv::units::{ByteSize, HumanDuration};

use crate::scenario::Scenario;

/// Minimum size in bytes that `kv serve` accepts for segments and checkpoints. Smaller ones are for
/// simulated disks.
const STORAGE_BYTES_MIN: u64 = 1024 * 1024;

/// Names of the files beside `kv.toml` to which a node writes its events and its messages.
pub const EVENTS: &str = "events.jsonl";
pub const MESSAGES: &str = "messages.jsonl";

/// Paths and addresses of one node.
#[derive(Clone, Copy, Debug)]
pub struct NodePaths<'a> {
    /// Directory of its data.
    pub data: &'a Path,
    /// Address on which it listens.
    pub listen: &'a str,
    /// Address at which other nodes reach it.
    pub advertise: &'a str,
    /// Source address of its calls to other nodes. If `None`, the system chooses it.
    pub source_address: Option<&'a str>,
    /// Address of its HTTP API.
    pub http: &'a str,
    /// Address of ZooKeeper, with the path that belongs to the cluster.
    pub zookeeper: &'a str,
}

/// Reason why no cluster of real processes can run a scenario, if there is one. Each node needs an
/// address, of which a backend has only `nodes_max`.
#[must_use]
pub fn unsupported(scenario: &Scenario, nodes_max: u16) -> Option<String> {
    let storage = &scenario.cluster.storage;
    let is_small = |size: Option<u64>| size.is_some_and(|size| size < STORAGE_BYTES_MIN);
    let why = if scenario.cluster.nodes > nodes_max {
        format!("it has more than {nodes_max} nodes")
    } else if !scenario.steps.is_empty() {
        "it has the steps of a directed run".to_owned()
    } else if scenario.cluster.vary_sizes {
        "it has vary_sizes".to_owned()
    } else if scenario.cluster.vary_addresses {
        "it has vary_addresses".to_owned()
    } else if is_small(storage.segment_bytes) {
        "it has segment_bytes below 1MiB".to_owned()
    } else if is_small(storage.checkpoint_bytes) {
        "it has checkpoint_bytes below 1MiB".to_owned()
    } else {
        return None;
    };
    Some(format!("{why}; use the backend sim"))
}

/// Returns the text of `kv.toml`.
#[must_use]
pub fn kv_toml(scenario: &Scenario, node: u64, at: &NodePaths<'_>) -> String {
    let cluster = &scenario.cluster;
    let config = &cluster.config;
    let mut text = format!(
        "[node]\nid = {node}\ndata = {data:?}\nlisten = \"{listen}\"\nadvertise = \"{advertise}\"\n",
        data = at.data,
        listen = at.listen,
        advertise = at.advertise,
    );
    let mut add = |line: std::fmt::Arguments<'_>| {
        text.write_fmt(line).expect("a string takes everything");
        text.push('\n');
    };
    if let Some(source) = at.source_address {
        add(format_args!("source_address = \"{source}\""));
    }
    add(format_args!("\n[cluster]\nshards = {}", config.shards));
    add(format_args!("replication_factor = {}", config.replication_factor));
    add(format_args!("write_quorum = {}", config.write_quorum));
    add(format_args!("election_quorum = {}", config.election_quorum));
    add(format_args!("fencing = \"{}\"", config.fencing.name()));
    let placement = config.placement;
    add(format_args!("placement = \"{placement}\""));
    add(format_args!("\n[coordination]\nkind = \"zookeeper\""));
    add(format_args!("servers = \"{}\"", at.zookeeper));
    let timeout = HumanDuration(cluster.session_timeout);
    add(format_args!("session_timeout = \"{timeout}\""));
    add(format_args!("\n[storage]\nengine = \"{}\"", cluster.engine.name()));
    // Runs are short: a full disk must be noticed soon.
    add(format_args!("wal_preallocate = \"1KiB\""));
    let storage = &cluster.storage;
    let sizes = [
        ("wal_segment", storage.segment_bytes),
        ("checkpoint", storage.checkpoint_bytes),
        ("log_retain", storage.log_retain_bytes),
    ];
    for (name, bytes) in sizes {
        if let Some(bytes) = bytes {
            add(format_args!("{name} = \"{}\"", ByteSize(bytes)));
        }
    }
    if !cluster.lease_reads {
        add(format_args!("\n[timing]\nlease_reads = false"));
    }
    add(format_args!("\n[http]\nlisten = \"{}\"", at.http));
    add(format_args!("\n[auth]\ninsecure = true"));
    add(format_args!(
        "\n[log]\nlevel = \"info\"\nevents = \"{EVENTS}\"\nmessages = \"{MESSAGES}\""
    ));
    text
}
