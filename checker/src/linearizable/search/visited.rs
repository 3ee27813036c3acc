//! A set of configurations in which none covers another.

use smallvec::SmallVec;

use super::space::{Configuration, Key};
use crate::map::Map;

/// Memory of an entry besides its configuration in bytes, with the room that tables keep free.
const ENTRY_BYTES: usize = 200;

/// Number of comparisons that take as long as a step of the search.
const COMPARISONS_PER_STEP: usize = 8;

/// The configurations that a search has reached.
#[derive(Default)]
pub(super) struct VisitedSet {
    /// All that were added, in that order. Those that were replaced are `None`.
    pub(super) all: Vec<Option<Configuration>>,
    /// Indexes in `all`.
    by_key: Map<Key, SmallVec<u32, 4>>,
    /// Estimated memory in bytes.
    pub(super) size: usize,
    /// Number of comparisons that have not been counted as steps yet.
    comparisons: usize,
}

impl VisitedSet {
    pub(super) fn clear(&mut self) {
        self.all.clear();
        self.by_key.clear();
        self.size = 0;
    }

    /// The known configurations with the key of this one, each with its index.
    pub(super) fn rivals(
        &self,
        of: &Configuration,
    ) -> impl Iterator<Item = (usize, &Configuration)> {
        let indexes = self.by_key.get(&of.key()).into_iter().flatten();
        indexes.filter_map(|&index| Some((index as usize, self.all[index as usize].as_ref()?)))
    }

    /// Whether a known configuration covers this one.
    pub(super) fn covers(&mut self, new: &Configuration) -> bool {
        let mut comparisons = 0;
        let covers =
            self.rivals(new).inspect(|_| comparisons += 1).any(|(_, rival)| rival.covers(new));
        self.comparisons += 2 * comparisons;
        covers
    }

    /// Adds a configuration, and removes those that it covers.
    pub(super) fn add(&mut self, new: Configuration) {
        let rivals = self.by_key.entry(new.key()).or_default();
        rivals.retain(|index| {
            let known = &mut self.all[*index as usize];
            known.take_if(|known| new.covers(known));
            known.is_some()
        });

        rivals.push(self.all.len() as u32);
        self.size += new.size() + ENTRY_BYTES;
        self.all.push(Some(new));
    }

    /// The cost of the comparisons since the last call, in steps.
    pub(super) fn take_steps(&mut self) -> u64 {
        let steps = self.comparisons / COMPARISONS_PER_STEP;
        self.comparisons %= COMPARISONS_PER_STEP;
        steps as u64
    }
}
