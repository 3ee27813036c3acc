//! Each rule of the judge, from both sides.

use std::collections::BTreeMap;

use checker::Evidence;
use checker::Guarantee::{Linearizable, MonotonicReads, NoLostWrite};

use super::Outcome::{Error, Fail, Inconclusive, KnownFailure, Pass};
use super::*;
use crate::cluster::Endpoint;
use crate::run::result::{Cause, Kind};
use crate::spec::scenario::SEEDS_TO_SHOW_VIOLATION;
use crate::spec::scenario::SystemUnderTest;
use crate::spec::system::System;

const WHOLE: Replay = Replay { is_stopped: false, has_diverged: false };
const SHRUNK: &str = "seed = 0\norigin = 'shrunk'";

/// A scenario with each kind of expectation.
fn scenario(head: &str) -> Scenario {
    file(head).scenario
}

fn file(head: &str) -> ScenarioFile {
    let text = format!(
        "{head}\nname = 'x'\n[expect]\n\
         no_lost_write = 'holds'\nlinearizable = 'violated'\nmonotonic_reads = 'any'"
    );
    SystemUnderTest::new(System::find("etcd").unwrap()).parse("x", "x.toml", &text).unwrap()
}

fn with(check: impl Into<Check>, verdict: Verdict) -> SeedReport {
    SeedReport { verdicts: vec![(check.into(), verdict)], ..SeedReport::default() }
}

fn passing() -> SeedReport {
    with(Linearizable, Verdict::Holds)
}

fn violating(check: impl Into<Check>) -> SeedReport {
    with(check, Verdict::Violated(Evidence::default()))
}

fn unknown(check: impl Into<Check>) -> SeedReport {
    with(check, Verdict::unknown("no time"))
}

fn failing(failure: Failure) -> SeedReport {
    SeedReport { failures: vec![failure], ..SeedReport::default() }
}

fn crash() -> Failure {
    Failure::stopped(Endpoint::Node(1), String::new())
}

fn judgement(outcome: Outcome, names: &[&str]) -> Judgement {
    Judgement { outcome, failed_checks: names.iter().map(ToString::to_string).collect() }
}

#[test]
fn each_outcome_has_its_exit_code() {
    let all = [Pass, KnownFailure, Inconclusive, Error, Fail];
    assert!(all.is_sorted());
    assert_eq!(all.map(Outcome::exit_code), [0, 0, 3, 2, 1]);
    assert_eq!(all.map(Outcome::is_success), [true, true, false, false, false]);
    assert_eq!(all.map(Outcome::outweighs_error), [false, false, false, false, true]);
}

#[test]
fn run_has_the_same_judgement_alone_in_a_batch_and_in_a_replay() {
    let scenario = scenario("");
    let judge = Judge::of(&scenario);

    for (run, expected) in [
        (passing(), judgement(Pass, &[])),
        (violating(NoLostWrite), judgement(Fail, &["no_lost_write"])),
        (violating(Linearizable), judgement(KnownFailure, &["linearizable"])),
        (violating(MonotonicReads), judgement(KnownFailure, &["monotonic_reads"])),
        (unknown(NoLostWrite), judgement(Inconclusive, &[])),
        (unknown(MonotonicReads), judgement(Pass, &[])),
        (failing(crash()), judgement(Fail, &["node_stopped"])),
        (failing(Failure::new(Kind::CommandHangs, String::new())), judgement(Fail, &["exit_code"])),
        (
            failing(Failure { cause: Cause::Exited, ..Failure::new(Kind::Misbehaved, "") }),
            judgement(Fail, &["node_stopped"]),
        ),
        (failing(Failure::new(Kind::NoOkRead, "")), judgement(Inconclusive, &[])),
        (failing(Failure::new(Kind::NotReady, String::new())), judgement(Error, &[])),
        (failing(Failure::new(Kind::Broken, String::new())), judgement(Error, &[])),
        (failing(Failure::interrupted()), judgement(Error, &[])),
    ] {
        assert_eq!(judge.run(&run), expected);
        assert_eq!(judge.replay(&run, WHOLE), expected);
        assert_eq!(judge.batch(&[passing(), run]), expected);
    }
    assert_eq!(judge.symptom(&Symptom::Asserted("sorted".into(), Vec::new())), Fail);
}

#[test]
fn only_the_worst_symptoms_are_causes() {
    let scenario = scenario("");
    let judge = Judge::of(&scenario);
    let run = SeedReport {
        failures: vec![crash(), Failure::new(Kind::NoOkRead, "")],
        ..violating(Linearizable)
    };
    assert_eq!(judge.causes(&run), [Symptom::Failed(crash())]);

    let runs = [run, violating(NoLostWrite)];
    assert_eq!(judge.batch(&runs), judgement(Fail, &["no_lost_write", "node_stopped"]));
    assert_eq!(judge.check(Linearizable.into(), &runs), KnownFailure);
}

