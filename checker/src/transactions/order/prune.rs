//! Makes each choice whose opposite would close a cycle, until there is none left.
//!
//! Each round computes which transactions reach each node, as a table of bits. For a long history
//! the table has only the transactions shortly before each node in the present order. It then finds
//! fewer of the forced choices, and leaves the others to the search.

use super::{
    Budget, Failure,
    digraph::{Direction, Node},
    polygraph::{ChainId, Choice, Polygraph},
};
use crate::map::Set;

/// Maximum size of the table in bytes. A larger one would cost more time than it saves the search.
const TABLE_BYTES_MAX: usize = 128 << 20;

/// The state between two rounds.
pub(super) struct Pruning {
    made: Set<Choice>,
    ancestors: Ancestors,
}

impl Pruning {
    pub(super) fn new(polygraph: &Polygraph, budget: Budget<'_>) -> Self {
        let ancestors = Ancestors::new(polygraph, budget.memory.min(TABLE_BYTES_MAX));
        Self { made: Set::default(), ancestors }
    }

    /// Runs rounds until no chains overlap, or until a round adds at most this share of all forced
    /// choices. A share of 0 gives the fixed point.
    pub(super) fn run(
        &mut self,
        polygraph: &mut Polygraph,
        share: f64,
        budget: Budget<'_>,
    ) -> Result<(), Failure> {
        loop {
            let before = self.made.len();
            self.ancestors.compute(polygraph);
            for index in 0..polygraph.rivals.len() {
                if budget.must_stop() {
                    return Err(Failure::OutOfBudget);
                }
                polygraph.sort_rivals(index);
                for choice in self.ancestors.forced_among(polygraph, &polygraph.rivals[index]) {
                    if self.made.insert(choice) {
                        polygraph.force(choice);
                    }
                }
            }

            polygraph.sort_by_hints()?;
            let added = self.made.len() - before;
            if added as f64 <= share * self.made.len() as f64 || !polygraph.has_overlaps() {
                return Ok(());
            }
        }
    }
}

/// For each node, the nodes of transactions from which a path leads to it.
struct Ancestors {
    /// For each node: the number of transactions' nodes before it. For such a node, that is the
    /// number of its bit.
    columns: Vec<u32>,
    /// Number of words of a row. They end with the word of the node's own column.
    width: usize,
    rows: Vec<u64>,
}

impl Ancestors {
    fn new(polygraph: &Polygraph, bytes: usize) -> Self {
        let nodes = polygraph.graph.node_count();
        let bits = (0..nodes as Node).filter(|node| polygraph.transaction(*node).is_some()).count();
        let width = (bytes / 8 / nodes).min(bits / 64 + 1).max(2);
        Self { columns: vec![0; nodes], width, rows: vec![0; nodes * width] }
    }

    fn compute(&mut self, polygraph: &Polygraph) {
        let mut column = 0;
        let mut row = vec![0; self.width];

        // In topological order, the rows of a node's predecessors are complete before its own.
        for node in polygraph.graph.in_order() {
            self.columns[node as usize] = column;
            row.fill(0);
            for (_, predecessor) in polygraph.graph.neighbours(node, Direction::Backward) {
                self.add_row(&mut row, node, predecessor);
            }

            if polygraph.transaction(node).is_some() {
                row[self.width - 1] |= 1 << (column % 64);
                column += 1;
            }
            self.rows[node as usize * self.width..][..self.width].copy_from_slice(&row);
        }
    }

    fn row(&self, node: Node) -> &[u64] {
        &self.rows[node as usize * self.width..][..self.width]
    }

    fn last_word(&self, node: Node) -> usize {
        self.columns[node as usize] as usize / 64
    }

    /// Adds the ancestors of `other` to a row that ends where that of `node` does.
    fn add_row(&self, row: &mut [u64], node: Node, other: Node) {
        let own_end = self.last_word(node);
        let other_end = self.last_word(other);
        let ahead = other_end.saturating_sub(own_end).min(self.width);
        let behind = own_end.saturating_sub(other_end).min(self.width);

        for (word, added) in row[ahead..].iter_mut().zip(&self.row(other)[behind..]) {
            *word |= added;
        }
    }

    /// Whether a row that ends where that of `node` does has the node of a transaction.
    fn has(&self, row: &[u64], node: Node, ancestor: Node) -> bool {
        let column = self.columns[ancestor as usize] as usize;
        let back = self.last_word(node).checked_sub(column / 64).filter(|back| *back < self.width);
        back.is_some_and(|back| row[self.width - 1 - back] >> (column % 64) & 1 == 1)
    }

    fn reaches(&self, from: Node, to: Node) -> bool {
        self.has(self.row(to), to, from)
    }

    /// The forced choices among the sorted chains of a key. Those that follow from two others are
    /// left out.
    fn forced_among(&self, polygraph: &Polygraph, rivals: &[ChainId]) -> Vec<Choice> {
        let first_commit = |id: &ChainId| polygraph.chain(*id).first_commit;
        let mut forced = Vec::new();
        let mut implied = vec![0; self.width];

        for &later in rivals {
            let chain = polygraph.chain(later);
            let last = self.last_word(chain.end);

            // Under snapshot isolation a chain may begin before this one ends, and commit much
            // later. The search takes care of those that are more than a word away.
            let from =
                rivals.partition_point(|id| self.last_word(first_commit(id)) + self.width <= last);
            let to = rivals.partition_point(|id| self.last_word(first_commit(id)) <= last + 1);

            // The nearest chains come first: once one is forced, its ancestors need no choice.
            implied.fill(0);
            for &earlier in rivals[from..to].iter().rev().filter(|id| **id != later) {
                let other = polygraph.chain(earlier);
                let is_forced = !self.has(&implied, chain.end, other.first_commit)
                    && (self.reaches(other.first_commit, chain.end)
                        || self.reaches(other.first_begin, chain.last_commit));
                if is_forced {
                    forced.push(Choice { earlier, later });
                    self.add_row(&mut implied, chain.end, other.end);
                }
            }
        }
        forced
    }
}
