//! Faults as a backend sees them: each has one process or one link as its target.
//!
//! A backend gets only those that its capabilities allow, and answers [`Unsupported`] to others.

use std::fmt;
use std::net::SocketAddr;

use super::Endpoint;
use crate::spec::scenario::{Action, ConnectionFault, Fault, LinkConditions, MachineFault};

/// A TCP connection, as one of its ends sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The machine of this end.
    pub host: Endpoint,
    /// The machine of the other end.
    pub peer: Endpoint,
    /// The address of this end.
    pub local: SocketAddr,
    /// The address of the other end.
    pub remote: SocketAddr,
}

/// A fault of one host, one link or one connection.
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
    /// A connection is reset or held up. A reset needs no healing.
    Connection(Connection, ConnectionFault),
    /// The process is killed. Healing starts a process that is down for any reason.
    Kill(Endpoint),
    /// The process is paused.
    Pause(Endpoint),
    /// The host is asked to stop. It is healed as a [`Kill`](Self::Kill).
    Stop(Endpoint),
    /// The host loses power. It is healed as a [`Kill`](Self::Kill).
    PowerLoss(Endpoint),
    /// The machine of a host changes.
    Machine(Endpoint, MachineFault),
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
        if let Self::Connection(..) = self {
            return self == other;
        }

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
            Self::Connection(_, fault) => Fault::Connections(None, fault),
            Self::Kill(process) => Fault::Kill(process),
            Self::Pause(process) => Fault::Pause(process),
            Self::Stop(node) => Fault::Stop(node),
            Self::PowerLoss(node) => Fault::PowerLoss(node),
            Self::Machine(host, fault) => Fault::Machine(host, fault),
            Self::Action(action) => Fault::Action(action),
        }
    }
}

impl fmt::Display for ResolvedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Connection(Connection { host, peer, local, remote }, fault) = self {
            let done = fault.participle();
            return write!(
                f,
                "the connection of {host} ({local}) with {peer} ({remote}) is {done}"
            );
        }
        self.in_scenario().fmt(f)
    }
}
