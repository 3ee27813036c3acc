//! Services that are systems, and kinds of node.

use std::collections::BTreeSet;
use std::fs;

use crate::plans;
use crate::program::{Ended, Site};
use search::survey::Survey;

/// A placeholder for the application, whose clients use the service `db`.
const APP: &str = "workload = 'set'\nkinds.web.run = 'exec sleep 1000'\n";
const REDIS: &str = "client = { builtin = 'redis', address = 'db:6379' }\n";

fn site(lines: &[&str]) -> Site {
    let site = Site::new();
    site.write("app.toml", &lines.join("\n"));
    site
}

/// Runs a workload of some seconds, with these faults as inline tables.
fn run(site: &Site, seconds: u32, faults: &str, flags: &str) -> Ended {
    let workload = format!("duration = '{seconds}s', clients = 2, min_ok = 5, ops_per_second = 10");
    site.write("x.toml", &format!("name = 'x'\nworkload = {{ {workload} }}\nfault = [{faults}]"));
    site.line(&format!("run x.toml -s app.toml --seed 1 {flags}"))
}

#[test]
#[ignore = "needs virtual time"]
fn each_mistake_in_a_composition_gets_its_message() {
    for text in [
        "services.db.system = 'postgress'",
        "services.db.system = 'postgres:fast'",
        "services.db.system = 'other.toml'",
        "services = { a.run = '{b_ip}', b.run = '{c_ips}', c.run = '{b_ip}' }",
        "kinds.a = { run = 'x', depends_on = ['a'] }",
        "services.db = { system = 'etcd', run = 'x' }",
        "services.db = { system = 'etcd', parameters.x = 1 }",
        "services.db = { system = 'etcd', schema = 'app.toml' }",
        "services.db = { system = 'kv', nodes = 2 }",
        "nodes = 2",
    ] {
        let site = site(&[APP, REDIS, text]);
        site.write("other.toml", &[APP, REDIS, "services.x.system = 'app.toml'"].concat());
        run(&site, 1, "", "").explains(2, &[]);
    }
}

#[test]
#[ignore = "needs virtual time"]
fn scenario_cannot_choose_the_program_of_a_service() {
    let site = site(&[APP, REDIS, "services.db.system = 'redis-single'"]);
    site.write("x.toml", "name = 'x'\ncluster.db.program = 'reboot'");
    site.line("run x.toml -s app.toml").explains(2, &[]);
}

#[test]
fn drawn_faults_reach_the_members_and_keep_to_what_each_system_tolerates() {
    let services =
        "services = { db.system = 'postgres', bus.system = 'nats', store.system = 'kv' }";
    let site = site(&[APP, REDIS, "kinds.worker = { nodes = 2, run = 'x' }", services]);
    let sut = crate::sut(site.path("app.toml").to_str().unwrap());
    let file = sut.find("random").unwrap();

    let mut hits = BTreeSet::new();
    for drawn in plans::drawn(&file, &Survey::assumed(), 600) {
        assert_eq!(sut.parse("x", "x", &drawn.to_toml()).unwrap().scenario.faults, drawn.faults);
        assert_eq!(drawn.untolerated(), None);
        for scheduled in &drawn.faults {
            assert!(!scheduled.is_loss());
            let targets = scheduled.fault.targets().into_iter().flat_map(|group| group.0);
            hits.extend(targets.map(|target| format!("{} {target}", scheduled.fault.name())));
        }
    }

    let has = |start: &str| hits.iter().any(|hit| hit.starts_with(start));
    for hit in ["partition db", "power_loss db", "partition bus.leader", "store.session_loss"] {
        assert!(has(hit), "{hit}: {hits:?}");
    }
    for spared in ["clock", "power_loss bus", "power_loss store-coordination"] {
        assert!(!has(spared), "{spared}");
    }
}

#[test]
#[ignore = "needs servers"]
fn parameters_reach_each_use_of_a_system() {
    let site = site(&[
        APP,
        REDIS,
        "parameters.sync = 'always'",
        "services.other = { system = 'redis-single', parameters.appendfsync = 'no' }",
        "services.db = { system = 'redis-single', parameters.appendfsync = '{sync}' }",
    ]);
    let fault = "{ at = '1s', power_loss = ['db', 'other', 'web'], for = '100ms' }";
    run(&site, 3, fault, "").assert(0, &[]);
    run(&site, 3, fault, "--set db.appendfsync=no").fails(&["no_lost_write"], &[]);
    run(&site, 3, fault, "--set sync=often").explains(2, &[]);
    run(&site, 3, fault, "--set db.program=./nothing").explains(2, &["db"]);
}

#[test]
#[ignore = "needs servers"]
fn missing_program_is_an_error_even_if_no_probe_waits_for_it() {
    for part in ["kinds.worker", "services.mail"] {
        let missing = format!("{part}.run = 'no-such-program'");
        let site = site(&[APP, REDIS, "services.db.system = 'redis-single'", &missing]);
        run(&site, 1, "", "").explains(2, &["no-such-program"]);
    }
}

