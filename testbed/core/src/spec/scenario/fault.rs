//! Faults. `fault/table.rs` has the facts about each kind, and [`crate::wording`] its words.
//!
//! A scenario names roles, so its faults have the type `Fault<Group>`. When a fault starts, the
//! nemesis resolves it to [`ResolvedFault`](crate::cluster::ResolvedFault)s for the backend.

pub(super) mod capability;
pub(super) mod connection;
pub(super) mod disk;
pub(super) mod kind;
pub(super) mod lookup;
pub(super) mod machine;
pub(super) mod read;
mod row;
mod table;
pub(super) mod written;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use self::connection::ConnectionFault;
use self::disk::DiskFault;
use self::kind::FaultKind;
use self::machine::MachineFault;
use super::Scenario;
use super::target::Group;
use crate::name::Name;
use crate::spec::system::{ActionRule, System};
use crate::units::Bandwidth;

/// Fault to inject. `T` is its target: roles in a scenario, a single endpoint in a running cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault<T = Group> {
    /// Cuts all links between a group and `from`, in both directions.
    Isolate {
        /// Group to isolate.
        group: T,
        /// Other side of the cut. Default: every other node and service. Clients
        /// are cut off only if they are named.
        from: Option<T>,
    },
    /// Cuts several groups from each other. Nodes outside of these groups still reach every node.
    Split(Vec<T>),
    /// Cuts links in one direction. All partitions resolve to such cuts between two endpoints.
    OneWay {
        /// The senders.
        from: T,
        /// The receivers. Default: every other node and service.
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
    /// Hits the open TCP connections of these machines. Without any, it hits only the connection on
    /// which the message of its point is about to be sent.
    Connections(Option<T>, ConnectionFault),
    /// Cuts the power. Data that was not synced is lost. Power returns and the node starts again at
    /// the end.
    PowerLoss(T),
    /// Kills the process. Written data stays with the operating system. The process starts again at
    /// the end.
    Kill(T),
    /// Kills the process and starts it again at once.
    Restart(T),
    /// Asks the process to stop, as SIGTERM does. The process starts again at the end.
    Stop(T),
    /// Pauses the process, as SIGSTOP does, and resumes it at the end.
    Pause(T),
    /// Changes each of these machines until the end.
    Machine(T, MachineFault),
    /// Makes the disk fail at the first opportunity.
    Disk {
        /// Nodes whose disks fail.
        node: T,
        /// Type of the disk fault.
        fault: DiskFault,
    },
    /// A fault that the system defines.
    Action(Action<T>),
}

/// An action of the system, with its value in the scenario.
#[derive(Clone)]
pub struct Action<T = Group> {
    /// Its name in the system file.
    pub name: Name,
    /// Its definition under the default variant.
    pub rule: Arc<ActionRule>,
    /// The target, if it takes one.
    pub target: Option<T>,
    /// The argument, if it takes one.
    pub argument: Option<toml::Value>,
}

impl<T> Action<T> {
    /// The action of a system, without a target or an argument.
    ///
    /// # Panics
    /// If the system has no such action.
    #[must_use]
    pub fn of(system: &System, name: &str) -> Self {
        let rule = system.base().actions.get(name).expect("the system has the action");
        Self { name: Name::new(name), rule: Arc::new(rule.clone()), target: None, argument: None }
    }

    /// Whether a variant has the action.
    #[must_use]
    pub fn exists_in(&self, variant: &str) -> bool {
        let Some(variants) = &self.rule.variants else { return true };
        variants.iter().any(|name| name.get_ref() == variant)
    }
}

impl<T: PartialEq> PartialEq for Action<T> {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.target == other.target && self.argument == other.argument
    }
}

impl<T: fmt::Debug> fmt::Debug for Action<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple(&self.name).field(&self.target).field(&self.argument).finish()
    }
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
    /// Maximum time for which it is held back, in place of the backend's.
    pub reorder_delay: Option<Duration>,
    /// Maximum additional delay, drawn uniformly for each message.
    pub delay: Duration,
    /// Capacity of the link. Without one, it has no limit.
    pub bandwidth: Option<Bandwidth>,
    /// Length of the queue in front of a link with a bandwidth, as the time that the link takes to
    /// empty it, in place of [`Self::QUEUE`].
    pub queue: Option<Duration>,
    /// Time after which a copy of each message arrives, even if the message itself is lost or the
    /// link is cut by then.
    pub late_copy: Option<Duration>,
}

impl LinkConditions {
    /// Default length of the queue.
    pub const QUEUE: Duration = Duration::from_millis(50);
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
            Self::Connections(_, fault) => fault.kind(),
            Self::PowerLoss(_) => FaultKind::PowerLoss,
            Self::Kill(_) => FaultKind::Kill,
            Self::Restart(_) => FaultKind::Restart,
            Self::Stop(_) => FaultKind::Stop,
            Self::Pause(_) => FaultKind::Pause,
            Self::Machine(_, fault) => fault.kind(),
            Self::Action(action) => FaultKind::Action(action.name),
            Self::Disk { .. } => FaultKind::Disk,
        }
    }

    /// Name in a system's `tolerates`: that of its type, or such as `disk-full`.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Disk { fault, .. } => fault.full_name(),
            _ => self.kind().to_string(),
        }
    }

    /// Whether its hosts lose power, so that its effect depends on the disk model.
    #[must_use]
    pub fn cuts_power(&self) -> bool {
        matches!(
            self,
            Self::PowerLoss(_)
                | Self::Disk { fault: DiskFault::TornTail | DiskFault::LostWrites, .. }
        )
    }

    /// Whether the fault is instantaneous, so that a scenario gives it no end.
    #[must_use]
    pub fn is_instantaneous(&self) -> bool {
        match self {
            Self::Restart(_) | Self::Connections(_, ConnectionFault::Reset) => true,
            Self::Action(action) => !action.rule.has_end(),
            _ => false,
        }
    }

    /// Whether the fault hits only the connection of its point.
    #[must_use]
    pub fn hits_one_connection(&self) -> bool {
        matches!(self, Self::Connections(None, _))
    }

    /// Whether the fault is an operator's command.
    #[must_use]
    pub fn is_command(&self) -> bool {
        matches!(self, Self::Action(action) if action.rule.is_command())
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
            Self::Connections(hosts, fault) => Fault::Connections(hosts.map(change), fault),
            Self::PowerLoss(target) => Fault::PowerLoss(change(target)),
            Self::Kill(target) => Fault::Kill(change(target)),
            Self::Restart(target) => Fault::Restart(change(target)),
            Self::Stop(target) => Fault::Stop(change(target)),
            Self::Pause(target) => Fault::Pause(change(target)),
            Self::Machine(target, fault) => Fault::Machine(change(target), fault),
            Self::Action(Action { name, rule, target, argument }) => {
                Fault::Action(Action { name, rule, target: target.map(change), argument })
            }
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

impl Fault {
    /// Whether the fault kills a service without which the system must work.
    #[must_use]
    pub fn kills_optional_service(&self, scenario: &Scenario) -> bool {
        let Self::Kill(group) = self else { return false };
        let [target] = group.0[..] else { return false };

        let service = target.service().and_then(|name| scenario.variant().services.get(&name));
        service.is_some_and(|service| service.optional)
    }
}
