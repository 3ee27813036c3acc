//! Shrinking and soaking on the fake backend, in the normal build.
//!
//! Goal: a shrunk scenario is small and readable, and fails again from its file alone, for every
//! kind of failure.
//! Method: test clusters with one flaw each, and scenarios with more faults than the flaw needs.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use checker::Guarantee;
use search::shrink::{Options, Progress, ShrinkResult, shrink};
use search::soak::{self, Config, Control, Finding, Keep, Tally};
use testbed::cluster::Endpoint::Node;
use testbed::error::Error;
use testbed::judge::Outcome;
use testbed::plan::Plan;
use testbed::run::result::{Failure, Symptom};
use testbed::spec::scenario::{End, Scenario, ScenarioFile, Start, SystemHooks};
use testbed::units::HumanDuration;

use super::fake::{FakeBackend, Flaw};
use super::{run_seed, scenario};
use crate::sut;

/// A failover, and many unrelated faults. The event does not occur at a round time.
const CROWDED: &str = r#"
    [[fault]]
    at = "3s"
    session_loss = "replica(1, 0)"
    [[fault]]
    after = "350 ok operations"
    pause = "writer(0)"
    for = "6s"
    [[fault]]
    at = "6s"
    kill = "writer(1)"
    until = "8s"
"#;

fn shrunk(
    flaw: Flaw,
    file: &ScenarioFile,
    symptom: Option<Symptom>,
) -> Result<ShrinkResult, Error> {
    let options = Options { symptom, runs_max: Some(1000), makes_test: true };
    let go_on = |_: Progress| ControlFlow::Continue(());
    shrink(&FakeBackend(flaw), &Plan::new(file.scenario.clone(), 7), options, &go_on)
}

/// All times in a scenario that shrinking may have changed.
fn times(scenario: &Scenario) -> Vec<Duration> {
    let mut times: Vec<Duration> =
        scenario.workload.script.iter().map(|operation| operation.at).collect();
    times.push(scenario.workload.duration);
    for fault in &scenario.faults {
        if let Start::At(at) = fault.start {
            times.push(at);
        }
        if let End::Until(time) | End::For(time) = fault.end {
            times.push(time);
        }
    }
    times
}

/// Parses the written file and runs it, as a user with only that file would.
fn again(flaw: Flaw, shrunk: &ShrinkResult) -> Option<String> {
    let file = shrunk.file("small.toml");
    let read = sut("kv").parse("small", "small.toml", &file).unwrap();
    assert_eq!(read.scenario.seed, Some(shrunk.seed), "{file}");
    let (report, _) = run_seed(&FakeBackend(flaw), &read, shrunk.seed);
    shrunk.symptom.why(&report)
}

/// Makes a system part of the program, as a simulator does. Its runs then count as cheap.
struct BuiltIn;

impl SystemHooks for BuiltIn {
    fn program(&self) -> Option<&'static str> {
        Some("fake")
    }
}

#[test]
fn a_violation_shrinks_to_the_fault_and_the_operation_that_it_needs() {
    let flaw = Flaw::ForgetsAtFailover;
    let costly = scenario(CROWDED);
    let mut cheap = costly.clone();
    cheap.scenario.sut.hooks = &BuiltIn;

    for crowded in [costly, cheap] {
        let small = shrunk(flaw, &crowded, None).unwrap();
        assert_eq!(small.symptom, Symptom::Violated(Guarantee::Linearizable.into(), None));
        assert!(small.is_finished);

        let after = small.after;
        let file = small.file("small.toml");
        assert_eq!((after.faults, after.clients, after.keys), (1, 1, Some(1)), "{file}");
        assert!(after.operations <= 2 && after.operations < small.before.operations);
        assert_eq!(again(flaw, &small), Some(small.why.clone()));
    }
}

/// Regression: `random` expects `progress = "any"`, which made every script invalid.
#[test]
fn a_drawn_run_gets_a_role_a_script_and_a_rate() {
    let named = "[[fault]]\nat = '4s'\npause = 'node(1)'\nfor = '6s'\n[expect]\nprogress = 'any'";
    let small = shrunk(Flaw::ForgetsAtFailover, &scenario(named), None).unwrap();

    let file = small.file("small.toml");
    assert!(file.contains("pause = \"leader\"") && file.contains("script"), "{file}");

    let lasting = small.lasting.unwrap();
    assert!(lasting.scenario.workload.script.is_empty());
    assert!(lasting.rate.is_strong(lasting.rate.seeds_needed()), "{}", lasting.rate);
}

