//! Placement: the assignment of nodes to shards, and of slots to shards (R33).
//!
//! ```text
//! Command ──submit──▶ Desired: pending requests ──reconcile──▶ shard records ──▶ writers
//!                        ▲                                          │
//!                        └──── a request is done once they show it ─┘
//! ```
//!
//! The design follows a Kubernetes controller. A command changes the desired state, and the
//! reconciler compares that state with the shard records and takes the next steps. Both are pure
//! functions: a node reads the [`Cluster`], changes its copy, and writes the difference with one
//! conditional set.
//!
//! | file | content |
//! |---|---|
//! | `desired.rs` | the desired state, and its requests |
//! | `cluster.rs` | the desired state together with the records and the nodes |
//! | `command.rs`, `submit.rs` | the commands of operators, and the requests that they become |
//! | `domains.rs` | which nodes share a shard, so that it survives the failure of a host |
//! | `spread.rs` | which slots move, so that the shards have about equally many |
//! | `reconcile.rs` | the steps towards the desired state |
//! | `overview.rs` | what an operator sees |

mod cluster;
mod command;
mod desired;
mod domains;
mod overview;
mod reconcile;
mod spread;
mod submit;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use crate::{NodeId, ShardId, SlotRange};

pub use crate::types::names;
pub use cluster::{Cluster, LossRecord, Node};
pub use command::{Command, PlacementMode, Refused};
pub use desired::{Change, Desired, Request, RequestState, Setting};
pub use domains::Domains;
pub use overview::{Overview, ShardOverview, quorum_warning};
pub use submit::Accepted;

/// Formats slots as a human-readable list.
#[must_use]
pub fn slot_list(slots: &[SlotRange]) -> String {
    let slots: Vec<String> = slots.iter().map(SlotRange::to_string).collect();
    if slots.is_empty() { "none".to_owned() } else { slots.join(", ") }
}

/// The initial configuration of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The shard; numbered from 0.
    pub shard: ShardId,
    /// The first writer: the voter with the lowest id.
    pub writer: NodeId,
    /// The members, the writer included.
    pub voters: BTreeSet<NodeId>,
    /// The slots that the shard owns.
    pub slots: Vec<SlotRange>,
}

/// Error: too few nodes for all shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotEnough {
    /// The number of registered nodes.
    pub have: usize,
    /// The number of nodes that all shards need together.
    pub need: usize,
}

impl fmt::Display for NotEnough {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { have, need } = self;
        write!(f, "{have} nodes are registered; the shards need {need}")
    }
}

impl std::error::Error for NotEnough {}

/// The number of nodes that the first assignment needs.
#[must_use]
pub fn nodes_needed(shards: u16, replication_factor: usize) -> usize {
    usize::from(shards) * replication_factor
}

/// Computes the first assignment: N nodes for each shard from different failure domains, the slots
/// split evenly. Remaining nodes stay idle.
///
/// # Errors
/// If there are fewer nodes than all shards need together.
///
/// # Panics
/// If `shards` is not in 1..=1024 or `replication_factor` is 0. A valid config has neither.
pub fn first_assignment(
    nodes: &BTreeSet<NodeId>,
    domains: &Domains,
    shards: u16,
    replication_factor: usize,
) -> Result<Vec<Assignment>, NotEnough> {
    assert!(replication_factor > 0, "a shard has at least its writer");
    let ranges = SlotRange::partition(shards).expect("there are 1 to 1024 shards");

    let have = nodes.len();
    let need = nodes_needed(shards, replication_factor);
    if have < need {
        return Err(NotEnough { have, need });
    }

    let member_sets = domains.member_sets(nodes, shards.into(), replication_factor);
    let mut assignments = Vec::new();
    for (number, (voters, range)) in (0..).zip(member_sets.into_iter().zip(ranges)) {
        let writer = *voters.first().expect("a shard has members");
        assignments.push(Assignment { shard: ShardId(number), writer, voters, slots: vec![range] });
    }
    Ok(assignments)
}
