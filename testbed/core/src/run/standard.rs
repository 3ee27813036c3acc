//! When a system serves about as well as before the faults.
//!
//! One answer may be luck. So the latest attempts must succeed about as often as the calm ones did.
//! The end of a run goes on trying for minutes, and would meet a lucky series sooner or later. So
//! each *relapse*, which is a failure after the first answer, makes the series longer.

use std::collections::BTreeSet;

use checker::Operation;

use crate::spec::scenario::Scenario;
use crate::workload::check::end_of;

/// Length of the series without a relapse, what each relapse adds, and the most.
const SERIES_MIN: usize = 8;
const SERIES_PER_RELAPSE: usize = 5;
pub(super) const SERIES_MAX: usize = 60;

/// Number of calm attempts that show how well a system serves.
const MEASURED_MIN: usize = 10;

/// No system must do better, so that a rare error does not keep it from recovering.
const SHARE_MAX: f64 = 0.95;

/// The number of successes that rule out luck after some relapses.
pub(super) fn series(relapses: usize) -> usize {
    SERIES_MAX.min(SERIES_MIN + SERIES_PER_RELAPSE * relapses)
}

/// Whether the system has served a call. It may well refuse a `cas`.
pub(super) fn is_answered(call: &Operation) -> bool {
    call.is_ok() || call.refusal().is_some()
}

/// The same for a standard. How often a function of the user is right to fail depends on its data.
pub(super) fn counts_as_answer(scenario: &Scenario, call: &Operation) -> bool {
    is_answered(call) || (scenario.workload.kind.is_custom() && call.is_failed())
}

/// How well a function has worked before the first fault.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standard {
    pub(super) answered: usize,
    pub(super) attempts: usize,
}

impl Standard {
    /// Measures the calls of a function. Each node counts from its first answer on, which leaves
    /// out the first election, and followers that refuse.
    pub(super) fn of(scenario: &Scenario, calls: &[&Operation], calm_until: u64) -> Self {
        let mut standard = Self::default();
        let mut serving = BTreeSet::new();
        for call in calls.iter().filter(|call| end_of(call) < calm_until) {
            let node = scenario.sessions().node_of_process(call.process());
            if counts_as_answer(scenario, call) {
                serving.insert(node);
                standard.answered += 1;
            }
            standard.attempts += usize::from(serving.contains(&node));
        }
        standard
    }

    /// Whether enough was seen to blame a system that does worse.
    pub(super) fn is_measured(self) -> bool {
        self.attempts >= MEASURED_MIN
    }

    /// The share of answers that is about as good.
    pub(super) fn share(self) -> f64 {
        if self.attempts == 0 {
            return 0.5;
        }

        // The lower end of Wilson's interval, at two standard deviations.
        let attempts = self.attempts as f64;
        let usual = self.answered as f64 / attempts;
        let spread = 2.0 * (usual * (1.0 - usual) * attempts + 1.0).sqrt();
        let least = (self.answered as f64 + 2.0 - spread) / (attempts + 4.0);

        // Failures that are a part of its work, such as conflicts, also vary with the load.
        (least - (1.0 - usual) / 2.0).max(usual * usual / 2.0).min(SHARE_MAX)
    }
}

/// The attempts of one function at one node since the faults, from its first answer on.
#[derive(Clone, Debug, Default)]
pub(super) struct Trial {
    outcomes: Vec<bool>,
    relapses: usize,
}

impl Trial {
    pub(super) fn push(&mut self, is_answered: bool) {
        if is_answered || self.has_answer() {
            self.outcomes.push(is_answered);
            self.relapses += usize::from(!is_answered);
        }
    }

    pub(super) fn has_answer(&self) -> bool {
        !self.outcomes.is_empty()
    }

    pub(super) fn has_relapsed(&self) -> bool {
        self.relapses > 0
    }

    /// How the latest series has gone, which may still be too short.
    pub(super) fn latest(&self) -> Standard {
        let latest = &self.outcomes[self.outcomes.len().saturating_sub(series(self.relapses))..];
        let answered = latest.iter().filter(|is_answered| **is_answered).count();
        Standard { answered, attempts: latest.len() }
    }

    /// Whether the latest series is complete, and good enough.
    pub(super) fn meets(&self, standard: Standard) -> bool {
        let Standard { answered, attempts } = self.latest();
        attempts == series(self.relapses) && answered as f64 >= standard.share() * attempts as f64
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use crate::seed::stream;

    /// The number of 200 seeds in which a system recovers, if this share of its calls succeeds
    /// before and after the faults. The default patience lasts for about 70 failures.
    fn recoveries(before: f64, after: f64) -> usize {
        let recovers = |seed: &u64| {
            let mut rng = stream(*seed, "test", 0);
            let answered = (0..80).filter(|_| rng.random_bool(before)).count();
            let standard = Standard { answered, attempts: 80 };

            let mut trial = Trial::default();
            while trial.relapses < 70 && !trial.meets(standard) {
                trial.push(rng.random_bool(after));
            }
            trial.meets(standard)
        };
        (0..200).filter(recovers).count()
    }

    #[test]
    fn system_that_serves_as_before_always_recovers() {
        for share in [1.0, 0.99, 0.9, 0.7, 0.5, 0.2] {
            assert_eq!(recoveries(share, share), 200, "{share}");
        }
    }

    #[test]
    fn luck_seldom_hides_a_system_that_serves_much_worse() {
        assert_eq!(recoveries(1.0, 0.1), 0);
        assert!(recoveries(1.0, 0.5) <= 4);
        assert!(recoveries(1.0, 0.67) <= 20);
    }

    #[test]
    fn failures_before_the_first_answer_are_no_relapses() {
        let mut trial = Trial::default();
        for attempt in 0..100 + SERIES_MIN {
            assert!(!trial.meets(Standard::default()));
            trial.push(attempt >= 100);
        }
        assert!(trial.meets(Standard { answered: 1000, attempts: 1000 }));
    }
}
