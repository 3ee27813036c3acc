//! Nodes that are lost for good, and what else the seeds of a soak draw.

use std::collections::BTreeSet;
use std::sync::Arc;

use search::survey::Survey;
use testbed::spec::scenario::{Scenario, ScheduledFault};

use crate::program::Site;
use crate::{plans, sut};

const PRIMARY: &str = "--bin ./primary.py -w set --jobs 1";

/// A system with a role and two actions of its own.
const WITH_ACTIONS: &str = "
    tolerates = [
        'partition', 'kill', 'stop', 'power_loss', 'clock', 'disk-full', 'demote', 'compact',
    ]
    process = [{ run = 'true' }]
    client.builtin = 'redis'
    roles = { leader = 'true', witness = 'true' }
    actions.demote = { run = 'true', heal = 'true' }
    actions.compact = { run = 'true' }";

fn site() -> Site {
    let site = Site::new();
    site.script("primary.py", include_str!("../nodes/primary.py"));
    site.script("node.py", include_str!("../../../../examples/nodes/node.py"));
    site.script("raft.py", include_str!("../../../../course/solutions/raft/raft.py"));
    site
}

/// The scenarios that the first seeds of `random` draw for the text of a system file.
fn drawn(system: &str, seeds: u64) -> Vec<Arc<Scenario>> {
    let site = Site::new();
    site.write("x.toml", system);
    let file = sut(site.path("x.toml").to_str().unwrap()).find("random").unwrap();
    plans::drawn(&file, &Survey::assumed(), seeds)
}

fn faults(scenarios: &[Arc<Scenario>]) -> impl Iterator<Item = &ScheduledFault> {
    scenarios.iter().flat_map(|scenario| &scenario.faults)
}

#[test]
fn can_lose_follows_from_the_cluster_unless_it_is_stated() {
    for (system, cluster, wanted) in [
        ("etcd", "nodes = 2", 0),
        ("etcd", "nodes = 4", 1),
        ("etcd", "nodes = 5", 2),
        ("etcd", "can_lose = 2", 2),
        ("nats", "", 1),
        ("postgres-standby", "nodes = 3", 0),
        ("kv", "shards = 3", 1),
        ("kv", "write_quorum = 1", 0),
        ("kv", "write_quorum = 3", 0),
        ("kv", "replication_factor = 5, election_quorum = 4", 1),
    ] {
        let sut = sut(system);
        let read = sut
            .parse("x", "x", &format!("name = 'x'\ncluster = {{ {cluster} }}"))
            .unwrap()
            .scenario;
        let again = sut.parse("x", "x", &read.to_toml()).unwrap().scenario;
        assert_eq!(again.can_lose(), wanted, "{system}, {cluster}");
    }
}

