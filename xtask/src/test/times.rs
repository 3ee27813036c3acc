//! Where the time of a run goes: the budget of each stage, and the slowest tests.
//!
//! A stage beyond its budget gets a warning. It does not fail, since that would depend on the
//! machine and not on the change.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Number of tests that are listed as the slowest.
const SLOWEST: usize = 10;

/// Budget of the whole of CI on two cores, in minutes. Installing its tools takes two more.
const TOTAL_MINUTES: u64 = 48;

/// A part of CI, or the build that several parts share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Lint,
    Build,
    Store,
    Servers,
    Crates,
    Examples,
    /// It runs beside all others except `Lint`, with a low priority.
    Simulated,
}

impl Stage {
    /// The budget of the long size on two cores, in minutes of wall time.
    fn budget(self) -> u64 {
        match self {
            Self::Lint => 4,
            Self::Build => 9,
            Self::Store => 8,
            Self::Servers => 17,
            Self::Crates => 5,
            Self::Examples => 5,
            Self::Simulated => TOTAL_MINUTES - Self::Lint.budget(),
        }
    }
}

/// The wall times of a run.
pub(crate) struct Times {
    began: Instant,
    stages: Mutex<BTreeMap<Stage, Duration>>,
    tests: Mutex<Vec<(Duration, String)>>,
}

impl Times {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), stages: Mutex::default(), tests: Mutex::default() }
    }

    /// Does some work, and adds its time to a stage.
    pub(crate) fn charge<T>(&self, stage: Stage, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = work();
        *self.stages.lock().entry(stage).or_default() += began.elapsed();
        result
    }

    pub(super) fn add_test(&self, name: String, time: Duration) {
        self.tests.lock().push((time, name));
    }

    pub(super) fn print_slowest(&self) {
        let mut tests = self.tests.lock();
        tests.sort_unstable();
        eprintln!("── the slowest tests");
        for (time, name) in tests.iter().rev().take(SLOWEST) {
            eprintln!("{:>6} s  {name}", time.as_secs());
        }
    }

    pub(super) fn print_budgets(&self) {
        eprintln!("── minutes, and their budgets on two cores");
        for (stage, time) in self.stages.lock().iter() {
            eprintln!("{}", row(&format!("{stage:?}").to_lowercase(), *time, stage.budget()));
        }
        eprintln!("{}", row("all", self.began.elapsed(), TOTAL_MINUTES));
    }
}

fn row(name: &str, time: Duration, budget: u64) -> String {
    let minutes = time.as_secs_f64() / 60.0;
    let is_over = minutes > budget as f64;
    let warning = if is_over { "  OVER BUDGET: move repetitions to the nightly" } else { "" };
    format!("{minutes:>6.1} of {budget:>2}  {name}{warning}")
}

/// The duration of each test, from the times at which they ended, earliest first.
///
/// On stable Rust a test program prints no durations. But it starts its tests in the order of their
/// names: one on each thread at first, and then one whenever another has ended.
pub(super) fn durations(ends: &[(String, Duration)], threads: usize) -> Vec<(&str, Duration)> {
    let mut by_name: Vec<_> = ends.iter().collect();
    by_name.sort_unstable();

    let starts =
        std::iter::repeat_n(Duration::ZERO, threads).chain(ends.iter().map(|(_, end)| *end));
    by_name
        .into_iter()
        .zip(starts)
        .map(|((name, end), start)| (&**name, end.saturating_sub(start)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_of_consecutive_stages_fit_into_the_total() {
        use Stage::{Build, Crates, Examples, Lint, Servers, Store};
        let budgets = [Lint, Build, Store, Servers, Crates, Examples].map(Stage::budget);
        assert!(budgets.iter().sum::<u64>() <= TOTAL_MINUTES);
    }

    #[test]
    fn only_a_stage_beyond_its_budget_gets_a_warning() {
        assert!(row("lint", Duration::from_secs(61), 1).contains("OVER BUDGET"));
        assert!(!row("lint", Duration::from_secs(60), 1).contains("OVER BUDGET"));
    }

    #[test]
    fn test_starts_when_a_thread_becomes_free() {
        let seconds = Duration::from_secs;
        let ends = [("b", 1), ("c", 3), ("a", 9), ("d", 10)]
            .map(|(name, end)| (name.to_owned(), seconds(end)));
        let expected =
            [("a", 9), ("b", 1), ("c", 2), ("d", 7)].map(|(name, time)| (name, seconds(time)));
        assert_eq!(durations(&ends, 2), expected);
    }
}
