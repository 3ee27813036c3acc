//! What Maelstrom's `history.edn` leaves unsaid.

use super::{History, Operation};

/// Time for which Maelstrom lets the nodes converge before the final reads, in nanoseconds.
const RECOVERY: u64 = 10_000_000_000;

impl History {
    /// The history with its final reads marked, if it marks none but ends as a run of Maelstrom
    /// does: with a pause for recovery, and then only reads. The workload `g-set` is like that.
    pub(crate) fn with_inferred_final_reads(&self) -> Option<Self> {
        // The test bed names the nodes, and marks its final reads itself.
        let names_nodes = self.operations.iter().any(|operation| operation.node().is_some());
        if names_nodes || self.has_final_reads() {
            return None;
        }

        let follows_pause = |pair: &[Operation]| {
            let before = pair[0].completion.unwrap_or(pair[0].invocation);
            pair[1].invocation.time.saturating_sub(before.time) >= RECOVERY
        };
        let first = self.operations.windows(2).rposition(follows_pause)? + 1;
        if self.operations[first..].iter().any(|operation| operation.f() != "read") {
            return None;
        }

        let mut operations = self.operations.clone();
        for read in &mut operations[first..] {
            read.f = "final-read".into();
        }
        Some(self.with_operations(operations))
    }
}
