//! What a regression test has shown, and how strong its pass is.

use std::path::Path;

use checker::text::{counted, printable};
use search::finding::{Manifest, SavedFinding};
use search::rate::Rate;
use search::regression::{FailedRun, TestResult};
use testbed::error::Error;
use testbed::judge::{self, Judge, Judgement, Outcome};
use testbed::output::report::Case;
use testbed::run::result::Symptom;
use testbed::spec::scenario::Scenario;

const BLIND: &str = "it is not known whether the test that failed has run again; that takes a runner \
                     which lists its tests, or writes a report to $SPLITBRAIN_JUNIT";

const OTHER_VALUES: &str = "give them their recorded values; if a new value is the fix or does not \
                            matter, add \"NAME\": \"any\" to `fingerprints` in finding.json";

/// The case of a finding whose test has run.
pub(super) fn of(saved: &SavedFinding, scenario: &Scenario, result: &TestResult) -> Case {
    let Manifest { finding, test, .. } = &saved.manifest;
    let rate = test.rate;
    let passes = result.passes;
    let passed = format!("{} passed", counted(passes as usize, "new seed"));
    let judgement = judge::finding(&result.runs, rate.is_strong(passes));
    let other_values = other_values(saved, scenario, result);
    let judgement = judgement.doubted_if(other_values.is_some());

    let mut lines = Vec::new();
    if let Some(failure) = &result.failure {
        lines.push(failed(failure, &finding.what));
        lines.extend(failure.symptom.why(&failure.report));
        lines.extend(beyond_known(failure));
        lines.extend(other_values);
    } else if let Some(which) = other_values {
        lines.push(format!("nothing failed, but {which}"));
        lines.push(OTHER_VALUES.to_owned());
    } else if judgement.outcome.is_success() {
        lines.push(format!("the recorded seed no longer fails, and {passed}"));
        lines.push(if result.is_blind { BLIND.to_owned() } else { strength(rate, passes) });
        lines.extend(judgement.failed_checks.iter().map(|check| format!("known failure: {check}")));
    } else {
        lines.push(format!("nothing failed, but the bug may still be there ({passed})"));
        lines.extend(
            (rate.failed > 0 && passes > 0 && !result.is_blind).then(|| strength(rate, passes)),
        );
        lines.push(remedy(&saved.manifest, result));
    }

    for (why, seeds) in result.uncounted.iter().filter(|_| result.failure.is_none()) {
        lines.push(format!("{} did not count: {why}", counted(*seeds, "seed")));
    }
    Case { runs: result.runs.len() as u64, ..case(&saved.dir, judgement, &lines) }
}

/// The case of a finding that could not run.
pub(super) fn of_error(dir: &Path, error: &Error) -> Case {
    let reason = match error {
        Error::Finding { problem, .. } => problem.to_string(),
        other => other.to_string(),
    };
    case(dir, Outcome::Error.into(), &[reason])
}

/// The first of `texts` is the reason.
fn case(dir: &Path, judgement: Judgement, texts: &[String]) -> Case {
    let lines = texts.iter().flat_map(|text| text.lines());
    Case {
        class: "finding".to_owned(),
        name: dir.display().to_string(),
        title: format!("{}: {}", dir.display(), judgement.outcome),
        judgement: Some(judgement),
        reason: texts[0].clone(),
        runs: 0,
        details: lines.map(|line| printable(line).into_owned()).collect(),
        finding: Some(dir.to_owned()),
        batch: None,
    }
}

fn failed(FailedRun { scenario, symptom, report, .. }: &FailedRun, recorded: &str) -> String {
    let file = Path::new(&scenario.source).file_name().unwrap_or_default().display();
    let run = format!("seed {} of {file}", report.seed);
    match symptom.name() {
        what if symptom.has_name(recorded) => format!("{run} still fails: {what}"),
        what => format!("{run} fails: {what} (the recorded failure was: {recorded})"),
    }
}

/// What else fails the run, if its failure is listed as known. One anomaly often violates several
/// checks, and listing the first is then not enough.
fn beyond_known(FailedRun { scenario, symptom, report, .. }: &FailedRun) -> Option<String> {
    let judge = Judge::of(scenario);
    if !judge.is_known(symptom) || judge.run(report).outcome != Outcome::Fail {
        return None;
    }

    let others = Vec::from_iter(judge.causes(report).iter().map(Symptom::name));
    Some(format!("known_failures lists that failure, but not these: {}", others.join(", ")))
}

/// Another value of a variable may be the fix, or may only hide the bug. The user knows which.
fn other_values(saved: &SavedFinding, scenario: &Scenario, result: &TestResult) -> Option<String> {
    let mut names = saved.differences(scenario).names();
    names.extend(result.inputs.iter().flat_map(|inputs| saved.changed_by_hints(scenario, inputs)));
    (!names.is_empty())
        .then(|| format!("these variables differ from the recorded run: {}", names.join(", ")))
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
        format!("{needed} seeds must pass; remove --seed and --runs")
    } else {
        format!(
            "{needed} seeds must pass; make more with --runs, or soak the program if these faults \
             no longer fit it"
        )
    }
}
