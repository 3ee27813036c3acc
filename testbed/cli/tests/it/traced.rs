//! Real servers in virtual time, as an ordinary user.
//!
//! Goal: a seed repeats each system of the tested list, and our store survives on each engine.
//! Method: `splitbrain repeats` compares all system calls of two runs, with the bytes they write.

mod bad_input;
mod setup;

use std::process::Command;

use crate::program::Site;
use crate::systems::alone;

const SHORT: &str = "
name = 'short'
workload = { duration = '4s', clients = 3, min_ok = 1 }
fault = [{ at = '1s', pause = 'any', for = '300ms' }, { at = '2s', power_loss = 'any', for = '1s' }]
";

/// A site with the examples and our store.
fn site() -> Site {
    let site = Site::new();
    site.write("short.toml", SHORT);
    site.install("kv");

    // The user may not be able to read the directory in which pip has put the library of NATS.
    let copy = "cp -r \"$0\"/../../examples/* . && \
                { cp -rp $(python3 -c 'import nats; print(*nats.__path__)') nats || true; }";
    let mut shell = Command::new("sh");
    shell.args(["-c", copy, env!("CARGO_MANIFEST_DIR")]).current_dir(site.path(""));
    assert!(shell.output().unwrap().status.success());
    site
}

fn repeats(system: &str) {
    // Load cannot disturb this run, but this run would disturb one in real time.
    let _alone = alone();
    site().line(&format!("repeats short.toml --seed 1 --system {system}")).assert(0, &[]);
}

#[test]
#[ignore = "long, needs servers"]
fn etcd_repeats() {
    repeats("etcd");
}

#[test]
#[ignore = "long, needs servers"]
fn redis_repeats() {
    repeats("redis");
}

#[test]
#[ignore = "nightly, needs servers"]
fn zookeeper_repeats() {
    repeats("zookeeper");
}

#[test]
#[ignore = "nightly, needs servers"]
fn nats_repeats() {
    repeats("nats/nats.toml");
}

/// The second run takes the result of `initdb` from the cache.
#[test]
#[ignore = "long, needs databases"]
fn postgres_repeats() {
    repeats("postgres");
}

#[test]
#[ignore = "nightly, needs servers"]
fn our_store_repeats() {
    repeats("kv --set shards=1 --set engine=sled");
}

#[test]
#[ignore = "nightly, needs databases"]
fn every_system_repeats_under_random_faults() {
    for system in ["etcd", "redis", "zookeeper", "nats/nats.toml", "postgres", "mariadb", "kv"] {
        site().line(&format!("repeats random --runs 3 --system {system}")).assert(0, &[]);
    }
}

#[test]
#[ignore = "nightly, needs servers"]
fn etcd_holds_under_random_faults() {
    assert_holds_under_random_faults("etcd", 40);
}

#[test]
#[ignore = "nightly, needs servers"]
fn our_store_holds_under_random_faults() {
    assert_holds_under_random_faults("kv --set shards=1 --set engine=redb", 15);
}

fn assert_holds_under_random_faults(system: &str, runs: u32) {
    let _alone = alone();
    let line = format!("run random --runs {runs} --system {system}");
    site().line(&line).assert(0, &[]);
}

/// Regression: `WAIT` does not cover a command that changes nothing, so the second delete was
/// acknowledged although no replica had the first.
#[test]
#[ignore = "long, needs servers"]
fn redis_acknowledges_no_delete_that_only_the_primary_has() {
    let scenario = "
        name = 'x'
        fault = [{ at = '1s', partition.isolate = 'leader', for = '900ms' }]
        [workload]
        kind = 'register'
        duration = '3s'
        clients = 3
        deadline = '400ms'
        script = [
            { at = '500ms', client = 0, set = 'k0' },
            { at = '1100ms', client = 1, delete = 'k0' },
            { at = '1200ms', client = 2, delete = 'k0' },
        ]";
    let _alone = alone();
    let site = Site::new();
    site.write("x.toml", scenario);
    site.line("run x.toml --system redis:wait --seed 1 --keep all").assert(0, &[]);

    let outcomes = "grep -h delete runs/*/*/1/history.jsonl | grep -v invoke | grep -c info";
    site.shell(&format!("test $({outcomes}) = 2")).assert(0, &[]);
}

