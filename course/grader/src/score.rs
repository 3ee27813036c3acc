//! Scoring: runs the checks of a lab, and keeps the run that best shows the mistake.

mod scenarios;
mod stories;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use regex::Regex;

use crate::files::{entries, name_of};
use crate::lab::{Check, Lab, Part};
use crate::process::Ended;
use crate::programs::{Programs, TEST_TIMEOUT, Target};
pub(crate) use stories::{Counterexample, drawn};

/// A solution that is checked.
pub(crate) struct Solution<'a> {
    pub(crate) lab: &'a Lab,
    /// The programs that contain the solution's functions.
    pub(crate) programs: &'a Programs,
    /// The directory that contains the solution's files.
    pub(crate) files: &'a Path,
    pub(crate) first_seed: u64,
}

/// Result of a part.
#[derive(Clone, Debug, PartialEq, serde::Deserialize)]
pub(crate) struct PartScore {
    pub(crate) name: String,
    pub(crate) points: u32,
    pub(crate) points_max: u32,
    #[serde(skip)]
    pub(crate) failure: Option<Failure>,
}

/// A failure of a solution.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Failure {
    /// One-line summary.
    pub(crate) summary: String,
    /// The run that leads to it, event by event.
    pub(crate) run: Option<String>,
    /// The rule that it breaks.
    pub(crate) rule: Option<String>,
    /// The run as a trace file of the model checker.
    pub(crate) trace: Option<PathBuf>,
}

impl Failure {
    fn new(summary: impl Into<String>) -> Self {
        Self { summary: summary.into(), ..Self::default() }
    }
}

/// What a solution has earned in a part.
struct Credit {
    /// Share of the points, from 0 to 1.
    share: f64,
    failure: Option<Failure>,
}

impl Credit {
    const FULL: Self = Self { share: 1.0, failure: None };

    fn zero(failure: Failure) -> Self {
        Self { share: 0.0, failure: Some(failure) }
    }
}

/// Maximum duration of a search by the model checker.
const MODEL_TIMEOUT: Duration = Duration::from_secs(150);
/// A part of the report that the model checker prints after a search.
const SEARCHED: &str = " states";
/// Fixed part of the timeout of a series of random runs.
const SERIES_TIMEOUT: Duration = Duration::from_secs(10);
/// What each run adds to that timeout. The reference solution needs a few milliseconds.
const SEED_TIMEOUT: Duration = Duration::from_millis(15);
/// The test that checks random runs.
const SEEDS_TEST: &str = "random::the_fenced_protocol_keeps_its_promises_in_random_runs";
/// Number of failing seeds from which the shortest run is chosen.
const FAILING_SEEDS: usize = 20;

