//! What a regression test has shown, and how strong its pass is.

use std::path::Path;

use checker::text::{counted, printable};
use search::finding::{Manifest, SavedFinding};
use search::rate::Rate;
use search::regression::{FailedRun, TestResult};
use serde::Serialize;
use testbed::error::Error;
use testbed::output::summary::Outcome;

use crate::cli::junit::Case;

/// The verdict on one finding.
#[derive(Serialize)]
pub(super) struct Verdict {
    /// Its directory.
    finding: String,
    pub(super) outcome: Outcome,
    pub(super) reason: String,
    /// How often the test has failed when it was made.
    rate: Rate,
    /// Number of new seeds that have passed, and count.
    passes: u32,
    /// Further lines for the user.
    pub(super) details: Vec<String>,
}

impl Verdict {
    pub(super) fn of(saved: &SavedFinding, result: &TestResult) -> Self {
        let Manifest { finding, test, .. } = &saved.manifest;
        let rate = test.rate;
        let passes = result.passes;
        let passed = format!("{} passed", counted(passes as usize, "new seed"));

        let mut details = Vec::new();
        let (outcome, reason) = if let Some(failure) = &result.failure {
            details.extend(failure.symptom.why(&failure.report));
            (Outcome::NotAsExpected, failed(failure, &finding.what))
        } else if rate.is_strong(passes) {
            details.push(strength(rate, passes));
            (Outcome::AsExpected, format!("the recorded seed no longer fails, and {passed}"))
        } else {
            details.extend((rate.failed > 0 && passes > 0).then(|| strength(rate, passes)));
            details.push(remedy(&saved.manifest, result));
            (Outcome::Unknown, format!("nothing failed, but the bug may still be there ({passed})"))
        };

        for (why, seeds) in result.uncounted.iter().filter(|_| result.failure.is_none()) {
            details.push(format!("{} did not count: {why}", counted(*seeds, "seed")));
        }
        Self { finding: saved.dir.display().to_string(), outcome, reason, rate, passes, details }
    }

    /// The verdict on a finding that could not run.
    pub(super) fn of_error(dir: &Path, error: &Error) -> Self {
        Self {
            finding: dir.display().to_string(),
            outcome: Outcome::Broken,
            reason: match error {
                Error::Finding { problem, .. } => problem.to_string(),
                other => other.to_string(),
            },
            rate: Rate::default(),
            passes: 0,
            details: Vec::new(),
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("{}: {}\n", self.finding, word(self.outcome));
        for line in [&self.reason].into_iter().chain(&self.details).flat_map(|part| part.lines()) {
            text += &format!("    {}\n", printable(line));
        }
        text
    }

    pub(super) fn case(&self) -> Case {
        Case {
            class: "finding".to_owned(),
            name: self.finding.clone(),
            outcome: Some(self.outcome),
            reason: self.reason.clone(),
            output: self.text(),
        }
    }
}

fn word(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::AsExpected => "passed",
        Outcome::NotAsExpected => "FAILED",
        Outcome::Unknown | Outcome::Broken => outcome.text(),
    }
}

fn failed(FailedRun { scenario, symptom, report, .. }: &FailedRun, recorded: &str) -> String {
    let file = Path::new(&scenario.source).file_name().unwrap_or_default().display();
    let run = format!("seed {} of {file}", report.seed);
    match symptom.name() {
        what if what == recorded => format!("{run} still fails: {what}"),
        what => format!("{run} fails: {what} (the recorded failure was: {recorded})"),
    }
}

fn strength(rate: Rate, passes: u32) -> String {
    // Rounding up never claims that a miss is impossible.
    let percent = (rate.chance_of_miss(passes) * 1e4).ceil().max(1.0) / 100.0;
    format!("the bug showed in {rate}; at that rate, the chance of missing it is {percent}%")
}

/// Why a pass is weak, and what would make it strong.
fn remedy(manifest: &Manifest, result: &TestResult) -> String {
    let rate = manifest.test.rate;
    let needed = rate.seeds_needed();
    let command = if manifest.real_time.is_some() { "soak" } else { "`shrink` this finding with" };
    let measure = format!("{command} a build that has the bug");

    if rate.runs == 0 {
        format!("it is not known how often the bug shows; {measure}")
    } else if !rate.is_strong(needed) {
        format!("the bug showed in {rate}, which is too rare for a test; {measure}")
    } else if result.passes == 0 && !result.uncounted.is_empty() {
        "no seed could have shown the bug; remove the cause below, or soak the program".to_owned()
    } else if result.uncounted.is_empty() {
        format!("{needed} seeds must pass; remove --seed or --seeds")
    } else {
        format!(
            "{needed} seeds must pass; run more with --seeds, or soak the program if these faults \
             no longer fit it"
        )
    }
}

/// The last line, which counts the findings by their outcomes.
pub(super) fn total(verdicts: &[Verdict]) -> String {
    let mut outcomes: Vec<_> = verdicts.iter().map(|verdict| verdict.outcome).collect();
    outcomes.sort();

    let counts: Vec<_> = outcomes
        .chunk_by(PartialEq::eq)
        .map(|alike| format!("{} {}", alike.len(), word(alike[0])))
        .collect();
    format!("\n{}: {}\n", counted(verdicts.len(), "finding"), counts.join(", "))
}
