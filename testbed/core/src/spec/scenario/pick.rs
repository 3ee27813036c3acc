//! What follows the dot in a target such as `db.leader` or `worker.any`.

use std::fmt;

use crate::name::Name;
use crate::spec::system::{PartSection, Role};

/// Some hosts of a kind or a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// Those with a role of the service's system, in this group or shard of it.
    Role(Name, u16),
}

impl Pick {
    /// The role of the member that leads.
    pub const LEADER: Name = Name::new("leader");
    /// The role of the first member that does not.
    pub const FOLLOWER: Name = Name::new("follower");

    /// The roles that the hosts of a part can have.
    pub(crate) fn roles(part: &PartSection) -> Vec<Name> {
        let Some(included) = &part.included else { return Vec::new() };
        let system = included.variant();

        let mut roles = Vec::new();
        if system.has_leader() {
            roles.extend([Self::LEADER, Self::FOLLOWER]);
        }
        for (name, role) in system.roles.entries() {
            // The event of a role may come from an observer, and those of a service do not run.
            let is_visible = matches!(role, Role::Probe(_)) || system.observer.is_empty();
            if is_visible && Self::LEADER != name {
                roles.push(Name::new(name));
            }
        }
        roles
    }

    /// Reads a word, with the numbers in its parentheses.
    pub(super) fn parse(part: &PartSection, word: &str, numbers: &[u16]) -> Option<Self> {
        let role = Self::roles(part).into_iter().find(|role| *role == word);
        Some(match (word, numbers) {
            ("all", []) => Self::All,
            ("any", []) => Self::Any,
            ("majority", []) => Self::Majority,
            ("minority", []) => Self::Minority,
            ("node", [number]) => Self::Node(*number),
            (_, []) => Self::Role(role?, 0),
            (_, [group]) => Self::Role(role?, *group),
            _ => return None,
        })
    }

    /// Whether it is one host. A role counts as one.
    pub(super) fn is_single(self) -> bool {
        matches!(self, Self::Any | Self::Node(_) | Self::Role(..))
    }

    /// How many of these hosts it is.
    pub(super) fn count(self, hosts: usize) -> usize {
        match self {
            Self::All => hosts,
            Self::Majority => hosts / 2 + 1,
            Self::Minority => hosts.saturating_sub(1) / 2,
            Self::Any | Self::Node(_) | Self::Role(..) => 1,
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
            Self::Role(name, 0) => f.write_str(name),
            Self::Role(name, group) => write!(f, "{name}({group})"),
        }
    }
}
