//! The seeds on the command line, and new seeds.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::str::FromStr;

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
    /// Both in one flag, as in version 0.4
    #[arg(long, value_name = "A..B", hide = true, conflicts_with_all = ["seed", "runs"])]
    seeds: Option<Seeds>,
}

impl SeedFlags {
    /// The chosen seeds. `None` if no flag is given.
    pub(super) fn chosen(self) -> Option<Seeds> {
        match (self.seed, self.runs) {
            (None, None) => self.seeds,
            (first, runs) => Some(Seeds::counted(first.unwrap_or(1), runs.unwrap_or(1))),
        }
    }

    /// Begins with a random seed, unless a flag names the first one.
    #[cfg(not(madsim))]
    pub(super) fn or_fresh(self) -> Self {
        let seed = self.seed.unwrap_or_else(|| fresh() % 1_000_000); // Short enough to type.
        Self { seed: self.seeds.is_none().then_some(seed), ..self }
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

/// Error: invalid range of seeds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ParseSeedsError {
    #[error(
        "invalid seed range; write the first and the last seed, such as 1..1000 (both included)"
    )]
    Syntax,
    #[error("the range is empty: {first} comes after {last}; write the smaller seed first")]
    Empty { first: u64, last: u64 },
    #[error("the range has {count} seeds; the maximum is {SEEDS_MAX}")]
    TooMany { count: u64 },
}

impl FromStr for Seeds {
    type Err = ParseSeedsError;

    fn from_str(text: &str) -> Result<Self, ParseSeedsError> {
        let (first, last) = text.split_once("..").ok_or(ParseSeedsError::Syntax)?;
        let last = last.trim_prefix('=');
        let number = |text: &str| text.trim().parse::<u64>().map_err(|_| ParseSeedsError::Syntax);
        let first = number(first)?;
        let last = number(last)?;

        if first > last {
            return Err(ParseSeedsError::Empty { first, last });
        }
        let count = (last - first).saturating_add(1);
        if count > SEEDS_MAX {
            return Err(ParseSeedsError::TooMany { count });
        }
        Ok(Self { first, last })
    }
}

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
    use std::assert_matches;

    use super::*;

    fn seeds(text: &str) -> Result<Vec<u64>, ParseSeedsError> {
        text.parse().map(|seeds: Seeds| seeds.iter().collect())
    }

    #[test]
    fn both_ends_of_a_range_are_included() {
        assert_eq!(seeds("1..3"), Ok(vec![1, 2, 3]));
        assert_eq!(seeds("1..=3"), Ok(vec![1, 2, 3]));
        assert_eq!(seeds("7..7"), Ok(vec![7]));
        assert_eq!(
            seeds("18446744073709551615..=18446744073709551615").map(|seeds| seeds.len()),
            Ok(1)
        );
    }

    #[test]
    fn runs_count_from_the_seed_or_from_one() {
        let chosen = |seed, runs| {
            let seeds = SeedFlags { seed, runs, seeds: None }.chosen();
            seeds.map(|seeds| Vec::from_iter(seeds.iter()))
        };
        assert_eq!(chosen(None, None), None);
        assert_eq!(chosen(Some(7), None), Some(vec![7]));
        assert_eq!(chosen(None, Some(2)), Some(vec![1, 2]));
        assert_eq!(chosen(Some(7), Some(2)), Some(vec![7, 8]));
    }

    #[test]
    fn invalid_range_is_refused() {
        for text in ["", "7", "..", "1..", "..3", "a..b", "1...3", "-1..3", "1..2..3"] {
            assert_eq!(seeds(text), Err(ParseSeedsError::Syntax), "{text}");
        }
        assert_eq!(seeds("3..1"), Err(ParseSeedsError::Empty { first: 3, last: 1 }));
        assert_matches!(seeds("0..18446744073709551615"), Err(ParseSeedsError::TooMany { .. }));
    }
}
