//! The words for a fault, once its targets have theirs. `../wording.rs` chooses those.

use std::fmt;

use checker::text::listed;

use super::subject::{ALL_NODES, Subject};
use crate::spec::scenario::{
    Action, BitFlipTarget, Change, ConnectionFault, DiskFault, Endpoint, Fault, Holds,
    LinkConditions, MachineFault, assignments,
};
use crate::spec::system::text;
use crate::units::{HumanDuration, Offset};

/// The other side of a partition, unless it is named.
pub(super) const OTHER_NODES: &str = "the other nodes";

/// What happens when the fault begins: "n1 is paused".
pub(super) fn beginning(fault: &Fault<Subject>) -> String {
    let passive =
        |hosts: &Subject, what: &str| format!("{hosts} {} {what}", hosts.agree("is", "are"));

    match fault {
        Fault::Isolate { group, from } => {
            passive(group, &format!("cut off from {}", or(from.as_ref(), OTHER_NODES)))
        }
        Fault::Split(groups) if let [one, other] = &groups[..] => {
            format!("a partition separates {one} from {other}")
        }
        Fault::Split(groups) => {
            let parts: Vec<String> = groups.iter().map(Subject::to_string).collect();
            format!("the network splits into {} parts: {}", parts.len(), parts.join("; "))
        }
        Fault::OneWay { from, to } => {
            format!("messages from {from} to {} are lost", or(to.as_ref(), OTHER_NODES))
        }
        Fault::Bridge(bridge) => {
            format!("the network splits into two halves, and only {bridge} can reach both")
        }
        Fault::Ring(nodes) => {
            format!("{nodes} form a ring, in which each reaches only its two neighbours")
        }
        Fault::Network { conditions, from, to } => {
            format!("the network {} {}", links(from.as_ref(), to.as_ref()), effects(conditions))
        }

        Fault::PowerLoss(hosts) => format!("{hosts} {} power", hosts.agree("loses", "lose")),
        Fault::Kill(hosts) => passive(hosts, "killed"),
        Fault::Restart(hosts) => passive(hosts, "killed and restarted"),
        Fault::Stop(hosts) => passive(hosts, "asked to stop"),
        Fault::Pause(hosts) => passive(hosts, "paused"),
        Fault::Connections(hosts, fault) => {
            let verb = if hosts.is_some() { "are" } else { "is" };
            format!("{} {verb} {}", connections(hosts.as_ref()), fault.participle())
        }
        Fault::Machine(hosts, fault) => machine_beginning(*fault, hosts),
        Fault::Disk { node, fault } => disk_beginning(*fault, node),
        Fault::Action(action) => performed(action),
    }
}

/// What is over when the fault ends: "the pause of n1". It does not say that n1 resumes, since
/// another fault may prevent that.
pub(super) fn condition(fault: &Fault<Subject>) -> String {
    match fault {
        Fault::Isolate { group, .. } => format!("the isolation of {group}"),
        Fault::Split(_) | Fault::Bridge(_) | Fault::Ring(_) => "the partition".to_owned(),
        Fault::OneWay { from, to } => {
            format!("the loss of messages from {from} to {}", or(to.as_ref(), OTHER_NODES))
        }
        Fault::Network { from, to, .. } => {
            format!("the fault of the network {}", links(from.as_ref(), to.as_ref()))
        }
        Fault::PowerLoss(hosts) => format!("the power outage at {hosts}"),
        Fault::Kill(hosts) | Fault::Restart(hosts) | Fault::Stop(hosts) => {
            format!("the downtime of {hosts}")
        }
        Fault::Pause(hosts) => format!("the pause of {hosts}"),
        Fault::Connections(hosts, _) => {
            format!("the {} of {}", fault.kind(), connections(hosts.as_ref()))
        }
        Fault::Machine(hosts, fault) => format!("{} {hosts}", machine_condition(*fault)),
        Fault::Disk { node, .. } => format!("the disk fault on {node}"),
        Fault::Action(Action { name, target: Some(hosts), .. }) => {
            format!("the action `{name}` on {hosts}")
        }
        Fault::Action(Action { name, .. }) => format!("the action `{name}`"),
    }
}

