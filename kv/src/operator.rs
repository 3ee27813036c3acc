//! Changes by an operator through the coordination service.
//!
//! - `command.rs`: the changes below as an operator requests them at a node, over gRPC or HTTP.
//! - `members.rs`: a replica is added, removed or replaced, or the write quorum changes (R18).
//! - `placement.rs`: slots move between shards, shards come and go, nodes are drained. An
//!   operator's request is kept in the service, and the nodes carry it out.
//! - `restore.rs`: the coordination service has lost its data, and the nodes still have theirs.

pub mod command;
pub mod members;
pub mod placement;
pub mod restore;

use std::collections::BTreeSet;

use kv_core::NodeId;

/// Names of nodes as a list for people.
#[must_use]
pub fn names(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    if names.is_empty() { "no node".to_owned() } else { names.join(", ") }
}
