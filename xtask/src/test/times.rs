//! Where the time of a run goes: its slowest tests, and the sum for each package.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grader::files::root;
use parking_lot::Mutex;

/// Number of tests, and of packages, that are listed as the slowest.
const SLOWEST: usize = 10;

/// The file with the time of each test of the last run.
const ALL_TIMES: &str = "target/test-times.txt";

/// The wall times of a run.
pub(super) struct Times {
    began: Instant,
    /// By `PACKAGE::NAME`, or by the name of a step.
    tests: Mutex<Vec<(String, Duration)>>,
}

impl Times {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), tests: Mutex::default() }
    }

    pub(super) fn add_test(&self, name: String, time: Duration) {
        self.tests.lock().push((name, time));
    }

    /// Prints the longest times, and writes those of all tests to [`ALL_TIMES`].
    pub(super) fn print(self) {
        let tests = self.tests.into_inner();
        let mut packages = BTreeMap::<String, Duration>::new();
        for (name, time) in &tests {
            if let Some((package, _)) = name.split_once("::") {
                *packages.entry(package.to_owned()).or_default() += *time;
            }
        }

        let tests = longest_first(tests);
        eprint!("── the slowest tests\n{}", String::from_iter(tests.iter().take(SLOWEST).cloned()));
        if std::fs::write(root().join(ALL_TIMES), tests.concat()).is_ok() {
            eprintln!("{:10}all others: {ALL_TIMES}", "");
        }

        let packages = longest_first(packages.into_iter().collect());
        eprint!(
            "── the sums of packages\n{}",
            String::from_iter(packages.into_iter().take(SLOWEST))
        );
        eprintln!("── all: {:.1} min", self.began.elapsed().as_secs_f64() / 60.0);
    }
}

/// One line for each time.
fn longest_first(mut times: Vec<(String, Duration)>) -> Vec<String> {
    times.sort_by_key(|(_, time)| Reverse(*time));
    times.iter().map(|(name, time)| format!("{:>6.1} s  {name}\n", time.as_secs_f64())).collect()
}
