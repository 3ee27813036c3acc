//! Faults as a backend sees them: each has one process or one link as its target.
//!
//! A backend matches [`ResolvedFault`] without a wildcard. So a new fault does not compile until
//! every backend either injects it or answers [`Unsupported`].

use std::fmt;
use std::time::Duration;

use super::Endpoint;
use crate::spec::scenario::{Action, Fault, Holds, LinkConditions};

/// A fault of one host or one link.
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
        from: Endpoint,
        /// The receiver.
        to: Endpoint,
        /// The conditions.
        conditions: LinkConditions,
    },
    /// The process is killed. Healing starts a process that is down for any reason.
    Kill(Endpoint),
    /// The process is paused.
    Pause(Endpoint),
    /// The host is asked to stop. It is healed as a [`Kill`](Self::Kill).
    Stop(Endpoint),
    /// The host loses power. It is healed as a [`Kill`](Self::Kill).
    PowerLoss(Endpoint),
    /// The clock of the host stops.
    Suspend(Endpoint),
    /// A copy of the node runs beside it.
    Clone(Endpoint),
    /// The clock of a host jumps, and changes its rate.
    Clock {
        /// The host.
        node: Endpoint,
        /// Size of the jump.
        offset: Duration,
        /// Change of the rate in parts per million.
        drift_ppm: i64,
    },
    /// Every sync of a host takes longer.
    SlowDisk {
        /// The host.
        node: Endpoint,
        /// Added delay.
        delay: Duration,
    },
    /// Threads of a host are held back at system calls.
    SlowThreads {
        /// The host.
        node: Endpoint,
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
            Self::Kill(host) | Self::Stop(host) | Self::PowerLoss(host) => Some(host),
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
        match self.clone() {
            Self::Cut { from, to } => Fault::OneWay { from, to: Some(to) },
            Self::Network { from, to, conditions } => {
                Fault::Network { conditions, from: Some(from), to: Some(to) }
            }
            Self::Kill(process) => Fault::Kill(process),
            Self::Pause(process) => Fault::Pause(process),
            Self::Stop(node) => Fault::Stop(node),
            Self::PowerLoss(node) => Fault::PowerLoss(node),
            Self::Suspend(node) => Fault::Suspend(node),
            Self::Clone(node) => Fault::Clone(node),
            Self::Clock { node, offset, drift_ppm } => Fault::Clock { node, offset, drift_ppm },
            Self::SlowDisk { node, delay } => Fault::SlowDisk { node, delay },
            Self::SlowThreads { node, holds } => Fault::SlowThreads { node, holds },
            Self::Action(action) => Fault::Action(action),
        }
    }
}

impl fmt::Display for ResolvedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.in_scenario().fmt(f)
    }
}
