//! The runner, the workload and the nemesis on a fake backend that is correct, or has one chosen
//! flaw.
//!
//! Goal: a run finds the flaw, never passes without showing anything, and gives the same result for
//! the same seed.

mod effect;
mod fake;
mod nemesis;
mod shrinking;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use checker::{EventKind, Guarantee, NodeEvent, NodeEventKind};
use fake::{FakeBackend, Flaw};
use search::batch::{RunnerConfig, run_all};
use search::fit::{self, MEMORY_LIMIT};
use search::planner::Planner;
use testbed::cluster::Endpoint::Node;
use testbed::judge::Outcome;
use testbed::output::report::Report;
use testbed::output::run_dir::Reproduction;
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, Kind, RunResult, SeedReport};
use testbed::run::runner::{Batch, run_plan};
use testbed::spec::scenario::{ScenarioFile, SystemUnderTest};
use testbed::spec::system::{SHIPPED, System};
use testbed::workload::Check;
use testbed::workload::limits::PROGRESS;

use crate::sut;

/// A scenario for our store, whose nodes stop when their disk fails, as those of the backend do.
/// Drawn faults hit only its nodes.
fn scenario(faults: &str) -> ScenarioFile {
    let (name, file) = SHIPPED.into_iter().find(|(name, _)| *name == "kv").unwrap();
    let changes = "disk.stops_on_error = true\nservices.coordination.tolerates = []";
    let system = System::parse(name, name, &[file, changes]).unwrap();
    let text = format!("name = \"a test\"\n{faults}");
    SystemUnderTest::new(system).parse("test", "test.toml", &text).unwrap()
}

fn run(flaw: Flaw, faults: &str) -> (SeedReport, RunResult) {
    run_seed(&FakeBackend(flaw), &scenario(faults), 7)
}

fn summary(flaw: Flaw, scenario: &ScenarioFile, seeds: u64) -> Report {
    let batch = Batch { file: scenario.clone(), seeds: (1..=seeds).collect() };
    let options =
        RunnerConfig { jobs: 2, out: None, keep_all: false, again: Reproduction::Replayed };
    let batches = [batch];
    let reports = run_all(&FakeBackend(flaw), &batches, &options, &|_, _| {}).unwrap();
    Report::of_runs(&batches, &reports, &Reproduction::Replayed)
}

/// The recorded begin or end of a fault. Its phase and its roles are in JSON.
#[derive(Debug)]
struct FaultEvent {
    phase: String,
    roles: String,
    seconds: f64,
}

fn faults(result: &RunResult) -> Vec<FaultEvent> {
    let text = |event: &NodeEvent, name: &str| match &event.kind {
        NodeEventKind::Other { kind, fields } if kind == "fault" => Some(fields[name].to_string()),
        _ => None,
    };
    let fault = |event: &NodeEvent| {
        let seconds = event.time as f64 / 1e9;
        Some(FaultEvent { phase: text(event, "phase")?, roles: text(event, "roles")?, seconds })
    };
    result.events.iter().filter_map(fault).collect()
}

/// Runs the plan that a seed draws from a file.
fn run_seed(backend: &dyn Backend, file: &ScenarioFile, seed: u64) -> (SeedReport, RunResult) {
    run_plan(backend, &Planner::new(backend, file).plan(seed))
}

#[test]
fn a_right_backend_passes_simple_scenarios() {
    // The others depend on elections, links between nodes and rollbacks, which the fake backend
    // does not have.
    for name in [
        "calm",
        "writer-isolated",
        "writer-cut-from-coordination",
        "power-loss-of-writer",
        "lossy-network",
        "pause-past-lease",
    ] {
        let file = sut("kv").find(name).unwrap();
        let scenario = &file.scenario;
        let (report, result) = run_seed(&FakeBackend(Flaw::Nothing), &file, 3);

        assert_eq!(report.failures, [], "{}", scenario.id);
        assert!(Guarantee::ALL.into_iter().all(|guarantee| report.verdict(guarantee).is_some()));
        for (guarantee, verdict) in &report.verdicts {
            assert!(verdict.holds(), "{}: {guarantee} {verdict}", scenario.id);
        }
        assert!(report.ok() >= 300, "{} has {} ok", scenario.id, report.ok());
        assert!(!report.is_worth_keeping());
        assert_eq!(faults(&result).len(), 2 * scenario.faults.len());
    }
}

#[test]
fn a_backend_that_loses_writes_is_found_out() {
    let (report, _) = run(Flaw::LosesWrites, "");
    let violated: Vec<Check> = report
        .verdicts
        .iter()
        .filter(|(_, verdict)| verdict.is_violated())
        .map(|(guarantee, _)| *guarantee)
        .collect();
    assert!(violated.contains(&Guarantee::Linearizable.into()), "{violated:?}");

    let summary = summary(Flaw::LosesWrites, &scenario(""), 4);
    assert_eq!(summary.outcome, Outcome::Fail);
    let text = summary.to_string();
    assert!(text.contains("linearizable is violated in 4 of 4 seeds: 1, 2, 3, 4\n"), "{text}");
    assert!(text.contains("seed 1: availability: ") && !text.contains("msgs-per-op"), "{text}");
    assert!(text.contains("replay: splitbrain replay test.toml --system kv --seed 1"), "{text}");
}