#[test]
fn no_run_is_no_pass() {
    assert_eq!(Judge::of(&scenario("")).batch(&[]).outcome, Inconclusive);
    assert_eq!(Judgement::worst([]).outcome, Inconclusive);
    assert_eq!(SoakCounts::default().judge().outcome, Inconclusive);
}

#[test]
fn known_failure_fails_if_it_is_sought() {
    let scenario = scenario("");
    let outcome =
        |sought| Judge::of(&scenario).seeking(sought).run(&violating(Linearizable)).outcome;

    assert_eq!(outcome(Sought::AnyViolation), Fail);
    assert_eq!(outcome(Sought::Recorded("linearizable")), Fail);
    assert_eq!(outcome(Sought::Recorded("monotonic_reads")), KnownFailure);
}

#[test]
fn vacuous_run_of_our_own_scenario_fails_except_in_a_finding() {
    let scenario = scenario("");
    let judge = Judge { is_built_in: true, ..Judge::of(&scenario) };
    assert_eq!(judge.failure(&Failure::new(Kind::NoOkRead, "")), Fail);

    let judge = judge.seeking(Sought::Recorded("linearizable"));
    assert_eq!(judge.failure(&Failure::new(Kind::NoOkRead, "")), Inconclusive);
    assert_eq!(judge.failure(&Failure::new(Kind::NotReady, String::new())), Fail);
}

#[test]
fn expected_violation_must_show_within_enough_seeds() {
    let scenario = scenario("");
    let judge = Judge::of(&scenario);
    let mut runs = vec![passing(); SEEDS_TO_SHOW_VIOLATION];

    assert_eq!(judge.batch(&runs[1..]).outcome, Pass);
    assert_eq!(judge.batch(&runs), judgement(Fail, &["linearizable"]));
    assert_eq!(judge.check(Linearizable.into(), &runs), Fail);

    assert_eq!(judge.check(NoLostWrite.into(), &runs), Pass);

    let soak = SoakCounts { expected: judge.expected_violations(&runs), ..soak() };
    assert_eq!(soak.judge(), judge.batch(&runs));

    runs[0] = violating(Linearizable);
    assert_eq!(judge.batch(&runs).outcome, KnownFailure);
}

#[test]
fn expected_violations_add_up_by_scenario_and_check() {
    let entry = |scenario: &str, check: &str, runs, has_shown| ExpectedViolation {
        scenario: scenario.into(),
        check: check.into(),
        runs,
        has_shown,
    };
    let others = [entry("a", "echo", 1, false), entry("b", "set", 1, false)];
    let alike = [true, true, false].map(|has_shown| entry("a", "set", 2, has_shown));
    assert_eq!(
        ExpectedViolation::sum([&others[..], &alike].concat()),
        [&others[..], &[entry("a", "set", 6, true)]].concat()
    );
}

#[test]
fn another_seed_waives_unknown_progress_only_if_the_load_is_drawn() {
    let drawn = file("random = { faults = 1, quiet_period = '5s' }");
    let outcome = |file: &ScenarioFile, check: Check| {
        Judge::of_file(file).batch(&[unknown(check), with(check, Verdict::Holds)]).outcome
    };

    assert_eq!(outcome(&drawn, PROGRESS), Pass);
    assert_eq!(outcome(&drawn, NoLostWrite.into()), Inconclusive);
    assert_eq!(outcome(&file(""), PROGRESS), Inconclusive);
    assert_eq!(Judge::of_file(&drawn).batch(&[unknown(PROGRESS)]).outcome, Inconclusive);
}

#[test]
fn shrunk_file_does_not_pass_with_only_its_own_seed() {
    let other_seed = || SeedReport { seed: 1, ..passing() };

    let shrunk = scenario(SHRUNK);
    let judge = Judge::of(&shrunk);
    assert!(shrunk.to_toml().contains("origin = \"shrunk\""));

    assert_eq!(judge.batch(&[passing()]).outcome, Inconclusive);
    assert_eq!(judge.batch(&[violating(Linearizable)]).outcome, KnownFailure);
    assert_eq!(judge.batch(&[other_seed()]).outcome, Pass);
    assert_eq!(judge.batch(&[passing(), other_seed()]).outcome, Pass);
    assert_eq!(Judge { is_built_in: true, ..judge }.batch(&[passing()]).outcome, Pass);

    let by_hand = scenario("seed = 0\nworkload.min_ok = 0");
    assert_eq!(Judge::of(&by_hand).batch(&[passing()]).outcome, Pass);
}

#[test]
fn replay_that_lacks_its_recorded_failure_is_no_fix() {
    let plain = scenario("");
    let shrunk = scenario(SHRUNK);
    let stopped = Replay { is_stopped: true, ..WHOLE };
    let diverged = Replay { has_diverged: true, ..WHOLE };

    for (replay, outcome) in [(WHOLE, Pass), (stopped, Inconclusive), (diverged, Inconclusive)] {
        assert_eq!(Judge::of(&plain).replay(&passing(), replay).outcome, outcome);
    }
    for judge in [Judge::of(&shrunk), Judge::of(&plain).seeking(Sought::Recorded("echo"))] {
        assert_eq!(judge.replay(&passing(), WHOLE).outcome, Inconclusive);
        assert_eq!(judge.replay(&failing(crash()), diverged).outcome, Fail);
    }
}

