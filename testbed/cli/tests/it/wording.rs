//! The sentences of all faults, targets and points, for a reviewer to read in `faults.txt`.
//!
//! A line without indentation is a system and a fault, in which `T` is first one node and then
//! several. `cargo xtask bless` rewrites the sentences below each, and the text of the reports in
//! `reports.txt`.

use std::collections::BTreeSet;
use std::fs;

use testbed::spec::scenario::{DiskFault, Endpoint, FaultKind, Pick, Scenario, Target};
use testbed::wording::Wording;

use crate::program::Site;
use crate::{snapshot, sut, verdicts};

const FILE: &str = "faults.txt";

fn scenario(system: &str, fault: &str) -> Scenario {
    let cluster = if system == "etcd" { "cluster.nodes = 5" } else { "" };
    let text = format!("name = 'x'\n{cluster}\nfault = [{{ {fault} }}]");
    sut(system)
        .parse("x", "x.toml", &text)
        .unwrap_or_else(|error| panic!("{fault}: {error}"))
        .scenario
}

/// The sentences of the first fault: in a summary, at its start, and at its end.
fn sentences(scenario: &Scenario) -> String {
    let hosts = [
        (Target::ALL, scenario.topology().nodes()),
        (Target::Caller, 1..=1),
        (Target::ANY, 2..=2),
        (Target::shard(0, Pick::Leader), 1..=1),
        (Target::shard(0, Pick::All), 1..=3),
        (Target::nodes(Pick::Leader), 1..=1),
        (Target::nodes(Pick::Follower(0)), 2..=2),
        (Target::nodes(Pick::Majority), 1..=3),
        (Target::nodes(Pick::Minority), 4..=5),
    ];
    let hosts = hosts.map(|(target, ids)| (target, ids.map(Endpoint::Node).collect()));
    let fired = Wording::new(scenario.topology()).with(hosts).begun();

    let scheduled = &scenario.faults[0];
    format!(
        "    {}\n    begins: {}\n    is over: {}\n",
        Wording::new(scenario.topology()).timed(scheduled),
        fired.scheduled(scheduled),
        fired.condition(&scheduled.fault)
    )
}

#[test]
fn every_kind_of_fault_has_its_reviewed_sentences() {
    let reviewed = fs::read_to_string(snapshot::path(FILE)).unwrap();
    let kinds = FaultKind::COMMON.iter().filter(|kind| **kind != FaultKind::Disk);
    let of_disks = DiskFault::all().map(|fault| format!("disk-{}", fault.name()));
    let mut missing: BTreeSet<String> = kinds.map(FaultKind::to_string).chain(of_disks).collect();

    let mut text = String::new();
    for case in reviewed.lines().filter(|line| !line.starts_with(' ')) {
        let (system, fault) = case.split_once(": ").unwrap();
        let faults = ["'leader'", "'majority'"].map(|target| fault.replace('T', target));

        text += &format!("{case}\n");
        for fault in BTreeSet::from(faults) {
            let scenario = scenario(system, &fault);
            missing.remove(&scenario.faults[0].fault.name());
            text += &sentences(&scenario);
        }
    }
    assert!(missing.is_empty(), "add a line for each of {missing:?} to {FILE}");

    snapshot::assert_file(FILE, &text);
}

#[test]
#[ignore = "needs virtual time"]
fn every_outcome_has_its_reviewed_report() {
    let mut text = String::new();
    for (flaw, line) in [
        ("none", "run no-faults --seed 1 -- ./test.sh"),
        ("fails", "run no-faults --seed 1 -- ./test.sh"),
        ("none", "soak no-faults --seed 1 --runs 1 -- ./test.sh"),
        ("never-syncs", "run known-loss.toml --seed 1 --system server.toml"),
        ("never-logs", "run point.toml --seed 1 --bin ./store.py"),
    ] {
        let site = Site::new();
        verdicts::install(&site, flaw);
        let output = site.command(&Vec::from_iter(line.split(' '))).output().unwrap();

        let report = snapshot::without_numbers(&String::from_utf8(output.stdout).unwrap());
        text += &format!("$ splitbrain {line} (flaw: {flaw})\n{report}\n");
    }
    snapshot::assert_file("reports.txt", &text);
}
