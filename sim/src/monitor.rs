//! Checks each step of one process against the rules of `docs/protocol.md` and the duties of the
//! driver (`kv_core`).
//!
//! Many mistakes need a second fault before a client can notice them. A monitor reports the step
//! itself. It sees the inputs and the effects of the replica, and keeps its own state. The rules
//! hold under `Fencing::Epoch` only.
//!
//! | file | checks |
//! |---|---|
//! | `follower.rs` | replies, commits and the repair of a disk (R4, R7, R16, R18) |
//! | `writer.rs` | reads, stepping down, and followers that have lost data (R1, R16 to R18) |
//! | `outcomes.rs` | outcomes of writes (R8, R10) |
//! | `elections.rs` | promises and published writers (R3, R14) |
//! | `records.rs` | changes of the shard record (R9, R12, R14, R17, R18) |
//! | `repeats.rs` | heartbeats, probes and other messages that are due (R4, R7, R16, R18) |
//! | `driver.rs` | timers, and results of the replica's requests |
//! | `transfers.rs` | progress of snapshots and of copied slots (R22, R25) |

mod driver;
mod elections;
mod follower;
mod outcomes;
mod records;
mod repeats;
mod transfers;
mod writer;

use std::time::Duration;

use kv::config::Timing;
use kv::message::PeerMessage;
use kv_core::{Effect, Input, NodeId, Replica};

/// Result of a check. The error continues a sentence that begins with the name of the process.
pub(crate) type Checked = Result<(), String>;

/// Monitor of one process.
#[derive(Debug)]
pub(crate) struct Monitor {
    follower: follower::FollowerRules,
    writer: writer::WriterRules,
    outcomes: outcomes::Outcomes,
    elections: elections::ElectionRules,
    records: records::RecordRules,
    repeats: repeats::Repeats,
    driver: driver::DriverDuties,
    transfers: transfers::Transfers,
}

impl Monitor {
    /// Creates the monitor of a process with these timeouts.
    pub(crate) fn new(timing: &Timing) -> Self {
        Self {
            follower: follower::FollowerRules::default(),
            writer: writer::WriterRules::default(),
            outcomes: outcomes::Outcomes::default(),
            elections: elections::ElectionRules::default(),
            records: records::RecordRules::default(),
            repeats: repeats::Repeats::default(),
            driver: driver::DriverDuties::new(timing.heartbeat_interval),
            transfers: transfers::Transfers::new(timing.transfer_timeout),
        }
    }

    /// The replica is about to handle an input. `now` returns the time since the start of the run.
    pub(crate) fn before_step(
        &mut self,
        input: &Input,
        replica: &Replica,
        now: &dyn Fn() -> Duration,
    ) -> Checked {
        if replica.is_unfenced() {
            return Ok(());
        }
        self.follower.before_step(input, replica);
        self.writer.before_step(input, replica);
        self.outcomes.before_step(input);
        self.elections.before_step(input);
        self.records.before_step(input);
        self.repeats.before_step(input, replica);
        self.driver.before_step(input, now)?;
        self.transfers.before_step(input)
    }

    /// The replica has handled the input.
    pub(crate) fn after_step(
        &mut self,
        effects: &[Effect],
        replica: &Replica,
        now: &dyn Fn() -> Duration,
    ) -> Checked {
        if replica.is_unfenced() {
            return Ok(());
        }
        self.transfers.after_step(effects, replica);
        self.driver.after_step(effects, replica, now)?;
        self.outcomes.after_step(effects, replica)?;
        self.elections.after_step(effects, replica)?;
        self.follower.after_step(effects, replica)?;
        self.writer.after_step(effects, replica)?;
        self.records.after_step(effects, replica)?;
        self.repeats.after_step(effects, replica)
    }

    /// The process sends a message of a snapshot or of a migration.
    pub(crate) fn sent(&mut self, time: Duration, to: NodeId, message: &PeerMessage) -> Checked {
        self.transfers.sent(time, to, message)
    }

    /// Checks that every request that the replica has made before this time has a result.
    pub(crate) fn check_answered(&self, before: Duration) -> Checked {
        self.driver.check_answered(before)
    }
}

/// Fails with a description unless the condition holds.
pub(crate) fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(otherwise()) }
}
