//! The settings in which simulated nodes, stdio nodes and servers differ.
//!
//! Only this file knows the kind of a system. Other code looks at what a system file or a result
//! has. Where neither can tell, it reads the setting that is the reason for the difference.

use super::Scenario;

/// How the nodes of a system run.
enum Kind {
    Simulated,
    Stdio,
    Servers,
}

/// The settings that follow from the kind of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The cost of a run. It decides how many runs a command makes, and how much it says of each.
    pub cost: Cost,
    /// How the messages of the nodes travel.
    pub transport: Transport,
    /// Whether a file of its own names the system, configures its nodes and states its promises.
    pub has_system_file: bool,
    /// Whether the system is part of this program. We then wrote its scenarios and its generator of
    /// faults, so even a vacuous run is our bug, and a scenario may break a promise on purpose.
    pub is_built_in: bool,
    /// Whether the backend checks the state of the nodes, so that a run tests something even while
    /// no client is served.
    pub checks_node_state: bool,
}

/// The processor time of a run. It is not measured, so that a search repeats on any machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cost {
    /// A small fraction of a second.
    Low,
    /// About a second.
    Medium,
    /// Several seconds, many of them for starting the nodes.
    High,
}

/// How messages travel between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// The test bed routes each one, and so can read, count and delay it.
    Routed,
    /// As opaque bytes over TCP.
    Tcp,
    /// Within the backend.
    InProcess,
}

impl Scenario {
    /// The settings that follow from the kind of the system.
    #[must_use]
    pub fn profile(&self) -> Profile {
        match self.kind() {
            Kind::Simulated => Profile {
                cost: Cost::Low,
                transport: Transport::InProcess,
                has_system_file: true,
                is_built_in: true,
                checks_node_state: true,
            },
            Kind::Stdio => Profile {
                cost: Cost::Medium,
                transport: Transport::Routed,
                has_system_file: false,
                is_built_in: false,
                checks_node_state: false,
            },
            Kind::Servers => Profile {
                cost: Cost::High,
                transport: Transport::Tcp,
                has_system_file: true,
                is_built_in: false,
                checks_node_state: false,
            },
        }
    }

    fn kind(&self) -> Kind {
        if self.sut.hooks.program().is_some() {
            Kind::Simulated
        } else if self.system().node_command().is_some() {
            Kind::Stdio
        } else {
            Kind::Servers
        }
    }
}
