//! The scenarios that come with the program, by name. Their files are in `suite/`. They are
//! compiled in, so that a name works from any directory.

pub use crate::spec::system::Suite;

macro_rules! suite {
    ($dir:literal: $($id:literal),* $(,)?) => {
        &[$(($id, include_str!(concat!("../../../suite/", $dir, "/", $id, ".toml")))),*]
    };
}

/// The scenario that draws its faults.
pub(super) const RANDOM: &str = "random";

/// Name and text of each scenario, in the order in which they are listed and run.
const COMMON: &[(&str, &str)] = suite!["common":
    "no-faults",
    "leader-isolated",
    "leader-isolated-set",
    "follower-isolated",
    "leader-unheard",
    "leader-deaf",
    "leader-bridged",
    "bad-network",
    "leader-killed",
    "leader-paused",
    "stop-each",
    "all-killed",
    "leader-power-loss",
    "power-loss",
    "torn-writes",
    "clock-jumps",
    "slow-disk",
    "leader-disk-full",
    "follower-disk-emptied",
    "follower-disk-restored",
    "random",
];

/// The same for a system with an upgrade.
const UPGRADE: &[(&str, &str)] = suite!["upgrade": "rolling-upgrade", "rolling-rollback"];

/// The same for systems with services.
const APPLICATION: &[(&str, &str)] = suite!["application":
    "lost-reply",
    "connection-reset",
    "held-request",
    "worker-killed",
];

/// The same for the store. The first fifteen cover every part of it, so that most mistakes show
/// soon.
const KV: &[(&str, &str)] = suite!["kv":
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
    "short-outages",
    "slow-replica-needed",
    "overload",
    "overload-by-one-value",
    "transfers-over-slow-links",
    "admin-contradictions",
    "admin-dead-voter",
    "admin-automatic",
    "lost-disks-after-moves",
    "lost-records-in-a-move",
    "lost-records-stale-member",
    "lost-records-while-running",
    "registration-deleted",
    "records-changed",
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
    "counter",
    "scans",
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
    "reshard-extreme-sizes",
    "reshard-full-target",
    "lost-minority",
    "fast-failovers",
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
];

impl Suite {
    /// Names of the scenarios, in the order in which they are listed and run.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let (files, last) = match self {
            Self::Common => (COMMON, None),
            Self::Upgrade => (UPGRADE, Some(RANDOM)),
            Self::Application => (APPLICATION, None),
            Self::Kv => (KV, Some(RANDOM)),
        };
        files.iter().map(|(name, _)| *name).chain(last)
    }
}

/// The file of a shipped scenario.
#[derive(Clone, Copy, Debug)]
pub struct ShippedScenario {
    /// Its directory in `suite/`.
    pub dir: &'static str,
    /// Its text.
    pub text: &'static str,
}

/// The shipped scenario of a name.
#[must_use]
pub fn find(name: &str) -> Option<ShippedScenario> {
    for (dir, files) in
        [("common", COMMON), ("upgrade", UPGRADE), ("application", APPLICATION), ("kv", KV)]
    {
        if let Some((_, text)) = files.iter().find(|(id, _)| *id == name) {
            return Some(ShippedScenario { dir, text });
        }
    }
    None
}

/// The one-line description of a shipped scenario.
#[must_use]
pub fn title(name: &str) -> Option<String> {
    let file: toml::Table = find(name)?.text.parse().ok()?;
    Some(file.get("name")?.as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_file_is_in_its_suite_under_a_name_of_its_own() {
        for (dir, files) in
            [("common", COMMON), ("upgrade", UPGRADE), ("application", APPLICATION), ("kv", KV)]
        {
            let path = format!("{}/../../scenarios/suite/{dir}", env!("CARGO_MANIFEST_DIR"));
            let stems: BTreeSet<String> = std::fs::read_dir(path)
                .unwrap()
                .map(|entry| entry.unwrap().path())
                .map(|file| file.file_stem().unwrap().to_string_lossy().into_owned())
                .collect();
            assert_eq!(stems, files.iter().map(|(id, _)| (*id).to_owned()).collect());
            assert!(files.iter().all(|(id, _)| find(id).is_some_and(|shipped| shipped.dir == dir)));
        }
    }
}
