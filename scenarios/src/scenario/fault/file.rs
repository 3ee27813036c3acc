//! Fields of a fault in a scenario file, and its text there. `validate/faults.rs` checks the
//! fields.

use serde::Deserialize;
use toml::Spanned;

use super::command::{AdminAction, Resharding};
use super::disk::{BitFlipTarget, DiskFault};

use super::{Fault, LinkConditions};
use crate::scenario::schedule::{Count, Trigger};
use crate::scenario::{Group, HumanDuration};

/// `[[fault]]`: one start, one type, at most one end.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FaultFields {
    /// Start: at this time.
    pub(crate) at: Option<Spanned<HumanDuration>>,
    /// Start: at this event in the cluster.
    pub(crate) when: Option<Spanned<Trigger>>,
    /// Start: when the clients have completed this number of operations.
    pub(crate) after: Option<Spanned<Count>>,
    /// Latest start. Without it, a fault that never fires fails the run.
    pub(crate) start_by: Option<Spanned<HumanDuration>>,
    /// End: at this time.
    pub(crate) until: Option<Spanned<HumanDuration>>,
    /// End: after this time since the start.
    #[serde(rename = "for")]
    pub(crate) lasting: Option<Spanned<HumanDuration>>,
    pub(crate) partition: Option<Spanned<Partition>>,
    pub(crate) network: Option<Spanned<Network>>,
    pub(crate) power_loss: Option<Spanned<Group>>,
    pub(crate) kill: Option<Spanned<Group>>,
    pub(crate) restart: Option<Spanned<Group>>,
    pub(crate) stop: Option<Spanned<Group>>,
    pub(crate) pause: Option<Spanned<Group>>,
    pub(crate) suspend: Option<Spanned<Group>>,
    pub(crate) clone: Option<Spanned<Group>>,
    pub(crate) session_loss: Option<Spanned<Group>>,
    pub(crate) replace_member: Option<Spanned<Group>>,
    pub(crate) drain: Option<Spanned<Group>>,
    pub(crate) reshard: Option<Spanned<Resharding>>,
    pub(crate) remove_member: Option<Spanned<Group>>,
    pub(crate) admin: Option<Spanned<AdminAction>>,
    pub(crate) lost_disks: Option<Spanned<Group>>,
    pub(crate) lost_records: Option<Spanned<LostRecords>>,
    pub(crate) clock: Option<Spanned<Clock>>,
    pub(crate) slow_coordination: Option<Spanned<HumanDuration>>,
    pub(crate) slow_disk: Option<Spanned<SlowDisk>>,
    pub(crate) disk: Option<Spanned<Disk>>,
}

/// `lost_records = {…}`: by default the service returns empty, after the nodes were stopped.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LostRecords {
    pub(crate) backup: Option<HumanDuration>,
    #[serde(default)]
    pub(crate) while_running: bool,
}

/// `partition = {…}`: `isolate` (with or without `from`), or `split`, or `one_way`, or `bridge`, or
/// `ring`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Partition {
    pub(crate) isolate: Option<Group>,
    pub(crate) from: Option<Group>,
    pub(crate) split: Option<Vec<Group>>,
    pub(crate) one_way: Option<OneWay>,
    pub(crate) bridge: Option<Group>,
    pub(crate) ring: Option<Group>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OneWay {
    pub(crate) from: Group,
    pub(crate) to: Option<Group>,
}

/// `network = {…}`: at least one link condition. Applies between all nodes, unless `from` or `to`
/// is given.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Network {
    #[serde(default)]
    pub(crate) loss: f64,
    #[serde(default)]
    pub(crate) duplicate: f64,
    #[serde(default)]
    pub(crate) reorder: f64,
    #[serde(default)]
    pub(crate) delay: HumanDuration,
    pub(crate) from: Option<Group>,
    pub(crate) to: Option<Group>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Clock {
    pub(crate) node: Group,
    #[serde(default)]
    pub(crate) offset: HumanDuration,
    #[serde(default)]
    pub(crate) drift_ppm: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SlowDisk {
    pub(crate) node: Group,
    pub(crate) delay: HumanDuration,
}

/// `disk = {…}`: a disk fault. A `bit-flip` needs `where`. An `old-copy` has an `age` (default 2
/// s).
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Disk {
    pub(crate) node: Group,
    pub(crate) fault: DiskFault,
    #[serde(rename = "where")]
    pub(crate) part: Option<Spanned<BitFlipTarget>>,
    pub(crate) age: Option<Spanned<HumanDuration>>,
}

impl Fault {
    /// Value of the fault's field in a file.
    pub(crate) fn to_toml(&self) -> String {
        let optional = |field: &str, group: Option<String>| match group {
            Some(group) => format!(", {field} = {group}"),
            None => String::new(),
        };
        match self.clone().map(|group| group.to_toml()) {
            Fault::Isolate { group, from } => {
                format!("{{ isolate = {group}{} }}", optional("from", from))
            }
            Fault::Split(groups) => format!("{{ split = [{}] }}", groups.join(", ")),
            Fault::OneWay { from, to } => {
                format!("{{ one_way = {{ from = {from}{} }} }}", optional("to", to))
            }
            Fault::Bridge(group) => format!("{{ bridge = {group} }}"),
            Fault::Ring(group) => format!("{{ ring = {group} }}"),
            Fault::Network { conditions, from, to } => {
                let LinkConditions { loss, duplicate, reorder, delay } = conditions;
                let delay = HumanDuration(delay);
                let (from, to) = (optional("from", from), optional("to", to));
                format!(
                    "{{ loss = {loss:?}, duplicate = {duplicate:?}, reorder = {reorder:?}, delay = \"{delay}\"{from}{to} }}"
                )
            }
            Fault::PowerLoss(group)
            | Fault::Kill(group)
            | Fault::Restart(group)
            | Fault::Stop(group)
            | Fault::Pause(group)
            | Fault::Suspend(group)
            | Fault::Clone(group)
            | Fault::SessionLoss(group)
            | Fault::ReplaceMember(group)
            | Fault::RemoveMember(group)
            | Fault::LostDisks(group)
            | Fault::Drain(group) => group,
            Fault::Admin(action) => format!("\"{action}\""),
            Fault::LostRecords { backup, while_running } => {
                let backup = backup.map(|age| format!("\"{}\"", HumanDuration(age)));
                format!("{{ while_running = {while_running}{} }}", optional("backup", backup))
            }
            Fault::Reshard(resharding) => format!("\"{resharding}\""),
            Fault::Clock { node, offset, drift_ppm } => {
                let offset = HumanDuration(offset);
                format!("{{ node = {node}, offset = \"{offset}\", drift_ppm = {drift_ppm} }}")
            }
            Fault::SlowCoordination(delay) => format!("\"{}\"", HumanDuration(delay)),
            Fault::SlowDisk { node, delay } => {
                let delay = HumanDuration(delay);
                format!("{{ node = {node}, delay = \"{delay}\" }}")
            }
            Fault::Disk { node, fault } => {
                let part = fault.part().map(|part| format!(", where = \"{part}\""));
                let age = fault.age().map(HumanDuration);
                let age = age.map(|age| format!(", age = \"{age}\""));
                let (part, age) = (part.unwrap_or_default(), age.unwrap_or_default());
                format!("{{ node = {node}, fault = \"{}\"{part}{age} }}", fault.name())
            }
        }
    }
}
