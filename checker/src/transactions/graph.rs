//! The dependency graph.
//!
//! Some dependencies connect many transactions with many others: everything that has ended comes
//! before everything that begins later. To keep the graph linear in the history, those go through
//! *junctions*, nodes that are not transactions. The edge into a junction is the dependency, and
//! the edges out of junctions only continue it.

use petgraph::graph::{DiGraph, NodeIndex};

use super::{anomaly::Order, transaction::TransactionId};

/// Kind of a dependency. Of two between the same transactions, the first says more.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Kind {
    /// The second transaction wrote a later version of a key than the first.
    WriteWrite,
    /// The second read what the first wrote.
    WriteRead,
    /// The order of a session or of real time.
    Client,
    /// The second wrote a later version than the first read: an anti-dependency.
    ReadWrite,
    /// An edge out of a junction.
    Continuation,
}

/// The label of an edge: why one transaction comes before another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub(super) kind: Kind,
    /// The order of the clients that the dependency relies on.
    pub(super) order: Order,
    /// The key, for a dependency of data.
    pub(super) key: u32,
    /// Whether it is an order of writes that is assumed, since the other order is a G-single.
    pub(super) is_assumed: bool,
}

impl Edge {
    pub(super) const CONTINUATION: Self =
        Self { kind: Kind::Continuation, order: Order::None, key: 0, is_assumed: false };

    pub(super) fn data(kind: Kind, key: u32) -> Self {
        Self { kind, order: Order::None, key, is_assumed: false }
    }

    pub(super) fn client(order: Order) -> Self {
        Self { kind: Kind::Client, order, key: 0, is_assumed: false }
    }
}

/// The transactions by their ids, and then the junctions.
pub(super) struct Graph(pub(super) DiGraph<(), Edge>);

impl Graph {
    pub(super) fn new(transactions: usize) -> Self {
        let mut graph = DiGraph::with_capacity(3 * transactions, 8 * transactions);
        for _ in 0..transactions {
            graph.add_node(());
        }
        Self(graph)
    }

    /// Adds an edge, unless it leads from a transaction to itself.
    pub(super) fn add(&mut self, from: u32, to: u32, edge: Edge) {
        if from != to {
            self.0.add_edge(NodeIndex::from(from), NodeIndex::from(to), edge);
        }
    }

    /// Adds a junction for each target. It leads to that target and to all later ones.
    pub(super) fn chain(&mut self, targets: impl Iterator<Item = TransactionId>) -> Vec<u32> {
        let mut junctions: Vec<u32> = Vec::new();
        for target in targets {
            let junction = self.0.add_node(()).index() as u32;
            self.add(junction, target, Edge::CONTINUATION);
            if let Some(&previous) = junctions.last() {
                self.add(previous, junction, Edge::CONTINUATION);
            }
            junctions.push(junction);
        }
        junctions
    }

    /// Adds an edge from each source to each target other than itself.
    pub(super) fn add_all(
        &mut self,
        sources: &[TransactionId],
        targets: &[TransactionId],
        edge: Edge,
    ) {
        // If one side is small, direct edges are linear, too.
        if sources.len().min(targets.len()) <= 4 {
            for &source in sources {
                for &target in targets {
                    self.add(source, target, edge);
                }
            }
            return;
        }

        // A source may be a target itself, and must not get a path to itself. So one chain leads to
        // the targets above it, and another to those below it.
        let mut targets = targets.to_vec();
        targets.sort_unstable();
        let up = self.chain(targets.iter().copied());
        let down = self.chain(targets.iter().rev().copied());

        for &source in sources {
            let above = up.get(targets.partition_point(|&target| target <= source));
            let below =
                down.get(targets.len() - targets.partition_point(|&target| target < source));
            for &junction in above.into_iter().chain(below) {
                self.add(source, junction, edge);
            }
        }
    }
}
