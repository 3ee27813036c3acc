//! Overlapping faults on the fake backend, which records each of them.
//!
//! Goal: a fault lasts from its start to its end, whatever other faults affect the same node in the
//! meantime.

use checker::NodeEventKind;
use testbed::cluster::Endpoint::Node;
use testbed::run::result::{Failure, Kind, RunResult};

use super::fake::{FakeBackend, Flaw};
use super::{run, run_seed};
use crate::sut;

/// Calls of the nemesis to the cluster, each with the second in which it happened.
fn calls(faults: &str) -> Vec<String> {
    calls_in(&run(Flaw::Nothing, faults).1)
}

fn calls_in(result: &RunResult) -> Vec<String> {
    let calls = result.events.iter().filter_map(|event| match &event.kind {
        NodeEventKind::Other { kind, fields } if kind == "call" => {
            let second = event.time / 1_000_000_000;
            Some(format!("{second} {}", fields["call"].as_str()?))
        }
        _ => None,
    });
    calls.collect()
}

/// Regression (`random`, seed 111): a node was paused while it was down, so it ran after its
/// restart. It then acknowledged writes that were impossible according to the record.
#[test]
fn a_node_that_is_paused_while_it_is_dead_stands_still_when_it_is_back() {
    let faults = r#"
        [[fault]]
        at = "5s"
        kill = "node(2)"
        until = "10s"
        [[fault]]
        at = "7s"
        pause = "node(2)"
        until = "15s"
    "#;
    assert_eq!(
        calls(faults),
        [
            "5 inject Kill(Node(2))",
            "10 heal Kill(Node(2))",
            "10 inject Pause(Node(2))",
            "15 heal Pause(Node(2))"
        ]
    );
}

#[test]
fn a_pause_that_is_over_before_the_node_is_back_changes_nothing() {
    let killed = "[[fault]]\nat = \"5s\"\nkill = \"node(2)\"\nuntil = \"10s\"\n";
    let alone = calls(killed);
    for start in ["4s", "6s"] {
        let pause = format!("[[fault]]\nat = \"{start}\"\npause = \"node(2)\"\nuntil = \"8s\"\n");
        let mut both = calls(&format!("{killed}{pause}"));
        // A paused node can still be killed.
        both.retain(|call| call != "4 inject Pause(Node(2))");
        assert_eq!(both, alone, "from {start}");
    }
}

#[test]
fn of_two_slow_disks_and_two_wrong_clocks_the_one_that_still_lasts_counts() {
    let two = |first: &str, second: &str| {
        calls(&format!(
            "[[fault]]\nat = \"5s\"\n{first}\nuntil = \"15s\"\n[[fault]]\nat = \"7s\"\n{second}\nuntil = \"10s\"\n"
        ))
    };
    assert_eq!(
        two(
            "slow_disk = { node = \"node(2)\", delay = \"50ms\" }",
            "slow_disk = { node = \"node(2)\", delay = \"9ms\" }"
        ),
        [
            "5 inject Machine(Node(2), SlowDisk(50ms))",
            "7 inject Machine(Node(2), SlowDisk(9ms))",
            "10 inject Machine(Node(2), SlowDisk(50ms))",
            "15 heal Machine(Node(2), SlowDisk(50ms))"
        ]
    );

    // A clock jumps only when its fault begins.
    assert_eq!(
        two(
            "clock = { node = \"node(2)\", offset = \"1s\", drift_ppm = 900 }",
            "clock = { node = \"node(2)\", drift_ppm = -800 }",
        ),
        [
            "5 inject Machine(Node(2), Clock { offset: 1s, drift_ppm: 900 })",
            "7 inject Machine(Node(2), Clock { offset: 0us, drift_ppm: -800 })",
            "10 inject Machine(Node(2), Clock { offset: 0us, drift_ppm: 900 })",
            "15 heal Machine(Node(2), Clock { offset: 1s, drift_ppm: 900 })"
        ]
    );
}

