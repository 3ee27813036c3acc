//! The store's actions in scenario files, and their typed arguments.

use std::time::Duration;

use kv_core::limits::VALUE_BYTES_MAX;
use kv_testbed::order::{AdminAction, Order, Resharding};
use serde::Deserialize;
use testbed::name::Name;
use testbed::problem::Problem;
use testbed::spec::scenario::{Action, Fault, Group, Scenario, ScheduledFault};
use testbed::spec::system::text;
use testbed::units::{ByteSize, HumanDuration};

/// Expires the session with the coordination service at once.
pub const SESSION_LOSS: Name = Name::new("session_loss");
/// Delays every reply of the coordination service by up to a time.
pub const SLOW_COORDINATION: Name = Name::new("slow_coordination");
/// The nodes lose their disks at once, and start on empty ones at the end. If their shard cannot
/// elect a writer then, an operator accepts the loss.
pub const LOST_DISKS: Name = Name::new("lost_disks");
/// The nodes lose power, and stay down even during the final checks. The others must do without
/// them, as in TigerBeetle's liveness mode.
pub const LOST_MACHINE: Name = Name::new("lost_machine");
/// The coordination service loses its data. At the end, an operator restores the records as the
/// runbook says.
pub const LOST_RECORDS: Name = Name::new("lost_records");

/// An operator deletes the registration of the nodes, as if that forced a failover.
pub const DELETED_REGISTRATION: Name = Name::new("deleted_registration");
/// An operator deletes one record that the nodes put back by themselves, or sets it back.
pub const CHANGED_RECORD: Name = Name::new("changed_record");

/// A burst of writes from further clients, to keys of their own.
pub const LOAD: Name = Name::new("load");

/// Maximum number of clients of a `load`.
const LOAD_CLIENTS_MAX: u32 = 1024;

/// The argument of `load`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// Number of clients. Each begins at most one write in [`Load::INTERVAL`].
    pub clients: u32,
    /// Size of their values.
    pub value_bytes: ByteSize,
}

impl Load {
    /// Shortest time between the starts of two writes of a client.
    pub const INTERVAL: Duration = Duration::from_millis(500);

    /// The loads of a valid scenario.
    pub fn all(scenario: &Scenario) -> impl Iterator<Item = Self> {
        scenario
            .actions()
            .filter(|action| action.name == LOAD)
            .map(|action| argument(action).expect("it was checked"))
    }

    fn check(self) -> Result<(), Problem> {
        if !(1..=LOAD_CLIENTS_MAX).contains(&self.clients) {
            return Err(Problem::range(
                "clients",
                self.clients,
                format!("1 to {LOAD_CLIENTS_MAX}"),
            ));
        }
        if self.value_bytes.0 > VALUE_BYTES_MAX as u64 {
            return Err(Problem::range("value_bytes", self.value_bytes, "0B to 1MiB"));
        }
        Ok(())
    }
}

/// The argument of `lost_records`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LostRecords {
    /// The only record that is lost or set back, such as `shards/0`. Default: all of them.
    pub only: Option<String>,
    /// Age of the backup from which the service is restored. Without one, it comes back empty.
    pub backup: Option<HumanDuration>,
    /// Whether the service comes back while the nodes are still running. They must detect this.
    pub while_running: bool,
}

/// The argument of `changed_record`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangedRecord {
    /// The record, such as `disks/2`.
    pub path: String,
    /// Age of the content that it gets. Without one, it is deleted.
    pub backup: Option<HumanDuration>,
}

/// The records that the nodes put back by themselves, or do without. `N` is a number.
pub const SELF_HEALING: [&str; 8] =
    ["nodes/N", "leases/N", "renewals/N", "disks/N", "domains/N", "losses/N", "cluster", "format"];
/// The records that only a restore puts back.
const RESTORED: [&str; 2] = ["shards/N", "placement"];

/// Checks that a path has one of these forms, and names a node or a shard of the scenario.
fn check_path(scenario: &Scenario, key: &str, path: &str, forms: &[&str]) -> Result<(), Problem> {
    let exists = |parent, number| match parent {
        "shards" | "losses" => number < scenario.topology().shards_max(),
        _ => (1..=scenario.cluster.nodes).contains(&number),
    };
    let form = match path.split_once('/') {
        Some((parent, number)) => {
            number.parse().is_ok_and(|number| exists(parent, number)).then(|| format!("{parent}/N"))
        }
        None => Some(path.to_owned()),
    };

    if form.is_some_and(|form| forms.contains(&form.as_str())) {
        return Ok(());
    }
    let allowed = format!("{}, where N is a node or a shard of the cluster", forms.join(", "));
    Err(Problem::range(key, path, allowed))
}

