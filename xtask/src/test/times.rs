//! Where the time of a run goes: the budget of each stage, and the slowest tests.
//!
//! A stage beyond its budget gets a warning. It does not fail, since that would depend on the
//! machine and not on the change.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grader::files::root;
use parking_lot::Mutex;

/// Number of tests that are listed as the slowest.
const SLOWEST: usize = 10;

/// The file with the time of each test of the last run.
const ALL_TIMES: &str = "target/test-times.txt";

/// Budget of the whole of CI on two cores, in minutes. Installing its tools takes two more.
const TOTAL_MINUTES: u64 = 43;

/// A part of CI, or the build that several parts share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Lint,
    Build,
    Store,
    Servers,
    Crates,
    Examples,
    /// It runs beside all others except `Build`, with a low priority.
    Simulated,
}

impl Stage {
    /// The budget of the long size on two cores, in minutes of wall time.
    fn budget(self) -> u64 {
        match self {
            Self::Lint => 1,
            Self::Build => 10,
            Self::Store => 6,
            Self::Servers => 17,
            Self::Crates => 5,
            Self::Examples => 4,
            Self::Simulated => TOTAL_MINUTES - Self::Build.budget(),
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

    /// Prints the slowest tests, and writes the times of all to [`ALL_TIMES`].
    pub(super) fn print_slowest(&self) {
        let mut tests = self.tests.lock();
        tests.sort_unstable();
        let line = |(time, name): &(Duration, String)| format!("{:>6} s  {name}\n", time.as_secs());
        let lines = Vec::from_iter(tests.iter().rev().map(line));

        eprintln!("── the slowest tests");
        eprint!("{}", lines[..SLOWEST.min(lines.len())].concat());
        if std::fs::write(root().join(ALL_TIMES), lines.concat()).is_ok() {
            eprintln!("{:10}all others: {ALL_TIMES}", "");
        }
    }

    pub(super) fn print_stages(&self) {
        let mut rows = Vec::new();
        for (stage, time) in self.stages.lock().iter() {
            rows.push(row(&format!("{stage:?}").to_lowercase(), *time, stage.budget()));
        }
        rows.push(row("all", self.began.elapsed(), TOTAL_MINUTES));
        print_budgets(&rows);
    }
}

/// Prints a table of [`row`]s.
pub(crate) fn print_budgets(rows: &[String]) {
    eprintln!("── minutes, and their budgets on two cores\n{}", rows.join("\n"));
}

/// A time beside its budget, which is in minutes.
pub(crate) fn row(name: &str, time: Duration, budget: u64) -> String {
    let minutes = time.as_secs_f64() / 60.0;
    let is_over = minutes > budget as f64;
    let warning = if is_over { "  OVER BUDGET: see CONTRIBUTING.md" } else { "" };
    format!("{minutes:>6.1} of {budget:>2}  {name}{warning}")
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
}
