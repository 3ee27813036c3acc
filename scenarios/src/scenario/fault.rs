//! Faults: their type and their text. `fault/file.rs` has their fields in a file.
//!
//! A scenario names roles, so its faults have the type `Fault<Group>`. When a fault starts, the
//! nemesis resolves it to faults of single endpoints, which the backend injects.

pub(super) mod command;
pub(super) mod disk;
pub(super) mod file;

use std::fmt;
use std::time::Duration;

use self::command::{AdminAction, Resharding};
use self::disk::DiskFault;

use super::HumanDuration;
use super::target::Group;

/// Fault to inject. `T` is its target: roles in a scenario, a single endpoint in a running cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault<T = Group> {
    /// Cuts all links between a group and `from`, in both directions.
    Isolate {
        /// Group to isolate.
        group: T,
        /// Other side of the cut. Default: every other node and the coordination service. Clients
        /// are cut off only if they are named.
        from: Option<T>,
    },
    /// Cuts several groups from each other. Nodes outside of these groups still reach every node.
    Split(Vec<T>),
    /// Cuts links in one direction. All partitions resolve to such cuts between two endpoints.
    OneWay {
        /// The senders.
        from: T,
        /// The receivers. Default: every other node and the coordination service.
        to: Option<T>,
    },
    /// Divides the other members of each shard into two halves. Only the bridge still reaches both.
    Bridge(T),
    /// Arranges the nodes of a group in a ring, in an order drawn from the seed. Within the group,
    /// each node reaches only its two neighbours. So every node may see a majority, and each a
    /// different one.
    Ring(T),
    /// Changes the link conditions between nodes.
    Network {
        /// Link conditions to apply.
        conditions: LinkConditions,
        /// The senders. Default: all nodes.
        from: Option<T>,
        /// The receivers. Default: all nodes.
        to: Option<T>,
    },
    /// Cuts the power. Data that was not synced is lost. Power returns and the node starts again at
    /// the end.
    PowerLoss(T),
    /// Kills the process. Written data stays with the operating system. The process starts again at
    /// the end.
    Kill(T),
    /// Kills the process and starts it again at once.
    Restart(T),
    /// Asks the process to stop, as SIGTERM does. A writer hands its role over first. The process
    /// starts again at the end.
    Stop(T),
    /// Pauses the process, as SIGSTOP does, and resumes it at the end.
    Pause(T),
    /// Stops the clock, as on a suspended machine whose clock does not count that time. The nemesis
    /// also pauses the process, with a [`Pause`](Self::Pause) of its own. Both resume at the end.
    Suspend(T),
    /// Starts a copy of the machine, with its disk, beside the original. Both have the same id. The
    /// copy is killed at the end.
    Clone(T),
    /// Expires the session with the coordination service at once.
    SessionLoss(T),
    /// An operator replaces the member by an idle node (R18).
    ReplaceMember(T),
    /// An operator drains the node: an idle one takes its place, and it gets no other role.
    Drain(T),
    /// An operator moves slots, or adds or removes a shard.
    Reshard(Resharding),
    /// An operator removes the member from its shard.
    RemoveMember(T),
    /// An operator runs another command.
    Admin(AdminAction),
    /// The nodes lose their disks at once, and start on empty ones at the end. If their shard
    /// cannot elect a writer then, an operator accepts the loss.
    LostDisks(T),
    /// The coordination service loses its data. At the end, an operator restores the records as the
    /// runbook says.
    LostRecords {
        /// The age of the backup with which the service returns. Without one, it returns empty.
        backup: Option<Duration>,
        /// Whether it returns before the operator has stopped the nodes. They must notice.
        while_running: bool,
    },
    /// Moves the clock forward and changes its rate.
    Clock {
        /// Nodes whose clocks change.
        node: T,
        /// Size of the jump.
        offset: Duration,
        /// Change of the rate in parts per million, negative for slower. The rate is normal again
        /// at the end.
        drift_ppm: i64,
    },
    /// Delays every reply of the coordination service by up to this time.
    SlowCoordination(Duration),
    /// Adds a delay to every sync of the disk.
    SlowDisk {
        /// Nodes whose disks are slow.
        node: T,
        /// Added delay.
        delay: Duration,
    },
    /// Makes the disk fail at the first opportunity.
    Disk {
        /// Nodes whose disks fail.
        node: T,
        /// Type of the disk fault.
        fault: DiskFault,
    },
}