/// An action of the store with a target.
#[must_use]
pub fn on(name: &str, target: Group) -> Fault {
    new(name, Some(target), None)
}

/// An action of the store with an argument.
pub fn with(name: &str, argument: impl Into<toml::Value>) -> Fault {
    new(name, None, Some(argument.into()))
}

fn new(name: &str, target: Option<Group>, argument: Option<toml::Value>) -> Fault {
    Fault::Action(Action { target, argument, ..Action::of(&super::store().system, name) })
}

/// The argument of an action.
///
/// # Errors
/// If the argument does not deserialize as `A`.
pub fn argument<'a, A: Deserialize<'a>, T>(action: &Action<T>) -> Result<A, Problem> {
    let argument = action.argument.clone().expect("the action takes an argument");
    argument.try_into().map_err(|error| testbed::problem::of_toml(error).1)
}

/// Parses an action as an admin command. `node` is its target, if it takes one.
///
/// # Errors
/// If the argument is not a valid command.
pub fn order<T>(action: &Action<T>, node: u64) -> Result<Order, Problem> {
    let value = action.argument.as_ref().map_or(node.to_string(), text);
    Order::parse(&action.name, &value).map_err(Problem::Invalid)
}

/// Checks that a fault that sets records back outlasts the age of its copy.
pub(super) fn check_copy(
    scenario: &Scenario,
    scheduled: &ScheduledFault,
    action: &Action,
) -> Result<(), Problem> {
    let backup = match action.name {
        LOST_RECORDS => argument::<LostRecords, _>(action)?.backup,
        CHANGED_RECORD => argument::<ChangedRecord, _>(action)?.backup,
        _ => None,
    };
    backup.map_or(Ok(()), |age| scheduled.check_age("backup", age.0, &scenario.workload))
}

/// Checks the value of an action against the cluster of a scenario.
pub(super) fn check(
    scenario: &Scenario,
    scheduled: &ScheduledFault,
    action: &Action,
) -> Result<(), Problem> {
    let shard_size = scenario.topology().members();
    let shards_max = scenario.topology().shards_max();
    let nodes = scenario.cluster.nodes;
    let members = scenario.topology().shards().saturating_mul(shard_size);

    let why = match action.name {
        LOST_RECORDS => {
            let LostRecords { only, .. } = argument(action)?;
            only.map_or(Ok(()), |path| check_path(scenario, "only", &path, &RESTORED))?;
            return check_copy(scenario, scheduled, action);
        }
        CHANGED_RECORD => {
            let ChangedRecord { path, .. } = argument(action)?;
            check_path(scenario, "path", &path, &SELF_HEALING)?;
            return check_copy(scenario, scheduled, action);
        }
        SLOW_COORDINATION if argument::<HumanDuration, _>(action)?.0 == Duration::ZERO => {
            "changes nothing; give a delay".to_owned()
        }
        SLOW_COORDINATION if !super::Settings::of(scenario).tail_latency => {
            "needs a busy service; remove tail_latency from [cluster]".to_owned()
        }
        LOAD => return argument::<Load, _>(action)?.check(),
        LOST_MACHINE => return Ok(()),
        _ if !action.rule.is_command() => return Ok(()),
        _ => match order(action, 1)? {
            Order::ReplaceMember(_) | Order::Drain(_) if nodes <= members => {
                format!("needs an idle node: set nodes in [cluster] to more than {members}")
            }
            Order::Reshard(Resharding::AddShards) if nodes - members < shard_size => format!(
                "needs the nodes of a whole shard: set nodes in [cluster] to at least {}",
                members + shard_size
            ),
            Order::Reshard(Resharding::Remove(shard) | Resharding::Move { to: shard, .. })
            | Order::Admin(AdminAction::AddReplica(shard) | AdminAction::SetQuorum { shard, .. })
                if shard >= shards_max =>
            {
                format!("names shard {shard}, and there are never more than {shards_max}")
            }
            _ => return Ok(()),
        },
    };
    Err(Problem::contradiction(&action.name, why))
}