impl Solution<'_> {
    /// Checks all parts, and reports each as soon as it is known.
    pub(crate) fn score(
        &self,
        report: &mut dyn FnMut(&PartScore),
    ) -> anyhow::Result<Vec<PartScore>> {
        let mut scores = Vec::new();
        for part in &self.lab.part {
            let Credit { share, failure } =
                self.check(part).with_context(|| format!("{}: {}", self.lab.name, part.name))?;
            let score = PartScore {
                name: part.name.clone(),
                points: (f64::from(part.points) * share).floor() as u32,
                points_max: part.points,
                failure,
            };
            report(&score);
            scores.push(score);
        }
        Ok(scores)
    }

    fn check(&self, part: &Part) -> anyhow::Result<Credit> {
        match &part.check {
            Check::Tests { package, tests } => {
                self.run_tests(Target { package, name: "it" }, tests)
            }
            Check::Model { arguments, states_min } => self.search(arguments, *states_min),
            Check::Seeds { count } => self.run_seeds(*count),
            Check::Histories { guarantee } => self.check_histories(guarantee),
            Check::Scenario(check) => scenarios::check_one(self, check),
            Check::Bugs(check) => scenarios::hunt(self, check),
            Check::Stories { file, count } => stories::check(self, file, *count),
        }
    }

    /// Runs each test in its own process, so that a test that hangs does not fail the others.
    fn run_tests(&self, program: Target<'_>, tests: &[String]) -> anyhow::Result<Credit> {
        let mut passed = 0;
        let mut failure = None;
        for test in tests {
            let ended = self.programs.run_test(program, test)?;
            if ended.has_passed() {
                passed += 1;
                continue;
            }

            let name = test.rsplit("::").next().unwrap_or(test);
            let message = message_of(&ended);
            failure.get_or_insert_with(|| Failure {
                summary: format!("{name}\n{message}"),
                rule: rule_of(name),
                ..Failure::default()
            });
        }
        Ok(Credit { share: f64::from(passed) / tests.len() as f64, failure })
    }

    /// Runs the model checker, which must find no violation.
    fn search(&self, arguments: &str, states_min: Option<u64>) -> anyhow::Result<Credit> {
        let trace = PathBuf::from(format!("target/lab/{}.json", self.lab.name));
        let path = self.programs.directory.join(&trace);
        fs::create_dir_all(path.parent().context("a file has a directory")?)?;
        let _ = fs::remove_file(&path); // The trace of an earlier attempt.

        let trace_argument = trace.to_string_lossy().into_owned();
        let mut all: Vec<&str> = arguments.split_whitespace().collect();
        if all.first() == Some(&"check") {
            all.extend(["--trace", &trace_argument]);
        }

        let ended = self.programs.run(Target::MODEL, &all, &[], MODEL_TIMEOUT)?;
        match ended.code {
            Some(0) if ended.text.contains(SEARCHED) => return Ok(Credit::FULL),
            Some(3) => return Ok(credit_of_timeout(&ended.text, states_min)),
            Some(1) => {}
            Some(2) => bail!("`cargo model {arguments}` is not a valid command"),
            _ => {
                let summary = "the search crashed, or exceeded its time or memory limit";
                return Ok(Credit::zero(Failure::new(summary)));
            }
        }

        let start = ended.text.find("VIOLATED: ").context("the violation is missing")?;
        let found = &ended.text[start..];
        let (summary, run) = found.split_once("\n\n").unwrap_or((found, ""));
        let failure = Failure {
            summary: summary.trim_start_matches("VIOLATED: ").to_owned(),
            run: Some(run.trim_end().to_owned()),
            rule: self.lab.rule.clone(),
            trace: path.is_file().then_some(trace),
        };
        Ok(Credit::zero(failure))
    }

    /// Runs seeds in three series. The series of the first failure determines the share.
    fn run_seeds(&self, count: u64) -> anyhow::Result<Credit> {
        for (seeds, share) in [(0..100, 0.0), (100..1000, 1.0 / 3.0), (1000..count, 2.0 / 3.0)] {
            if seeds.start >= count {
                break;
            }
            let length = seeds.end.min(count) - seeds.start;
            let ended = self.run_series(self.first_seed + seeds.start, length)?;
            if !ended.has_passed() {
                return Ok(Credit { share, failure: Some(self.shortest_run(&ended)?) });
            }
        }
        Ok(Credit::FULL)
    }

    fn run_series(&self, first: u64, count: u64) -> anyhow::Result<Ended> {
        let seeds = [("SEED", first.to_string()), ("SEEDS", count.to_string())];
        let arguments = ["--exact", SEEDS_TEST];
        let timeout = SERIES_TIMEOUT + SEED_TIMEOUT * u32::try_from(count)?;
        self.programs.run(Target::CORE_TESTS, &arguments, &seeds, timeout)
    }

    /// The shortest run among the next failing seeds.
    fn shortest_run(&self, first: &Ended) -> anyhow::Result<Failure> {
        let seed_line = Regex::new(r"(?m)^seed (\d+): (.*)$")?;
        let mut shortest: Option<Failure> = None;
        let mut message = message_of(first);

        for _ in 0..FAILING_SEEDS {
            let Some(found) = seed_line.captures(&message) else {
                break;
            };
            let seed: u64 = found[1].parse()?;
            let why = &found[2];
            let run = message[..found.get(0).map_or(0, |line| line.start())].trim_end();

            let length =
                |failure: &Failure| failure.run.as_ref().map_or(0, |run| run.lines().count());
            if shortest.as_ref().is_none_or(|failure| run.lines().count() < length(failure)) {
                shortest = Some(Failure {
                    summary: format!(
                        "seed {seed}: {why}\nSEED={seed} cargo test -p kv-core random::"
                    ),
                    run: Some(run.to_owned()),
                    rule: self.lab.rule.clone(),
                    trace: None,
                });
            }

            let next = self.run_series(seed + 1, 1000)?;
            if next.has_passed() {
                break;
            }
            message = message_of(&next);
        }
        Ok(shortest.unwrap_or_else(|| Failure::new(format!("random runs: {message}"))))
    }

    /// Detected violations earn points, and false positives lose them, so a checker that always
    /// returns the same verdict scores zero.
    fn check_histories(&self, guarantee: &str) -> anyhow::Result<Credit> {
        let mut legal = 0;
        let mut false_alarms = 0;
        let mut broken = 0;
        let mut detected = 0;
        let mut failure = None;

        for history in entries(&self.programs.directory.join("checker/testdata"))? {
            let name = name_of(&history);
            if !name.starts_with(&format!("{guarantee}.")) || name.ends_with(".events.jsonl") {
                continue;
            }

            let path = format!("checker/testdata/{name}");
            let verdict = self.verdict(guarantee, &path)?;
            let expected = name.split('.').nth(1).unwrap_or_default();
            if expected == "holds" {
                legal += 1;
                false_alarms += u32::from(verdict != expected);
            } else {
                broken += 1;
                detected += u32::from(verdict == expected);
            }

            if verdict != expected {
                failure.get_or_insert_with(|| Failure {
                    summary: format!(
                        "{name}: your function says {verdict}\n\
                         cargo splitbrain check {path} --check {guarantee}"
                    ),
                    run: fs::read_to_string(&history).ok(),
                    ..Failure::default()
                });
            }
        }

        ensure!(legal > 0 && broken > 0, "there are no histories for `{guarantee}`");
        let share =
            f64::from(detected) / f64::from(broken) - f64::from(false_alarms) / f64::from(legal);
        Ok(Credit { share: share.max(0.0), failure })
    }

    /// The solution's verdict on a history.
    fn verdict(&self, guarantee: &str, path: &str) -> anyhow::Result<&'static str> {
        let ended = self.programs.run(Target::CHECKER, &[guarantee, path], &[], TEST_TIMEOUT)?;
        let verdict = match ended.code {
            Some(0) => "holds",
            Some(1) => "violated",
            Some(3) => "unknown",
            _ => "no verdict",
        };
        // An exit code alone does not show that the check has returned.
        Ok(if ended.text.starts_with(verdict) { verdict } else { "no verdict" })
    }
}