fn or(hosts: Option<&Subject>, default: &str) -> String {
    hosts.map_or(default.to_owned(), Subject::to_string)
}

fn links(from: Option<&Subject>, to: Option<&Subject>) -> String {
    let from = or(from, ALL_NODES);
    let to = or(to, ALL_NODES);
    if from == to { format!("between {from}") } else { format!("from {from} to {to}") }
}

/// What a network does to messages: "loses 5% of the messages and duplicates 1%".
fn effects(conditions: &LinkConditions) -> String {
    let LinkConditions {
        loss,
        duplicate,
        reorder,
        reorder_delay,
        delay,
        bandwidth,
        queue,
        late_copy,
    } = *conditions;
    let by_up_to = |most| format!(" by up to {}", HumanDuration(most));

    let mut parts = Vec::new();
    for (verb, rate, most) in [
        ("loses", loss, None),
        ("duplicates", duplicate, None),
        ("reorders", reorder, reorder_delay),
    ] {
        if rate > 0.0 {
            // Without rounding, 0.07 would be 7.000000000000001%.
            let percent = (rate * 1e8).round() / 1e6;
            let of = if parts.is_empty() { " of the messages" } else { "" };
            parts.push(format!("{verb} {percent}%{of}{}", most.map(by_up_to).unwrap_or_default()));
        }
    }

    if !delay.is_zero() {
        parts.push(format!("delays each message{}", by_up_to(delay)));
    }
    if let Some(bandwidth) = bandwidth {
        let queue = queue.map(|queue| format!(" with a queue of {}", HumanDuration(queue)));
        parts.push(format!("is limited to {bandwidth}/s{}", queue.unwrap_or_default()));
    }
    if let Some(delay) = late_copy {
        parts.push(format!("delivers a copy of each message {} later", HumanDuration(delay)));
    }
    listed(parts)
}

fn performed(Action { name, rule, target, argument }: &Action<Subject>) -> String {
    let argument = argument.as_ref().map(text);
    if let Some(title) = &rule.title {
        // A title is written for one node.
        let value = target.as_ref().map(|hosts| hosts.one_by_one("each")).or(argument);
        return title.render(|_| value.clone());
    }

    match (target, argument) {
        (Some(hosts), _) => format!("the action `{name}` runs on {hosts}"),
        (None, Some(argument)) => format!("the action `{name}` runs with `{argument}`"),
        (None, None) => format!("the action `{name}` runs"),
    }
}

/// What happens when a fault of a machine begins.
fn machine_beginning(fault: MachineFault, hosts: &Subject) -> String {
    match fault {
        MachineFault::Suspend => {
            let clock_stops = hosts.agree("its clock stops", "their clocks stop");
            format!("{hosts} {} suspended, and {clock_stops}", hosts.agree("is", "are"))
        }
        MachineFault::Clone => {
            format!("a copy of {}, with its disk, runs beside it", hosts.one_by_one("each"))
        }
        MachineFault::Clock { offset, drift_ppm } => describe_clock(hosts, offset, drift_ppm),
        MachineFault::SlowDisk(delay) => {
            format!("each sync on {hosts} takes {} longer", HumanDuration(delay))
        }
        MachineFault::SlowThreads(Holds { one_in, delay }) => {
            let delay = HumanDuration(delay);
            let calls = match one_in {
                1 => "every system call".to_owned(),
                _ => format!("one in {one_in} system calls"),
            };
            format!("threads on {hosts} are held back for up to {delay} at {calls}")
        }
    }
}

