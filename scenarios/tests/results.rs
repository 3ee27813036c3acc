//! The results in `docs/` match those of this commit.
//!
//! `docs/results.md` contains the matrix of the whole suite. `results.json` beside this file
//! contains the first seed in which each guarantee was violated. The short test runs these seeds
//! again, and one seed of every scenario that holds. The long one runs the whole suite under the
//! fenced protocol, and a part of the seeds under the other one, and compares the numbers. With
//! `BLESS=1` it runs all seeds under both, and writes both files, and `effort.json` with what the
//! runs have cost. `BLESS="calm random"` does so for some scenarios.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::available_parallelism;

use checker::Guarantee;
use kv_core::Fencing;
use scenarios::backend::sim::SimBackend;
use scenarios::effort;
use scenarios::matrix::Matrix;
use scenarios::result::SeedReport;
use scenarios::run_dir::Reproduction;
use scenarios::runner::{Batch, RunnerConfig, run_all};
use scenarios::scenario::suite;
use scenarios::summary::{BatchSummary, Summary};
use serde::{Deserialize, Serialize};

const BEGIN: &str = "<!-- matrix: written by scenarios/tests/results.rs -->\n```text\n";
const END: &str = "```\n<!-- /matrix -->";
const EFFORT: &str = "scenarios/effort.json";
const SEEDS: u64 = effort::RUNS_RECORDED;
/// Seeds that the long test runs under the unfenced protocol.
const SAMPLE: u64 = 20;

/// Recorded results of a scenario under one protocol.
#[derive(Debug, PartialEq, Deserialize, Serialize)]
struct Recorded {
    scenario: String,
    fencing: String,
    /// First seed in which each guarantee was violated.
    violated: BTreeMap<Guarantee, u64>,
    /// Guarantees that held in every seed.
    held: BTreeSet<Guarantee>,
    /// Number of violations of each guarantee in the first [`SAMPLE`] seeds.
    sample: BTreeMap<Guarantee, usize>,
}

impl Recorded {
    fn new(batch: &BatchSummary, reports: &[SeedReport]) -> Self {
        let tallies = || batch.guarantees.iter();
        let violated = tallies().filter_map(|it| Some((it.guarantee, it.first_violated?)));
        let held = tallies().filter(|it| it.holds == batch.seeds);
        let mut sample = BTreeMap::new();
        let early = reports.iter().filter(|report| report.seed <= SAMPLE);
        for (guarantee, verdict) in early.flat_map(|report| &report.verdicts) {
            if verdict.is_violated() {
                *sample.entry(*guarantee).or_default() += 1;
            }
        }
        Self {
            scenario: batch.scenario.clone(),
            fencing: batch.fencing.to_owned(),
            violated: violated.collect(),
            held: held.map(|it| it.guarantee).collect(),
            sample,
        }
    }
}

