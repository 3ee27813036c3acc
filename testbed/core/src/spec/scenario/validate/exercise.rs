//! Checks that the workload can satisfy the scenario: it has enough operations for each `after`,
//! and the operations that each expected verdict needs. Otherwise the scenario would fail in every
//! run, or hold in every run and prove nothing.

use std::collections::BTreeSet;

use checker::Guarantee;

use crate::spec::scenario::{Count, CountUnit};
use crate::workload::Function;
use crate::workload::script::Step;
use crate::workload::settings::{Levels, WorkloadSettings};

/// Upper bound on the acknowledged operations of a type.
///
/// For random operations this is a conservative estimate: over a whole workload, no client is twice
/// as fast as its mean rate.
pub(super) fn operations_max(workload: &WorkloadSettings, what: CountUnit) -> u64 {
    let is_counted = |function: Function| match what {
        CountUnit::Writes => function != Function::READ,
        CountUnit::Reads => function == Function::READ,
        CountUnit::Operations => true,
    };
    if !workload.script.is_empty() {
        return workload.script.iter().filter(|step| is_counted(step.function)).count() as u64;
    }

    let clients = f64::from(workload.clients);
    let each = workload.ops_per_second * workload.load.client_time(workload.duration).as_secs_f64();
    let slack = 10.0;
    (clients * (2.0 * each + slack)) as u64
}

/// Returns the reason if the clients can never complete this number of operations.
pub(super) fn never_reached(workload: &WorkloadSettings, wanted: Count) -> Option<String> {
    let most = operations_max(workload, wanted.what);
    if wanted.count <= most {
        return None;
    }

    let by = if workload.script.is_empty() {
        "at their ops_per_second the clients do"
    } else {
        "the script has"
    };
    Some(format!("{wanted}: {by} at most {most}; ask for fewer, or let them do more"))
}

/// Returns the reason if no run of the workload can test a guarantee.
///
/// The last session of a run writes to each shard and reads every key. It shows lost writes, but
/// not what clients see of each other's writes. A script is the result of shrinking a failing run.
/// There, the reads of the last session count if they suffice.
pub(super) fn why_not_exercised(
    workload: &WorkloadSettings,
    guarantee: Guarantee,
) -> Option<&'static str> {
    let is_exercised = if workload.script.is_empty() {
        by_shares(workload.levels, guarantee)
    } else {
        by_steps(&workload.script, guarantee)
    };
    if is_exercised {
        return None;
    }

    Some(match guarantee {
        Guarantee::Linearizable if workload.script.is_empty() => {
            "is about reads of the levels lease and quorum, and levels has none; give one of them \
             a share"
        }
        Guarantee::ReadYourWrites | Guarantee::ReadYourWritesStable => {
            "is about a client that writes a key and reads it afterwards, and no client of the \
             script does; add a step"
        }
        Guarantee::MonotonicReads => {
            "is about a client that reads a key twice, and no client of the script does; add a step"
        }
        Guarantee::MonotonicWrites => {
            "is about a client that writes a key twice, and no client of the script does; add a \
             step"
        }
        Guarantee::WritesFollowReads => {
            "is about a client that reads a key and writes it afterwards, and no client of the \
             script does; add a step"
        }
        _ => "is about writes, and the script has none; add a set or a delete",
    })
}

/// Whether random operations exercise a guarantee. They always include reads and writes, since a
/// mix needs both get and set.
fn by_shares(levels: Levels, guarantee: Guarantee) -> bool {
    guarantee != Guarantee::Linearizable
        || levels.lease + levels.quorum > 0
        || levels == Levels::default()
}

/// Whether a script exercises a guarantee.
fn by_steps(script: &[Step], guarantee: Guarantee) -> bool {
    let is_write = |step: &Step| step.function != Function::READ;
    // Levels do not matter here: the checker uses reads of every level that carry a token or are
    // served by the writer.
    let is_read = |step: &Step| step.function == Function::READ;

    match guarantee {
        Guarantee::ReadYourWrites | Guarantee::ReadYourWritesStable => {
            has_sequence(script, is_write, is_read)
        }
        Guarantee::MonotonicReads => has_sequence(script, is_read, is_read),
        Guarantee::MonotonicWrites => has_sequence(script, is_write, is_write),
        Guarantee::WritesFollowReads => has_sequence(script, is_read, is_write),
        // The last session writes to each shard after the last fault.
        Guarantee::Recovery | Guarantee::QuorumDurability | Guarantee::OneLog => true,
        Guarantee::Availability | Guarantee::Convergence => true,
        Guarantee::NoQuorumNoAck
        | Guarantee::NoLostWrite
        | Guarantee::NoPhantom
        | Guarantee::Linearizable => script.iter().any(is_write),
    }
}

/// Whether some client takes a step `first`, and later a step `then` on the same key.
fn has_sequence(script: &[Step], first: fn(&Step) -> bool, then: fn(&Step) -> bool) -> bool {
    let mut begun = BTreeSet::new();
    for step in script {
        let client_and_key = (step.client, &step.key);
        if then(step) && begun.contains(&client_and_key) {
            return true;
        }
        if first(step) {
            begun.insert(client_and_key);
        }
    }
    false
}