/// Both files have a service `db`. Each command fails if it runs too early, or reaches the other.
#[test]
#[ignore = "needs servers"]
fn included_file_keeps_its_directory_its_names_and_its_order() {
    let site = site(&[
        APP,
        REDIS,
        "services.inner = { system = 'sub/inner.toml', parameters.outer = '{db_ip}' }",
        "services.db = { system = 'redis-single', init = 'redis-cli -h db set owner outer' }",
    ]);
    let inner = r#"
        nodes = 2
        parameters.outer = ""
        setup = "redis-cli -h db get owner | grep inner"
        bootstrap = "redis-cli -h {outer} get owner | grep outer && redis-cli -h n2 ping"
        services.db = { system = "redis-single", init = "redis-cli -h db set owner inner" }
        process = [{ run = "exec redis-server ./redis.conf --bind {name} --dir {dir}/data" }]
        client.builtin = "redis"
    "#;
    fs::create_dir(site.path("sub")).unwrap();
    site.write("sub/inner.toml", inner);
    site.write("sub/redis.conf", "protected-mode no\n");

    let fault = "{ at = '1s', restart = ['inner-2', 'inner-db'] }";
    run(&site, 2, fault, "--backend local").assert(0, &[]);

    // The replay of a failure notices a change of the included file.
    site.write("sub/inner.toml", &format!("{inner}\nlog_failures = ['Ready to accept']"));
    run(&site, 2, fault, "").fails(&["assertions"], &["inner-", "has logged a line"]);
    site.write("sub/inner.toml", &inner.replace("--bind", "--hz 5 --bind"));
    let replay = site.line("replay runs/x/app/1/scenario.toml -s app.toml").text;
    assert!(replay.contains("the system file of inner"), "{replay}");
}

#[test]
#[ignore = "needs servers"]
fn clients_use_one_kind_and_faults_hit_any() {
    let site = site(&[r#"
        workload = "set"
        can_lose = 2
        client = { builtin = "redis", kind = "web" }
        [kinds.worker]
        nodes = 2
        depends_on = ["web"]
        run = "redis-cli -h front.example ping && exec sleep 1000"
        [kinds.web]
        aliases = ["front.example"]
        run = "sleep 1; exec redis-server --bind {ip} --protected-mode no --save ''"
        ready = { tcp = "web:6379" }
    "#]);
    run(&site, 2, "{ at = '1s', restart = 'worker' }", "").assert(0, &[]);
    run(&site, 4, "{ at = '1s', restart = 'web' }", "").fails(&["no_lost_write"], &[]);
    let page = fs::read_to_string(site.path("runs/x/app/1/report.html")).unwrap();
    assert!(page.contains("n1 (web)") && page.contains(r#""kind":"worker""#));

    run(&site, 2, "{ at = '1s', kill = 'worker.any', until = 'never' }", "").assert(0, &[]);
    run(&site, 2, "{ at = '1s', kill = 'worker', until = 'never' }", "").explains(3, &[]);
}

#[test]
#[ignore = "nightly, needs databases"]
fn failover_of_a_service_loses_writes_only_without_synchronous_replication() {
    let faults = "{ at = '1s', partition = { isolate = 'db.leader', from = 'db' }, until = '4s' }, \
                  { at = '3s', power_loss = 'db.leader', until = '6s' }, \
                  { at = '5s', db.promote = 'db.follower' }";
    for (variant, code) in [("sync", 0), ("async", 1)] {
        let site = site(&[
            APP,
            "promises = ['no_lost_write']",
            &format!("services.db.system = 'postgres-standby:{variant}'"),
            "lists.both = { of = 'db', each = '{ip}:5432', join = ',' }",
            "[client]\nbuiltin = 'postgres'\nisolation = 'repeatable-read'",
            "address = 'db-2:5432'\nprimaries = '{both}'",
        ]);
        run(&site, 12, faults, "").assert(code, &[]);
    }
}

#[test]
#[ignore = "nightly, needs databases"]
fn schema_is_loaded_or_its_error_is_shown() {
    for (system, client, port) in [("postgres", "postgres", 5432), ("mariadb", "mysql", 3306)] {
        let site = site(&[
            APP,
            &format!("services.db = {{ system = '{system}', schema = 'schema.sql' }}"),
            &format!("client = {{ builtin = '{client}', address = 'db:{port}' }}"),
            "probe.ready.client = { type = 'sql', statements = ['select * from b'] }",
        ]);
        site.write("schema.sql", "create table a (x int);\ncreate table b (x int);\n");
        run(&site, 1, "", "").assert(0, &[]);

        site.write("schema.sql", "create table b (x int);\nselect * from nowhere;\n");
        run(&site, 1, "", "").explains(2, &["`schema`", "nowhere"]);
    }
}

#[test]
#[ignore = "nightly, needs servers"]
fn replicated_systems_start_as_services_and_show_their_leaders() {
    let faults = "{ at = '1s', kill = 'it.leader', for = '4s' }, \
                  { at = '8s', partition.bridge = 'it.follower', for = '1s' }";
    for system in ["etcd", "redis", "nats", "zookeeper"] {
        let services =
            format!("services = {{ db.system = 'redis-single', it.system = '{system}' }}");
        run(&site(&[APP, REDIS, &services]), 15, faults, "").assert(0, &[]);
    }
}
