//! Checks the steps of replicas against the rules of `docs/store/protocol.md`.
//!
//! Many mistakes need a second fault before a client notices them. An [`Audit`] sees every input
//! and every effect of every replica, and reports the first step that breaks a rule. The simulator
//! and the random tests of `kv-core` both use it.
//!
//! ```
//! use kv_audit::{Audit, Incarnation};
//! use kv_core::{Fencing, Input, NodeId, Recovered, Replica, SessionId};
//!
//! let process = Incarnation { node: NodeId(1), incarnation: 1 };
//! let mut replica = Replica::new(Recovered::empty(process.node, Fencing::Epoch));
//! let (mut audit, mut effects) = (Audit::default(), Vec::new());
//!
//! let input = Input::Session(Some(SessionId(7)));
//! audit.before_step(process, &input, &replica);
//! replica.step(input, &mut effects);
//! audit.after_step(process, &effects, &replica)?;
//! # Ok::<(), kv_audit::Violation>(())
//! ```
//!
//! | file | rules |
//! |---|---|
//! | `logs.rs` | one writer in an epoch, one log, committed entries stay (R1, R5, R6) |
//! | `promises.rs` | a promise is never taken back (R3) |
//! | `durability.rs` | a reply contains only synced state, which survives a crash (R3, R4, R13) |
//! | `replication.rs` | followers report, and writers count, only the writer's entries (R2, R4) |
//! | `commits.rs` | commits, and the outcomes of writes (R6, R7, R10, R17) |
//! | `elections.rs` | changes of the shard record and of the role (R11, R12, R14, R17) |
//! | `reads.rs` | reads at the writer (R15, R16) |
//! | `repair.rs` | members whose disks have lost data (R41) |
//! | `slots.rs` | the states of slots (R23, R26) |
//!
//! A rule here holds for every correct implementation of the protocol. None depends on time, on the
//! number of messages, or on their order. The rules hold under `Fencing::Epoch` only, so an audit
//! ignores unfenced replicas.
//!
//! The model checker keeps a history in each of its states, so it uses only the small parts:
//! [`Logs`], [`Promises`] and [`check_synced`].

#![warn(missing_docs)]

mod commits;
mod durability;
mod elections;
mod logs;
mod promises;
mod reads;
mod repair;
mod replication;
mod slots;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use kv_core::{Effect, Epoch, Input, NodeId, Replica, ShardId, Version};

pub use durability::check_synced;
pub use logs::{Logs, chain};
pub use promises::Promises;

/// One run of a node's process. A restarted node is another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    /// The node.
    pub node: NodeId,
    /// Number of the process among those of its node.
    pub incarnation: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.incarnation)
    }
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Number of the rule in `docs/store/protocol.md`: 14 for R14.
    pub rule: u8,
    /// What happened, in one sentence that names the process.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (R{})", self.what, self.rule)
    }
}

impl std::error::Error for Violation {}

/// Result of a check.
pub type Checked = Result<(), Violation>;

/// Returns a violation of the numbered rule, with a formatted text, unless the condition holds.
macro_rules! require {
    ($rule:literal, $holds:expr, $($text:tt)+) => {
        if !$holds {
            return Err($crate::Violation { rule: $rule, what: format!($($text)+) });
        }
    };
}
use require;

/// Observer of all replicas of a cluster. It must see the steps in an order that causality allows.
#[derive(Debug, Default)]
pub struct Audit {
    shards: BTreeMap<ShardId, Shard>,
    processes: BTreeMap<Incarnation, Process>,
}

/// What the rules remember of a shard.
#[derive(Debug, Default)]
struct Shard {
    logs: Logs,
    promises: Promises,
    reported: durability::Reported,
    writer_logs: replication::WriterLogs,
    slots: slots::Tables,
    /// The epoch of the last accepted loss that any member has seen.
    loss_epoch: Epoch,
}

/// What the rules remember of a process.
#[derive(Debug, Default)]
struct Process {
    /// Whether it has read the record of a shard.
    has_joined: bool,
    /// The epoch in which it had the writer role before the current step.
    role_before: Option<Epoch>,
    disk: durability::Disk,
    received: replication::Received,
    commits: commits::Commits,
    elections: elections::Elections,
    reads: reads::Reads,
    repair: repair::Repair,
    frozen: slots::Frozen,
}

/// A step that a process has made.
struct Step<'a> {
    process: Incarnation,
    /// The replica after the step.
    replica: &'a Replica,
    /// Whether the role, and its epoch, are the same as before the step.
    keeps_role: bool,
}

impl Audit {
    /// A replica is about to handle an input.
    pub fn before_step(&mut self, process: Incarnation, input: &Input, replica: &Replica) {
        if replica.is_unfenced() {
            return;
        }

        let started = || Process { disk: durability::Disk::of(replica), ..Process::default() };
        let own = self.processes.entry(process).or_insert_with(started);
        own.role_before = replica.role_of();

        own.disk.on_input(input);
        own.received.on_input(input, replica);
        own.commits.on_input(input);
        own.elections.on_input(input);
        own.reads.on_input(input);
        own.repair.on_input(input, replica);
    }

    /// The replica has handled the input. None of the effects is performed yet.
    ///
    /// # Errors
    /// The first rule that the step breaks.
    pub fn after_step(
        &mut self,
        process: Incarnation,
        effects: &[Effect],
        replica: &Replica,
    ) -> Checked {
        let (Some(own), Some(seen)) = (self.processes.get_mut(&process), replica.observed()) else {
            return Ok(()); // Without a record, a replica takes no part in the protocol.
        };

        let shard = self.shards.entry(seen.record.shard).or_default();
        if seen.record.loss_epoch > shard.loss_epoch {
            // R35: committed entries may be gone, and others may take their offsets.
            *shard = Shard {
                promises: shard.promises.clone(),
                loss_epoch: seen.record.loss_epoch,
                ..Shard::default()
            };
        }

        let step = &Step { process, replica, keeps_role: own.role_before == replica.role_of() };
        if !own.has_joined {
            own.has_joined = true;
            shard.promises.on_joined(step)?;
            shard.reported.on_joined(step)?;
        }

        own.elections.on_step(step, seen)?;
        own.received.on_step(step)?;

        for effect in effects {
            own.disk.on_effect(step, effect)?;
            shard.logs.on_effect(step, effect)?;
            shard.promises.on_effect(step, effect)?;
            shard.reported.on_effect(step, effect);
            shard.writer_logs.on_effect(step, effect);
            own.received.on_effect(step, effect, &shard.writer_logs)?;
            own.commits.on_effect(step, effect)?;
            own.elections.on_effect(step, effect, seen)?;
            own.reads.on_effect(step, effect, &seen.record)?;
            own.repair.on_effect(step, effect, &shard.writer_logs)?;
            own.frozen.on_effect(step, effect)?;
        }
        Ok(())
    }

    /// A process has applied the entry `version`. `chain` is a hash of its log up to that entry,
    /// such as [`chain`] computes. `replica` is its state after the step that committed the entry.
    ///
    /// # Errors
    /// If another process has another entry, another history, or other states of the slots there.
    pub fn committed(
        &mut self,
        shard: ShardId,
        process: Incarnation,
        version: Version,
        chain: u64,
        replica: &Replica,
    ) -> Checked {
        if replica.is_unfenced() {
            return Ok(());
        }

        let shard = self.shards.entry(shard).or_default();
        if replica.log().end().epoch < shard.loss_epoch {
            return Ok(()); // R35: a former member may still have entries that were given up.
        }

        shard.logs.committed(process, version, chain)?;
        shard.slots.committed(process, replica)
    }
}
