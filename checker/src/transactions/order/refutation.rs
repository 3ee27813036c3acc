//! Turns "there is no order" into a proof that a person can follow: as few transactions as
//! possible, and a cycle for each way to order their writes.

use std::collections::BTreeSet;

use super::{
    Budget, Failure, Rules,
    digraph::EdgeId,
    polygraph::{Choice, Polygraph},
    solve,
};
use crate::transactions::{
    analysis::Analysis, cycles::Link, flow::Flow, transaction::TransactionId,
};

/// Maximum number of transactions for a proof by cases.
const TRANSACTIONS_MAX: usize = 64;
/// Maximum number of cases that are tried.
const TRIALS_MAX: usize = 200_000;

/// A proof by cases.
pub(in crate::transactions) enum Refutation {
    /// The assumptions so far give this cycle.
    Cycle(Vec<Link>),
    /// Two transactions write a key, and both orders of these writes are refuted.
    Cases {
        key: u32,
        writers: [TransactionId; 2],
        /// For each of them, the proof that it did not write first. The longer one is second.
        proofs: Box<[Self; 2]>,
    },
}

/// Leaves out transactions as long as the others have no order, and there is time.
pub(super) fn minimize(
    analysis: &Analysis<'_>,
    mut flow: Flow,
    rules: Rules,
    budget: Budget<'_>,
) -> Flow {
    // As in delta debugging: remove halves, then quarters, and at last single transactions.
    let mut length = flow.transactions.len().div_ceil(2);
    loop {
        let mut start = 0;
        while start < flow.transactions.len() && !budget.must_stop() {
            let (before, rest) = flow.transactions.split_at(start);
            let smaller =
                flow.among(&before.iter().chain(rest.iter().skip(length)).copied().collect());
            match solve(&mut Polygraph::new(analysis, &smaller, rules), budget) {
                Err(Failure::Impossible(_)) => flow = smaller,
                _ => start += length,
            }
        }

        if length <= 1 {
            return flow;
        }
        length = length.div_ceil(2);
    }
}

impl Refutation {
    /// Goes through the cases of transactions that have no order. `None` if there are too many.
    pub(super) fn find(
        analysis: &Analysis<'_>,
        flow: &Flow,
        rules: Rules,
        budget: Budget<'_>,
    ) -> Option<Self> {
        let mut polygraph = Polygraph::new(analysis, flow, rules);
        if let Err(Failure::Impossible(core)) = polygraph.sort_by_hints() {
            return Some(Self::Cycle(polygraph.links(&Vec::from_iter(core.edges))));
        }
        if flow.transactions.len() > TRANSACTIONS_MAX {
            return None;
        }

        let mut pairs = Vec::new();
        for rivals in &polygraph.rivals {
            for (place, &earlier) in rivals.iter().enumerate() {
                pairs.extend(rivals[place + 1..].iter().map(|&later| Choice { earlier, later }));
            }
        }

        Some(Prover { polygraph, pairs, trials: 0, budget }.refute()?.proof)
    }

    /// All its cycles.
    pub(in crate::transactions) fn cycles(&self) -> Vec<&[Link]> {
        match self {
            Self::Cycle(links) => vec![links],
            Self::Cases { proofs, .. } => proofs.iter().flat_map(Self::cycles).collect(),
        }
    }
}

/// A proof, and the choices that it assumes, by their indexes.
struct ConditionalProof {
    proof: Refutation,
    assumed: BTreeSet<usize>,
}

struct Prover<'l> {
    polygraph: Polygraph,
    /// One choice for each pair of chains.
    pairs: Vec<Choice>,
    trials: usize,
    budget: Budget<'l>,
}

impl Prover<'_> {
    /// Refutes the choices that are made so far.
    fn refute(&mut self) -> Option<ConditionalProof> {
        let choice = self.next_case()?;
        let index = self.polygraph.choices.len();

        // A case whose proof does not use its assumption needs no other case.
        let mut first = self.refute_with(choice)?;
        if !first.assumed.remove(&index) {
            return Some(first);
        }
        let mut second = self.refute_with(choice.opposite())?;
        if !second.assumed.remove(&index) {
            return Some(second);
        }

        let chains = [choice.earlier, choice.later].map(|id| self.polygraph.chain(id));
        let [one, other] = chains.map(|chain| self.polygraph.transaction(chain.first_commit));
        let mut writers = [one?, other?];
        let mut proofs = [first.proof, second.proof];
        if proofs[0].cycles().len() > proofs[1].cycles().len() {
            writers.reverse();
            proofs.reverse();
        }

        let proof = Refutation::Cases { key: chains[0].key, writers, proofs: Box::new(proofs) };
        Some(ConditionalProof { proof, assumed: &first.assumed | &second.assumed })
    }

    /// Refutes the choices so far together with one more, and takes that one back.
    fn refute_with(&mut self, choice: Choice) -> Option<ConditionalProof> {
        let count = self.polygraph.choices.len();
        let proved = match self.polygraph.choose(choice) {
            Ok(()) => self.refute(),
            Err(cycle) => Some(self.by_cycle(&cycle)),
        };
        self.polygraph.undo(count);
        proved
    }

    fn by_cycle(&self, cycle: &[EdgeId]) -> ConditionalProof {
        ConditionalProof {
            proof: Refutation::Cycle(self.polygraph.links(cycle)),
            assumed: cycle.iter().filter_map(|edge| self.polygraph.choice_of(*edge)).collect(),
        }
    }

    /// Picks an open pair: if possible one whose orders both give a cycle at once, or else one
    /// order. Returns the choice that does.
    fn next_case(&mut self) -> Option<Choice> {
        let mut best: Option<(usize, Choice)> = None;
        for pair in self.pairs.clone() {
            let both = [pair, pair.opposite()];
            if self.polygraph.choices.iter().any(|(made, _)| both.contains(made)) {
                continue;
            }

            let [pair_fails, opposite_fails] = both.map(|choice| self.closes_cycle(choice));
            let failures = usize::from(pair_fails) + usize::from(opposite_fails);
            if best.is_none_or(|(most, _)| failures > most) {
                let choice = if opposite_fails { pair.opposite() } else { pair };
                best = Some((failures, choice));
            }
        }

        if self.trials >= TRIALS_MAX || self.budget.must_stop() {
            return None;
        }
        best.map(|(_, choice)| choice)
    }

    fn closes_cycle(&mut self, choice: Choice) -> bool {
        let count = self.polygraph.choices.len();
        let closes = self.polygraph.choose(choice).is_err();
        self.polygraph.undo(count);
        self.trials += 1;
        closes
    }
}