#[test]
fn a_run_that_shows_nothing_fails() {
    let (report, _) = run(Flaw::AnswersNothing, "[workload]\nrecovery_timeout = \"5s\"");
    assert!(report.failures.iter().any(|failure| failure.detail.starts_with("0 operations were")));
    assert!(
        report.verdict(PROGRESS).is_some_and(checker::Verdict::is_violated),
        "{:?}",
        report.verdicts
    );
    let answers_again = report.verdict(checker::maelstrom::Promise::AnswersAgain);
    assert!(answers_again.is_some_and(checker::Verdict::is_violated));

    let (report, _) = run(Flaw::NeverReady, "");
    assert!(
        matches!(report.failures[..], [Failure { kind: Kind::NotReady, .. }]),
        "{:?}",
        report.failures
    );

    let (report, _) = run(Flaw::Nothing, "[workload]\nmin_ok = 1000");
    assert!(
        matches!(report.failures[..], [Failure { kind: Kind::TooFewOk, ref detail, .. }] if detail.ends_with("1000")),
        "{:?}",
        report.failures
    );
}

#[test]
fn a_fault_that_never_fires_fails_the_run() {
    let (report, _) =
        run(Flaw::Nothing, "[[fault]]\nwhen = \"writer(0) released\"\npause = \"writer(0)\"\n");
    let never =
        Failure::new(Kind::NeverFired, "fault 1 never fired (the writer of shard 0 is paused)");
    assert_eq!(report.failures, [never]);
    assert!(report.is_worth_keeping());
}

#[test]
fn unknown_verdict_is_inconclusive() {
    let summary = summary(Flaw::RecordsNothing, &scenario(""), 2);
    assert_eq!(summary.outcome, Outcome::Inconclusive);
    assert_eq!(summary.outcome.exit_code(), 3);
    assert!(summary.to_string().contains("unknown in 2"), "{}", summary.to_string());
}

#[test]
fn a_panic_and_a_node_that_stops_are_reported_and_do_not_end_the_others() {
    let (report, _) = run(Flaw::Panics, "");
    let [Failure { kind: Kind::Panicked, detail: message, .. }] = &report.failures[..] else {
        panic!("{:?}", report.failures);
    };
    assert!(
        message.contains("the hundredth operation") && message.contains("fake.rs"),
        "{message}"
    );

    let (report, _) = run(Flaw::NodeStops, "");
    let stopped = Failure::stopped(Node(2), "the disk is full".to_owned());
    assert_eq!(report.failures, [stopped]);

    let summary = summary(Flaw::Panics, &scenario(""), 5);
    assert_eq!(summary.batches().next().unwrap().failed.len(), 5);
    assert!(summary.to_string().contains("and 2 more seeds failed"), "{}", summary.to_string());
}

#[test]
fn faults_fire_by_time_by_event_and_by_count_and_stay_with_their_node() {
    let (_, result) = run(
        Flaw::Nothing,
        r#"
        [[fault]]
        at = "5s"
        kill = "writer(0)"
        until = "12s"
        [[fault]]
        when = "writer(0) elected"
        pause = "writer(0)"
        for = "1s"
        [[fault]]
        after = "50 ok writes"
        restart = "replica(1, 0)"
        "#,
    );
    let faults = faults(&result);
    let roles: Vec<(&str, &str)> =
        faults.iter().map(|fault| (&*fault.phase, &*fault.roles)).collect();

    let mut expected = vec![
        ("\"begin\"", "{\"writer(0)\":[1]}"),
        ("\"begin\"", "{\"replica(1, 0)\":[5]}"),
        ("\"begin\"", "{\"writer(0)\":[2]}"),
        ("\"end\"", "{\"writer(0)\":[2]}"),
        ("\"end\"", "{\"writer(0)\":[1]}"),
    ];
    expected.sort_unstable();
    let mut sorted = roles.clone();
    sorted.sort_unstable();
    assert_eq!(sorted, expected);

    let at = |wanted: (&str, &str)| {
        faults[roles.iter().position(|found| *found == wanted).unwrap()].seconds
    };
    assert_eq!((at(("\"begin\"", "{\"writer(0)\":[1]}")) * 100.0).round(), 500.0);
    assert!((9.0..9.1).contains(&at(("\"begin\"", "{\"writer(0)\":[2]}"))));
    assert_eq!((at(("\"end\"", "{\"writer(0)\":[1]}")) * 100.0).round(), 1200.0);
}

