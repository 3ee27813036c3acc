//! Faults as a backend sees them: each has one process or one link as its target.
//!
//! A backend matches [`ResolvedFault`] without a wildcard. So a new fault does not compile until
//! every backend either injects it or answers [`Unsupported`].

use std::fmt;
use std::time::Duration;

use super::Endpoint;
use crate::spec::scenario::{Action, Fault, Holds, LinkConditions};

/// A fault of one process or one link. Nodes are named by their ids.
#[derive(Clone, Debug, PartialEq)]
pub enum ResolvedFault {
    /// No message passes in this direction. Every partition consists of such cuts.
    Cut {
        /// The sender.
        from: Endpoint,
        /// The receiver.
        to: Endpoint,
    },
    /// Messages in this direction pass under worse conditions.
    Network {
        /// The sender.
        from: u64,
        /// The receiver.
        to: u64,
        /// The conditions.
        conditions: LinkConditions,
    },
    /// The process is killed. Healing starts a process that is down for any reason.
    Kill(Endpoint),
    /// The process is paused.
    Pause(Endpoint),
    /// The node is asked to stop. It is healed as a [`Kill`](Self::Kill).
    Stop(u64),
    /// The node loses power. It is healed as a [`Kill`](Self::Kill).
    PowerLoss(u64),
    /// The clock of the node stops.
    Suspend(u64),
    /// A copy of the node runs beside it.
    Clone(u64),
    /// The clock of a node jumps, and changes its rate.
    Clock {
        /// The node.
        node: u64,
        /// Size of the jump.
        offset: Duration,
        /// Change of the rate in parts per million.
        drift_ppm: i64,
    },
    /// Every sync of a node takes longer.
    SlowDisk {
        /// The node.
        node: u64,
        /// Added delay.
        delay: Duration,
    },
    /// Threads of a node are held back at system calls.
    SlowThreads {
        /// The node.
        node: u64,
        /// How often, and for how long.
        holds: Holds,
    },
    /// An action of the system. Only a backend that has asked the nemesis to hold it gets one.
    Action(Action<Endpoint>),
}

/// Error: the backend cannot inject this fault. It should have refused the scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the backend does not support this fault; remove it, or use another backend")]
pub struct Unsupported;

impl ResolvedFault {
    /// The process that is down during the fault.
    #[must_use]
    pub fn takes_down(&self) -> Option<Endpoint> {
        match *self {
            Self::Kill(process) => Some(process),
            Self::Stop(node) | Self::PowerLoss(node) => Some(Endpoint::Node(node)),
            _ => None,
        }
    }

    /// Whether both faults have the same type and the same targets, whatever their values.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        let this = self.in_scenario();
        let other = other.in_scenario();
        this.kind() == other.kind() && this.targets() == other.targets()
    }

    /// The fault as a scenario would state it.
    fn in_scenario(&self) -> Fault<Endpoint> {
        use Endpoint::Node;

        match self.clone() {
            Self::Cut { from, to } => Fault::OneWay { from, to: Some(to) },
            Self::Network { from, to, conditions } => {
                Fault::Network { conditions, from: Some(Node(from)), to: Some(Node(to)) }
            }
            Self::Kill(process) => Fault::Kill(process),
            Self::Pause(process) => Fault::Pause(process),
            Self::Stop(node) => Fault::Stop(Node(node)),
            Self::PowerLoss(node) => Fault::PowerLoss(Node(node)),
            Self::Suspend(node) => Fault::Suspend(Node(node)),
            Self::Clone(node) => Fault::Clone(Node(node)),
            Self::Clock { node, offset, drift_ppm } => {
                Fault::Clock { node: Node(node), offset, drift_ppm }
            }
            Self::SlowDisk { node, delay } => Fault::SlowDisk { node: Node(node), delay },
            Self::SlowThreads { node, holds } => Fault::SlowThreads { node: Node(node), holds },
            Self::Action(action) => Fault::Action(action),
        }
    }
}

impl fmt::Display for ResolvedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.in_scenario().fmt(f)
    }
}