/// The checks of our store compare the events of the nodes with the operations of the clients.
#[test]
#[ignore = "long, needs servers"]
fn events_keep_their_order_when_clocks_differ() {
    let _alone = alone();
    let site = site();
    let faults = "[{ at = '1s', clock = { node = 'writer(0)', offset = '1m', drift_ppm = 5000 } }, \
                   { at = '2s', suspend = 'replica(0, 0)', for = '1s' }, \
                   { at = '4s', kill = 'writer(0)', for = '1s' }]";
    let workload = "{ duration = '8s', clients = 3, min_ok = 1 }";
    site.write("x.toml", &format!("name = 'x'\nworkload = {workload}\nfault = {faults}"));
    site.line("run x.toml --system kv --set shards=1 --seed 1").assert(0, &[]);
}

/// Regression: sled's flush synced neither its log nor its blobs, so a checkpoint was lost.
#[test]
#[ignore = "long, needs servers"]
fn checkpoint_of_sled_survives_a_power_loss() {
    let scenario = "
        name = 'x'
        workload = { duration = '5s', clients = 3, ops_per_second = 15.0, value_bytes = '200KiB' }
        fault = [{ at = '3s', power_loss = 'all', for = '500ms' }]
        [cluster]
        shards = 1
        replication_factor = 1
        engine = 'sled'
        segment_bytes = '1MiB'
        checkpoint_bytes = '1MiB'
        log_retain_bytes = '0B'";
    let _alone = alone();
    let site = site();
    site.write("x.toml", scenario);
    site.line("run x.toml --system kv --seed 1").assert(0, &[]);
}

#[test]
#[ignore = "nightly, needs RocksDB"]
fn every_engine_survives_power_losses_while_slots_move() {
    for engine in ["redb", "sled", "rocksdb"] {
        let line = format!("run engines.toml --system kv --set engine={engine} --runs 3");
        site().line(&line).assert(0, &["in virtual time"]);
    }
}

/// The last step of `docs/store/plug-in.md`.
#[test]
#[ignore = "nightly, needs ZooKeeper"]
fn engine_of_another_crate_survives_power_losses() {
    let site = site();
    site.install("kv-flat");
    site.line("run engines.toml -s kv --set program=kv-flat --set flags=--engine=flat --seed 1")
        .assert(0, &["in virtual time"]);
}

/// Regression: two members of etcd drew the same election timeouts, and never elected a leader.
#[test]
#[ignore = "needs virtual time"]
fn servers_that_start_together_read_different_times() {
    let site = Site::new();
    let server =
        "touch {shared}/time-$(date +%s%3N); sleep 1; echo $(ls {shared}/time-* | wc -l) times";
    site.write("x.toml", &format!("client.builtin = 'etcd'\n[[process]]\nrun = '{server}'"));
    site.line("run no-faults --system x.toml").assert(2, &["| 3 times"]);
}

#[test]
#[ignore = "needs virtual time"]
fn each_node_has_its_own_name_and_temporary_directories() {
    assert_nodes_are_isolated("virtual");
}

#[test]
#[ignore = "needs servers"]
fn each_node_has_its_own_name_and_temporary_directories_in_real_time() {
    assert_nodes_are_isolated("local");
}

fn assert_nodes_are_isolated(backend: &str) {
    let site = Site::new();
    let server = "mkdir /tmp/my-server /run/my-server /dev/shm/my-server && \
                  getent hosts $(uname -n) | grep {ip} >> {shared}/names; echo >> {shared}/all; \
                  until [ $(wc -l < {shared}/all) = 3 ]; do sleep 0.1; done; \
                  echo $(wc -l < {shared}/names) machines";
    site.write("x.toml", &format!("client.builtin = 'etcd'\n[[process]]\nrun = '{server}'"));
    site.line(&format!("run no-faults --system x.toml --backend {backend}"))
        .assert(2, &["| 3 machines"]);
}

#[test]
fn command_that_needs_the_files_of_another_machine_is_refused() {
    let site = Site::new();
    for server in ["cp -r {dir}/../n1/data {dir}", "serve --socket=/tmp/{name}.sock"] {
        let system =
            format!("client.run = 'ask /tmp/{{name}}.sock'\n[[process]]\nrun = '{server}'");
        site.write("x.toml", &system);
        site.line("run no-faults --system x.toml").explains(2, &[]);
    }
}
