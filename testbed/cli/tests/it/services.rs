//! Services are machines like nodes: every fault hits them, and a soak draws them.
//!
//! The node of the system is a placeholder. The clients use its service, a Redis.

use std::collections::BTreeSet;
use std::fs;

use search::survey::Survey;
use testbed::spec::scenario::Fault;

use crate::plans;
use crate::program::{Ended, Site};

const FORGETFUL: &str = include_str!("../files/forgetful-service.toml");

/// Replacements in that file.
const DURABLE: (&str, &str) = ("--appendonly no", "--appendonly yes --appendfsync always");
const UNSYNCED: (&str, &str) = ("--appendonly no", "--appendonly yes --appendfsync no");

fn site(replacements: &[(&str, &str)]) -> Site {
    let mut system = FORGETFUL.to_owned();
    for (old, new) in replacements {
        assert!(system.contains(old), "{old}");
        system = system.replace(old, new);
    }

    let site = Site::new();
    site.write("mini.toml", &system);
    site
}

/// Runs a command on a scenario with one of these faults after the other.
fn with_faults(site: &Site, command: &str, faults: &[&str]) -> Ended {
    let duration = 2 * faults.len() + 1;
    let mut text =
        format!("name = 'x'\n[workload]\nduration = '{duration}s'\nclients = 2\nmin_ok = 5\n");
    for (index, fault) in faults.iter().enumerate() {
        text += &format!("[[fault]]\nat = '{}s'\n{fault}\nfor = '1s'\n", 2 * index + 1);
    }

    site.write("x.toml", &text);
    site.line(&format!("{command} x.toml -s mini.toml --seed 1"))
}

const RUN: &str = "run";

#[test]
#[ignore = "needs servers"]
fn power_loss_takes_what_a_service_has_not_synced_and_the_reports_name_it() {
    let site = site(&[UNSYNCED]);
    with_faults(&site, RUN, &["kill = 'db'"]).assert(0, &[]);

    let loss = "the disk of db loses bytes";
    let fault = "power_loss = 'caller'\npoint = { after = 'write', node = 'db' }";
    with_faults(&site, "run --keep data", &[fault]).fails(&["no_lost_write"], &[loss]);

    let kept = site.path("runs/x/mini/1");
    assert!(kept.join("data/db").is_dir());
    assert!(fs::read_to_string(kept.join("report.html")).unwrap().contains(loss));

    let timeline = site.line("replay x.toml -s mini.toml --seed 1").text;
    assert!(timeline.contains(loss), "{timeline}");
}

#[test]
#[ignore = "needs servers"]
fn durable_service_survives_every_fault_that_keeps_its_data() {
    let faults = [
        "power_loss = ['db', 'all']",
        "stop = 'db'",
        "suspend = 'db'",
        "clock = { node = 'db', offset = '1m' }",
        "network = { from = 'db', to = 'clients', delay = '100ms' }",
        "slow_disk = { node = 'db', delay = '50ms' }",
        "slow_threads = { node = 'db', one_in = 3, delay = '3ms' }",
        "disk = { node = 'db', fault = 'full' }",
        "disk = { node = 'db', fault = 'failed-fsync' }",
        "disk = { node = 'db', fault = 'torn-tail' }",
    ];
    let site = site(&[DURABLE]);
    with_faults(&site, RUN, &faults).assert(0, &[]);

    for fault in ["replaced", "lost-writes"] {
        let fault = format!("disk = {{ node = 'db', fault = '{fault}' }}");
        with_faults(&site, RUN, &[&fault]).fails(&["no_lost_write"], &[]);
    }
}

/// Regression: Python's `tempfile` writes and removes a file, which counted as data out of reach.
#[test]
#[ignore = "needs servers"]
fn power_loss_of_a_stateless_node_is_conclusive() {
    // The power loss reaches /tmp, which it empties, but not {shared}.
    let shared = "{shared}/{name}";
    for (file, then, code) in [(shared, "rm $f", 0), (shared, "mv $f $f.y", 3), ("/tmp/$$", ":", 0)]
    {
        let script = format!("sleep 0.7; f={file}; echo x > $f; {then}");
        let site = site(&[DURABLE, ("echo x > {dir}/data/x", &script)]);
        with_faults(&site, RUN, &["power_loss = 'all'"]).assert(code, &[]);
    }
}

/// The node's file is in reach, which must not cover for the service.
#[test]
#[ignore = "needs servers"]
fn service_with_its_data_out_of_reach_is_inconclusive() {
    let outside = ("--dir {dir}/data", "--dir {shared}");
    let site = site(&[UNSYNCED, outside, ("echo x", "sleep 0.7; echo x")]);
    with_faults(&site, RUN, &["power_loss = 'all'", "power_loss = 'db'"])
        .explains(3, &["{shared}/"]);
}