/// Calls of the nemesis for disk faults from second 5 to second 10.
fn disk_calls(faults: &[&str]) -> Vec<String> {
    let fault = |disk: &&str| {
        format!(
            "[[fault]]\nat = \"5s\"\ndisk = {{ node = \"node(2)\", {disk} }}\nuntil = \"10s\"\n"
        )
    };
    calls(&faults.iter().map(fault).collect::<String>())
}

#[test]
fn a_node_whose_disk_failed_stays_down_until_the_fault_is_over() {
    let failed = disk_calls(&["fault = \"failed-fsync\""]);
    assert_eq!(
        failed,
        [
            "5 break 2 FailedFsync",
            "10 repair 2 FailedFsync",
            "10 inject Kill(Node(2))",
            "10 heal Kill(Node(2))"
        ]
    );

    let torn = disk_calls(&["fault = \"torn-tail\""]);
    assert_eq!(
        torn,
        [
            "5 break 2 TornTail",
            "6 inject Kill(Node(2))",
            "10 repair 2 TornTail",
            "10 inject Kill(Node(2))",
            "10 heal Kill(Node(2))"
        ]
    );

    let lying = disk_calls(&["fault = \"lost-writes\""]);
    assert_eq!(
        lying,
        [
            "5 break 2 LostWrites",
            "10 inject PowerLoss(Node(2))",
            "10 repair 2 LostWrites",
            "10 heal Kill(Node(2))"
        ]
    );
}

/// A restart does not restore data that the disk has lost. So the node must refuse to start, and
/// the nemesis leaves it down. A node that starts has not checked its data.
#[test]
fn a_node_with_damage_in_an_old_file_has_to_refuse_and_stays_down() {
    let flip = |place: &str| {
        format!(
            "[[fault]]\nat = \"5s\"\nuntil = \"10s\"\n\
             disk = {{ node = \"node(2)\", fault = \"bit-flip\", where = \"{place}\" }}\n"
        )
    };
    let refused = |flaw, place: &str| run(flaw, &flip(place)).0.failures;

    assert_eq!(refused(Flaw::DamageIsSeen, "sealed"), []);
    assert_eq!(refused(Flaw::DamageIsSeen, "engine"), []);
    let [Failure { kind: Kind::NodeKeptRunning, host: Some(Node(2)), .. }] =
        refused(Flaw::Nothing, "sealed")[..]
    else {
        panic!("it starts, and no failure is reported");
    };
    assert_eq!(refused(Flaw::Nothing, "engine"), []);

    // The other members can repair damage at the end of a log.
    let [Failure { kind: Kind::NodeStopped, host: Some(Node(2)), .. }] =
        refused(Flaw::DamageIsSeen, "tail")[..]
    else {
        panic!("it refuses, and no failure is reported");
    };

    let later = "[[fault]]\nat = \"15s\"\nkill = \"node(2)\"\nuntil = \"18s\"\n";
    let (report, result) = run(Flaw::DamageIsSeen, &format!("{}{later}", flip("sealed")));
    assert_eq!(report.failures, []);
    let calls = result.events.iter().map(|event| event.kind.to_string());
    assert_eq!(calls.filter(|call| call.contains("heal Kill")).count(), 1);
}

#[test]
fn node_stays_down_until_its_last_fault_heals() {
    let disk = "[[fault]]\nat = \"5s\"\ndisk = { node = \"node(2)\", fault = \"full\" }\nuntil = \"10s\"\n";
    let restart = "[[fault]]\nat = \"8s\"\nrestart = \"node(2)\"\n";
    assert_eq!(
        calls(&format!("{disk}{restart}")),
        [
            "5 break 2 Full",
            "8 inject Kill(Node(2))",
            "10 repair 2 Full",
            "10 inject Kill(Node(2))",
            "10 heal Kill(Node(2))"
        ]
    );

    let kill = "[[fault]]\nat = \"8s\"\nkill = \"node(2)\"\nuntil = \"14s\"\n";
    let calls = calls(&format!("{disk}{kill}"));
    assert_eq!(calls.last().map(String::as_str), Some("14 heal Kill(Node(2))"));
    assert_eq!(calls.iter().filter(|call| call.contains("heal Kill")).count(), 1);
}

