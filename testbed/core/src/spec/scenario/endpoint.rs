//! What a target stands for in a running cluster.

use std::fmt;

use rand::rngs::StdRng;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::name::Name;
use crate::seed::stream;
use crate::spec::system::{nested_name, split_member};

/// Endpoint of a network link, and target of a fault. A *host* is a node or a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// The node with this id.
    Node(u64),
    /// A host of a service: `db`, or `db-2` if that has several members.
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

    /// One of several members of a service, counted from 1.
    pub(super) fn member(service: Name, number: u16) -> Self {
        Self::Service(Name::new(&nested_name(&service, number)))
    }

    /// The service to which it belongs.
    #[must_use]
    pub fn service(self) -> Option<Name> {
        let Self::Service(host) = self else { return None };
        Some(split_member(&host).map_or(host, |(service, _)| Name::new(service)))
    }

    /// The id of a node, or the number of a host in its service. The clients have 0.
    #[must_use]
    pub fn number(self) -> u64 {
        match self {
            Self::Node(id) => id,
            Self::Service(name) => split_member(&name).map_or(1, |(_, number)| number.into()),
            Self::Clients => 0,
        }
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

/// A node is written as its id, and any other endpoint as its name.
impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.node() {
            Some(id) => serializer.serialize_u64(id),
            None => serializer.collect_str(self),
        }
    }
}

impl<'de> Deserialize<'de> for Endpoint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Written {
            Id(u64),
            Name(String),
        }

        Ok(match Written::deserialize(deserializer)? {
            Written::Id(id) => Self::Node(id),
            Written::Name(name) if name == Self::Clients.to_string() => Self::Clients,
            Written::Name(name) => Self::Service(Name::new(&name)),
        })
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