#[test]
#[ignore = "needs servers"]
fn service_that_does_not_come_back_fails_the_run() {
    for instead in ["exit 7", "sleep 999"] {
        let once = format!("mkdir {{dir}}/started || {instead}; exec redis-server");
        let site = site(&[DURABLE, ("exec redis-server", &once)]);
        with_faults(&site, RUN, &["kill = 'db'"]).explains(1, &["db"]);
    }
}

const SOAK: &str = "soak -s mini.toml --seed 1 --jobs 1 --fail-fast";

/// Regression: no fault hit the service, so a database that saves nothing passed.
#[test]
#[ignore = "long, needs servers"]
fn soak_finds_a_service_that_saves_nothing() {
    site(&[])
        .line(&format!("{SOAK} --runs 12"))
        .fails(&["no_lost_write"], &["FAILURE 1", "shrunk to", "db "]);
}

#[test]
#[ignore = "nightly, needs servers"]
fn soak_finds_a_service_that_does_not_sync_and_spares_a_durable_one() {
    site(&[UNSYNCED])
        .line(&format!("{SOAK} --runs 20 --crash-points"))
        .fails(&["no_lost_write"], &["db loses power"]);
    site(&[DURABLE]).line(&format!("{SOAK} --runs 8")).assert(0, &[]);
}

/// The names of the faults that hit the service in some seeds of a scenario.
fn drawn_for_service(tolerates: &str, faults: &str) -> String {
    let site = site(&[("[services.db]", &format!("[services.db]\n{tolerates}"))]);
    let sut = crate::sut(site.path("mini.toml").to_str().unwrap());
    let text = format!("name = 'x'\nworkload.duration = '30s'\n{faults}");
    let file = sut.parse("x", "x", &text).unwrap();

    let mut names = BTreeSet::new();
    for drawn in plans::drawn(&file, &Survey::assumed(), 90) {
        assert_eq!(sut.parse("x", "x", &drawn.to_toml()).unwrap().scenario.faults, drawn.faults);
        let faults = drawn.faults.iter().map(|scheduled| &scheduled.fault);
        names.extend(
            faults
                .filter(|fault| {
                    fault.targets().iter().any(|group| group.to_string().contains("db"))
                })
                .map(Fault::name),
        );
    }
    Vec::from_iter(names).join(" ")
}

#[test]
fn seeds_draw_what_a_service_tolerates_even_beside_one_node() {
    let random = "random = { faults = 8, quiet_period = '8s' }";
    let nemesis = "nemesis = { faults = ['partition', 'loss', 'kill'], interval = '3s' }";
    let own = "tolerates = ['kill', 'disk-full']";

    for (tolerates, faults, wanted) in [
        (
            "",
            random,
            "hold kill network partition pause power_loss reset restart slow_threads stop",
        ),
        (
            "tolerates = ['default', 'clock']",
            random,
            "clock hold kill network partition pause power_loss reset restart slow_threads stop",
        ),
        (own, random, "disk-full kill"),
        ("tolerates = []", random, ""),
        ("", nemesis, "kill network partition"),
        (own, nemesis, "kill"),
    ] {
        assert_eq!(drawn_for_service(tolerates, faults), wanted, "{tolerates}, {faults}");
    }
}

#[test]
#[ignore = "needs servers"]
fn replacing_a_directory_without_the_data_is_no_pass() {
    let site = site(&[DURABLE, ("--dir {dir}/data", "--dir {dir}")]);
    let fault = "disk = { node = 'db', fault = 'replaced' }";
    with_faults(&site, RUN, &[fault]).explains(3, &["{dir}/appendonly"]);
}

#[test]
#[ignore = "needs servers"]
fn node_reaches_its_service_through_no_socket_or_leftover_of_the_user() {
    let leftover = tempfile::NamedTempFile::new_in("/tmp").unwrap();
    let path = leftover.path().display();
    let service = format!("echo db > {path}; exec redis-server --unixsocket $PWD/db.sock");
    let node = format!("redis-cli -s db.sock ping || grep db {path} || exec sleep");

    let site = site(&[("exec redis-server", &service), ("exec sleep", &node)]);
    with_faults(&site, RUN, &["pause = 'db'"]).assert(0, &[]);
    assert_eq!(fs::read(leftover.path()).unwrap(), b"");
}

#[test]
fn service_cannot_have_the_name_of_a_node_or_of_a_placeholder() {
    for table in ["[services.n1]", "[services.first]"] {
        let site = site(&[("[services.db]", table)]);
        site.line("run no-faults -s mini.toml").explains(2, &[]);
    }
}
