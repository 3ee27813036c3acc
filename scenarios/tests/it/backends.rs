//! Capabilities of the `local` and `docker` backends, and their errors before anything is started.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_core::RecordedMessage;
use scenarios::backend::Backend;
use scenarios::backend::docker::{DockerBackend, Images};
use scenarios::backend::local::LocalBackend;
use scenarios::messages::pair;
use scenarios::run::script;
use scenarios::runner::{Batch, check_supported};
use scenarios::scenario::suite;
use scenarios::scenario::{FaultKind, Scenario};

fn local(dir: &Path) -> LocalBackend {
    LocalBackend { kv: dir.join("kv"), zookeeper: None, sites: dir.join("sites") }
}

fn docker(dir: &Path) -> DockerBackend {
    DockerBackend {
        images: Images {
            kv: "splitbrain/no-such-image".to_owned(),
            zookeeper: "splitbrain/no-such-image".to_owned(),
        },
        sites: dir.join("sites"),
    }
}

fn batch(scenario: Scenario) -> Batch {
    Batch { scenario: Arc::new(scenario), seeds: vec![1] }
}

/// Error of a backend for a scenario that it does not support.
fn refusal(backend: &dyn Backend, scenario: Scenario) -> String {
    let refused = check_supported(backend, &[batch(scenario)]).unwrap_err();
    let message = refused.to_string();
    assert_eq!(message.lines().count(), 1, "{message}");
    message
}

fn of_suite(name: &str) -> Scenario {
    suite::find(name).unwrap()
}

#[test]
fn a_fault_that_a_backend_lacks_is_refused_by_name_with_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    let (local, docker) = (local(dir.path()), docker(dir.path()));
    let cases: [(&dyn Backend, &str, &str, &str); 8] = [
        (&local, "power-loss-of-writer", "power_loss", "use `kill`, or the backend sim"),
        (&local, "clock-drift-within", "clock", "use the backend sim"),
        (&local, "slow-replica", "slow_disk", "use the backend sim"),
        (&local, "lossy-network", "network", "`duplicate` and `reorder`"),
        (&local, "random", "power_loss", "use `kill`"),
        (&docker, "lossy-network", "network", "use the backend local"),
        (&docker, "disk-full-writer", "disk", "use the backend local for `full`"),
        (&docker, "power-loss-of-shard", "power_loss", "use `kill`"),
    ];
    for (backend, name, kind, remedy) in cases {
        let message = refusal(backend, of_suite(name));
        let begin = format!(
            "the backend \"{}\" does not support the fault {kind} of {name}: ",
            backend.name()
        );
        assert!(message.starts_with(&begin), "{message}");
        assert!(message.contains(remedy), "{message}");
    }
    assert!(!dir.path().join("sites/local-1").exists(), "nothing was started");
}

#[test]
fn a_file_of_the_log_that_is_too_small_for_a_real_node_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let text = "name = \"x\"\n[cluster]\nengine = \"redb\"\nsegment_bytes = \"2KiB\"\n";
    let scenario = Scenario::parse("x", "x.toml", text).unwrap();
    let message = refusal(&local(dir.path()), scenario);
    assert!(message.contains("segment_bytes below 1MiB"), "{message}");
}

#[test]
fn at_least_twelve_scenarios_of_the_suite_are_for_processes_and_eight_for_containers() {
    let dir = tempfile::tempdir().unwrap();
    let (local, docker) = (local(dir.path()), docker(dir.path()));
    let playable = |backend: &dyn Backend| {
        let all = suite::all().unwrap().into_iter();
        // Requirements that only this machine lacks do not count.
        let is_lacked = |kind: FaultKind| backend.unsupported(kind).is_some();
        all.filter(|scenario| {
            scenario.random.is_none()
                && !scenario.faults.iter().any(|fault| is_lacked(fault.fault.kind()))
        })
        .count()
    };
    assert!(playable(&local) >= 12, "{}", playable(&local));
    assert!(playable(&docker) >= 8, "{}", playable(&docker));
}

#[test]
fn what_is_missing_is_said_before_anything_is_started() {
    let dir = tempfile::tempdir().unwrap();
    let backend = local(dir.path());
    let message = backend.prepare().unwrap_err().to_string();
    assert!(message.starts_with("the store is not built: there is no "), "{message}");
    assert!(message.contains("cargo build --release -p kv-server"), "{message}");
    std::fs::write(dir.path().join("kv"), "").unwrap();
    let backend = LocalBackend { zookeeper: Some(PathBuf::from("/no/such/directory")), ..backend };
    let message = backend.prepare().unwrap_err().to_string();
    assert!(message.starts_with("ZooKeeper is not installed ("), "{message}");
    assert!(!dir.path().join("sites").exists(), "nothing was made");
}

/// The table in the documentation matches the capabilities that each backend reports.
#[test]
fn the_documentation_says_which_backend_can_do_what() {
    let dir = tempfile::tempdir().unwrap();
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/scenarios.md");
    let page = std::fs::read_to_string(page).unwrap();
    let (local, docker) = (local(dir.path()), docker(dir.path()));
    for kind in FaultKind::ALL {
        let begin = format!("| `{kind}` |");
        // The first table lists the fields of each fault, the last one the backends that support
        // it.
        let row = page.lines().rfind(|line| line.starts_with(&begin));
        let row = row.unwrap_or_else(|| panic!("{kind} has no row"));
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let backends: [(&str, Option<String>); 3] = [
            (cells[2], None),
            (cells[3], local.unsupported(kind)),
            (cells[4], docker.unsupported(kind)),
        ];
        for (cell, unsupported) in backends {
            assert_eq!(cell == "no", unsupported.is_some(), "{row}: {unsupported:?}");
        }
    }
}

#[test]
#[ignore = "long, needs ZooKeeper"]
fn messages_between_real_processes_are_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let test = std::env::current_exe().unwrap(); // In `deps`, beside which the programs are.
    let backend =
        LocalBackend { kv: test.ancestors().nth(2).unwrap().join("kv"), ..local(dir.path()) };
    let mut scenario = of_suite("calm");
    scenario.workload.duration = Duration::from_secs(2);
    scenario.workload.ops_per_second = 10.0;
    scenario.workload.min_ok = 1;
    let scenario = Arc::new(scenario);
    let played = backend.run(&scenario, 1, script(&scenario, 1));
    assert!(played.failures.is_empty(), "{:?}", played.failures);
    let messages = pair(&played.messages);
    for kind in ["Prepare ", "Prepared "] {
        let arrived = |message: &&RecordedMessage| {
            message.text.starts_with(kind) && message.sent < message.received
        };
        let count = messages.iter().filter(arrived).count();
        assert!(count > 10, "{kind}: {count} of {}", messages.len());
    }
}
