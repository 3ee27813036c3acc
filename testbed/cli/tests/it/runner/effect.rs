//! Faults that come late, find no target or meet no operation, and faults of the clients.
//!
//! Goal: a run passes only if its faults took effect, and a skipped drawn fault is no alarm.

use checker::{Event, EventKind};
use search::planner::Planner;
use testbed::run::result::{Failure, Kind};

use super::fake::{FakeBackend, Flaw};
use super::{faults, run, run_seed, scenario, summary};
use crate::sut;

const SECOND_NS: u64 = 1_000_000_000;
const KILL_LEADER: &str = "[[fault]]\nat = '2s'\nkill = 'leader'\nfor = '1s'\n";

#[test]
fn late_fault_is_reported() {
    assert!(run(Flaw::Nothing, KILL_LEADER).0.notes.is_empty());

    let note = "fault 1 was due at 2.0 s and began at 7.0 s: no node was the writer of shard 0";
    let (report, _) = run(Flaw::NoRolesUntil(7), KILL_LEADER);
    assert_eq!(report.failures, []);
    assert_eq!(report.notes, [note]);
    assert!(summary(Flaw::NoRolesUntil(7), &scenario(KILL_LEADER), 1).to_string().contains(note));
}

#[test]
fn drawn_fault_without_a_target_is_skipped_and_never_overlaps_the_next() {
    let recurring = "nemesis = { faults = ['kill'], interval = '1s' }\n[workload]\nmin_ok = 1\n";
    let (report, result) = run(Flaw::NoRolesUntil(20), recurring);
    assert_eq!(report.failures, []);
    assert!(report.notes.is_empty());

    let phases = faults(&result);
    let plan = Planner::new(&FakeBackend(Flaw::Nothing), &scenario(recurring)).plan(7);
    assert!(phases.len() < 2 * plan.scenario.faults.len(), "none was skipped");
    for pair in phases.chunks(2) {
        assert_eq!([&pair[0].phase, &pair[1].phase], ["\"begin\"", "\"end\""], "{phases:?}");
    }
}

#[test]
fn run_in_which_no_drawn_fault_fires_is_vacuous() {
    let scenario = scenario("nemesis = { faults = ['kill'], interval = '10m' }\n");
    let mut vacuous = 0;
    for seed in 0..6 {
        let (report, result) = run_seed(&FakeBackend(Flaw::NoRolesUntil(60)), &scenario, seed);
        let is_vacuous = report
            .failures
            .iter()
            .any(|why| matches!(why, Failure { kind: Kind::NoDrawnFault, .. }));
        assert_eq!(is_vacuous, faults(&result).is_empty(), "{:?}", report.failures);
        vacuous += u32::from(is_vacuous);
    }
    assert!(vacuous > 0);
}

#[test]
fn fault_that_meets_no_operation_is_vacuous() {
    let (report, _) = run(Flaw::Nothing, "[[fault]]\nat = '0s'\nkill = 'node(2)'\nfor = '1ms'\n");
    let [failure @ Failure { kind: Kind::NoEffect, .. }] = &report.failures[..] else {
        panic!("{:?}", report.failures);
    };
    assert!(failure.is_vacuous());
}

/// Regression: a short power loss between two operations "had no effect".
#[test]
fn power_loss_is_vacuous_only_before_the_first_operation() {
    let is_vacuous = |fault: &str, at: &str| {
        let workload = "workload = { clients = 1, ops_per_second = 2, min_ok = 1 }";
        let text = format!("{workload}\n[[fault]]\nat = '{at}'\n{fault} = 'node(2)'\nfor = '1ms'");
        let (report, _) = run(Flaw::Nothing, &text);
        report
            .failures
            .iter()
            .any(|failure| matches!(failure, Failure { kind: Kind::NoEffect, .. }))
    };

    assert!(is_vacuous("pause", "3s"), "an operation is open at that time");
    assert!(!is_vacuous("power_loss", "3s"));
    assert!(is_vacuous("power_loss", "0s"));
}

#[test]
fn full_disk_that_no_write_meets_is_vacuous() {
    let text = "name = 'x'\n[[fault]]\nat = '2s'\ndisk = { node = 'leader', fault = 'full' }\n";
    let scenario = sut("kv").parse("x", "x.toml", text).unwrap();
    let (report, _) = run_seed(&FakeBackend(Flaw::DisksHold), &scenario, 7);
    assert!(
        matches!(report.failures[..], [Failure { kind: Kind::NoEffect, .. }]),
        "{:?}",
        report.failures
    );
}

#[test]
fn fault_that_the_backend_refuses_fails_the_run() {
    let (report, _) = run(Flaw::RefusesFaults, KILL_LEADER);
    assert!(
        matches!(report.failures[..], [Failure { kind: Kind::FaultFailed, .. }]),
        "{:?}",
        report.failures
    );
}

#[test]
fn action_of_the_system_recurs() {
    let recurring =
        "nemesis = { faults = ['session_loss'], interval = '4s' }\nworkload.min_ok = 100\n";
    let (report, result) = run(Flaw::Nothing, recurring);
    assert_eq!(report.failures, []);
    assert!(faults(&result).len() > 4);
    assert!(scenario(recurring).to_toml().contains("faults = [\"session_loss\"]"));

    let text = "name = 'x'\nnemesis = { faults = ['reshard'], interval = '4s' }\n";
    let refusal = sut("kv").parse("x", "x.toml", text).unwrap_err().to_string();
    assert!(refusal.contains("cannot recur") && refusal.contains("session_loss"), "{refusal}");
}

/// The events of the clients during a fault of theirs, which outlasts every deadline.
fn during_fault_of_clients(kind: &str) -> Vec<Event> {
    let fault = format!("[[fault]]\nat = '2s'\n{kind} = 'clients'\nuntil = '20s'\n");
    let (report, result) = run(Flaw::Nothing, &format!("[workload]\nmin_ok = 100\n{fault}"));
    assert_eq!(report.failures, []);
    assert!(report.verdicts.iter().all(|(_, verdict)| verdict.holds()), "{:?}", report.verdicts);

    let has_new_sessions = result.history.iter().any(|event| event.session > Some(8));
    assert_eq!(has_new_sessions, kind == "kill");

    let period = 2 * SECOND_NS..20 * SECOND_NS;
    result.history.into_iter().filter(|event| period.contains(&event.time)).collect()
}

#[test]
fn killed_client_leaves_its_operation_indeterminate() {
    let mut events = during_fault_of_clients("kill");
    events.retain(|event| event.kind != EventKind::Invoke);
    assert_eq!(Vec::from_iter(events.iter().map(|event| event.kind)), [EventKind::Info; 8]);
}

#[test]
fn paused_client_completes_its_operation_late() {
    let events = during_fault_of_clients("pause");
    assert!(!events.is_empty() && events.iter().all(|event| event.kind == EventKind::Invoke));
}