/// Link conditions for single messages. Probabilities are from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkConditions {
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message arrives twice.
    pub duplicate: f64,
    /// Probability that a message is held back, so that later ones overtake it.
    pub reorder: f64,
    /// Maximum additional delay, drawn uniformly for each message.
    pub delay: Duration,
}

/// Type of a fault, by the name of its field in a file. Backends state the types that they support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// Cuts links.
    Partition,
    /// Changes link conditions.
    Network,
    /// Cuts the power.
    PowerLoss,
    /// Kills a process.
    Kill,
    /// Kills a process and starts it again.
    Restart,
    /// Stops a process gracefully.
    Stop,
    /// Pauses a process.
    Pause,
    /// Pauses a process and its clock.
    Suspend,
    /// Runs a copy of a node.
    Clone,
    /// Expires a session.
    SessionLoss,
    /// Replaces a member of a shard.
    ReplaceMember,
    /// Drains a node.
    Drain,
    /// Moves slots between shards.
    Reshard,
    /// Removes a member of a shard.
    RemoveMember,
    /// Runs another command of an operator.
    Admin,
    /// Loses disks for good.
    LostDisks,
    /// Loses the data of the coordination service.
    LostRecords,
    /// Changes a clock.
    Clock,
    /// Delays the replies of the coordination service.
    SlowCoordination,
    /// Delays the syncs of a disk.
    SlowDisk,
    /// Makes a disk fail.
    Disk,
}

impl FaultKind {
    /// All types, in the order in which messages list them.
    pub const ALL: [Self; 21] = [
        Self::Partition,
        Self::Network,
        Self::PowerLoss,
        Self::Kill,
        Self::Restart,
        Self::Stop,
        Self::Pause,
        Self::Suspend,
        Self::Clone,
        Self::SessionLoss,
        Self::ReplaceMember,
        Self::Drain,
        Self::Reshard,
        Self::RemoveMember,
        Self::Admin,
        Self::LostDisks,
        Self::LostRecords,
        Self::Clock,
        Self::SlowCoordination,
        Self::SlowDisk,
        Self::Disk,
    ];

