//! Runs scenarios and findings from a `#[test]`, in virtual time.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;

use testbed::error::Error;
use testbed::judge::Outcome;
use testbed::output::report::Report;
use testbed::run::redaction::masked;
use testbed::workload::{Workload, WorkloadKind};

use crate::cli::{report_of, soak_report_of};

/// What `splitbrain run` does, with the same defaults, as a Rust test.
///
/// ```no_run
/// use splitbrain::{Test, TestError};
///
/// fn writes_survive_a_power_loss() -> Result<(), TestError> {
///     Test::system("mine.toml").scenario("power-loss").seeds(1..=20).check()?;
///     Ok(())
/// }
/// ```
///
/// A built-in client runs as a process, so it needs the program `splitbrain` in `PATH`.
#[derive(Clone, Debug)]
#[must_use = "a test runs nothing until `check` is called"]
pub struct Test {
    /// The scenarios, or the directory of the findings.
    named: Vec<String>,
    flags: Vec<OsString>,
    /// The arguments of the node, or the command.
    words: Vec<OsString>,
    workload: Option<WorkloadKind>,
    is_soak: bool,
    allows_known_failures: bool,
}

/// Why a [`Test`] has not passed. `Debug` prints the same text as `Display`, since that is how a
/// `#[test]` shows its error.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum TestError {
    /// The runs have ended with another outcome than a pass.
    #[error("the test has not passed\n{}", masked(&.0.to_string()))]
    NotPassed(Box<Report>),
    /// A file or a setting is wrong, the cluster does not start, or virtual time is unavailable.
    #[error("{}", masked(&.0.to_string()))]
    NotRun(#[from] Error),
}

impl TestError {
    /// The report, if there were runs.
    #[must_use]
    pub fn report(&self) -> Option<&Report> {
        match self {
            Self::NotPassed(report) => Some(report),
            Self::NotRun(_) => None,
        }
    }
}

impl fmt::Debug for TestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Test {
    /// A test of a shipped system or of a system file. `NAME:VARIANT` selects a variant.
    pub fn system(name_or_file: impl AsRef<Path>) -> Self {
        Self::new().flag("system", name_or_file.as_ref())
    }

    /// A test of nodes that communicate over stdin and stdout.
    pub fn node(program: impl AsRef<Path>, arguments: &[&str]) -> Self {
        let words = arguments.iter().map(OsString::from).collect();
        Self { words, ..Self::new() }.flag("bin", program.as_ref())
    }

    /// The regression tests of all findings in a directory, each with its recorded system. It
    /// trusts them as `--trust` does, so review their flags like the code of a test.
    pub fn findings(dir: impl AsRef<Path>) -> Self {
        Self { flags: vec!["--trust".into()], ..Self::new() }.scenario(dir)
    }

    fn new() -> Self {
        Self {
            named: Vec::new(),
            flags: Vec::new(),
            words: Vec::new(),
            workload: None,
            is_soak: false,
            allows_known_failures: false,
        }
    }

    fn flag(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        let mut flag = OsString::from(format!("--{name}="));
        flag.push(value);
        self.flags.push(flag);
        self
    }

    /// Adds a shipped scenario or a scenario file. Without any, the common suite runs.
    pub fn scenario(mut self, name_or_file: impl AsRef<Path>) -> Self {
        self.named.push(name_or_file.as_ref().display().to_string());
        self
    }

    /// Runs each scenario with these seeds. The same seed gives the same run.
    pub fn seeds(self, seeds: RangeInclusive<u64>) -> Self {
        let runs = seeds.end().saturating_add(1).saturating_sub(*seeds.start());
        self.flag("seed", seeds.start().to_string()).flag("runs", runs.to_string())
    }

    /// Searches for failures as `splitbrain soak` does, in place of running [seeds](Self::seeds).
    /// It makes this many runs, from seed 1 on, and keeps its shrunk findings in a directory.
    pub fn soak(self, runs: u64, dir: impl AsRef<Path>) -> Self {
        Self { is_soak: true, ..self }.flag("runs", runs.to_string()).flag("seed", "1").out(dir)
    }

    /// Runs up to this many seeds at the same time. The default is one for each core.
    pub fn jobs(self, jobs: usize) -> Self {
        self.flag("jobs", jobs.to_string())
    }

    /// Sets a parameter of the system, or `nodes`.
    pub fn set(self, name: &str, value: impl fmt::Display) -> Self {
        self.flag("set", format!("{name}={value}"))
    }

    /// Declares files of a [node](Self::node) that hold no data, such as `*.pid`.
    pub fn scratch(self, pattern: &str) -> Self {
        self.flag("scratch", pattern)
    }

    /// Begins each run at this date, such as `2027-03-14`, so that a seed means the same every day.
    pub fn date(self, date: &str) -> Self {
        self.flag("date", date)
    }

    /// Replaces the workload of the scenarios.
    ///
    /// # Panics
    /// If it has no check, or two of the same name.
    pub fn workload(self, workload: impl Workload) -> Self {
        Self { workload: Some(WorkloadKind::of_rust(workload)), ..self }
    }

    /// Runs a command, such as `pytest tests/`, as the workload of a [system](Self::system).
    ///
    /// # Panics
    /// If the test is of a node, which has no network for a command.
    pub fn command(self, program: &str, arguments: &[&str]) -> Self {
        let has_node = self.flags.iter().any(|flag| flag.as_encoded_bytes().starts_with(b"--bin="));
        assert!(!has_node, "a command needs Test::system");
        Self { words: [program].iter().chain(arguments).map(OsString::from).collect(), ..self }
    }

    /// Keeps the runs that fail in a directory, with their pages. By default, no run is kept.
    pub fn out(self, dir: impl AsRef<Path>) -> Self {
        self.flag("out", dir.as_ref())
    }

    /// Accepts violations that the system file or the scenario declares, as the command line does.
    pub fn allow_known_failures(self) -> Self {
        Self { allows_known_failures: true, ..self }
    }

    /// Runs the test, and returns its report if it has passed.
    ///
    /// # Errors
    /// If anything is violated, a run is inconclusive, or the test cannot run.
    pub fn check(self) -> Result<Report, TestError> {
        let arguments = [self.flags, vec!["--".into()], self.words].concat();
        let report = if self.is_soak {
            let named = self.named.into_iter().map(OsString::from);
            soak_report_of(&Vec::from_iter(named.chain(arguments)), self.workload)?
        } else {
            report_of(&self.named, &arguments, self.workload)?
        };

        match report.outcome {
            Outcome::Pass => Ok(report),
            Outcome::KnownFailure if self.allows_known_failures => Ok(report),
            _ => Err(TestError::NotPassed(Box::new(report))),
        }
    }
}
