//! Targets of a fault: roles, which are resolved to nodes when the fault fires.
//!
//! `writer(0)` is the node that is the writer of shard 0 at that moment. The fault stays with this
//! node until it ends, even if another node becomes the writer.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// A role, a node, the coordination service or the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The writer of the shard.
    Writer(u16),
    /// The replicas of the shard (all but the writer) in the order of their ids, counted from 0.
    Replica(u16, u16),
    /// The node that is running the election of the shard's writer.
    Elector(u16),
    /// Every member of the shard.
    Shard(u16),
    /// More than half of the shard's members, drawn from the seed.
    Majority(u16),
    /// The members that are not in the `majority` of the same fault.
    Minority(u16),
    /// One member of the shard, drawn from the seed.
    AnyOf(u16),
    /// One node of the cluster, drawn from the seed.
    Any,
    /// The node of that id; ids count from 1.
    Node(u16),
    /// Nodes that belong to no shard, drawn from the seed: this many.
    Idle(u16),
    /// Every node, without the coordination service and the clients.
    All,
    /// The coordination service.
    Coordination,
    /// The machines of the clients.
    Clients,
}

/// Allowed targets, for error messages.
pub const TARGETS: &str = "writer(SHARD), replica(SHARD, INDEX), elector(SHARD), shard(SHARD), majority(SHARD), \
                           minority(SHARD), any(SHARD), any, node(ID), idle(COUNT), all, coordination, clients";

/// Error: unknown target. Its message lists the allowed ones.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown target \"{0}\"; allowed: {TARGETS}")]
pub struct UnknownTarget(pub String);

impl FromStr for Target {
    type Err = UnknownTarget;

    fn from_str(text: &str) -> Result<Self, UnknownTarget> {
        parse(text).ok_or_else(|| UnknownTarget(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<Target> {
    let (role, numbers) = match text.trim().split_once('(') {
        Some((role, rest)) => (role, rest.strip_suffix(')')?),
        None => (text.trim(), ""),
    };
    let numbers: Vec<u16> = if numbers.is_empty() {
        Vec::new()
    } else {
        let parsed = numbers.split(',').map(|number| number.trim().parse());
        parsed.collect::<Result<_, _>>().ok()?
    };
    Some(match (role.trim(), numbers.as_slice()) {
        ("writer", [shard]) => Target::Writer(*shard),
        ("replica", [shard, index]) => Target::Replica(*shard, *index),
        ("elector", [shard]) => Target::Elector(*shard),
        ("shard", [shard]) => Target::Shard(*shard),
        ("majority", [shard]) => Target::Majority(*shard),
        ("minority", [shard]) => Target::Minority(*shard),
        ("any", [shard]) => Target::AnyOf(*shard),
        ("any", []) => Target::Any,
        ("node", [id]) => Target::Node(*id),
        ("idle", [count]) => Target::Idle(*count),
        ("all", []) => Target::All,
        ("coordination", []) => Target::Coordination,
        ("clients", []) => Target::Clients,
        _ => return None,
    })
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Writer(shard) => write!(f, "writer({shard})"),
            Self::Replica(shard, index) => write!(f, "replica({shard}, {index})"),
            Self::Elector(shard) => write!(f, "elector({shard})"),
            Self::Shard(shard) => write!(f, "shard({shard})"),
            Self::Majority(shard) => write!(f, "majority({shard})"),
            Self::Minority(shard) => write!(f, "minority({shard})"),
            Self::AnyOf(shard) => write!(f, "any({shard})"),
            Self::Any => f.write_str("any"),
            Self::Node(id) => write!(f, "node({id})"),
            Self::Idle(count) => write!(f, "idle({count})"),
            Self::All => f.write_str("all"),
            Self::Coordination => f.write_str("coordination"),
            Self::Clients => f.write_str("clients"),
        }
    }
}

/// Reason why a target cannot exist in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSuchTarget {
    /// The shard does not exist.
    #[error("{target} cannot exist: {}", shards_are(*shards))]
    Shard {
        /// The target.
        target: Target,
        /// Number of shards.
        shards: u16,
    },
    /// The replica does not exist.
    #[error("{target} cannot exist: with replication_factor {replication_factor} a shard {}", replicas_are(*replication_factor))]
    Replica {
        /// The target.
        target: Target,
        /// N.
        replication_factor: usize,
    },
    /// The node does not exist.
    #[error("{target} cannot exist: the nodes are node(1) to node({nodes})")]
    Node {
        /// The target.
        target: Target,
        /// Number of nodes.
        nodes: u16,
    },
    /// More idle nodes than there can be.
    #[error("{target} cannot exist: from 1 to {idle} nodes can be idle")]
    Idle {
        /// The target.
        target: Target,
        /// Maximum number of idle nodes.
        idle: u16,
    },
    /// The coordination service or the clients, for a fault that only nodes can have.
    #[error(
        "{target} is no node, and this fault hits nodes only; allowed: {TARGETS} without the last two"
    )]
    NotANode {
        /// The target.
        target: Target,
    },
    /// The clients, for a fault that only nodes and the coordination service can have.
    #[error(
        "{target} is no node, and this fault hits nodes and coordination only; allowed: {TARGETS} without the last one"
    )]
    NotAServer {
        /// The target.
        target: Target,
    },
    /// An election in a shard of one node.
    #[error("{target} cannot exist: with replication_factor 1 there is no election")]
    NoElection {
        /// The target.
        target: Target,
    },
    /// A minority in a shard of fewer than three nodes.
    #[error("{target} cannot exist: a majority of {replication_factor} is the whole shard")]
    NoMinority {
        /// The target.
        target: Target,
        /// N.
        replication_factor: usize,
    },
    /// An empty list of targets.
    #[error("no target is named; allowed: {TARGETS}")]
    Empty,
}

