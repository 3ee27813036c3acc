//! The faults of applications: what a program notices of them, and which bugs they show.

use std::fs;
use std::process::Command;

use search::survey::{Step, Survey};
use testbed::spec::scenario::Target;

use crate::plans;
use crate::program::{Ended, Site};

const OBSERVER: &str = "
nodes = 1
services.db = { run = 'exec python3 connections.py serve', ready = { tcp = '{ip}:7000' } }
process = [{ run = 'exec python3 connections.py ask' }]
client.run = 'python3 sqlite.py {shared}/db none {ip}'
";

const JOBS: &str = "
nodes = 1
workload = 'g-counter'
parameters.bug = 'none'
process = [{ run = 'exec python3 jobs.py {bug}' }]
[services.db]
run = 'exec redis-server --bind {ip} --protected-mode no --dir {dir}/data'
ready = { tcp = '{ip}:6379' }
tolerates = ['partition']
[client]
builtin = 'http'
address = '{ip}:8000'
requests.g-counter = { add = { post = '/{delta}' }, read = { get = '/' } }
requests.set = { add = { post = '/{element}' }, read = { get = '/all' } }
";

/// Runs the observer under these faults.
fn observe(site: &Site, faults: &[&str], flags: &str) -> Ended {
    site.write("connections.py", include_str!("../files/connections.py"));
    site.write("sqlite.py", include_str!("../files/sqlite.py"));
    site.write("app.toml", OBSERVER);

    let head = "name = 'x'\nworkload = { duration = '9s', clients = 1, min_ok = 1 }";
    site.write("x.toml", &[&[head], faults].concat().join("\n[[fault]]\n"));
    site.line(&format!("run x.toml -s app.toml --seed 1 --keep all {flags}"))
}

fn observations(log: &str) -> Vec<&str> {
    log.lines().filter_map(|line| Some(line.split_once("saw ")?.1)).collect()
}

#[test]
#[ignore = "needs virtual time"]
fn program_notices_resets_and_holds_as_on_linux_and_only_on_their_connections() {
    let site = Site::new();
    let faults = [
        "reset = 'connection'\npoint = { before = 'send', node = 'db', reply_to = 'commit' }",
        "hold = 'connection'\npoint = { before = 'send', to = 'db', nth = 2 }\nfor = '1s'",
        "reset = 'db'\nat = '5s'",
    ];
    observe(&site, &faults, "--backend virtual").assert(0, &[]);
    let log =
        |host| fs::read_to_string(site.path(&format!("runs/x/app/1/logs/{host}.log"))).unwrap();

    let native = Command::new("python3").arg(site.path("connections.py")).arg("native").output();
    let native = String::from_utf8(native.unwrap().stdout).unwrap();
    assert_eq!(observations(&native).len(), 3, "{native}");
    assert_eq!(observations(&log("n1")), observations(&native));

    let served = log("db");
    let order = ["got commit", "got others", "got tardy"].map(|line| served.find(line).unwrap());
    assert!(order.is_sorted(), "{served}");
}

#[test]
#[ignore = "needs virtual time"]
fn fault_that_meets_no_connection_is_inconclusive() {
    for fault in [
        "reset = 'clients'\nat = '1s'",
        "reset = 'connection'\npoint = { before = 'send', to = 'clients' }",
        "hold = 'connection'\npoint = { before = 'send', node = 'db', reply_to = 'rollback' }",
    ] {
        observe(&Site::new(), &[fault], "--backend virtual").assert(3, &[]);
    }
}

#[test]
fn impossible_faults_of_connections_are_refused() {
    for fault in [
        "reset = 'connection'\nat = '1s'",
        "hold = 'connection'\npoint.after = 'send'",
        "kill = 'caller'\npoint = { before = 'sync', to = 'db' }",
        "kill = 'caller'\npoint = { before = 'send', to = 'caller' }",
        "reset = 'db'\nat = '1s'\nfor = '1s'",
        "reset = 'db'\nat = '1s'",
    ] {
        observe(&Site::new(), &[fault], "--backend plain").explains(2, &[]);
    }
}

#[test]
fn faults_at_steps_are_valid_and_tolerated() {
    let site = Site::new();
    site.write("jobs.toml", JOBS);
    let sut = crate::sut(site.path("jobs.toml").to_str().unwrap());
    let db = Target::parse(&sut.system, "db").unwrap();
    let links = [(Target::Clients, Target::ALL), (Target::ALL, db), (Target::Clients, db)];
    let steps = links.map(|(from, to)| Step { from, to, request: None, count: 9 }).to_vec();

    for name in ["random", "lost-reply", "connection-reset", "held-request", "worker-killed"] {
        let file = sut.find(name).unwrap();
        let survey = Survey { steps: steps.clone(), ..Survey::default() };

        for drawn in plans::drawn(&file, &survey, 22) {
            assert!(!drawn.faults.is_empty());
            assert_eq!(drawn.untolerated(), None);
            assert_eq!(
                sut.parse(name, name, &drawn.to_toml()).unwrap().scenario.faults,
                drawn.faults
            );
        }
    }
}

/// Runs a named scenario on the application with a bug, and on the correct one.
fn shows(scenario: &str, bug: &str, runs: u32) {
    let site = Site::new();
    site.write("jobs.py", include_str!("../files/jobs.py"));
    site.write("jobs.toml", JOBS);

    let run = format!("run {scenario} -s jobs.toml --runs {runs}");
    site.line(&format!("{run} --set bug={bug}")).fails(&["no_lost_write"], &[]);
    site.line(&run).assert(0, &[]);
}

#[test]
#[ignore = "long, needs servers"]
fn lost_reply_shows_a_retry_that_is_not_idempotent() {
    shows("lost-reply", "repeats-effect", 1);
}

#[test]
#[ignore = "nightly, needs servers"]
fn other_scenarios_of_applications_show_their_bugs() {
    shows("connection-reset", "ignores-error", 3);
    shows("held-request", "trusts-timing", 3);
    shows("worker-killed -w set", "acknowledges-first", 3);
}
