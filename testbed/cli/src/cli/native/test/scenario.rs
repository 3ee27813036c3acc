//! The scenario file that the flags of `test` describe. `replay` and `shrink` read it later.

use std::time::Duration;

use testbed::error::Error;
use testbed::problem::{LineError, Problem};
use testbed::spec::scenario::{Periodic, ScenarioError};
use testbed::units::HumanDuration;
use testbed::workload::settings::{ClientCapabilities, Setting};
use testbed::workload::{Check, WorkloadKind};

use super::jepsen::Nodes;
use super::{Concurrency, Flags};

/// The text of the file, without its [`expectations`].
pub(super) fn text(flags: &Flags, client: &ClientCapabilities) -> Result<String, Error> {
    let nodes = flags.jepsen.nodes(flags.node_count)?;
    let clients = match flags.concurrency {
        Concurrency::Total(count) => count,
        Concurrency::PerNode(count) => count.saturating_mul(nodes.count.into()),
    };

    let name = toml::Value::from(format!("the workload {}", flags.workload));
    let mut text = format!("name = {name}\n");
    if !flags.faults.is_empty() {
        let nemesis = Periodic { faults: flags.faults.clone(), interval: flags.nemesis_interval };
        text += &format!("{}\n", nemesis.to_toml());
    }

    text += &cluster(flags, nodes);
    text += &workload(flags, clients, client)?;
    text += &limits(flags);
    Ok(text)
}

fn cluster(flags: &Flags, Nodes { first, count }: Nodes) -> String {
    let Flags { latency, latency_dist, topology, .. } = flags;
    format!(
        "\n[cluster]\n\
         nodes = {count}\n\
         first_node = {first}\n\
         latency = \"{latency}\"\n\
         latency_dist = \"{latency_dist}\"\n\
         topology = \"{topology}\"\n"
    )
}

fn workload(flags: &Flags, clients: u32, client: &ClientCapabilities) -> Result<String, Error> {
    let kind = &flags.workload;
    let address = toml::Value::from(kind.source());
    let mut text = format!("\n[workload]\nkind = {address}\nclients = {clients}\n");

    // Maelstrom takes these flags for any workload, but a scenario has only those that apply.
    let default_keys = if *kind == WorkloadKind::LIN_KV { 3 } else { 10 };
    for (setting, field, count) in [
        (Setting::Keys, "keys", flags.key_count.unwrap_or(default_keys)),
        (Setting::TxnLength, "max_txn_length", flags.max_txn_length),
        (Setting::WritesPerKey, "max_writes_per_key", flags.max_writes_per_key),
    ] {
        if kind.obeys(setting, client) {
            text += &format!("{field} = {count}\n");
        }
    }

    // At a rate of 0, the clients skip all their operations.
    let duration = flags.time_limit;
    if flags.rate == 0.0 {
        text += &format!("ops_per_second = 1.0\nskip = \"{duration}\"\n");
    } else {
        text += &format!("ops_per_second = {:?}\n", rate_per_client(flags.rate, clients)?);
    }

    let deadline = HumanDuration(deadline(flags));
    text += &format!(
        "duration = \"{duration}\"\n\
         deadline = \"{deadline}\"\n\
         min_ok = 0\n\
         recovery_timeout = \"10s\"\n"
    );
    Ok(text)
}

/// Requests per second of each client. `--rate` is that of all together.
fn rate_per_client(total: f64, clients: u32) -> Result<f64, Error> {
    let rate = total / f64::from(clients);
    if !(0.01..=10_000.0).contains(&rate) {
        let least = f64::from(clients) / 100.0;
        let most = f64::from(clients) * 10_000.0;
        return Err(Error::Usage(format!(
            "with {clients} clients, --rate must be 0, or from {least} to {most}"
        )));
    }
    Ok(rate)
}

/// How long a client waits for a reply.
fn deadline(flags: &Flags) -> Duration {
    if flags.workload == WorkloadKind::LIN_KV {
        (10 * flags.latency.0).clamp(Duration::from_secs(1), Duration::from_secs(60))
    } else {
        Duration::from_secs(5)
    }
}

fn limits(flags: &Flags) -> String {
    let mut text = "\n[limits]\n".to_owned();
    text.extend(flags.availability.map(|share| format!("availability = {share:?}\n")));
    text.extend(flags.max_msgs_per_op.map(|count| format!("msgs_per_op = {count:?}\n")));
    text.extend(flags.max_median_latency.map(|time| format!("median_latency = \"{time}\"\n")));
    text.extend(flags.max_latency.map(|time| format!("max_latency = \"{time}\"\n")));
    text
}

/// The section `[expect]` for a scenario with these checks.
pub(super) fn expectations(flags: &Flags, checks: &[Check]) -> Result<String, Error> {
    let mut text = "\n[expect]\n".to_owned();

    if checks.iter().any(|check| check.level().is_some()) {
        let levels = &flags.consistency_models;
        let strongest =
            levels.iter().find(|level| levels.iter().all(|other| level.implies(*other)));
        let Some(strongest) = strongest else {
            return Err(Error::Usage(
                "none of the --consistency-models implies the others; test them one by one".into(),
            ));
        };
        text += &format!("{strongest} = \"holds\"\n");
    }

    if !flags.strict {
        for check in checks.iter().filter(|check| check.is_strict()) {
            text += &format!("{check} = \"any\"\n");
        }
    }
    Ok(text)
}

/// Rewords an error in the file for its user, who has written flags and has never seen the file.
pub(super) fn in_terms_of_flags(error: ScenarioError) -> Error {
    let ScenarioError::Line(LineError { mut problem, .. }) = error else { return error.into() };

    if let Problem::Range { field, .. } | Problem::Contradiction { field, .. } = &mut problem
        && let Some(flag) = flag_of(field)
    {
        *field = flag.to_owned();
    }
    Error::Usage(problem.to_string())
}

/// The flag that sets a field of the scenario.
fn flag_of(field: &str) -> Option<&'static str> {
    Some(match field {
        "nodes" => "--node-count",
        "duration" => "--time-limit",
        "clients" => "--concurrency",
        "keys" => "--key-count",
        "interval" => "--nemesis-interval",
        "msgs_per_op" => "--max-msgs-per-op",
        "max_txn_length" => "--max-txn-length",
        "max_writes_per_key" => "--max-writes-per-key",
        _ => return None,
    })
}
