//! Runs scenarios with the simulator of a source tree, and reads their summaries.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use serde_json::Value;

use crate::process::Ended;
use crate::programs::{Programs, Target};

/// Maximum duration of the runs of one command.
const RUNS_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of seeds in one command of a search.
const SERIES_MAX: u64 = 32;
/// The simulator's exit code if no run has failed, but a verdict is unknown.
const INCONCLUSIVE: i32 = 3;

/// The simulator has printed no summary of some scenarios.
#[derive(Debug, thiserror::Error)]
#[error("it cannot be run; `cargo sim run {}` shows the reason", .scenarios.join(" "))]
pub(crate) struct Refused {
    scenarios: Vec<String>,
}

impl Refused {
    fn new(scenarios: &[&Path]) -> Self {
        Self { scenarios: scenarios.iter().map(|path| path.display().to_string()).collect() }
    }
}

/// Runs a scenario, by name or path, and returns the summary as JSON.
///
/// # Errors
/// The outer error is about building or starting the simulator, the inner one about the scenario.
pub(crate) fn summary(
    programs: &Programs,
    scenario: &Path,
    seeds: RangeInclusive<u64>,
    fencing: &str,
) -> anyhow::Result<Result<Value, Refused>> {
    let ended = run(programs, &[scenario], seeds, fencing)?;
    let report = serde_json::from_str::<Value>(&ended.text).ok();
    Ok(report
        .filter(|report| report["outcome"] != "error")
        .ok_or_else(|| Refused::new(&[scenario])))
}

/// Searches for a run that fails under the fenced protocol, within a budget of seeds for each
/// scenario. Most bugs fail the first seeds, so all scenarios run with these first. Returns the
/// scenario, the seed and the failure as text.
///
/// # Errors
/// If the simulator refuses a scenario.
pub fn search(
    programs: &Programs,
    scenarios: &[impl AsRef<Path>],
    seeds: u64,
) -> anyhow::Result<Option<String>> {
    search_beyond(programs, scenarios, seeds, &[0])
}

/// Whether [`search`] finds a failure. An inconclusive run is none, so it earns no points.
pub(crate) fn finds_bug(
    programs: &Programs,
    scenarios: &[impl AsRef<Path>],
    seeds: u64,
) -> anyhow::Result<bool> {
    Ok(search_beyond(programs, scenarios, seeds, &[0, INCONCLUSIVE])?.is_some())
}

/// A search that goes on as long as the simulator exits with one of these codes.
fn search_beyond(
    programs: &Programs,
    scenarios: &[impl AsRef<Path>],
    seeds: u64,
    codes: &[i32],
) -> anyhow::Result<Option<String>> {
    let scenarios: Vec<&Path> = scenarios.iter().map(AsRef::as_ref).collect();

    let mut first = 1;
    while first <= seeds && !scenarios.is_empty() {
        let last = seeds.min(first + first.min(SERIES_MAX - 1));
        let ended = run(programs, &scenarios, first..=last, "epoch")?;
        match ended.code {
            Some(code) if codes.contains(&code) => first = last + 1,
            Some(2) => bail!("a scenario is refused: {}", Refused::new(&scenarios)),
            _ => {
                let found = serde_json::from_str(&ended.text).ok().as_ref().and_then(first_failure);
                let crash =
                    || format!("a run with a seed from {first} to {last} does not end, or crashes");
                return Ok(Some(found.unwrap_or_else(crash)));
            }
        }
    }
    Ok(None)
}

/// Whether a report, or a part of one, has an outcome with the exit code 0.
pub(crate) fn is_success(result: &Value) -> bool {
    result["outcome"] == "pass" || result["outcome"] == "known_failure"
}

/// Describes the first run that has not succeeded. Within a run, a failure comes before a
/// guarantee, since it names the cause.
fn first_failure(summary: &Value) -> Option<String> {
    let is_unexpected = |result: &&Value| !is_success(result);
    let batch = summary["batches"].as_array()?.iter().find(is_unexpected)?;

    let mut failures = Vec::new();
    let failed = &batch["failed"][0];
    if let Some(seed) = failed["seed"].as_u64()
        && let Some(why) = failed["why"][0].as_str()
    {
        failures.push((seed, why.to_owned()));
    }
    for tally in batch["guarantees"].as_array()?.iter().filter(is_unexpected) {
        let Some(guarantee) = tally["guarantee"].as_str() else { continue };
        if let Some(seed) = tally["first_violated"].as_u64() {
            failures.push((seed, format!("{guarantee} is violated")));
        } else if let Some(seed) = tally["first_unknown"].as_u64() {
            failures.push((seed, format!("{guarantee} is unknown")));
        }
    }

    let (seed, why) = failures.into_iter().min_by_key(|(seed, _)| *seed)?;
    Some(format!("{}, seed {seed}: {why}", batch["scenario"].as_str()?))
}

fn run(
    programs: &Programs,
    scenarios: &[&Path],
    seeds: RangeInclusive<u64>,
    fencing: &str,
) -> anyhow::Result<Ended> {
    let first = seeds.start().to_string();
    let runs = seeds.count().to_string();
    let mut arguments = vec!["run", "--seed", &first, "--runs", &runs, "--fencing", fencing];
    arguments.extend(["--json", "--out", "target/lab/runs"]);
    arguments.extend(scenarios.iter().filter_map(|scenario| scenario.to_str()));
    programs.run(Target::SIMULATOR, &arguments, &[], RUNS_TIMEOUT)
}