/// Regression (`random`, seed 902525): the node was down when the second fault began, so that fault
/// waited. The end of the first fault then started the node on a disk that was still full.
#[test]
fn node_with_a_full_disk_stays_down_until_the_last_fault_that_fills_it_ends() {
    let full = |at: u32, until: u32| {
        format!(
            "[[fault]]\nat = \"{at}s\"\ndisk = {{ node = \"node(2)\", fault = \"full\" }}\nuntil = \"{until}s\"\n"
        )
    };
    let first = full(5, 10);
    let second = full(8, 14);

    for faults in [format!("{first}{second}"), format!("{second}{first}")] {
        let (report, _) = run(Flaw::Nothing, &faults);
        assert_eq!(report.failures, []);
        assert_eq!(
            calls(&faults),
            [
                "5 break 2 Full",
                "14 repair 2 Full",
                "14 inject Kill(Node(2))",
                "14 heal Kill(Node(2))"
            ]
        );
    }
}

/// Regression (same seed): the run reported "n2 kept running after its disk had failed", although
/// another fault had killed the node before it could stop.
#[test]
fn node_that_is_killed_before_its_failed_disk_stops_it_has_not_gone_on() {
    // The disk fails one second after the fault has begun, and the node needs some time to stop.
    let disk = "[[fault]]\nat = \"5s\"\ndisk = { node = \"node(2)\", fault = \"full\" }\nuntil = \"10s\"\n";
    let restart = "[[fault]]\nat = \"6010ms\"\nrestart = \"node(2)\"\n";
    let faults = format!("{disk}{restart}");
    let (report, _) = run(Flaw::Nothing, &faults);
    assert_eq!(report.failures, []);

    let starts = calls(&faults).into_iter().filter(|call| call.contains("heal Kill"));
    assert_eq!(starts.collect::<Vec<_>>(), ["10 heal Kill(Node(2))"]);
}

#[test]
fn suspended_node_stands_still_with_its_clock() {
    let faults = "[[fault]]\nat = \"5s\"\nsuspend = \"node(2)\"\nuntil = \"10s\"\n\
                  [[fault]]\nat = \"7s\"\npause = \"node(2)\"\nuntil = \"12s\"\n";
    assert_eq!(
        calls(faults),
        [
            "5 inject Pause(Node(2))",
            "5 inject Machine(Node(2), Suspend)",
            "10 heal Machine(Node(2), Suspend)",
            "12 heal Pause(Node(2))"
        ]
    );
}

/// The nodes without the coordination service, each time they change, with the second in which that
/// happened.
fn without_coordination(faults: &str) -> Vec<(u64, Vec<u64>)> {
    let (_, result) = run(Flaw::Nothing, faults);
    let changes = result.events.into_iter().filter_map(|event| match event.kind {
        NodeEventKind::Links { without_coordination, .. } => {
            Some((event.time / 1_000_000_000, without_coordination?))
        }
        _ => None,
    });
    changes.collect()
}

/// ZooKeeper takes seconds to start on a busy machine. That time must not count as the shards'
/// recovery time.
#[test]
fn coordination_service_counts_as_reachable_once_it_answers() {
    let faults = "[[fault]]\nat = \"5s\"\nkill = \"coordination\"\nuntil = \"10s\"\n";
    let nodes = (1..=6).collect();
    assert_eq!(without_coordination(faults), [(0, vec![]), (5, nodes), (12, vec![])]);
}

/// Regression (`random`, seed 110007099): a node without a session counted as able to take over.
#[test]
fn node_counts_as_disconnected_until_its_lost_session_has_expired() {
    let faults = "[[fault]]\nat = \"5s\"\nsession_loss = \"node(2)\"\n";
    assert_eq!(without_coordination(faults), [(0, vec![]), (5, vec![2]), (7, vec![])]);
}

