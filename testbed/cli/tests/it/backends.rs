//! What the real backends refuse before anything is started.

use std::path::Path;

use hosts::real::RealBackend::{Docker, Local, Plain};
use hosts::traced::Virtual;
use search::fit::{self, MEMORY_LIMIT};
use testbed::run::backend::Backend as _;
use testbed::spec::scenario::FaultKind;
use testbed::spec::scenario::suite::Suite;
use testbed::spec::system::SHIPPED;

use crate::sut;

#[test]
fn unsupported_fault_is_refused_with_a_remedy() {
    for (backend, name, kind, remedy) in [
        (Local, "power-loss-of-writer", "power_loss", "use `kill`"),
        (Local, "clock-drift-within", "clock", "one clock"),
        (Local, "slow-replica", "slow_disk", "one disk"),
        (Plain, "leader-isolated", "partition", "use the backend local"),
        (Docker, "lossy-network", "network", "use the backend local"),
        (Docker, "disk-full-writer", "disk", "use the backend local"),
    ] {
        let refused = fit::check(&backend, &sut("kv").find(name).unwrap(), MEMORY_LIMIT);
        let message = refused.unwrap_err().to_string();

        let backend = backend.name();
        let begin =
            format!("the backend \"{backend}\" does not support the fault {kind} of {name}: ");
        assert!(message.starts_with(&begin) && message.contains(remedy), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
    }
}

#[test]
fn a_file_of_the_log_that_is_too_small_for_a_real_node_is_refused() {
    let text = "name = \"x\"\n[cluster]\nsegment_bytes = \"2KiB\"\n";
    let message = sut("kv").parse("x", "x.toml", text).unwrap_err().to_string();
    assert_eq!(message, "x.toml:3: segment_bytes is 2KiB; allowed: 1MiB to 1GiB");
}

#[test]
fn common_suite_is_valid_for_every_shipped_system() {
    for (system, _) in SHIPPED {
        for name in Suite::Common.names() {
            let file = match sut(system).find(name) {
                Ok(file) => file,
                // Some scenarios need a leader, or three nodes.
                Err(_) if sut(system).find("random").unwrap().scenario.cluster.nodes < 3 => {
                    continue;
                }
                Err(error) => panic!("{error}"),
            };
            let scenario = &file.scenario;
            let again = scenario.sut.parse(name, name, &file.to_toml()).unwrap();
            assert_eq!(again.scenario.faults, scenario.faults, "{name} on {system}");

            let fitted = fit::check(&Virtual::default(), &file, MEMORY_LIMIT);
            if name == "bad-network" && scenario.cluster.nodes == 1 {
                assert!(fitted.unwrap_err().to_string().contains("only one node"));
                continue;
            }
            fitted.unwrap();

            let of_hardware =
                ["leader-power-loss", "power-loss", "torn-writes", "clock-jumps", "slow-disk"];
            match fit::check(&Local, &file, MEMORY_LIMIT) {
                Err(refusal) if of_hardware.contains(&name) => {
                    assert!(refusal.to_string().contains("the backend virtual"), "{refusal}");
                }
                fitted => fitted.unwrap(),
            }
        }
    }
}

/// The table in the documentation matches the capabilities that each backend reports.
#[test]
fn the_documentation_says_which_backend_can_do_what() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/testbed/faults.md");
    let page = std::fs::read_to_string(page).unwrap();

    for kind in FaultKind::COMMON {
        let row = page.lines().rfind(|line| line.starts_with(&format!("| `{kind}` |")));
        let row = row.unwrap_or_else(|| panic!("{kind} has no row"));
        for (cell, backend) in row.split('|').map(str::trim).skip(3).zip([Local, Plain, Docker]) {
            // Whether containers can be cut off depends on this machine.
            let is_known = (kind, backend) != (FaultKind::Partition, Docker);
            assert!(
                !is_known || (cell == "no") == kind.unmet_need(&backend.capabilities()).is_some(),
                "{row}"
            );
        }
    }
}