/// Regression: shrunk files contained `at = "22499999.95us"`, the exact time of an event in the
/// run.
#[test]
fn the_times_of_a_shrunk_file_are_whole_milliseconds_and_those_that_were_run() {
    for flaw in [Flaw::ForgetsAtFailover, Flaw::LosesWrites] {
        let small = shrunk(flaw, &scenario(CROWDED), None).unwrap();
        for time in times(&small.scenario) {
            let ns_beyond = time.subsec_nanos() % 1_000_000;
            assert_eq!(ns_beyond, 0, "{}", HumanDuration(time));
        }

        let file = small.file("small.toml");
        assert!(!file.replace("\"0us\"", "").contains("us\""), "{file}");
        assert_eq!(again(flaw, &small), Some(small.why.clone()), "{file}");
    }
}

#[test]
fn panics_stopped_nodes_and_unknown_verdicts_are_shrunk() {
    let stopped = Failure::stopped(Node(2), "the disk is full".to_owned());
    for (flaw, symptom) in [
        (Flaw::Panics, None),
        (Flaw::NodeStops, Some(Symptom::Failed(stopped))),
        (Flaw::RecordsNothing, Some(Symptom::Unknown(Guarantee::OneLog.into()))),
    ] {
        let small = shrunk(flaw, &scenario(CROWDED), symptom).unwrap();
        assert!(small.after.faults == 0, "{flaw:?}: {}", small.after);
        assert!(small.after.clients < 8, "{flaw:?}: {}", small.after);
        assert_eq!(again(flaw, &small), Some(small.why.clone()), "{flaw:?}");
    }
}

#[test]
fn vacuous_run_is_not_shrunk() {
    let vacuous = scenario("[workload]\nmin_ok = 900\n");
    let refused = shrunk(Flaw::Nothing, &vacuous, None).unwrap_err();
    assert!(refused.to_string().starts_with("nothing to shrink: "));
}