    /// Name of the field in a scenario file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Partition => "partition",
            Self::Network => "network",
            Self::PowerLoss => "power_loss",
            Self::Kill => "kill",
            Self::Restart => "restart",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Suspend => "suspend",
            Self::Clone => "clone",
            Self::SessionLoss => "session_loss",
            Self::ReplaceMember => "replace_member",
            Self::Drain => "drain",
            Self::Reshard => "reshard",
            Self::RemoveMember => "remove_member",
            Self::Admin => "admin",
            Self::LostDisks => "lost_disks",
            Self::LostRecords => "lost_records",
            Self::Clock => "clock",
            Self::SlowCoordination => "slow_coordination",
            Self::SlowDisk => "slow_disk",
            Self::Disk => "disk",
        }
    }

    /// Whether the fault is over at once and therefore has no end.
    #[must_use]
    pub fn is_instantaneous(self) -> bool {
        matches!(self, Self::Restart | Self::SessionLoss) || self.is_command()
    }

    /// Whether the fault is a command of an operator.
    #[must_use]
    pub fn is_command(self) -> bool {
        use FaultKind::{Admin, Drain, RemoveMember, ReplaceMember, Reshard};
        matches!(self, ReplaceMember | Drain | Reshard | RemoveMember | Admin)
    }

    /// Whether the fault needs an operator, and so the fenced protocol.
    #[must_use]
    pub fn needs_fencing(self) -> bool {
        self.is_command() || matches!(self, Self::LostDisks | Self::LostRecords)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl<T> Fault<T> {
    /// Type of the fault.
    #[must_use]
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Isolate { .. }
            | Self::Split(_)
            | Self::OneWay { .. }
            | Self::Bridge(_)
            | Self::Ring(_) => FaultKind::Partition,
            Self::Network { .. } => FaultKind::Network,
            Self::PowerLoss(_) => FaultKind::PowerLoss,
            Self::Kill(_) => FaultKind::Kill,
            Self::Restart(_) => FaultKind::Restart,
            Self::Stop(_) => FaultKind::Stop,
            Self::Pause(_) => FaultKind::Pause,
            Self::Suspend(_) => FaultKind::Suspend,
            Self::Clone(_) => FaultKind::Clone,
            Self::SessionLoss(_) => FaultKind::SessionLoss,
            Self::ReplaceMember(_) => FaultKind::ReplaceMember,
            Self::Drain(_) => FaultKind::Drain,
            Self::Reshard(_) => FaultKind::Reshard,
            Self::RemoveMember(_) => FaultKind::RemoveMember,
            Self::Admin(_) => FaultKind::Admin,
            Self::LostDisks(_) => FaultKind::LostDisks,
            Self::LostRecords { .. } => FaultKind::LostRecords,
            Self::Clock { .. } => FaultKind::Clock,
            Self::SlowCoordination(_) => FaultKind::SlowCoordination,
            Self::SlowDisk { .. } => FaultKind::SlowDisk,
            Self::Disk { .. } => FaultKind::Disk,
        }
    }

    /// Time from the start of the fault until it affects its nodes: the age of a copy or a backup.
    #[must_use]
    pub fn delay(&self) -> Duration {
        match self {
            Self::Disk { fault, .. } => fault.age().unwrap_or_default(),
            Self::LostRecords { backup, .. } => backup.unwrap_or_default(),
            _ => Duration::ZERO,
        }
    }

    /// Returns the same fault with other targets.
    #[must_use]
    pub fn map<U>(self, mut change: impl FnMut(T) -> U) -> Fault<U> {
        match self {
            Self::Isolate { group, from } => {
                Fault::Isolate { group: change(group), from: from.map(change) }
            }
            Self::Split(groups) => Fault::Split(groups.into_iter().map(change).collect()),
            Self::OneWay { from, to } => Fault::OneWay { from: change(from), to: to.map(change) },
            Self::Bridge(group) => Fault::Bridge(change(group)),
            Self::Ring(group) => Fault::Ring(change(group)),
            Self::Network { conditions, from, to } => {
                Fault::Network { conditions, from: from.map(&mut change), to: to.map(change) }
            }
            Self::PowerLoss(target) => Fault::PowerLoss(change(target)),
            Self::Kill(target) => Fault::Kill(change(target)),
            Self::Restart(target) => Fault::Restart(change(target)),
            Self::Stop(target) => Fault::Stop(change(target)),
            Self::Pause(target) => Fault::Pause(change(target)),
            Self::Suspend(target) => Fault::Suspend(change(target)),
            Self::Clone(target) => Fault::Clone(change(target)),
            Self::SessionLoss(target) => Fault::SessionLoss(change(target)),
            Self::ReplaceMember(target) => Fault::ReplaceMember(change(target)),
            Self::Drain(target) => Fault::Drain(change(target)),
            Self::Reshard(resharding) => Fault::Reshard(resharding),
            Self::RemoveMember(target) => Fault::RemoveMember(change(target)),
            Self::Admin(action) => Fault::Admin(action),
            Self::LostDisks(target) => Fault::LostDisks(change(target)),
            Self::LostRecords { backup, while_running } => {
                Fault::LostRecords { backup, while_running }
            }
            Self::Clock { node, offset, drift_ppm } => {
                Fault::Clock { node: change(node), offset, drift_ppm }
            }
            Self::SlowCoordination(delay) => Fault::SlowCoordination(delay),
            Self::SlowDisk { node, delay } => Fault::SlowDisk { node: change(node), delay },
            Self::Disk { node, fault } => Fault::Disk { node: change(node), fault },
        }
    }
}

