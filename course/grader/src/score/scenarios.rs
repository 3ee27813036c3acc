//! Scores of scenario files that a student writes: they show a weakness of the unfenced protocol,
//! or find planted bugs.

use std::path::Path;

use anyhow::ensure;
use serde_json::Value;

use super::{Credit, Failure, Solution};
use crate::files::{entries, is_toml, read_toml};
use crate::lab::{BugsCheck, ScenarioCheck};
use crate::simulator::{finds_bug, is_success, summary};

/// Share of the runs that must violate the guarantee for a full score. A few runs always differ.
const ENOUGH: f64 = 0.85;

/// Scores one file by the share of seeds in which it violates the guarantee.
pub(super) fn check_one(solution: &Solution<'_>, check: &ScenarioCheck) -> anyhow::Result<Credit> {
    let ScenarioCheck { file, violates, holds, faults_max, operations_max, seeds } = check;
    let path = solution.files.join(file);
    let fails = |summary: String| Ok(Credit::zero(Failure::new(summary)));

    let Sizes { faults, operations } = match sizes(&path) {
        Ok(sizes) => sizes,
        Err(error) => return fails(format!("{file}: {error:#}")),
    };
    if operations == 0 || operations > *operations_max || faults > *faults_max {
        return fails(format!(
            "{file} has {faults} faults and {operations} scripted operations; the limits are \
             {faults_max} faults and 1 to {operations_max} operations"
        ));
    }

    let unfenced = match summary(solution.programs, &path, 1..=*seeds, "none")? {
        Ok(summary) => summary,
        Err(refused) => return fails(refused.to_string()),
    };
    // Runs in which a guarantee of `holds` is violated or unknown do not count.
    let broken = |summary: &Value| {
        let others = holds.iter().map(|guarantee| {
            runs(summary, guarantee, "violated") + runs(summary, guarantee, "unknown")
        });
        runs(summary, violates, "violated").saturating_sub(others.max().unwrap_or(0))
    };
    let count = broken(&unfenced);

    if count > 0 {
        let fenced = match summary(solution.programs, &path, 1..=*seeds, "epoch")? {
            Ok(summary) => summary,
            Err(refused) => return fails(format!("{file}, under the fenced protocol: {refused}")),
        };
        if let Some(guarantee) = first_violated(&fenced) {
            return fails(format!("{file} violates `{guarantee}` under the fenced protocol, too"));
        }
        if runs(&fenced, violates, "unknown") > 0 {
            return fails(format!("{file} leaves `{violates}` unknown under the fenced protocol"));
        }
    }

    let share = (count as f64 / *seeds as f64 / ENOUGH).min(1.0);
    if share == 1.0 {
        return Ok(Credit::FULL);
    }

    // Finds a seed without the violation, which shows the student what to change.
    let mut other = 1;
    while other < *seeds
        && summary(solution.programs, &path, other..=other, "none")?
            .is_ok_and(|one| broken(&one) > 0)
    {
        other += 1;
    }
    let failure = Failure::new(format!(
        "{file}: {count} of {seeds} runs violate `{violates}` as required. This one does not:\n\
         cargo sim replay {file} --seed {other} --fencing none"
    ));
    Ok(Credit { share, failure: Some(failure) })
}

/// Scores the files of a directory by the planted bugs that they find.
pub(super) fn hunt(solution: &Solution<'_>, check: &BugsCheck) -> anyhow::Result<Credit> {
    let BugsCheck { directory, files_max, seeds, bugs } = check;
    let directory = solution.files.join(directory);
    let mut paths = entries(&directory)?;
    paths.retain(|path| is_toml(path));
    ensure!(paths.len() <= *files_max, "{} has more than {files_max} files", directory.display());

    // A scenario that fails with the correct store would appear to find every bug.
    let mut failure = None;
    let mut sound = Vec::new();
    for path in &paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let why = match summary(solution.programs, path, 1..=*seeds, "epoch")? {
            Ok(summary) if is_success(&summary) => {
                sound.push(path.clone());
                continue;
            }
            Ok(_) => "it fails with the correct store".to_owned(),
            Err(refused) => refused.to_string(),
        };
        failure.get_or_insert(Failure::new(format!("{name} does not count: {why}")));
    }

    let mut found = 0;
    let mut missed = Vec::new();
    // A handout leaves out the bugs that would show a solution.
    let planted = crate::bugs::all(&solution.programs.directory)?;
    let bugs: Vec<&String> = bugs.iter().filter(|bug| planted.contains_key(*bug)).collect();
    for (number, bug) in (1..).zip(&bugs) {
        if finds_bug(&solution.programs.with_variant(bug), &sound, *seeds)? {
            found += 1
        } else {
            missed.push(format!("{number}"))
        }
    }

    if !missed.is_empty() {
        let summary = format!("not found: the stores {}", missed.join(", "));
        failure.get_or_insert(Failure::new(summary));
    }
    Ok(Credit { share: f64::from(found) / bugs.len() as f64, failure })
}

/// The numbers of faults and of scripted operations of a scenario file.
struct Sizes {
    faults: usize,
    operations: usize,
}

fn sizes(path: &Path) -> anyhow::Result<Sizes> {
    let file: toml::Table = read_toml(path)?;
    ensure!(!file.contains_key("random"), "`random` is not allowed");

    let length =
        |value: Option<&toml::Value>| value.and_then(toml::Value::as_array).map_or(0, Vec::len);
    let script = file.get("workload").and_then(|workload| workload.get("script"));
    Ok(Sizes { faults: length(file.get("fault")), operations: length(script) })
}

/// The results of the guarantees in a summary.
fn tallies(summary: &Value) -> impl Iterator<Item = &Value> {
    summary["batches"]
        .as_array()
        .into_iter()
        .flatten()
        .flat_map(|batch| batch["guarantees"].as_array().into_iter().flatten())
}

/// The number of runs in which a guarantee has a verdict.
fn runs(summary: &Value, guarantee: &str, verdict: &str) -> u64 {
    tallies(summary)
        .find(|tally| tally["guarantee"] == guarantee)
        .and_then(|tally| tally[verdict].as_u64())
        .unwrap_or(0)
}

fn first_violated(summary: &Value) -> Option<&str> {
    tallies(summary).find(|tally| tally["violated"].as_u64() > Some(0))?["guarantee"].as_str()
}