fn at_root(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

const RECORD: &str = "scenarios/tests/results.json";
const PAGE: &str = "docs/results.md";

fn read_record() -> Vec<Recorded> {
    serde_json::from_str(&std::fs::read_to_string(at_root(RECORD)).unwrap()).unwrap()
}

fn batches(seeds_of: impl Fn(&str, Fencing) -> Vec<u64>) -> Vec<Batch> {
    let batch = |scenario: &scenarios::scenario::Scenario, fencing: Fencing| Batch {
        seeds: seeds_of(&scenario.id, fencing),
        scenario: Arc::new(scenario.under(fencing)),
    };
    let suite = suite::all().unwrap();
    let batches = suite
        .iter()
        .flat_map(|scenario| scenario.protocols().iter().map(|fencing| batch(scenario, *fencing)));
    batches.collect()
}

fn run(batches: &[Batch]) -> Vec<Vec<SeedReport>> {
    let options = RunnerConfig {
        jobs: available_parallelism().map_or(1, std::num::NonZero::get),
        out: None,
        keep_all: false,
        again: Reproduction::Replayed,
    };
    run_all(&SimBackend, batches, &options, &|| {}).unwrap()
}

#[test]
fn recorded_seeds_give_the_recorded_results() {
    let recorded = read_record();
    let known: BTreeMap<(&str, &str), &Recorded> =
        recorded.iter().map(|it| ((it.scenario.as_str(), it.fencing.as_str()), it)).collect();
    let batches = batches(|scenario, fencing| {
        let known = known.get(&(scenario, fencing.name()));
        let known = known.unwrap_or_else(|| panic!("{scenario} is not recorded: run with BLESS=1"));
        let seeds: BTreeSet<u64> = known.violated.values().copied().chain([1]).collect();
        seeds.into_iter().collect()
    });
    assert_eq!(batches.len(), recorded.len());
    for (batch, reports) in batches.iter().zip(run(&batches)) {
        let (id, fencing) = (batch.scenario.id.as_str(), batch.scenario.fencing().name());
        let known = known[&(id, fencing)];
        for report in reports {
            let seed = report.seed;
            for (guarantee, verdict) in &report.verdicts {
                if known.violated.get(guarantee) == Some(&seed) {
                    assert!(verdict.is_violated(), "{id} {fencing} {seed} {guarantee}");
                }
                if known.held.contains(guarantee) {
                    assert!(verdict.holds(), "{id} {fencing} {seed} {guarantee}: {verdict:?}");
                }
            }
        }
    }
}

#[test]
#[ignore = "it takes minutes: cargo xtask test --all runs it"]
fn whole_suite_gives_the_recorded_results() {
    let blessed = std::env::var("BLESS").ok();
    let is_blessed = |scenario: &str| {
        let names = blessed.iter().flat_map(|names| names.split_whitespace());
        names.clone().any(|name| name == "1" || name == scenario)
    };
    let mut batches = batches(|scenario, fencing| match fencing {
        _ if blessed.is_some() && !is_blessed(scenario) => Vec::new(),
        Fencing::None if blessed.is_none() => (1..=SAMPLE).collect(),
        _ => (1..=SEEDS).collect(),
    });
    let order: Vec<(String, &str)> = batches
        .iter()
        .map(|batch| (batch.scenario.id.clone(), batch.scenario.fencing().name()))
        .collect();
    batches.retain(|batch| !batch.seeds.is_empty());
    let mut reports = run(&batches);
    if blessed.is_some() {
        record_effort(&batches, &mut reports);
    }
    let summary = Summary::new(&batches, &reports, &Reproduction::Replayed);
    let matrix = Matrix::new(&summary).text();
    let found = summary.batches.iter().zip(&reports);
    let mut found: Vec<Recorded> = found.map(|(it, reports)| Recorded::new(it, reports)).collect();
    let page = std::fs::read_to_string(at_root(PAGE)).unwrap();
    let (before, rest) = page.split_once(BEGIN).expect("the page has a matrix");
    let (shown, after) = rest.split_once(END).expect("the matrix ends");
    if blessed.is_some() {
        let matrix = merged(&matrix, shown, &order);
        let page = format!("{before}{BEGIN}{matrix}{END}{after}");
        std::fs::write(at_root(PAGE), page).unwrap();
        let others = read_record().into_iter();
        found.extend(others.filter(|it| !is_blessed(&it.scenario)));
        let place = |it: &Recorded| {
            let is_it = |(scenario, fencing): &(String, &str)| {
                (scenario, *fencing) == (&it.scenario, &it.fencing)
            };
            order.iter().position(is_it)
        };
        found.retain(|it| place(it).is_some());
        found.sort_by_key(place);
        let record = serde_json::to_string_pretty(&found).unwrap() + "\n";
        std::fs::write(at_root(RECORD), record).unwrap();
    }
    assert_eq!(summary.outcome.exit_code(), 0, "{}", summary.text());
    if blessed.is_some() {
        return;
    }
    let fenced = |matrix: &str| -> Vec<String> {
        let rows = matrix.lines().filter(|row| row.contains(" epoch "));
        rows.map(str::to_owned).collect()
    };
    assert_eq!(fenced(shown), fenced(&matrix), "BLESS=1 writes {PAGE} again");
    let known = read_record();
    assert_eq!(known.len(), found.len());
    for (known, found) in known.iter().zip(&found) {
        assert_eq!(known.sample, found.sample, "{} {}", known.scenario, known.fencing);
        if known.fencing == Fencing::Epoch.name() {
            assert_eq!(known, found, "BLESS=1 writes {RECORD} again");
        }
    }
}

/// Writes what the runs have cost. They are not compared with the earlier record then.
fn record_effort(batches: &[Batch], reports: &mut [Vec<SeedReport>]) {
    let mut recorded = effort::recorded();
    for (batch, reports) in batches.iter().zip(reports) {
        let efforts = reports.iter_mut().filter_map(|report| report.effort.take());
        let efforts: Vec<_> = efforts.collect();
        if !efforts.is_empty() {
            recorded.insert(batch.scenario.id.clone(), effort::usual(&efforts));
        }
    }
    let known = suite::all().unwrap();
    recorded.retain(|id, _| known.iter().any(|scenario| scenario.id == *id));
    let lines = recorded.iter().map(|(id, usual)| {
        let usual = serde_json::to_string(usual).unwrap();
        format!("  \"{id}\": {usual}")
    });
    let lines = lines.collect::<Vec<_>>().join(",\n");
    std::fs::write(at_root(EFFORT), format!("{{\n{lines}\n}}\n")).unwrap();
}

/// The new matrix, with the rows of other scenarios from the old one.
fn merged(new: &str, old: &str, order: &[(String, &str)]) -> String {
    let row = |(scenario, fencing): &(String, &str)| {
        let mut rows = new.lines().chain(old.lines());
        rows.find(|row| row.split_whitespace().take(2).eq([scenario, *fencing]))
    };
    let (head, legend) = (new.lines().next(), new.lines().next_back());
    let lines = head.into_iter().chain(order.iter().filter_map(row));
    lines.chain(legend).map(|line| format!("{line}\n")).collect()
}

#[test]
fn failures_in_the_docs_fail_unfenced_and_hold_fenced() {
    for name in ["lost-write", "split-brain", "writer-with-amnesia"] {
        let file = at_root("docs/faults").join(name).with_extension("toml");
        for (fencing, expected) in [("none", 1), ("epoch", 0)] {
            let mut replay = Command::new(env!("CARGO_BIN_EXE_scenarios"));
            replay.arg("replay").arg(&file).args(["--fencing", fencing]);
            let output = replay.output().unwrap();
            let timeline = String::from_utf8_lossy(&output.stdout);
            assert_eq!(output.status.code(), Some(expected), "{name}, {fencing}: {timeline}");
        }
    }
}
