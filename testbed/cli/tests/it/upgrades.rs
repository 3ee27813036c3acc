//! Restarts that change the parameters of hosts. `files/versioned.py` has the planted bug.

use std::collections::BTreeSet;
use std::process::Command;

use search::survey::Survey;
use testbed::spec::scenario::{Change, FaultKind, SystemUnderTest};
use testbed::spec::system::System;

use crate::plans;
use crate::program::{Ended, Site};

const SYSTEM: &str = r#"
nodes = 2
tolerates = ["kill", "stop", "restart"]
files.version = "{version}"
process = [{ run = "exec {python} -S {script} serve {ip} {dir} {shared}" }]
client.run = "python3 -S versioned.py client {ip}"
probe.ready = { tcp = "{ip}:7000" }

[parameters]
python = "python3"
script = "versioned.py"
version = { default = "old", values = ["old", "compatible", "eager"] }
unused = 1
"#;

const ROLLING: &str = "rolling.interval = '3s'";

fn site() -> Site {
    let site = Site::new();
    site.write("app.toml", SYSTEM);
    site.write("versioned.py", include_str!("../files/versioned.py"));
    site
}

/// Runs a short scenario with these further fields.
fn run(site: &Site, fields: &str, flags: &str) -> Ended {
    let workload = "duration = '5s', clients = 2, keys = 2, ops_per_second = 8, min_ok = 5";
    site.write("x.toml", &format!("name = 'x'\nworkload = {{ {workload} }}\n{fields}"));
    site.line(&format!("run x.toml -s app.toml {flags}"))
}

/// The field `fault`, with one of these in each second.
fn faults(each: &[&str]) -> String {
    let tables = (1..).zip(each).map(|(at, fault)| format!("{{ at = '{at}s', {fault} }}"));
    format!("fault = [{}]", tables.collect::<Vec<_>>().join(", "))
}

#[test]
#[ignore = "needs virtual time"]
fn rolling_upgrade_fails_only_if_the_versions_are_incompatible() {
    let site = site();
    run(&site, ROLLING, "--upgrade version=compatible").assert(0, &["sets version=compatible"]);
    run(&site, ROLLING, "--upgrade version=eager").assert(1, &["--upgrade version=eager"]);
}

#[test]
#[ignore = "needs virtual time"]
fn parameters_stay_changed_until_a_rollback() {
    let site = site();
    let upgrade = "restart = 'all', parameters.version = 'eager'";
    run(&site, &faults(&[upgrade, "restart = 'node(1)'"]), "").assert(0, &[]);
    run(&site, &faults(&[upgrade, "restart = 'node(1)', parameters = 'old'"]), "").assert(1, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn upgrade_that_never_runs_is_inconclusive() {
    let site = site();
    let undone = [
        "kill = 'node(1)', for = '2s', parameters = 'new'",
        "restart = 'node(1)', parameters = 'old'",
    ];
    run(&site, &faults(&undone), "--upgrade version=eager").explains(3, &[]);
}

#[test]
#[ignore = "needs virtual time"]
fn upgrade_that_is_impossible_or_untrusted_is_refused() {
    let site = site();
    site.script("wrapper", "#!/bin/sh\nexec ./absent-program");
    let untrusted = faults(&["restart = 'any', parameters.python = 'reboot'"]);
    let paused = faults(&["pause = 'any', parameters = 'old'"]);

    for (fields, flags) in [
        (ROLLING, ""),
        (ROLLING, "--upgrade version=old"),
        (ROLLING, "--upgrade unused=2"),
        (ROLLING, "--upgrade nodes=3"),
        (ROLLING, "--upgrade python=python0"),
        (ROLLING, "--upgrade script=absent.py"),
        (ROLLING, "--upgrade python=./wrapper"),
        ("", "--upgrade version=eager"),
        (&untrusted, "--set python=python3"),
        (&paused, ""),
    ] {
        run(&site, fields, flags).explains(2, &[]);
    }
}

#[test]
#[ignore = "needs virtual time"]
fn upgrade_restarts_only_the_kinds_and_services_that_it_changes() {
    let site = site();
    site.write("store.toml", SYSTEM);
    let system = r#"
        parameters.nap = 1000
        upgrade.store.version = "eager"
        services.store.system = "./store.toml"
        kinds.web = { nodes = 2, run = "exec sleep 1000" }
        kinds.worker.run = "exec sleep {nap}"
        client.run = "python3 -S versioned.py client store-{id}"
    "#;
    site.write("app.toml", system);

    run(&site, ROLLING, "--upgrade nap=2000").assert(1, &["store.version=eager"]);
    let saved = std::fs::read_to_string(site.path("runs/x/app/1/scenario.toml")).unwrap();
    let stops: Vec<_> = saved.lines().filter(|line| line.starts_with("stop")).collect();
    assert!(stops.len() == 3 && stops[2].contains("node(3)"), "{stops:?}");
}

#[test]
fn every_seed_upgrades_and_none_rolls_back_unless_that_is_tolerated() {
    let mut etcd = System::find("etcd").unwrap();
    etcd.set_upgrade("program", "new-etcd").unwrap();
    let sut = SystemUnderTest::new(etcd);
    let file = sut.find("random").unwrap();

    let mut shutdowns = BTreeSet::new();
    for drawn in plans::drawn(&file, &Survey::assumed(), 60) {
        assert_eq!(sut.parse("random", "random", &drawn.to_toml()).unwrap().scenario, *drawn);
        assert!(drawn.upgrades());

        for scheduled in drawn.faults.iter().filter(|scheduled| scheduled.change.is_some()) {
            assert_eq!(scheduled.change, Some(Change::Upgrade));
            shutdowns.insert(scheduled.fault.kind());
        }
    }
    assert!(shutdowns.is_superset(&[FaultKind::Stop, FaultKind::PowerLoss].into()));
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn soak_finds_the_incompatibility_and_its_finding_tests_the_fix() {
    let site = site();
    let soak = site.line("soak -s app.toml --upgrade version=eager --runs 8 --fail-fast -j 1");
    soak.assert(1, &["for an upgrade"]);

    site.line(soak.after("replay: ")).assert(1, &["for an upgrade"]);
    let test = soak.after("test a fix: ");
    site.line(test).assert(1, &[]);
    site.line(&format!("{test} --upgrade version=compatible")).assert(0, &[]);
}

#[test]
#[ignore = "nightly, needs Python"]
fn upgrade_of_the_system_file_runs_in_real_time() {
    let site = site();
    site.write("app.toml", &format!("{SYSTEM}[upgrade]\nversion = 'eager'"));
    run(&site, ROLLING, "--backend plain").assert(1, &[]);
    run(&site, ROLLING, "--backend plain --upgrade version=compatible").assert(0, &[]);
}

#[test]
#[ignore = "nightly, needs micromamba"]
fn etcd_can_be_upgraded_but_not_downgraded() {
    let site = Site::new();
    let mut install = Command::new("micromamba");
    install.args(["create", "-qy", "--always-copy", "-c", "conda-forge", "etcd=3.3.15", "-p"]);
    assert!(install.arg(site.path("old")).status().unwrap().success());

    let run = |scenario| {
        let old = ["--set", "program=old/bin/etcd", "--set", "log_flags="];
        site.run(
            &[&["run", scenario, "-s", "etcd", "--upgrade", "program=etcd"], &old[..]].concat(),
        )
    };
    run("rolling-upgrade").assert(0, &["from \"etcd Version: 3.3.15\" to \"etcd Version: 3.4"]);
    run("rolling-rollback").assert(1, &["cannot be downgraded"]);
}
