//! What a target stands for in a running cluster.

use std::fmt;

use rand::rngs::StdRng;
use serde::{Serialize, Serializer};

use super::target::Target;
use crate::name::Name;
use crate::seed::stream;

/// Endpoint of a network link, and target of a fault. A *host* is a node or a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// The node with this id.
    Node(u64),
    /// The service of this name.
    Service(Name),
    /// Machines of all clients.
    Clients,
}

impl Endpoint {
    /// Id of the node, if the endpoint is one.
    #[must_use]
    pub fn node(self) -> Option<u64> {
        match self {
            Self::Node(id) => Some(id),
            Self::Service(_) | Self::Clients => None,
        }
    }

    /// The target of all endpoints that run the same programs: `all` for a node.
    #[must_use]
    pub fn with_peers(self) -> Target {
        if self.node().is_some() { Target::All } else { self.into() }
    }

    /// Its own random stream for a purpose. `index` distinguishes several of one endpoint.
    #[must_use]
    pub fn stream(self, seed: u64, purpose: &str, index: u64) -> StdRng {
        match self {
            Self::Node(id) => stream(seed, purpose, index * 1000 + id),
            Self::Service(_) | Self::Clients => stream(seed, &format!("{purpose} {self}"), index),
        }
    }
}

impl From<Endpoint> for Target {
    fn from(endpoint: Endpoint) -> Self {
        match endpoint {
            Endpoint::Node(id) => Self::Node(id as u16),
            Endpoint::Service(name) => Self::Service(name),
            Endpoint::Clients => Self::Clients,
        }
    }
}

/// A node is written as its id, and any other endpoint as its name.
impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.node() {
            Some(id) => serializer.serialize_u64(id),
            None => serializer.collect_str(self),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "n{id}"),
            Self::Service(name) => f.write_str(name),
            Self::Clients => f.write_str("clients"),
        }
    }
}
