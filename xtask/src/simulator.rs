//! Runs scenarios with the simulator of a source tree, and reads their summaries.

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use serde_json::Value;

use crate::programs::Programs;
use crate::sandbox::Ended;

/// Maximum duration of the runs of one command.
const RUNS_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of seeds in one command of a search.
const SERIES_MAX: u64 = 32;

/// Runs a scenario, by name or path, with the seeds from `first` to `last`. Returns the summary as
/// JSON, or the reason why the scenario is refused.
pub(crate) fn summary(
    programs: &Programs,
    scenario: &Path,
    seeds: (u64, u64),
    fencing: &str,
) -> anyhow::Result<Result<Value, String>> {
    let ended = run(programs, &[scenario], seeds, fencing)?;
    Ok(serde_json::from_str(&ended.text).map_err(|_| refusal(&[scenario])))
}

/// Searches for a run that fails under the fenced protocol, within a budget of seeds for each
/// scenario. Most bugs fail the first seeds, so all scenarios run with these first. Returns the
/// scenario, the seed and the failure as text.
///
/// # Errors
/// If the simulator refuses a scenario.
pub(crate) fn search(
    programs: &Programs,
    scenarios: &[impl AsRef<Path>],
    seeds: u64,
) -> anyhow::Result<Option<String>> {
    let scenarios: Vec<&Path> = scenarios.iter().map(AsRef::as_ref).collect();
    let mut first = 1;
    while first <= seeds && !scenarios.is_empty() {
        let last = seeds.min(first + first.min(SERIES_MAX - 1));
        let ended = run(programs, &scenarios, (first, last), "epoch")?;
        match ended.code {
            Some(0) => first = last + 1,
            Some(2) => bail!("a scenario is refused: {}", refusal(&scenarios)),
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

/// Describes the first run that was not as expected. Within a run, a failure comes before a
/// guarantee, since it names the cause.
fn first_failure(summary: &Value) -> Option<String> {
    let batch = summary["batches"].as_array()?.iter().find(|it| it["outcome"] != "as_expected")?;
    let failed = &batch["failed"][0];
    let failed = failed["seed"].as_u64().zip(failed["why"][0].as_str().map(str::to_owned));
    let tallies =
        batch["guarantees"].as_array()?.iter().filter(|it| it["outcome"] != "as_expected");
    let broken = tallies.filter_map(|tally| {
        let violated = tally["first_violated"].as_u64().map(|seed| (seed, "violated"));
        let (seed, verdict) =
            violated.or(tally["first_unknown"].as_u64().map(|seed| (seed, "unknown")))?;
        Some((seed, format!("{} is {verdict}", tally["guarantee"].as_str()?)))
    });
    let (seed, why) = failed.into_iter().chain(broken).min_by_key(|(seed, _)| *seed)?;
    Some(format!("{}, seed {seed}: {why}", batch["scenario"].as_str()?))
}

fn run(
    programs: &Programs,
    scenarios: &[&Path],
    (first, last): (u64, u64),
    fencing: &str,
) -> anyhow::Result<Ended> {
    let seeds = format!("{first}..{last}");
    let mut arguments = vec!["run", "--seeds", &seeds, "--fencing", fencing, "--json"];
    arguments.extend(["--out", "target/lab/runs"]);
    arguments.extend(scenarios.iter().filter_map(|scenario| scenario.to_str()));
    programs.run(("sim", "bin"), &arguments, &[], RUNS_TIMEOUT)
}

fn refusal(scenarios: &[&Path]) -> String {
    let scenarios: Vec<_> = scenarios.iter().map(|scenario| scenario.to_string_lossy()).collect();
    format!("it cannot be run; `cargo sim run {}` shows the reason", scenarios.join(" "))
}
