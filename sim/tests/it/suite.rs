//! The suite in the simulator.
//!
//! Goal: every scenario has the result that its file expects, and a seed gives the same bytes
//! whatever else runs.
//! Method: a few seeds of each scenario run under both protocols, through the program itself. To
//! compare the bytes, two processes with different numbers of threads run them, and every file of
//! every run is compared.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use checker::Guarantee;
use checker::limits::LINK_GRACE_NS;
use search::planner::Planner;
use sim::backend::SimBackend;
use sim::system::{Settings, store};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, Kind, RunResult, SeedReport};
use testbed::run::runner::run_plan;
use testbed::spec::scenario::suite::Suite;
use testbed::spec::scenario::{
    Capability, End, Expectation, FaultKind, SEEDS_TO_SHOW_VIOLATION, Scenario, ScenarioFile, Start,
};
use testbed::workload::Check;

/// The scenarios of the suite.
pub(crate) fn all() -> Vec<Scenario> {
    Suite::Kv.names().map(|name| store().find(name).unwrap().scenario).collect()
}

fn sim(arguments: &[&str], out: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command.args(arguments).arg("--out").arg(out).output().unwrap()
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Paths and contents of all files below a directory.
fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            let below = files(&path).into_iter();
            found.extend(below.map(|(below, bytes)| (format!("{name}/{below}"), bytes)));
        } else {
            found.insert(name, fs::read(&path).unwrap());
        }
    }
    found
}

/// Runs the suite with these seeds, and checks that every run is as its scenario expects. Returns
/// the batches.
fn suite_is_as_expected(flags: &[&str]) -> Vec<serde_json::Value> {
    let out = tempfile::tempdir().unwrap();
    let output = sim(&[flags, &["--json"]].concat(), out.path());
    let summary: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();

    let batches = summary["batches"].as_array().unwrap();
    let wrong: Vec<_> = batches
        .iter()
        .filter(|batch| batch["outcome"] != "pass" && batch["outcome"] != "known_failure")
        .collect();
    assert!(wrong.is_empty() && !batches.is_empty(), "{wrong:#?}");
    batches.clone()
}

/// Runs the plan that a seed draws from a file.
fn run_seed(backend: &dyn Backend, file: &ScenarioFile, seed: u64) -> (SeedReport, RunResult) {
    run_plan(backend, &Planner::new(backend, file).plan(seed))
}

#[test]
fn every_scenario_is_as_expected_under_both_protocols() {
    suite_is_as_expected(&["--seed", "1"]);
}

#[test]
#[ignore = "nightly"]
fn fenced_protocol_holds_in_more_seeds() {
    // Regression: with `--fencing`, the default was 100 seeds instead of the 3 of the help text.
    let batches = suite_is_as_expected(&["--fencing", "epoch"]);
    assert!(batches.iter().all(|batch| batch["seeds"] == 3));
    suite_is_as_expected(&["--seed", "4", "--runs", "9", "--fencing", "epoch"]);
}

#[test]
#[ignore = "long"]
fn random_scenarios_hold() {
    suite_is_as_expected(&["run", "random", "--runs", "100", "--fencing", "epoch"]);
}

/// Regression: `rolling-restart` allowed a wait of 3.5 s, and its faults ended after 3 s.
#[test]
fn a_fault_outlasts_each_bound_that_a_scenario_tightens() {
    for scenario in all().iter().filter(|scenario| !scenario.faults.is_empty()) {
        let workload = &scenario.workload;
        let bound = workload.availability_timeout;
        if bound
            >= Settings::of(scenario).session_timeout + workload.deadline + Duration::from_secs(2)
        {
            continue;
        }

        let mut lengths = scenario.faults.iter().map(|fault| match (&fault.start, fault.end) {
            (_, End::For(length)) => length,
            (Start::At(start), End::Until(end)) => end - *start,
            (Start::At(start), End::WithTheWorkload) => workload.duration - *start,
            _ => Duration::ZERO,
        });
        let grace = Duration::from_nanos(2 * LINK_GRACE_NS);
        assert!(lengths.any(|length| length > bound + grace), "{}", scenario.source);
    }
}