#[test]
fn interrupted_shrinking_returns_the_smallest_scenario_so_far() {
    let options = Options { symptom: None, runs_max: Some(1000), makes_test: true };
    let few = |progress: Progress| {
        if progress.runs < 5 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let flaw = Flaw::ForgetsAtFailover;
    let small =
        shrink(&FakeBackend(flaw), &Plan::new(scenario(CROWDED).scenario, 7), options, &few)
            .unwrap();
    assert!(!small.is_finished);
    assert_eq!(small.runs, 5);
    assert_eq!(again(flaw, &small), Some(small.why.clone()));
}

fn config(faults: &str, out: &Path, keep: Keep, runs_max: u64) -> Config {
    Config {
        shrink_runs: None,
        scenarios: vec![scenario(faults)],
        crash_points: Vec::new(),
        slice: (1, 2),
        runs_max: Some(runs_max),
        jobs: 1,
        keep,
        out: out.to_owned(),
        recorded: [].into(),
        commit: "abc".to_owned(),
    }
}

/// Stops a soak when a function says so.
struct Stop<F>(F);

impl<F: Fn() -> bool + Sync> Control for Stop<F> {
    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    fn is_over(&self) -> bool {
        self.0()
    }

    fn stops_shrinking(&self) -> bool {
        self.0()
    }
}

fn soaked(flaw: Flaw, config: &Config) -> Tally {
    soak::soak(&FakeBackend(flaw), config, Tally::starting_at(100), &Stop(|| false)).unwrap()
}

#[test]
fn every_kind_of_failure_is_kept_and_tallied() {
    let panic = "panic at testbed/cli/tests/it/runner/fake.rs";
    let only_linearizable = "[expect]\nread_your_writes = 'any'\nread_your_writes_stable = 'any'\n\
                             monotonic_reads = 'any'\nno_lost_write = 'any'";
    for (flaw, workload, what) in
        [(Flaw::LosesWrites, only_linearizable, "linearizable"), (Flaw::Panics, "", panic)]
    {
        let out = tempfile::tempdir().unwrap();
        let tally = soaked(flaw, &config(workload, out.path(), Keep::Unexpected, 2));
        assert_eq!((tally.runs, tally.found), (2, 2));
        assert_eq!(tally.seeds, Some((101, 103)), "every second seed");
        let kinds: Vec<&String> = tally.distinct.iter().map(|failure| &failure.what).collect();
        assert!(matches!(kinds[..], [kind] if kind.starts_with(what)), "{kinds:?}");

        let dir = out.path().join("found/test-kv_epoch-101-abc");
        let finding = std::fs::read(dir.join("finding.json")).unwrap();
        let finding: Finding = serde_json::from_slice(&finding).unwrap();
        assert!(!finding.why.is_empty() && finding.what.starts_with(what));
        assert!(finding.form.is_some(), "{flaw:?}");
        assert!(dir.join("shrunk.toml").exists(), "{flaw:?}");
    }
}

#[test]
fn cluster_that_never_starts_ends_a_soak_with_an_error() {
    let out = tempfile::tempdir().unwrap();
    let config = config("", out.path(), Keep::Unexpected, 2);
    let backend = FakeBackend(Flaw::NeverReady);

    assert!(soak::soak(&backend, &config, Tally::starting_at(100), &Stop(|| false)).is_err());
    assert_eq!(soak::report(&soak::resume(&config).unwrap(), out.path()).outcome, Outcome::Error);
}

#[test]
fn soak_of_runs_that_show_too_little_is_inconclusive() {
    for (flaw, workload, what) in [
        (Flaw::RecordsNothing, "", "quorum_durability unknown"),
        (Flaw::Nothing, "[workload]\nmin_ok = 900", "too few operations succeeded"),
    ] {
        let out = tempfile::tempdir().unwrap();
        let tally = soaked(flaw, &config(workload, out.path(), Keep::Unexpected, 2));
        let report = soak::report(&tally, out.path());
        assert_eq!((report.outcome, tally.inconclusive[what].count), (Outcome::Inconclusive, 2));
        assert!(out.path().join("inconclusive/test-kv_epoch-101-abc.toml").exists());
    }
}

#[test]
fn resumed_soak_equals_one_without_a_break() {
    let [whole, parts] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let whole = soaked(Flaw::Nothing, &config("", whole.path(), Keep::Unexpected, 4));

    let half = config("", parts.path(), Keep::Unexpected, 2);
    assert!(soak::resume(&half).is_err());
    soaked(Flaw::Nothing, &half);
    let earlier = soak::resume(&half).unwrap();
    assert_eq!(
        soak::soak(&FakeBackend(Flaw::Nothing), &half, earlier, &Stop(|| false)).unwrap(),
        whole
    );
    assert!(soak::resume(&Config { slice: (0, 2), ..half }).is_err(), "each slice has its own");
}

#[test]
fn expected_violations_are_kept_only_on_request() {
    let expected = "[expect]\nread_your_writes = \"any\"\nmonotonic_reads = \"any\"\nno_lost_write = \"any\"\n\
                    linearizable = \"any\"\nread_your_writes_stable = \"any\"\n";
    for (keep, found, outcome) in
        [(Keep::Unexpected, 0, Outcome::KnownFailure), (Keep::Violated, 2, Outcome::Fail)]
    {
        let out = tempfile::tempdir().unwrap();
        let tally = soaked(Flaw::LosesWrites, &config(expected, out.path(), keep, 2));
        assert_eq!((tally.found, tally.runs), (found, 2), "{:?}", tally.distinct);
        assert_eq!(soak::report(&tally, out.path()).outcome, outcome);
    }
}

#[test]
fn soak_stopped_during_shrinking_keeps_its_finding() {
    let out = tempfile::tempdir().unwrap();
    let config = config(CROWDED, out.path(), Keep::Unexpected, 1_000_000);

    // `stop` is called before the first run, before its shrinking, and after each run of the
    // shrinking.
    let asked = AtomicU64::new(0);
    let stop = || asked.fetch_add(1, Ordering::Relaxed) > 6;

    let backend = FakeBackend(Flaw::LosesWrites);
    let tally = soak::soak(&backend, &config, Tally::starting_at(100), &Stop(stop)).unwrap();
    assert_eq!((tally.runs, tally.found), (1, 1));

    let dir = out.path().join("found/test-kv_epoch-101-abc");
    assert!(sut("kv").load(&dir.join("shrunk.toml")).is_ok());
    let found = std::fs::read_dir(out.path().join("found")).unwrap();
    assert_eq!(found.count(), 1, "nothing unfinished stays behind");

    // Failures are compared by form only when they are fully shrunk.
    assert_eq!(soak::merge(&[out.path().to_owned()]).unwrap()[0].example.form, None);
}