fn shards_are(shards: u16) -> String {
    match shards {
        1 => "the only shard is 0".to_owned(),
        _ => format!("the shards are 0 to {}", shards - 1),
    }
}

fn replicas_are(replication_factor: usize) -> String {
    match replication_factor {
        0 | 1 => "has a writer and no replica".to_owned(),
        2 => "has one replica, counted from 0".to_owned(),
        n => format!("has the replicas 0 to {}", n - 2),
    }
}

impl Target {
    /// Checks that the target can exist in a cluster of these sizes.
    pub(super) fn check(
        self,
        shards: u16,
        replication_factor: usize,
        nodes: u16,
    ) -> Result<(), NoSuchTarget> {
        let target = self;
        match self {
            Self::Writer(shard)
            | Self::Replica(shard, _)
            | Self::Elector(shard)
            | Self::Shard(shard)
            | Self::Majority(shard)
            | Self::Minority(shard)
            | Self::AnyOf(shard)
                if shard >= shards =>
            {
                Err(NoSuchTarget::Shard { target, shards })
            }
            Self::Replica(_, index) if usize::from(index) + 1 >= replication_factor => {
                Err(NoSuchTarget::Replica { target, replication_factor })
            }
            Self::Elector(_) if replication_factor < 2 => Err(NoSuchTarget::NoElection { target }),
            Self::Minority(_) if replication_factor < 3 => {
                Err(NoSuchTarget::NoMinority { target, replication_factor })
            }
            Self::Node(id) if id == 0 || id > nodes => Err(NoSuchTarget::Node { target, nodes }),
            Self::Idle(count) => {
                let members = u16::try_from(replication_factor).unwrap_or(u16::MAX);
                let idle = nodes.saturating_sub(members);
                let exists = (1..=idle).contains(&count);
                exists.then_some(()).ok_or(NoSuchTarget::Idle { target, idle })
            }
            _ => Ok(()),
        }
    }

    /// Whether the target is always a single node, the coordination service, or the clients. The
    /// machines of the clients have no links between them.
    pub(crate) fn is_single(&self) -> bool {
        match self {
            Self::Writer(_)
            | Self::Replica(..)
            | Self::Elector(_)
            | Self::AnyOf(_)
            | Self::Any
            | Self::Node(_)
            | Self::Coordination
            | Self::Clients => true,
            Self::Idle(count) => *count == 1,
            Self::Shard(_) | Self::Majority(_) | Self::Minority(_) | Self::All => false,
        }
    }

    /// Whether the target consists of nodes only.
    pub(super) fn is_node(self) -> bool {
        !matches!(self, Self::Coordination | Self::Clients)
    }
}

/// One or several targets that a fault affects together. In a file: `"writer(0)"` or
/// `["writer(0)", "clients"]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "OneOrMore")]
pub struct Group(pub Vec<Target>);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a target such as \"writer(0)\", or a list of them")]
enum OneOrMore {
    One(String),
    More(Vec<String>),
}

impl TryFrom<OneOrMore> for Group {
    type Error = UnknownTarget;

    fn try_from(texts: OneOrMore) -> Result<Self, UnknownTarget> {
        let texts = match texts {
            OneOrMore::One(text) => vec![text],
            OneOrMore::More(texts) => texts,
        };
        let targets = texts.iter().map(|text| text.parse());
        targets.collect::<Result<_, _>>().map(Self)
    }
}

impl Group {
    /// Text of the group in a file.
    pub(super) fn to_toml(&self) -> String {
        let targets = self.0.iter().map(|target| format!("\"{target}\""));
        match &targets.collect::<Vec<_>>()[..] {
            [target] => target.clone(),
            targets => format!("[{}]", targets.join(", ")),
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, target) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{target}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_is_read_as_it_is_written() {
        for text in [
            "writer(0)",
            "replica(0, 1)",
            "elector(1)",
            "shard(1)",
            "majority(0)",
            "minority(1)",
            "any(0)",
            "any",
            "node(3)",
            "idle(2)",
            "all",
            "coordination",
            "clients",
        ] {
            let target: Target = text.parse().unwrap();
            assert_eq!(target.to_string(), text);
        }
        assert_eq!("replica(0,1)".parse(), Ok(Target::Replica(0, 1)));
    }

    #[test]
    fn what_is_no_target_is_refused_with_the_allowed_ones() {
        for text in [
            "",
            "leader(0)",
            "writer",
            "writer()",
            "writer(0",
            "writer(x)",
            "writer(-1)",
            "any(0,1)",
        ] {
            let refused = text.parse::<Target>().unwrap_err().to_string();
            assert!(refused.contains(&format!("\"{text}\"")), "{refused}");
            assert!(refused.contains("writer(SHARD)"), "{refused}");
        }
    }

    #[test]
    fn targets_exist_only_within_the_cluster() {
        let check = |text: &str| text.parse::<Target>().unwrap().check(2, 3, 6);
        for text in ["writer(1)", "replica(1,1)", "node(6)", "minority(0)", "clients"] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
        let message = |text: &str| check(text).unwrap_err().to_string();
        assert_eq!(message("writer(7)"), "writer(7) cannot exist: the shards are 0 to 1");
        assert_eq!(
            message("replica(0,2)"),
            "replica(0, 2) cannot exist: with replication_factor 3 a shard has the replicas 0 to 1"
        );
        assert_eq!(message("node(0)"), "node(0) cannot exist: the nodes are node(1) to node(6)");
    }
}