/// Checks that each violation that a scenario expects occurs within the budget of seeds, and that
/// nothing else goes wrong until then.
fn shows_expected_violations(file: ScenarioFile) {
    let scenario = &file.scenario;
    let fencing = scenario.variant;
    let expected = |check: &Check| scenario.promises().expected(*check);
    let mut missing = scenario.checks().all();
    missing.retain(|guarantee| expected(guarantee) == Expectation::Violated);

    for seed in 1..=SEEDS_TO_SHOW_VIOLATION as u64 {
        if missing.is_empty() {
            return;
        }
        let run =
            format!("cargo sim replay {} --seed {seed} --fencing {}", scenario.source, fencing);
        let (report, _) = run_seed(&SimBackend, &file, seed);
        assert_eq!(report.failures, [], "{run}");
        for (guarantee, verdict) in &report.verdicts {
            assert!(
                verdict.holds() || expected(guarantee) != Expectation::Holds,
                "{run}: {guarantee}"
            );
            missing.retain(|check| check != guarantee || !verdict.is_violated());
        }
    }
    assert!(missing.is_empty(), "{} never violates {missing:?}", scenario.source);
}

#[test]
#[ignore = "long"]
fn every_scenario_shows_the_violations_that_it_expects() {
    for file in Suite::Kv.names().map(|name| store().find(name).unwrap()) {
        for fencing in file.scenario.variants() {
            shows_expected_violations(file.under(&fencing));
        }
    }
}

#[test]
fn failures_in_the_docs_fail_unfenced_and_hold_fenced() {
    let out = tempfile::tempdir().unwrap();
    for name in ["lost-write", "split-brain", "writer-with-amnesia"] {
        let file = format!("{}/../docs/store/faults/{name}.toml", env!("CARGO_MANIFEST_DIR"));
        shows_expected_violations(store().load(file.as_ref()).unwrap());
        let fenced = sim(&["run", &file, "--fencing", "epoch", "--runs", "10"], out.path());
        assert_eq!(fenced.status.code(), Some(0), "{}", text(&fenced));
    }
}

/// The first seed in which a scenario violates a guarantee under the unfenced protocol.
pub(crate) fn violating_seed(name_or_file: &str, guarantee: Guarantee) -> String {
    let scenario = store().find(name_or_file).unwrap().under("none");
    let violates = |seed: &u64| {
        let (report, _) = run_seed(&SimBackend, &scenario, *seed);
        report
            .verdicts
            .iter()
            .any(|(check, verdict)| *check == Check::from(guarantee) && verdict.is_violated())
    };
    (1..=SEEDS_TO_SHOW_VIOLATION as u64).find(violates).expect("no seed violates it").to_string()
}

#[test]
#[ignore = "long"]
fn two_processes_write_the_same_bytes() {
    assert_same_bytes(&all().into_iter().rev().step_by(8).collect::<Vec<_>>());
}

#[test]
#[ignore = "nightly"]
fn two_processes_write_the_same_bytes_in_every_scenario() {
    assert_same_bytes(&all());
}

fn assert_same_bytes(scenarios: &[Scenario]) {
    let run = |jobs: &str| {
        let directory = tempfile::tempdir().unwrap();
        let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
        sim.arg("run").args(scenarios.iter().map(|scenario| &scenario.source));
        sim.args(["--matrix", "--seed", "3", "--keep=all", "--jobs", jobs]);
        sim.args(["--out", "runs"]).current_dir(&directory); // The pages name the path.
        let output = sim.output().unwrap();
        (text(&output), files(&directory.path().join("runs")))
    };

    let ((text, files), (text_again, files_again)) = (run("1"), run("3"));
    assert_eq!(text, text_again);

    let batches: usize = scenarios.iter().map(|scenario| scenario.variants().len()).sum();
    let runs = files.keys().filter(|name| name.ends_with("verdict.json"));
    assert_eq!(runs.count(), batches, "each run is kept");
    assert!(files.keys().eq(files_again.keys()));
    for (name, bytes) in &files {
        assert!(*bytes == files_again[name], "{name} differs from process to process");
    }
}

