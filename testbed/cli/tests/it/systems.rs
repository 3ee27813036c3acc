//! The shipped systems, with real servers in real time, as an ordinary user.
//!
//! Goal: the known results come out, nothing else is reported, and no process survives a run.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::program::{Site, processes, violates, wait_until};

const LOCAL: &str = "--backend=local";

/// Lets one test at a time run its clusters. Some guarantees have time limits, which six clusters
/// on two cores do not keep.
pub(crate) fn alone() -> File {
    lock("machine")
}

/// Waits until no other test, in any process, holds the lock of this name.
fn lock(name: &str) -> File {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name).with_extension("lock");
    let file = File::create(path).unwrap();
    file.lock().unwrap();
    file
}

#[test]
#[ignore = "long, needs servers"]
fn systems_show_their_known_results() {
    let _alone = alone();
    let site = Site::new();
    let systems = "etcd:linearizable,etcd:serializable,redis:plain";
    let batches = site.batches(&["leader-isolated", "--system", systems, LOCAL, "--jobs", "2"]);
    assert!(!violates(&batches[0], "linearizable"));
    assert!(violates(&batches[1], "linearizable") && !violates(&batches[1], "no_lost_write"));
    assert!(violates(&batches[2], "no_lost_write"));

    let index = std::fs::read_to_string(site.path("runs/index.html")).unwrap();
    for link in index.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next()) {
        assert!(link.starts_with("data:") || site.path("runs").join(link).exists(), "{link}");
    }

    let batches = site.batches(&["follower-isolated", "--system", "zookeeper", LOCAL]);
    assert!(violates(&batches[0], "linearizable") && !violates(&batches[0], "no_lost_write"));
}

#[test]
#[ignore = "long, needs servers"]
fn our_store_keeps_its_promises_and_its_messages_are_recorded() {
    let _alone = alone();
    let site = Site::new();
    site.install("kv");
    site.line(&format!("run writer-isolated --system kv {LOCAL} --rate-factor 5")).assert(0, &[]);

    let messages = site.path("runs/local/writer-isolated/kv-epoch/1/messages.jsonl");
    assert!(std::fs::read_to_string(messages).unwrap().contains("Prepared "));
}

#[test]
#[ignore = "nightly, needs servers"]
fn our_store_keeps_its_promises_through_a_pause_and_a_full_disk() {
    let _alone = alone();
    let site = Site::new();
    site.install("kv");
    let flags = format!("--system kv {LOCAL} --jobs 2 --rate-factor 5");
    site.line(&format!("run pause-past-lease leader-disk-full {flags}")).assert(0, &[]);
}

#[test]
#[ignore = "nightly, needs servers"]
fn our_store_counts_and_scans_through_failovers_and_moves() {
    let _alone = alone();
    let site = Site::new();
    site.install("kv");
    // One cluster at a time: two take nearly all of two slow cores.
    let flags = ["--system", "kv", LOCAL, "--jobs", "1", "--rate-factor", "1"];
    site.run(&[&["run", "counter", "scans"], &flags[..]].concat()).assert(0, &[]);
}

#[test]
#[ignore = "long, needs Docker"]
fn our_store_keeps_its_promises_in_containers() {
    run_in_containers(&["leader-isolated"]);
}

#[test]
#[ignore = "nightly, needs Docker"]
fn our_store_keeps_its_promises_in_containers_in_further_scenarios() {
    run_in_containers(&[
        "leader-paused",
        "writer-isolated",
        "pause-past-lease",
        "writer-cut-from-coordination",
    ]);
}

/// Runs `docker/offline-images.sh` in the repository, or in a copy of it.
pub(crate) fn offline_images(root: &Path, arguments: &[&str]) {
    // Two tests must not build the same images at once.
    let _images = lock("images");

    let script = root.join("docker/offline-images.sh");
    let output = Command::new(script).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn run_in_containers(scenarios: &[&str]) {
    let program = Path::new(env!("CARGO_BIN_EXE_splitbrain"));
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    offline_images(Path::new(root), &["--binary", program.with_file_name("kv").to_str().unwrap()]);

    let _alone = alone();
    let dir = tempfile::tempdir().unwrap();
    let mut run = Command::new(program);
    run.arg("run").args(scenarios);
    // One cluster at a time: containers have a control group of their own, so the work that runs
    // beside the tests takes half of the processors, in spite of its low priority.
    run.args(["--system", "kv", "--backend", "docker", "--jobs", "1", "--rate-factor", "3"]);
    run.arg("--out").arg(dir.path()).current_dir(root); // There, `.env` names the images.

    let output = run.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

#[test]
#[ignore = "long, needs servers"]
fn cluster_stays_up_can_be_entered_and_ends() {
    let site = Site::new();
    let up = site.run(&["cluster", "up", "--system", "redis"]);
    up.assert(0, &["10.77.0.1"]);

    let number = up.text.split(' ').nth(1).unwrap();
    let ping = ["cluster", "exec", "--cluster", number, "redis-cli", "-h", "10.77.0.2", "ping"];
    site.run(&ping).assert(0, &["PONG"]);

    site.run(&["cluster", "down"]).assert(0, &[]);
    site.run(&ping).assert(2, &[]);
}

#[test]
#[ignore = "needs servers"]
fn nothing_survives_a_killed_runner() {
    let site = Site::new();
    let mark = format!("600.{}", std::process::id());
    // One process of each node leaves its group, as a daemon does.
    let server = format!("[[process]]\nrun = 'setsid sleep {mark} & sleep {mark}'\n");
    site.write("x.toml", &format!("{server}[probe]\nready = 'false'\n[client]\nbuiltin = 'etcd'"));
    let count = || processes(|command| command == format!("sleep\0{mark}\0"));

    let mut run = site.command(&["run", "no-faults", "--system", "x.toml", LOCAL]);
    let mut runner = run.stderr(Stdio::null()).spawn().unwrap();
    wait_until("the servers run", || count() == 6);

    runner.kill().unwrap();
    runner.wait().unwrap();
    wait_until("the servers are gone", || count() == 0);
}

/// Regression: the run counted as a success, and later as a failure of the system.
#[test]
#[ignore = "long, needs servers"]
fn partition_that_cuts_nothing_is_inconclusive() {
    let site = Site::new();
    let fault = "[[fault]]\nat = '1s'\npartition = { isolate = 'all' }";
    site.write("x.toml", &format!("name = 'x'\n[workload]\nduration = '2s'\nmin_ok = 1\n{fault}"));
    site.run(&["run", "x.toml", "--system", "etcd", LOCAL]).assert(3, &["affects no link"]);
}

#[test]
#[ignore = "needs servers"]
fn built_in_client_works_as_a_client_program() {
    let site = Site::new();
    site.write("x.toml", "name = 'x'\n[workload]\nduration = '2s'\nclients = 2\nmin_ok = 1");
    site.write(
        "one.toml",
        "nodes = 1\n[[process]]\nrun = 'redis-server --bind {ip} --dir {dir} --protected-mode no'\n\
         [client]\nrun = 'splitbrain client redis {ip}:6379'\n\
         operations = ['read', 'write', 'delete', 'cas', 'add']",
    );

    for workload in ["register", "set", "counter"] {
        let line = format!("run x.toml --system one.toml --backend plain --workload {workload}");
        site.line(&line).assert(0, &[]);
    }
}
