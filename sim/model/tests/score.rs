//! The share of the planted bugs that the suite of scenarios finds under the fenced protocol.
//!
//! A search runs the whole suite with the first seed, then with the second, and so on, until one
//! run fails that does not fail without the bug. After some seeds, it also compares what the runs
//! have cost with recorded runs. The file of each bug has the result. The short test repeats that
//! one run, or those that were compared. `cargo xtask score` repeats the search, and writes the
//! table in `docs/results.md`.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::available_parallelism;

use kv_core::Fencing;
use kv_core::planted::plant;
use scenarios::backend::sim::SimBackend;
use scenarios::effort;
use scenarios::result::{Failure, SeedReport};
use scenarios::run_dir::Reproduction;
use scenarios::runner::{Batch, RunnerConfig, run_all, run_seed};
use scenarios::scenario::{Expected, Scenario, suite};

#[path = "planted/catalogue.rs"]
#[allow(dead_code, reason = "the other tests use the rest")]
mod catalogue;

use catalogue::{Detection, SuiteResult};

/// Seeds of each scenario that a search runs.
const SEEDS: u64 = 100;
/// Numbers of seeds after which the cost of a scenario's runs is compared.
const COMPARED_AFTER: [u64; 3] = [25, 50, 100];
const PAGE: &str = "docs/results.md";
const BEGIN: &str = "<!-- bugs: written by sim/model/tests/score.rs -->\n";
const END: &str = "<!-- /bugs -->";