#[test]
fn node_whose_disk_is_replaced_stays_down_until_the_fault_is_over() {
    for (name, fault) in [("replaced", "Replaced"), ("old-copy", "OldCopy(2s)")] {
        assert_eq!(
            disk_calls(&[&format!("fault = \"{name}\"")]),
            [
                format!("5 break 2 {fault}"),
                "6 inject Kill(Node(2))".to_owned(),
                format!("10 repair 2 {fault}"),
                "10 inject Kill(Node(2))".to_owned(),
                "10 heal Kill(Node(2))".to_owned(),
            ]
        );
    }
}

#[test]
fn a_disk_fault_that_nothing_came_of_has_not_fired() {
    let fault = "[[fault]]\nat = \"5s\"\ndisk = { node = \"writer(0)\", fault = \"failed-fsync\" }\nfor = \"5s\"\n";
    let (report, _) = run(Flaw::DisksHold, fault);
    let is_missing = |failure: &Failure| matches!(failure, Failure { kind: Kind::NeverFired, .. });
    assert!(report.failures.iter().any(is_missing), "{:?}", report.failures);

    let (report, _) = run(Flaw::DisksHold, &format!("{fault}start_by = \"9s\"\n"));
    assert_eq!(report.failures, [], "it need not fire");

    let (report, _) = run(Flaw::Nothing, fault);
    assert_eq!(report.failures, []);
}

#[test]
fn node_that_keeps_running_after_a_disk_failure_fails_the_run() {
    for fault in ["failed-fsync", "full"] {
        let fault = format!(
            "[[fault]]\nat = \"5s\"\ndisk = {{ node = \"writer(0)\", fault = \"{fault}\" }}\nfor = \"5s\"\n"
        );
        let (report, _) = run(Flaw::NodeGoesOn, &fault);
        let [Failure { kind: Kind::NodeKeptRunning, host: Some(Node(1)), .. }] =
            &report.failures[..]
        else {
            panic!("{:?}", report.failures);
        };
    }
}

/// Regression: a node with a full disk was recorded as down while it kept serving. A delete that it
/// acknowledged was then reported as a write without a quorum.
#[test]
fn node_that_need_not_stop_after_a_disk_failure_is_down_only_while_it_is_paused() {
    let text = r#"
        name = "a test"
        [[fault]]
        at = "4s"
        disk = { node = "node(2)", fault = "full" }
        until = "10s"
        [[fault]]
        at = "7s"
        pause = "node(2)"
        until = "8s"
    "#;
    let scenario = sut("kv").parse("test", "test.toml", text).unwrap();
    let (report, result) = run_seed(&FakeBackend(Flaw::NodeGoesOn), &scenario, 7);
    assert_eq!(report.failures, []);

    let calls = calls_in(&result);
    assert_eq!(calls[1..3], ["7 inject Pause(Node(2))", "8 heal Pause(Node(2))"]);

    let changes = result.events.iter().filter_map(|event| match &event.kind {
        NodeEventKind::Links { down, slow_disks, .. } => {
            Some((event.time / 1_000_000_000, down.contains(&2), slow_disks.contains(&2)))
        }
        _ => None,
    });
    assert_eq!(
        changes.collect::<Vec<_>>(),
        [
            (0, false, false),
            (5, false, true),
            (7, true, true),
            (8, false, true),
            (10, false, false)
        ]
    );
}

/// Regression: a writer that was shutting down counted as healthy, so the election of its successor
/// was reported as an outage.
#[test]
fn node_is_not_healthy_once_it_is_asked_to_stop() {
    let (_, result) = run(Flaw::Nothing, "[[fault]]\nat = '5s'\nstop = 'node(2)'\nuntil = '9s'\n");

    let first_change = result.events.iter().find_map(|event| match &event.kind {
        NodeEventKind::Links { down, slow_disks, .. } if event.time > 0 => {
            Some((down.contains(&2), slow_disks.contains(&2)))
        }
        _ => None,
    });
    assert_eq!(first_change, Some((false, true)), "it may still serve, but need not");
}