#[test]
fn impossible_losses_are_refused() {
    for (text, why) in [
        ("cluster.can_lose = 3", "0 to 2"),
        ("[[fault]]\nat = '1s'\nstop = 'any'\nuntil = 'never'", "only for a kill"),
        ("[[fault]]\nat = '1s'\nkill = 'clients'\nuntil = 'never'", "of nodes"),
        ("[[fault]]\nat = '9m'\nkill = 'any'\nuntil = 'never'", "for a recovery"),
    ] {
        let error = sut("etcd").parse("x", "x", &format!("name = 'x'\n{text}")).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn impossible_setting_is_blamed_on_the_flag() {
    site()
        .line(&format!("run leader-killed --set can_lose=9 {PRIMARY}"))
        .explains(2, &["can_lose is 9"]);
}

#[test]
fn few_seeds_lose_a_leader_and_draw_an_action() {
    for few in drawn(WITH_ACTIONS, 100).windows(14) {
        let mut losses = faults(few).filter(|scheduled| scheduled.is_loss());
        assert!(losses.any(|loss| loss.fault.targets()[0].to_string().starts_with("leader")));
        assert!(few.iter().any(|scenario| scenario.actions().next().is_some()));
    }

    let unreplicated = drawn(&format!("can_lose = 0{WITH_ACTIONS}"), 100);
    assert!(!faults(&unreplicated).any(ScheduledFault::is_loss));
}

// A store whose only copy was on the third node passed 47 runs.
#[test]
fn every_node_is_lost_in_turn() {
    let without_roles = "process = [{ run = 'true' }]\nclient.builtin = 'redis'";
    for some in drawn(without_roles, 100).windows(20) {
        let losses = faults(some).filter(|scheduled| scheduled.is_loss());
        let victims = losses.flat_map(|loss| loss.fault.targets()).map(|group| group.to_string());
        assert_eq!(victims.collect::<BTreeSet<_>>().len(), 3);
    }
}

#[test]
fn many_seeds_draw_every_fault_and_target() {
    for many in drawn(WITH_ACTIONS, 1500).chunks(500) {
        let mut names = BTreeSet::new();
        for ScheduledFault { fault, .. } in faults(many) {
            names.insert(fault.name());
            names.extend(fault.targets().iter().map(ToString::to_string));
        }

        let tolerated = many[0].variant().tolerates.iter().flatten();
        let targets = "leader follower witness majority minority all node(1) node(2) node(3)";
        for name in tolerated.map(|name| name.get_ref().as_str()).chain(targets.split(' ')) {
            assert!(names.contains(name), "{name}");
        }
    }
}

#[test]
fn power_is_lost_unless_the_file_opts_out() {
    for (tolerates, wanted) in [("", true), ("tolerates = ['kill']", false)] {
        let system =
            format!("{tolerates}\nprocess = [{{ run = 'true' }}]\nclient.builtin = 'redis'");
        let scenarios = drawn(&system, 20);
        assert_eq!(faults(&scenarios).any(|drawn| drawn.fault.name() == "power_loss"), wanted);
    }
}

// Such a store passed, since its only copy always came back.
#[test]
#[ignore = "long, needs virtual time"]
fn store_without_replicas_fails_unless_it_claims_none() {
    let site = site();
    for scenario in ["leader-killed", "leader-isolated", "leader-power-loss"] {
        site.line(&format!("run {scenario} --seed 1 {PRIMARY}"))
            .fails(&["answers_again"], &["--set can_lose=0"]);
    }
    site.line(&format!("run leader-killed --seed 1 --set can_lose=0 {PRIMARY}"))
        .assert(0, &["was left out"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn raft_survives_one_loss_and_is_not_blamed_for_two() {
    let site = site();
    let one = "name = 'x'\nworkload = { duration = '5s', min_ok = 5 }\n\
               [[fault]]\nat = '3s'\npause = 'node(1)'\nuntil = 'never'\n";
    site.write("one.toml", one);
    site.write(
        "two.toml",
        &format!("{one}[[fault]]\nat = '4s'\nkill = 'node(2)'\nuntil = 'never'"),
    );

    let flags = "--bin ./raft.py -w lin-kv --seed 1";
    site.line(&format!("run one.toml {flags}")).assert(0, &[]);
    site.line(&format!("run two.toml {flags}")).explains(3, &["can_lose"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn summary_names_what_was_not_tested() {
    let flags = "--seed 1 --runs 1 --faults pause --set can_lose=0";
    let ended = site().line(&format!("soak {flags} {PRIMARY}"));
    for gap in ["not tested", "needs power_loss", "set can_lose", "soak longer"] {
        assert!(ended.text.contains(gap), "{gap}: {ended:?}");
    }
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn short_soak_finds_a_store_without_replicas() {
    site().line(&format!("soak --seed 1 --runs 10 {PRIMARY}")).assert(1, &["for good"]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn optional_action_may_fail_only_beside_another_fault() {
    let site = Site::new();
    let system = include_str!("../../../search/benchmark/findings/server.toml");
    site.script("server.py", include_str!("../../../search/benchmark/findings/server.py"));
    site.write("server.toml", &format!("{system}\n[actions.demote]\nrun = 'false'\nheal = 'true'"));

    let alone = "name = 'x'\nworkload = { duration = '3s', min_ok = 5 }\n\
                 [[fault]]\nat = '1500ms'\nstart_by = '2s'\ndemote = 'any'\n";
    site.write("alone.toml", alone);
    site.write("beside.toml", &format!("{alone}[[fault]]\nat = '1s'\npause = 'all'\nfor = '1s'"));

    site.line("run alone.toml --system server.toml")
        .fails(&["operator"], &["`demote` runs on n1: exit code 1"]);
    site.line("run beside.toml --system server.toml").assert(0, &[]);

    // Regression: a missing program counted as a failure of the system.
    site.write("server.toml", &format!("{system}\n[actions.demote]\nrun = './no'\nheal = 'true'"));
    site.line("run alone.toml --system server.toml").assert(2, &["./no"]);
}

/// Regression: later writes hid the loss of all data, and `bad-network` failed for lack of a link.
#[test]
#[ignore = "long, needs servers"]
fn suite_judges_a_single_server_that_stores_nothing() {
    let site = Site::new();
    let system = "nodes = 1\npromises = ['no_lost_write']\nclient.builtin = 'redis'\n\
                  [[process]]\nrun = 'redis-server --bind {ip} --protected-mode no --save \"\"'";
    site.write("cache.toml", system);

    for seed in 1..=3 {
        site.line(&format!("run all-killed -s cache.toml --seed {seed}"))
            .fails(&["no_lost_write"], &[]);
    }
    site.line("run bad-network -s cache.toml").explains(2, &[]);
}