#[test]
fn replay_matches_the_saved_run() {
    let out = tempfile::tempdir().unwrap();
    let scenario = "writer-isolated";
    let seed = &violating_seed(scenario, Guarantee::NoLostWrite);
    sim(&["run", scenario, "--fencing", "none", "--seed", seed], out.path());

    let dir = out.path().join(scenario).join("none").join(seed);
    let kept = dir.join("scenario.toml").display().to_string();

    let by_name = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["replay", scenario, "--seed", seed, "--fencing", "none"])
        .output()
        .unwrap();
    let by_file = Command::new(env!("CARGO_BIN_EXE_sim")).args(["replay", &kept]).output().unwrap();
    assert_eq!(by_name.status.code(), Some(0), "{}", text(&by_name));
    assert!(text(&by_name).contains("KNOWN FAILURE"));

    let timeline = |output: &Output| {
        let text = text(output);
        let lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines[1..lines.len() - 2].to_vec() // The title and the command name the scenario.
    };
    assert_eq!(timeline(&by_name), timeline(&by_file));

    let text = text(&by_name);
    for word in ["#### FAULT 1", "BECOMES THE WRITER", "VIOLATED", ">>"] {
        assert!(text.contains(word), "{word}");
    }
}

#[test]
fn every_kind_of_fault_fires_and_nothing_breaks_under_epoch() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/files/every-kind.toml");
    let file = store().load(&path).unwrap();
    for seed in 1..=5 {
        let (report, result) = run_seed(&SimBackend, &file, seed);
        assert_eq!(report.failures, [], "seed {seed}");
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "seed {seed}: {guarantee} {verdict}");
        }

        let events = result.events.iter().map(|event| event.kind.to_string());
        let fired: Vec<String> = events.filter(|event| event.starts_with("fault")).collect();
        let actions = file.scenario.variant().actions.names();
        let kinds = FaultKind::COMMON
            .into_iter()
            .filter(|kind| kind.unmet_need(&SimBackend.capabilities()).is_none());
        for kind in kinds.map(|kind| kind.to_string()).chain(actions.map(str::to_owned)) {
            let fired = fired.iter().any(|event| event.contains(&kind));
            assert!(fired, "seed {seed}: no {kind}");
        }
    }
}

/// Simulator backend in which a task of a machine panics.
struct Panicking;

impl Backend for Panicking {
    fn name(&self) -> &'static str {
        "panicking"
    }

    fn capabilities(&self) -> Vec<Capability> {
        SimBackend.capabilities()
    }

    fn run(&self, &Plan { seed, .. }: &Plan) -> RunResult {
        let runtime = madsim::runtime::Runtime::with_seed_and_config(seed, Default::default());
        drop(runtime.create_node().build().spawn(async { panic!("a broken invariant") }));
        runtime.block_on(async { tokio::time::sleep(Duration::from_secs(1)).await });
        RunResult::default()
    }
}

#[test]
fn a_panic_inside_the_simulator_fails_its_run_and_no_other() {
    let scenario = store().parse("x", "x.toml", "name = \"x\"\n").unwrap();
    let (report, _) = run_seed(&Panicking, &scenario, 1);
    let [Failure { kind: Kind::Panicked, detail: message, .. }] = &report.failures[..] else {
        panic!("{:?}", report.failures);
    };
    assert!(message.contains("a broken invariant (") && message.contains("suite.rs"), "{message}");

    let (report, _) = run_seed(&SimBackend, &scenario, 1);
    assert_eq!(report.failures, []);
}
