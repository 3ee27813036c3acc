//! The scenarios that come with the program, by name. Their files are in `suite/`. They are
//! compiled in, so that a name works from any directory.

use std::path::Path;

use super::{Scenario, ScenarioError};

macro_rules! suite {
    ($($id:literal),* $(,)?) => {
        &[$(($id, include_str!(concat!("../../suite/", $id, ".toml")))),*]
    };
}

/// Name and text of each scenario, in the order in which they are listed and run. The first fifteen
/// cover every part of the store, so that most mistakes show soon.
pub const SUITE: &[(&str, &str)] = suite![
    "calm",
    "writer-isolated",
    "writer-cut-from-replicas",
    "power-loss-of-writer",
    "rolling-partitions",
    "late-messages",
    "late-rollbacks",
    "promise-after-restart",
    "clock-drift-within",
    "disk-replaced-replica",
    "disk-checkpoint-crash",
    "reshard-grow-and-shrink",
    "reshard-without-coordination",
    "reshard-again",
    "members-replaced",
    "writer-cut-from-coordination",
    "lossy-network",
    "pause-past-lease",
    "suspend-past-lease",
    "suspend-without-leases",
    "pause-replica",
    "pause-coordination",
    "coordination-down",
    "elector-crash",
    "one-way-writer-to-replicas",
    "one-way-replicas-to-writer",
    "bridge",
    "no-quorum",
    "kill-each-in-turn",
    "power-loss-of-shard",
    "rolling-restart",
    "two-failovers",
    "power-loss-in-election",
    "power-loss-in-truncation",
    "diverged-rejoins",
    "late-confirmations",
    "new-writer-cut-off",
    "slow-coordination",
    "slow-replica",
    "slow-writer-disk",
    "slow-writer-links",
    "slow-shard",
    "admin-contradictions",
    "admin-dead-voter",
    "admin-automatic",
    "lost-disks-after-moves",
    "lost-records-in-a-move",
    "lost-records-stale-member",
    "lost-records-while-running",
    "clock-drift-beyond",
    "clock-drift-beyond-quorum",
    "rollback-succeeds",
    "rollback-fails",
    "disk-torn-tail-of-writer",
    "disk-torn-tail-of-replica",
    "disk-torn-tail-of-shard",
    "disk-checkpoint-crash-memory",
    "disk-full-writer",
    "disk-full-replicas",
    "disk-failed-fsync",
    "disk-slow-replica",
    "disk-bit-flip-sealed",
    "disk-bit-flip-tail",
    "disk-replaced-writer",
    "disk-replaced-twice",
    "disk-replaced-no-election",
    "disk-old-copy",
    "cloned-machine",
    "disk-snapshot",
    "snapshots-over-a-bad-network",
    "single-node",
    "five-nodes",
    "reshard-crashes",
    "reshard-bad-network",
    "reshard-members",
    "reshard-and-return",
    "reshard-under-faults",
    "members-behind",
    "members-unanswered",
    "links-reconnect",
    "restarts-with-other-sizes",
    "restarts-in-repair",
    "step-down-in-rollback",
    "step-down-under-load",
    "reshard-small-logs",
    "large-values",
    "replica-far-behind",
    "replicas-without-sessions",
    "failovers-under-load",
    "disk-low-space",
    "epochs-in-repair",
    "restarts-after-damage",
    "restarts-at-other-addresses",
    "reshard-interrupted",
    "reshard-in-steps",
    "disk-stalled-writer",
    "elector-restart",
    "last-writer-retries",
    "repair-on-a-slow-disk",
    "reshard-target-cut-off",
    "random",
];

/// Names of all scenarios of the suite, for messages.
#[must_use]
pub fn names() -> String {
    let names: Vec<&str> = SUITE.iter().map(|(id, _)| *id).collect();
    names.join(", ")
}

/// Returns every scenario of the suite.
///
/// # Errors
/// If a file of the suite is invalid, as [`Scenario::load`].
pub fn all() -> Result<Vec<Scenario>, ScenarioError> {
    SUITE.iter().map(|(id, text)| built_in(id, text)).collect()
}

/// Returns the scenario of the suite with that name. If there is none, loads the file with that
/// path.
///
/// # Errors
/// If no scenario has the name and it does not look like a path; otherwise as [`Scenario::load`].
pub fn find(name_or_file: &str) -> Result<Scenario, ScenarioError> {
    if let Some((id, text)) = SUITE.iter().find(|(id, _)| *id == name_or_file) {
        return built_in(id, text);
    }
    let path = Path::new(name_or_file);
    let is_path = path.components().count() > 1 || path.extension().is_some() || path.is_file();
    if is_path {
        return Scenario::load(path);
    }
    Err(ScenarioError::Unknown { name: name_or_file.to_owned(), known: names() })
}

fn built_in(id: &str, text: &str) -> Result<Scenario, ScenarioError> {
    let mut scenario = Scenario::parse(id, &format!("scenarios/suite/{id}.toml"), text)?;
    scenario.address = id.to_owned();
    Ok(scenario)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_file_of_the_dir_is_in_the_suite_and_valid() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("suite");
        let files = std::fs::read_dir(dir).unwrap();
        let stems: BTreeSet<String> = files
            .map(|file| file.unwrap().path().file_stem().unwrap().to_string_lossy().into_owned())
            .collect();
        let listed: BTreeSet<String> = SUITE.iter().map(|(id, _)| (*id).to_owned()).collect();
        assert_eq!(stems, listed);
        assert_eq!(all().unwrap().len(), SUITE.len());
    }

    #[test]
    fn a_name_that_nothing_has_is_answered_with_those_there_are() {
        let message = find("clam").unwrap_err().to_string();
        assert!(
            message.contains("\"clam\"") && message.contains("calm, writer-isolated"),
            "{message}"
        );
        let message = find("no/such.toml").unwrap_err().to_string();
        assert!(message.starts_with("cannot read no/such.toml"), "{message}");
    }
}