fn at_root(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn fenced_suite() -> Vec<Arc<Scenario>> {
    suite::all()
        .unwrap()
        .into_iter()
        .map(|scenario| Arc::new(scenario.under(Fencing::Epoch)))
        .collect()
}

/// The check that fails in a run: an invariant or a stopped node before a guarantee, since these
/// name the cause.
fn failing(scenario: &Scenario, report: &SeedReport) -> Option<String> {
    let (causes, others): (Vec<&Failure>, _) = report.failures.iter().partition(|failure| {
        let is_late = matches!(failure, Failure::Slow { .. } | Failure::Unfinished { .. });
        !failure.is_vacuous() && !is_late
    });
    let must_hold = |guarantee| scenario.expect.of(Fencing::Epoch, guarantee) == Expected::Holds;
    let broken = report
        .verdicts
        .iter()
        .find(|(guarantee, verdict)| must_hold(*guarantee) && !verdict.holds());
    let broken = broken.map(|(guarantee, _)| guarantee.name().to_owned());
    let name = |failure: &&Failure| match failure {
        Failure::Panicked { .. } => "assertion".to_owned(),
        failure => failure.name(),
    };
    let first = causes.first().map(name);
    first.or(broken).or_else(|| others.first().map(name))
}

/// Returns what the runs of a scenario cost more than the recorded ones, without the numbers.
fn costly(scenario: &Scenario, reports: &[SeedReport]) -> Option<String> {
    let excess = effort::excess(scenario, reports)?;
    excess.split(':').next().map(str::to_owned)
}

/// Repeats the run that has found a bug, or those that were compared. Returns the check that fails.
fn repeat(scenario: &Arc<Scenario>, found: &Detection) -> Option<String> {
    let is_compared = found.by.starts_with("more ");
    let first = if is_compared { 1 } else { found.seed };
    let batch = Batch { scenario: scenario.clone(), seeds: (first..=found.seed).collect() };
    let config = RunnerConfig {
        jobs: available_parallelism().map_or(1, std::num::NonZero::get),
        out: None,
        keep_all: false,
        again: Reproduction::Replayed,
    };
    let reports = run_all(&SimBackend, &[batch], &config, &|| {}).unwrap();
    if is_compared { costly(scenario, &reports[0]) } else { failing(scenario, &reports[0][0]) }
}

#[test]
fn recorded_runs_find_the_planted_bugs_again() {
    let suite = fenced_suite();
    let mut wrong = Vec::new();
    for (name, _, result) in catalogue::suite_results() {
        let SuiteResult::Detection(found) = result else {
            continue;
        };
        let scenario = suite.iter().find(|it| it.id == found.scenario).unwrap();
        plant(Some(&name));
        let by = repeat(scenario, &found);
        plant(None);
        if by.as_ref() != Some(&found.by) {
            wrong.push(format!("{name}: {by:?} instead of {}", found.by));
        }
        if let Some(by) = repeat(scenario, &found) {
            wrong.push(format!("{name}: without the bug, {by}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}\n`cargo xtask score` repeats the search");
}

/// Searches for the first run that finds a bug. The result does not depend on the number of
/// threads.
fn search(suite: &[Arc<Scenario>], seeds: u64) -> Option<Detection> {
    let run_count = suite.len() * usize::try_from(seeds).unwrap();
    let (next, best) = (AtomicUsize::new(0), Mutex::new((run_count, None)));
    let reports: Vec<Mutex<Vec<SeedReport>>> = suite.iter().map(|_| Mutex::default()).collect();
    let detect = |index: usize, by: String| {
        let mut best = best.lock().unwrap();
        if index < best.0 {
            let found = Detection {
                scenario: suite[index % suite.len()].id.clone(),
                seed: (index / suite.len() + 1) as u64,
                runs: index + 1,
                by,
            };
            *best = (index, Some(found));
        }
    };
    let worker = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= best.lock().unwrap().0 {
                return;
            }
            let (scenario, seed) = (&suite[index % suite.len()], index / suite.len() + 1);
            let seed = seed as u64;
            let (report, _) = run_seed(&SimBackend, scenario, seed);
            if let Some(by) = failing(scenario, &report) {
                detect(index, by);
            }
            let mut reports = reports[index % suite.len()].lock().unwrap();
            reports.push(report);
            for count in COMPARED_AFTER {
                let early = reports.iter().filter(|report| report.seed <= count);
                if seed <= count
                    && early.clone().count() as u64 == count
                    && let Some(by) = costly(scenario, &early.cloned().collect::<Vec<_>>())
                {
                    let rounds = usize::try_from(count - 1).unwrap();
                    detect(rounds * suite.len() + index % suite.len(), by);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..available_parallelism().map_or(1, std::num::NonZero::get) {
            scope.spawn(worker);
        }
    });
    best.into_inner().unwrap().1
}

#[test]
#[ignore = "it takes an hour: cargo xtask score runs it"]
fn search_for_all_planted_bugs() {
    let wanted = std::env::var("BUGS").unwrap_or_default();
    let seeds = std::env::var("SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let wanted: Vec<&str> = wanted.split_whitespace().collect();
    let suite = fenced_suite();
    plant(None);
    if let Some(found) = search(&suite, 1) {
        panic!("without a bug, {found:?}");
    }
    for (name, ..) in catalogue::suite_results() {
        if !wanted.is_empty() && !wanted.contains(&name.as_str()) {
            continue;
        }
        plant(Some(&name));
        let found = search(&suite, seeds);
        plant(None);
        match &found {
            Some(found) => println!("{name}: {found:?}"),
            None => println!("{name}: not found"),
        }
        record(&name, found, seeds);
    }
    write_table();
}

/// Writes the result into the file of a bug. The reason why a bug is not found stays.
fn record(name: &str, found: Option<Detection>, seeds: u64) {
    let path = at_root("bugs").join(name).with_extension("toml");
    let text = fs::read_to_string(&path).unwrap();
    let (bug, before) = text.split_once("\n[suite]\n").unwrap_or((&text, ""));
    let result = match found {
        Some(found) => toml::to_string(&found).unwrap(),
        None if before.starts_with("missed") => before.to_owned(),
        None => format!("missed = \"not within {seeds} seeds of each scenario\"\n"),
    };
    fs::write(&path, format!("{bug}\n[suite]\n{result}")).unwrap();
}

fn write_table() {
    let results = catalogue::suite_results();
    let (mut runs, mut harmless) = (Vec::new(), 0);
    let mut rows = String::new();
    for (name, title, result) in &results {
        let _ = match result {
            SuiteResult::Detection(found) => {
                runs.push(found.runs);
                let Detection { scenario, seed, runs, by } = found;
                writeln!(rows, "| `{name}` | {title} | {scenario} | {seed} | {runs} | {by} |")
            }
            SuiteResult::Missed { missed } => {
                harmless += usize::from(missed.starts_with("harmless"));
                writeln!(rows, "| `{name}` | {title} | not found | | | {missed} |")
            }
            SuiteResult::Unknown {} => continue,
        };
    }
    runs.sort_unstable();
    let (count, found) = (results.len(), runs.len());
    let median = runs.get(found / 2).copied().unwrap_or_default();
    let table = format!(
        "The suite finds {found} of {count} bugs, half of them within {median} runs. {harmless} of the others are harmless.\n\n\
         | bug | mistake | scenario | seed | runs | found by |\n|---|---|---|---|---|---|\n{rows}"
    );
    let page = fs::read_to_string(at_root(PAGE)).unwrap();
    let (before, rest) = page.split_once(BEGIN).expect("the page has a table");
    let (_, after) = rest.split_once(END).expect("the table ends");
    fs::write(at_root(PAGE), format!("{before}{BEGIN}{table}{END}{after}")).unwrap();
}