#[test]
fn finding_needs_enough_passes_and_no_failure() {
    for (run, with_enough, with_few) in [
        (Pass, Pass, Inconclusive),
        (KnownFailure, KnownFailure, Inconclusive),
        (Inconclusive, Pass, Inconclusive),
        (Error, Pass, Error),
        (Fail, Fail, Fail),
    ] {
        let runs = [Pass.into(), run.into()];
        assert_eq!(finding(&runs, true).outcome, with_enough);
        assert_eq!(finding(&runs, false).outcome, with_few);
    }
}

#[test]
fn bad_luck_is_no_serious_doubt() {
    let scenario = scenario("");
    let judge = Judge::of(&scenario);

    assert!(!judge.is_serious(&Symptom::Failed(Failure::new(Kind::NoOkRead, ""))));
    assert!(!judge.is_serious(&Symptom::Unknown(PROGRESS)));
    assert!(judge.is_serious(&Symptom::Failed(Failure::new(Kind::OutOfReach, String::new()))));
    assert!(judge.is_serious(&Symptom::Unknown(Promise::AnswersAgain.into())));
    assert!(Judge { is_built_in: true, ..judge }.is_serious(&Symptom::Unknown(PROGRESS)));
}

fn named<T>(entries: impl IntoIterator<Item = (&'static str, T)>) -> BTreeMap<String, T> {
    entries.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// A soak that is at each limit, and just passes.
fn soak() -> SoakCounts {
    SoakCounts {
        runs: 20,
        weak_passes: 19,
        inconclusive: 5,
        crash_points_missed: 5,
        workloads: named([("set", WorkloadRuns { all: 10, inconclusive: 5 })]),
        commands: named([("driver", Some(0))]),
        operations: named([("add", 1)]),
        faults: named([("partition", 1), ("kill", 0)]),
        ..SoakCounts::default()
    }
}

#[test]
fn soak_beyond_any_limit_is_inconclusive() {
    assert_eq!(soak().judge().outcome, Pass);

    let workload = |all, inconclusive| named([("set", WorkloadRuns { all, inconclusive })]);
    for soak in [
        SoakCounts { inconclusive: 6, ..soak() },
        SoakCounts { weak_passes: 20, ..soak() },
        SoakCounts { has_serious_doubt: true, ..soak() },
        SoakCounts { crash_points_missed: 6, ..soak() },
        SoakCounts { workloads: workload(0, 0), ..soak() },
        SoakCounts { workloads: workload(9, 5), ..soak() },
        SoakCounts { commands: named([("driver", None)]), ..soak() },
        SoakCounts { operations: named([("add", 0)]), ..soak() },
        SoakCounts { faults: named([("kill", 0)]), ..soak() },
        SoakCounts { faults: named([("partition", 0), ("kill", 1)]), ..soak() },
    ] {
        assert_eq!(soak.judge().outcome, Inconclusive, "{soak:?}");
    }
}

#[test]
fn soak_ends_as_its_worst_run() {
    let mut soak = soak();
    soak.known_checks.insert("linearizable".into());
    assert_eq!(soak.judge(), judgement(KnownFailure, &["linearizable"]));

    soak.has_error = true;
    assert_eq!(soak.judge(), judgement(Error, &[]));

    soak.failed_checks.insert("node_stopped".into());
    assert_eq!(soak.judge(), judgement(Fail, &["node_stopped"]));
}

#[test]
fn soak_without_the_failovers_that_it_should_cause_does_not_pass() {
    let counts = |lacks_failover| SoakCounts { runs: 10, lacks_failover, ..SoakCounts::default() };
    assert_eq!(counts(false).judge().outcome, Outcome::Pass);
    assert_eq!(counts(true).judge().outcome, Outcome::Inconclusive);
}

#[test]
fn listed_failure_is_known_unless_it_is_sought_and_hides_no_other() {
    let scenario = scenario("known_failures = ['no_lost_write', 'no_lost_write unknown']");
    let judge = Judge::of(&scenario);
    let loss = violating(NoLostWrite);
    assert_eq!(judge.run(&loss), judgement(KnownFailure, &["no_lost_write"]));
    assert_eq!(judge.run(&unknown(NoLostWrite)).outcome, Inconclusive);

    for sought in [Sought::AnyViolation, Sought::Recorded("no_lost_write")] {
        assert_eq!(Judge { sought: Some(sought), ..judge }.run(&loss).outcome, Fail);
    }

    let with_crash = SeedReport { failures: vec![crash()], ..loss };
    assert_eq!(judge.run(&with_crash), judgement(Fail, &["node_stopped"]));
}