fn describe_clock(hosts: &Subject, offset: Offset, drift_ppm: i64) -> String {
    let percent = drift_ppm.unsigned_abs() as f64 / 1e4;
    let run = match drift_ppm.signum() {
        0 => "run at their normal speed".to_owned(),
        1 => format!("run {percent}% fast"),
        _ => format!("run {percent}% slow"),
    };
    if offset.nanos == 0 {
        return format!("the clocks of {hosts} {run}");
    }

    let jump = format!(
        "the wall {} of {hosts} {} {} by {}",
        hosts.agree("clock", "clocks"),
        hosts.agree("jumps", "jump"),
        if offset.nanos < 0 { "back" } else { "forward" },
        HumanDuration(offset.length()),
    );
    match drift_ppm {
        0 => jump,
        _ => format!("{jump}, and all {} clocks {run}", hosts.agree("its", "their")),
    }
}

/// What is over when a fault of a machine ends. The names of the hosts follow.
fn machine_condition(fault: MachineFault) -> &'static str {
    match fault {
        MachineFault::Suspend => "the suspension of",
        MachineFault::Clone => "the duplication of",
        MachineFault::Clock { .. } => "the clock fault on",
        MachineFault::SlowDisk(_) => "the delay of syncs on",
        MachineFault::SlowThreads(_) => "the delay of threads on",
    }
}

/// What happens when a fault of a disk begins.
fn disk_beginning(fault: DiskFault, hosts: &Subject) -> String {
    let is = hosts.agree("is", "are");
    let disk_is = format!("the {} of {hosts} {is}", hosts.agree("disk", "disks"));
    let loses_power = format!("{hosts} {} power", hosts.agree("loses", "lose"));

    match fault {
        DiskFault::FailedFsync => format!("the next sync on {} fails", hosts.one_by_one("each")),
        DiskFault::Full => format!("{disk_is} full"),
        DiskFault::LowSpace => format!("{disk_is} nearly full"),
        DiskFault::LostWrites => {
            format!("syncs on {hosts} make nothing durable, and later the power fails")
        }
        DiskFault::TornTail => format!("{loses_power} during a write to the log"),
        DiskFault::PowerLossInCheckpoint => format!("{loses_power} during a checkpoint"),
        DiskFault::PowerLossInSnapshot => format!("{loses_power} while receiving a snapshot"),
        DiskFault::BitFlip(target) => {
            let part = match target {
                BitFlipTarget::Sealed => "in an older file of the log",
                BitFlipTarget::Tail => "at the end of the log",
                BitFlipTarget::Engine => "in the engine's files",
            };
            format!("{loses_power}, and a bit flips {part}")
        }
        DiskFault::BitFlipIn(files) => {
            format!("{hosts} {is} killed, and a bit flips in a file matching `{files}`")
        }
        DiskFault::Replaced => {
            format!("{disk_is} replaced by {}", hosts.agree("an empty one", "empty ones"))
        }
        DiskFault::OldCopy(age) => {
            let age = HumanDuration(age);
            format!("{disk_is} replaced by {} that {is} {age} old", hosts.agree("a copy", "copies"))
        }
    }
}

fn connections(hosts: Option<&Subject>) -> String {
    hosts.map_or("one connection".to_owned(), |hosts| format!("the open connections of {hosts}"))
}

/// The words that follow those of a fault that changes parameters.
pub(super) fn purpose(change: &Change) -> String {
    match change {
        Change::Upgrade => "for an upgrade".to_owned(),
        Change::Rollback => "for a rollback".to_owned(),
        Change::Set(values) => format!("for a change to {}", assignments(values)),
    }
}

impl ConnectionFault {
    pub(crate) fn participle(self) -> &'static str {
        match self {
            Self::Reset => "reset",
            Self::Hold => "held up",
        }
    }
}

impl fmt::Display for Fault<Endpoint> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&beginning(&self.clone().map(Subject::from)))
    }
}

impl fmt::Display for Action<Endpoint> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Fault::Action(self.clone()).fmt(f)
    }
}
