//! The two halves of a target such as `db.leader` or `majority(1)`: a part of the cluster, and
//! which of its hosts.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::name::Name;
use crate::spec::system::{PartSection, Role};

/// A part of the cluster, by its name in targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PartId {
    /// All nodes. Their leader, followers, majority and minority are those of shard 0.
    Nodes,
    /// The present members of a shard. A system without `sharding` is the one shard 0.
    Shard(u16),
    /// The nodes of a kind.
    Kind(Name),
    /// The hosts of a service. Their roles are those of its shard 0.
    Service(Name),
    /// A later shard of a service. Only roles can be picked from it.
    ServiceShard(Name, u16),
}

impl PartId {
    /// The name of its kind or its service.
    #[must_use]
    pub fn name(self) -> Option<Name> {
        match self {
            Self::Kind(name) | Self::Service(name) | Self::ServiceShard(name, _) => Some(name),
            Self::Nodes | Self::Shard(_) => None,
        }
    }

    /// A shard of a service.
    #[must_use]
    pub fn in_service(service: Name, shard: u16) -> Self {
        if shard == 0 { Self::Service(service) } else { Self::ServiceShard(service, shard) }
    }

    /// The shard in which its roles are found.
    #[must_use]
    pub fn shard(self) -> u16 {
        match self {
            Self::Shard(shard) | Self::ServiceShard(_, shard) => shard,
            Self::Nodes | Self::Kind(_) | Self::Service(_) => 0,
        }
    }
}

/// Some hosts of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Pick {
    /// All of them.
    All,
    /// One, drawn from the seed.
    Any,
    /// More than half, drawn from the seed.
    Majority,
    /// Those that are not in the `majority` of the same fault.
    Minority,
    /// The one of this number, counted from 1.
    Node(u16),
    /// The one that leads.
    Leader,
    /// One of the others, in the order of their ids and counted from 0.
    Follower(u16),
    /// The one with this place in [`Pick::FIRST`], for the whole run.
    First(u16),
    /// Those with another role of the system file.
    Role(Name),
}

impl Pick {
    /// The node that leads when a fault first uses one of these names, and the others by their ids.
    pub const FIRST: [&str; 5] =
        ["first_leader", "first_follower", "second_follower", "third_follower", "fourth_follower"];

    /// The roles that the hosts of a part can have.
    pub fn roles(part: &PartSection) -> Vec<Self> {
        let Some(included) = &part.included else { return Vec::new() };
        let system = included.variant();

        let mut roles = Vec::new();
        if system.has_leader() {
            roles.extend([Self::Leader, Self::Follower(0)]);
        }
        for (name, role) in system.roles.entries() {
            // The event of a role may come from an observer, and those of a service do not run.
            let is_visible = matches!(role, Role::Probe(_)) || system.observer.is_empty();
            if is_visible && name != "leader" {
                roles.push(Self::Role(Name::new(name)));
            }
        }
        roles
    }

    /// Reads a word that needs no role.
    pub(super) fn parse(word: &str) -> Option<Self> {
        [Self::All, Self::Any, Self::Majority, Self::Minority]
            .into_iter()
            .find(|pick| pick.to_string() == word)
    }

    /// Whether only the running system can say which hosts it is. A role may be vacant.
    #[must_use]
    pub fn is_role(self) -> bool {
        matches!(self, Self::Leader | Self::Follower(_) | Self::First(_) | Self::Role(_))
    }

    /// Whether it is one host. A role counts as one.
    pub(super) fn is_single(self) -> bool {
        self.is_role() || matches!(self, Self::Any | Self::Node(_))
    }

    /// How many of these hosts it is.
    pub(super) fn count(self, hosts: usize) -> usize {
        match self {
            Self::All => hosts,
            Self::Majority => hosts / 2 + 1,
            Self::Minority => hosts.saturating_sub(1) / 2,
            _ => 1,
        }
    }
}

impl fmt::Display for Pick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Any => f.write_str("any"),
            Self::Majority => f.write_str("majority"),
            Self::Minority => f.write_str("minority"),
            Self::Node(number) => write!(f, "node({number})"),
            Self::Leader => f.write_str("leader"),
            Self::Follower(_) => f.write_str("follower"),
            Self::First(place) => f.write_str(Self::FIRST[usize::from(*place)]),
            Self::Role(name) => f.write_str(name),
        }
    }
}