#[test]
fn everything_heals_when_the_workload_is_over() {
    let (report, result) =
        run(Flaw::Nothing, "[[fault]]\nat = \"29s\"\npower_loss = \"writer(0)\"\n");
    assert_eq!(report.failures, []);

    let ends: Vec<f64> = faults(&result)
        .iter()
        .filter(|fault| fault.phase == "\"end\"")
        .map(|fault| fault.seconds.round())
        .collect();
    assert_eq!(ends, [30.0]);

    let last = result.history.last().unwrap();
    assert_eq!((last.session, last.kind), (Some(8), EventKind::Ok));
}

#[test]
fn session_continues_as_a_new_process_after_an_unknown_outcome() {
    let (_, result) =
        run(Flaw::Nothing, "[[fault]]\nat = \"5s\"\npause = \"writer(0)\"\nuntil = \"12s\"\n");
    let infos = result.history.iter().filter(|event| event.kind == EventKind::Info);
    let infos: Vec<_> = infos.map(|event| (event.session, event.process)).collect();
    assert!(!infos.is_empty());

    for (session, process) in infos {
        let mut of_process = result.history.iter().filter(|event| event.process == process).rev();
        assert_eq!(of_process.next().map(|event| event.kind), Some(EventKind::Info));
        assert_eq!(process % 9, session.unwrap());
    }
}

#[test]
fn a_fault_that_the_backend_lacks_is_refused_before_the_start() {
    let bent = scenario("[[fault]]\nat = \"1s\"\nclock = { node = \"any\", offset = \"1s\" }\n");

    let refused = fit::check(&FakeBackend(Flaw::Nothing), &bent, MEMORY_LIMIT).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "the backend \"fake\" does not support the fault clock of test: all its processes share \
         one clock; use virtual time (for servers, the backend virtual)"
    );
}

/// Paths and contents of all files below a directory.
fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            found.extend(
                files(&path).into_iter().map(|(below, bytes)| (format!("{name}/{below}"), bytes)),
            );
        } else {
            found.insert(name, fs::read(&path).unwrap());
        }
    }
    found
}

#[test]
fn the_same_seeds_give_the_same_bytes_however_many_run_at_once() {
    let outcome = |jobs| {
        let out = tempfile::tempdir().unwrap();
        let lossy = scenario("[[fault]]\nat = \"5s\"\npause = \"writer(0)\"\nuntil = \"12s\"\n");
        let batches = [
            Batch { file: lossy.under("none"), seeds: (1..=6).collect() },
            Batch { file: lossy, seeds: (4..=9).collect() },
        ];
        let options = RunnerConfig {
            jobs,
            out: Some(out.path().to_owned()),
            keep_all: false,
            again: Reproduction::Replayed,
        };
        let reports =
            run_all(&FakeBackend(Flaw::LosesWrites), &batches, &options, &|_, _| {}).unwrap();
        (
            Report::of_runs(&batches, &reports, &Reproduction::Replayed).to_string(),
            files(out.path()),
        )
    };

    let (text, files) = outcome(1);
    assert_eq!((text, files.clone()), outcome(4));

    let of_one: Vec<&String> =
        files.keys().filter(|name| name.starts_with("test/kv-none/3/")).collect();
    assert_eq!(
        of_one,
        [
            "test/kv-none/3/events.jsonl",
            "test/kv-none/3/history.jsonl",
            "test/kv-none/3/scenario.toml",
            "test/kv-none/3/verdict.json"
        ]
    );
    assert!(files.keys().all(|name| !name.contains("/.")), "nothing unfinished stays behind");
}

#[test]
fn the_dir_of_a_run_runs_again_by_itself() {
    let out = tempfile::tempdir().unwrap();
    let batches = [Batch { file: scenario("").under("none"), seeds: vec![5] }];
    let options = RunnerConfig {
        jobs: 1,
        out: Some(out.path().to_owned()),
        keep_all: false,
        again: Reproduction::Replayed,
    };
    let reports = run_all(&FakeBackend(Flaw::LosesWrites), &batches, &options, &|_, _| {}).unwrap();

    let dir = out.path().join("test/kv-none/5");
    let again = sut("kv").load(&dir.join("scenario.toml")).unwrap();
    assert_eq!((again.scenario.seed, again.scenario.variant.as_str()), (Some(5), "none"));
    let (report, result) = run_seed(&FakeBackend(Flaw::LosesWrites), &again, 5);
    assert_eq!(report, reports[0][0]);

    let history = checker::History::read(&dir.join("history.jsonl")).unwrap();
    let events = |of: &checker::History| {
        of.operations().iter().map(|operation| of.events(operation)).collect::<Vec<_>>()
    };
    assert_eq!(events(&history), events(&checker::History::from_events(&result.history).unwrap()));
    let events = checker::node_events::read(&dir.join("events.jsonl")).unwrap();
    assert_eq!(events.len(), result.events.len());

    // The directory's finding is outdated: a correct backend has nothing to keep for that seed.
    run_all(&FakeBackend(Flaw::Nothing), &batches, &options, &|_, _| {}).unwrap();
    assert!(!dir.exists());
}
