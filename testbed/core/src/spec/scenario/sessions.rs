//! The sessions of a run, and the nodes that they ask.

use super::topology::Topology;
use crate::spec::system::Serves;

/// The clients of the workload, and then one session for the final reads at each node that should
/// serve.
#[derive(Clone, Copy, Debug)]
pub struct Sessions {
    clients: u64,
    final_readers: u64,
    first_node: u64,
    serving_nodes: u64,
}

impl Sessions {
    pub(crate) fn new(topology: Topology<'_>, clients: u32) -> Self {
        // A command without a system has a final session, too.
        let serving_nodes = topology.serving_nodes().max(1).into();
        let final_readers = match topology.variant.serves() {
            Serves::All => serving_nodes,
            Serves::Leader => topology.scope().fixed_shard_count().into(),
        };
        Self {
            clients: clients.into(),
            final_readers,
            first_node: *topology.nodes().start(),
            serving_nodes,
        }
    }

    /// Number of all sessions.
    #[must_use]
    pub fn count(self) -> u64 {
        self.clients + self.final_readers
    }

    /// The id of the node that a session asks. Sessions are bound to the nodes in turn, except for
    /// a final one that asks the leader.
    #[must_use]
    pub fn node_of(self, session: u64) -> u64 {
        self.first_node + session % self.serving_nodes
    }

    /// The same for a process of the history.
    pub(crate) fn node_of_process(self, process: u64) -> u64 {
        self.node_of(process % self.count())
    }

    /// Whether a process of the history is a client of the workload, and not of the final checks.
    #[must_use]
    pub fn is_of_workload(self, process: u64) -> bool {
        process % self.count() < self.clients
    }
}
