//! How often a scenario fails, and what it proves if further seeds pass.
//!
//! A few runs leave the true rate uncertain. After `f` failures in `n` runs, it is taken to follow
//! Beta(f, n - f + 1), whose quantiles are the lower confidence bounds of Clopper and Pearson
//! (1934). That errs towards a rarer failure, and so towards more seeds.

use std::fmt;

use checker::text::counted;
use serde::{Deserialize, Serialize};

/// A pass is strong if a bug that is still there has at most this chance to get it.
const MISS_MAX: f64 = 0.01;

/// A change of the program can make a certain failure a rare one, so fewer seeds are never enough.
const SEEDS_MIN: u32 = 10;

/// Maximum number of seeds that a rate can ask for.
const SEEDS_MAX: u32 = 1000;

/// Number of seeds that are worth a try if no number gives a strong pass.
const SEEDS_IF_TOO_RARE: u32 = 100;

/// The failures of a scenario among seeds that were not chosen for failing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rate {
    /// Number of seeds that have failed.
    pub failed: u32,
    /// Number of seeds that have run.
    pub runs: u32,
}

impl Rate {
    /// The chance, from 0 to 1, that so many new seeds all pass although the bug is still there.
    /// It is 1 if no seed has failed.
    #[must_use]
    pub fn chance_of_miss(self, passes: u32) -> f64 {
        let failed = f64::from(self.failed);
        let runs = f64::from(self.runs.max(self.failed));
        (1..=passes).map(|pass| 1.0 - failed / (runs + f64::from(pass))).product()
    }

    /// Whether so many passing seeds show that the bug is gone.
    #[must_use]
    pub fn is_strong(self, passes: u32) -> bool {
        passes >= SEEDS_MIN && self.chance_of_miss(passes) <= MISS_MAX
    }

    /// The number of seeds that a regression test runs. Their pass is [strong](Self::is_strong),
    /// unless the failure is too rare for that.
    #[must_use]
    pub fn seeds_needed(self) -> u32 {
        (SEEDS_MIN..=SEEDS_MAX).find(|seeds| self.is_strong(*seeds)).unwrap_or(SEEDS_IF_TOO_RARE)
    }
}

/// Formats the rate as "3 of 8 seeds".
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.failed, counted(self.runs as usize, "seed"))
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use testbed::seed::stream;

    #[test]
    fn bug_that_is_still_there_rarely_gets_a_strong_pass() {
        let mut rng = stream(1, "test", 0);
        for share in [0.01, 0.05, 0.2, 0.5, 0.9] {
            let mut misses = 0.0;
            for _ in 0..200 {
                let failed = (0..20).filter(|_| rng.random_bool(share)).count() as u32;
                let rate = Rate { failed, runs: 20 };
                if failed > 1 {
                    assert!(rate.is_strong(rate.seeds_needed()), "{rate}");
                    misses += f64::powf(1.0 - share, rate.seeds_needed().into());
                }
            }
            assert!(misses / 200.0 < MISS_MAX, "{share}: {misses}");
        }
    }

    #[test]
    fn passes_prove_nothing_if_no_seed_has_failed() {
        for rate in [Rate::default(), Rate { failed: 0, runs: 50 }] {
            assert!(!rate.is_strong(rate.seeds_needed()));
        }
    }
}