impl<T: Clone> Fault<T> {
    /// All targets that the fault names.
    #[must_use]
    pub fn targets(&self) -> Vec<T> {
        let mut targets = Vec::new();
        let _ = self.clone().map(|target| targets.push(target));
        targets
    }
}

impl<T: fmt::Display> fmt::Display for Fault<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or = |target: &Option<T>, default: &str| match target {
            Some(target) => target.to_string(),
            None => default.to_owned(),
        };
        let others = "the other nodes and coordination";
        match self {
            Self::Isolate { group, from } => {
                write!(f, "{group} is cut off from {}", or(from, others))
            }
            Self::Split(groups) => {
                let groups: Vec<String> = groups.iter().map(|group| format!("[{group}]")).collect();
                write!(f, "the network splits into {}", groups.join(" and "))
            }
            Self::OneWay { from, to } => {
                write!(f, "messages from {from} to {} are lost", or(to, others))
            }
            Self::Bridge(group) => {
                write!(f, "the network splits into two halves, and only {group} reaches both")
            }
            Self::Ring(group) => {
                write!(f, "{group} form a ring, and each reaches only its two neighbours")
            }
            Self::Network { conditions, from, to } => {
                let (from, to) = (or(from, "all"), or(to, "all"));
                write!(f, "messages from {from} to {to}: {conditions}")
            }
            Self::PowerLoss(target) => write!(f, "{target} loses power"),
            Self::Kill(target) => write!(f, "{target} is killed"),
            Self::Restart(target) => write!(f, "{target} is killed and starts again"),
            Self::Stop(target) => write!(f, "{target} is asked to stop"),
            Self::Pause(target) => write!(f, "{target} is paused"),
            Self::Suspend(target) => write!(f, "{target} is suspended, and its clock stops"),
            Self::Clone(target) => write!(f, "a copy of {target}, with its disk, runs beside it"),
            Self::ReplaceMember(target) => {
                write!(f, "an operator replaces {target} by an idle node")
            }
            Self::Drain(target) => write!(f, "an operator drains {target}"),
            Self::Reshard(resharding) => write!(f, "resharding: {resharding}"),
            Self::RemoveMember(target) => write!(f, "an operator removes {target} from its shard"),
            Self::Admin(action) => write!(f, "an operator's command: {action}"),
            Self::LostDisks(target) => write!(f, "the disks of {target} are lost for good"),
            Self::LostRecords { backup, while_running } => {
                match backup.map(HumanDuration) {
                    Some(age) => write!(f, "coordination returns with a backup that is {age} old")?,
                    None => f.write_str("coordination loses its data")?,
                }
                f.write_str(if *while_running { " while the nodes run" } else { "" })
            }
            Self::SessionLoss(target) => {
                write!(f, "{target} loses the session with the coordination service")
            }
            Self::Clock { node, offset, drift_ppm } => {
                let offset = HumanDuration(*offset);
                write!(f, "the clock of {node} jumps by {offset} and drifts by {drift_ppm} ppm")
            }
            Self::SlowCoordination(delay) => {
                let delay = HumanDuration(*delay);
                write!(f, "coordination replies up to {delay} late")
            }
            Self::SlowDisk { node, delay } => {
                let delay = HumanDuration(*delay);
                write!(f, "each sync of {node} takes {delay} longer")
            }
            Self::Disk { node, fault } => f.write_str(&fault.describe(node)),
        }
    }
}

impl fmt::Display for LinkConditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        for (name, rate) in
            [("lost", self.loss), ("duplicated", self.duplicate), ("reordered", self.reorder)]
        {
            if rate > 0.0 {
                parts.push(format!("{}% {name}", (rate * 1e8).round() / 1e6));
            }
        }
        if !self.delay.is_zero() {
            parts.push(format!("delayed by up to {}", HumanDuration(self.delay)));
        }
        f.write_str(&parts.join(", "))
    }
}