/// The credit for a search that has timed out without a violation. Slow code must not keep the
/// search from reaching its mistakes.
fn credit_of_timeout(report: &str, states_min: Option<u64>) -> Credit {
    let before = report.rsplit_once(" unique, ").map_or("", |(before, _)| before);
    let digits = before.rsplit(' ').next().unwrap_or_default().replace(',', "");
    let visited: u64 = digits.parse().unwrap_or(0);

    if states_min.is_some_and(|states_min| visited >= states_min) {
        return Credit::FULL;
    }
    Credit::zero(Failure::new(format!(
        "the search timed out after {visited} states, which proves too little; look for slow \
         code, or use an idle machine"
    )))
}

/// The message of the last panic of a test.
fn message_of(ended: &Ended) -> String {
    if ended.code.is_none() {
        return "it did not finish in time, or was killed".to_owned();
    }
    let text = &ended.text;
    let Some(start) = text.rfind(" panicked at ") else {
        return "it exited without a result".to_owned();
    };

    let (_, message) = text[start..].split_once('\n').unwrap_or_default();
    let end = ["\nnote: run with", "\n\n\nfailures:", "\nfailures:"];
    let end = end.iter().filter_map(|end| message.find(end)).min();
    message[..end.unwrap_or(message.len())].trim_end().to_owned()
}

/// The rule after which a test is named.
fn rule_of(test: &str) -> Option<String> {
    let (number, _) = test.strip_prefix('r')?.split_once('_')?;
    number.parse::<u8>().ok().map(|number| format!("R{number}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_that_times_out_early_has_no_credit() {
        let report =
            "INCOMPLETE, stopped by --timeout: 9,000 states, 1,200 unique, depth 9, 10.0 s";
        assert!(credit_of_timeout(report, Some(1200)).failure.is_none());
        assert!(credit_of_timeout(report, Some(1201)).failure.is_some());
        assert!(credit_of_timeout(report, None).failure.is_some());
    }

    #[test]
    fn message_of_a_failed_test_is_that_of_the_last_panic() {
        let text = "\nrunning 1 test\ntest elections::r14_a ... FAILED\n\nfailures:\n\n---- elections::r14_a stdout ----\n\n\
                    thread 'elections::r14_a' (7) panicked at a.rs:1:5:\nassertion failed: n2 has it\n  left: 1\n \
                    right: 2\nnote: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n\n\n\
                    failures:\n    elections::r14_a\n";
        let ended = |code| Ended { code, text: text.to_owned() };
        assert_eq!(
            message_of(&ended(Some(101))),
            "assertion failed: n2 has it\n  left: 1\n right: 2"
        );
        assert!(message_of(&ended(None)).contains("in time"));
        assert_eq!(rule_of("r14_a").as_deref(), Some("R14"));
        assert_eq!(rule_of("rest"), None);
    }
}
