//! The seeds on the command line, and new seeds.

use std::hash::{BuildHasher, Hasher, RandomState};

use clap::Args;

/// The flags that choose the seeds of a fixed number of runs.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(super) struct SeedFlags {
    /// Run this seed, or begin with it
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Make N runs, with consecutive seeds
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=SEEDS_MAX.cast_signed())
    )]
    runs: Option<u32>,
}

impl SeedFlags {
    /// The chosen seeds. `None` if no flag is given.
    pub(super) fn chosen(self) -> Option<Seeds> {
        match (self.seed, self.runs) {
            (None, None) => None,
            (first, runs) => Some(Seeds::counted(first.unwrap_or(1), runs.unwrap_or(1))),
        }
    }

    /// Begins with a random seed, unless a flag names the first one.
    #[cfg(not(madsim))]
    pub(super) fn or_fresh(self) -> Self {
        let seed = self.seed.unwrap_or_else(|| fresh() % 1_000_000); // Short enough to type.
        Self { seed: Some(seed), ..self }
    }
}

/// A random seed. Each `RandomState` has random keys.
pub(super) fn fresh() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// A range of seeds, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seeds {
    first: u64,
    last: u64,
}

/// Maximum number of seeds in a range.
const SEEDS_MAX: u64 = 10_000_000;

impl Seeds {
    /// `count` seeds from `first` on, and at least one.
    pub(super) fn counted(first: u64, count: u32) -> Self {
        Self { first, last: first.saturating_add(count.saturating_sub(1).into()) }
    }

    pub(super) fn iter(self) -> impl Iterator<Item = u64> {
        self.first..=self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_count_from_the_seed_or_from_one() {
        let chosen = |seed, runs| {
            let seeds = SeedFlags { seed, runs }.chosen();
            seeds.map(|seeds| Vec::from_iter(seeds.iter()))
        };
        assert_eq!(chosen(None, None), None);
        assert_eq!(chosen(Some(7), None), Some(vec![7]));
        assert_eq!(chosen(None, Some(2)), Some(vec![1, 2]));
        assert_eq!(chosen(Some(7), Some(2)), Some(vec![7, 8]));
    }
}
