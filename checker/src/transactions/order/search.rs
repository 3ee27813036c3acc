//! Searches the choices that pruning has left.
//!
//! Most of them need not be made at all: the present order of the graph already keeps the two
//! chains apart. So the search decides only pairs that overlap, until there are none. At a dead end
//! it goes back to the newest decision that is to blame, and remembers the combination (Prosser,
//! *Hybrid algorithms for the constraint satisfaction problem*, 1993; Dechter, *Enhancement schemes
//! for constraint processing*, 1990).

use std::collections::BTreeSet;

use super::{
    Budget, Failure,
    polygraph::{ChainId, Choice, Core, Polygraph},
};
use crate::map::Map;

/// Number of pairs of neighbouring chains that are settled together.
const STRETCH: usize = 512;

/// Choices of the search, by their places in the order in which they were made.
type ConflictSet = BTreeSet<usize>;

struct Search<'p> {
    polygraph: &'p mut Polygraph,
    budget: Budget<'p>,
    /// Number of the choices of pruning, which are never taken back.
    fixed: usize,
    /// The choices of the search in their order. Each is a guess, or follows from earlier ones.
    trail: Map<Choice, Option<ConflictSet>>,
    /// Combinations of choices that lead to a dead end, and for each choice those that have it.
    nogoods: Vec<Vec<Choice>>,
    nogoods_with: Map<Choice, Vec<usize>>,
    /// Everything that any dead end has used.
    core: Core,
}

/// Sorts the graph so that no chains overlap. After a failure it has only the edges of before.
pub(super) fn search(polygraph: &mut Polygraph, budget: Budget<'_>) -> Result<(), Failure> {
    let mut search = Search {
        fixed: polygraph.choices.len(),
        polygraph,
        budget,
        trail: Map::default(),
        nogoods: Vec::new(),
        nogoods_with: Map::default(),
        core: Core::default(),
    };

    let result = search.run();
    if result.is_err() {
        search.polygraph.undo(search.fixed);
    }
    result
}

impl Search<'_> {
    /// Choices that interfere are close in the order. So one stretch is settled before the next,
    /// and a dead end takes back few choices that have nothing to do with it.
    fn run(&mut self) -> Result<(), Failure> {
        while self.polygraph.has_overlaps() {
            let polygraph = &mut *self.polygraph;
            for index in 0..polygraph.rivals.len() {
                polygraph.sort_rivals(index);
            }

            let mut pairs: Vec<[ChainId; 2]> = polygraph
                .rivals
                .iter()
                .flat_map(|rivals| rivals.windows(2))
                .map(|pair| [pair[0], pair[1]])
                .collect();
            pairs.sort_by_cached_key(|[_, later]| polygraph.first_place(*later));

            for stretch in pairs.chunks(STRETCH) {
                self.settle(stretch.concat())?;
            }
        }
        Ok(())
    }

    /// Makes choices until none of these chains overlap.
    fn settle(&mut self, mut chains: Vec<ChainId>) -> Result<(), Failure> {
        loop {
            let polygraph = &*self.polygraph;
            chains.sort_by_cached_key(|id| (polygraph.chain(*id).key, polygraph.first_place(*id)));
            chains.dedup();

            let overlaps: Vec<Choice> = chains
                .chunk_by(|one, other| polygraph.chain(*one).key == polygraph.chain(*other).key)
                .flat_map(|rivals| polygraph.overlaps(rivals))
                .collect();
            if overlaps.is_empty() {
                return Ok(());
            }

            for pair in overlaps {
                self.separate(pair)?;
            }
        }
    }

    /// Orders two chains.
    fn separate(&mut self, pair: Choice) -> Result<(), Failure> {
        // The order that moves less is more likely, and cheaper to try. Other choices may even have
        // moved the chains apart by now.
        let kept = self.polygraph.displacement(pair);
        let swapped = self.polygraph.displacement(pair.opposite());
        let choice = if swapped < kept { pair.opposite() } else { pair };
        if kept == 0 || swapped == 0 {
            return Ok(());
        }
        if self.budget.must_stop() {
            return Err(Failure::OutOfBudget);
        }

        let Err(mut reasons) = self.make(choice, None) else { return Ok(()) };

        // The guess is ruled out, so its opposite is necessary. If that fails too, an earlier guess
        // was wrong.
        let mut necessary = choice.opposite();
        while let Err(more) = self.make(necessary, Some(reasons.clone())) {
            reasons.extend(more);
            necessary = self.back_out(&mut reasons)?.opposite();
        }
        Ok(())
    }

    /// Takes back the newest guess behind choices that cannot all stand, and returns it. The
    /// culprits that remain rule it out.
    fn back_out(&mut self, culprits: &mut ConflictSet) -> Result<Choice, Failure> {
        let (place, guess) = loop {
            let Some(place) = culprits.pop_last() else {
                // The dead end depends on no guess.
                return Err(Failure::Impossible(Box::new(std::mem::take(&mut self.core))));
            };
            match self.trail.get_index(place).expect("a culprit is on the trail") {
                (_, Some(reasons)) => culprits.extend(reasons),
                (guess, None) => break (place, *guess),
            }
        };
        if self.nogoods.len() as u64 >= self.budget.conflicts || self.budget.must_stop() {
            return Err(Failure::OutOfBudget);
        }

        let choices = culprits.iter().filter_map(|place| Some(*self.trail.get_index(*place)?.0));
        let nogood: Vec<Choice> = choices.chain([guess]).collect();
        for choice in &nogood {
            self.nogoods_with.entry(*choice).or_default().push(self.nogoods.len());
        }
        self.nogoods.push(nogood);

        self.trail.truncate(place);
        self.polygraph.undo(self.fixed + place);
        Ok(guess)
    }

    /// Makes a choice, or returns the earlier ones that rule it out.
    fn make(&mut self, choice: Choice, reasons: Option<ConflictSet>) -> Result<(), ConflictSet> {
        // A known dead end rules the choice out if all its other choices are on the trail.
        for &index in self.nogoods_with.get(&choice).into_iter().flatten() {
            let others = self.nogoods[index].iter().filter(|other| **other != choice);
            if let Some(culprits) = others.map(|other| self.trail.get_index_of(other)).collect() {
                return Err(culprits);
            }
        }

        let Err(cycle) = self.polygraph.choose(choice) else {
            let known = self.trail.insert(choice, reasons);
            assert!(known.is_none(), "a choice is made only once");
            return Ok(());
        };

        let mut culprits = ConflictSet::new();
        for edge in cycle {
            match self.polygraph.choice_of(edge).filter(|index| *index >= self.fixed) {
                Some(index) => {
                    let (Choice { earlier, later }, _) = self.polygraph.choices[index];
                    self.core.chains.extend([earlier, later]);
                    culprits.insert(index - self.fixed);
                }
                None => {
                    self.core.edges.insert(edge);
                }
            }
        }

        culprits.remove(&self.trail.len()); // That is the new choice itself.
        self.polygraph.undo(self.fixed + self.trail.len());
        Err(culprits)
    }
}
