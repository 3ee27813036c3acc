//! Inputs and effects of [`Replica::step`](crate::Replica::step).

pub use crate::event::Event;
use crate::migration::{EndedMigration, MigrationId, SlotEntry, SlotTable};
use crate::{
    Entry, Epoch, Level, LogEpochs, Message, NodeId, ObservedRecord, Offset, Operation, Outcome,
    RequestId, SessionId, ShardRecord, Version,
};

/// An event that the driver passes to the replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A message arrived.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// This many more durable effects (`Append`, `Truncate`, `Promise`) have been synced, oldest
    /// first.
    Synced(usize),
    /// Clients request these writes.
    Write(Vec<(RequestId, Operation)>),
    /// A client requests a read.
    Read {
        /// The request.
        request: RequestId,
        /// The consistency level.
        level: Level,
        /// Answer only after this entry, or a later one, has been applied.
        token: Option<Version>,
    },
    /// The deadline of a request has passed. If it is still waiting, it is answered at once.
    DeadlineExceeded(RequestId),
    /// A timer that was set has fired.
    Timer(Timer),
    /// The disk may have lost entries or promises that it had synced: it was replaced, or is an
    /// older copy (R40). This input comes before the `Session` in which the node takes part again.
    DataLost,
    /// An operator has accepted the loss of the missing data. The member counts again with the data
    /// that it holds (R42).
    LossAccepted,
    /// The session with the coordination service: a new one, once the node is registered under it,
    /// or `None` after the last one has expired.
    Session(Option<SessionId>),
    /// Whether the lease of the current session holds (R16).
    Lease(bool),
    /// The shard record was read.
    Record(ObservedRecord),
    /// Whether the election lock was granted.
    Lock(bool),
    /// Result of the `SetRecord`.
    Set(SetResult),
    /// A follower has requested a part of a snapshot. It sends no other replies meanwhile, so this
    /// counts as one (R17).
    SnapshotRequested {
        /// The follower.
        by: NodeId,
        /// The epoch in which the snapshot was offered.
        epoch: Epoch,
    },
    /// A snapshot of committed entries has been installed: the engine holds, durably, everything up
    /// to the end of this log. The states of the slots are those at that end.
    Installed(LogEpochs, SlotTable),
    /// Data of a migration has arrived from the source. A writer that does not need it drops it
    /// (R25).
    Copied(SlotEntry),
    /// The target of a migration has caught up, and requests the `Freeze` (R26).
    FreezeRequested(MigrationId),
    /// The operator wants this member to step down if it is the writer (R17). The driver repeats
    /// this input until it sees another writer.
    StepDown,
    /// Like `StepDown`. If this member runs the next election, it chooses that voter unless R14
    /// forbids it, or the voter does not reply in time.
    HandOver(NodeId),
    /// This member is too slow to be the writer, and another one is not (R36). It releases the role
    /// at once.
    TooSlow,
}

/// Result of a conditional set of the shard record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SetResult {
    /// The record is set and now has this revision.
    Done(u64),
    /// The record had another revision; nothing was changed.
    Conflict,
    /// Timeout: the set may have taken effect, or may do so later (R12: read again).
    Unknown,
}

/// A timer of a replica. The driver chooses its duration and jitter. Setting a timer again replaces
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// The writer sends its next round of `Prepare`s.
    Heartbeat,
    /// The writer has not heard from Q voters within the quorum timeout (R17).
    Release,
    /// A write has not reached Q voters within the commit timeout (R9).
    Rollback,
    /// The election has timed out (R12).
    Election,
    /// The elector repeats its seals and no longer waits for more than E replies.
    Seal,
    /// The member may start the next election attempt.
    Backoff,
    /// Slots have been frozen for longer than the freeze timeout (R29).
    Freeze,
}

/// Action for the driver. Effects are performed in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Durable: append these entries to the WAL. Completion is reported by [`Input::Synced`].
    Append(Vec<Entry>),
    /// Durable: remove every entry above `after` from the WAL. Completion is reported by
    /// [`Input::Synced`].
    Truncate {
        /// The last entry that stays.
        after: Offset,
    },
    /// Durable: store the promise. Completion is reported by [`Input::Synced`].
    Promise(Epoch),
    /// Send a message; it may get lost.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Send `Prepare`s with the entries after `prev` up to `last`, read from the WAL as it is at
    /// this effect. The driver may delay them, as a link would, and shorten a probe (R45).
    SendEntries {
        /// The receiver.
        to: NodeId,
        /// The epoch of the `Prepare`s.
        epoch: Epoch,
        /// The entry before the first that is sent.
        prev: Version,
        /// The last entry that is sent; `prev.offset` for an empty `Prepare`.
        last: Offset,
        /// Whether one `Prepare` is enough, if the message size does not permit all entries. The
        /// reply shows what to send next.
        is_probe: bool,
        /// The writer's commit offset.
        committed: Offset,
    },
    /// Durable: replace the log with this one. The WAL stores none of its entries, because a
    /// snapshot covers them. The promise is kept. Completion is reported by [`Input::Synced`].
    ResetLog(LogEpochs),
    /// Durable, but not reported: record that this member has restored all data that its disk may
    /// have lost.
    FinishRepair,
    /// Fetch this snapshot from a member. After the installation, the driver passes
    /// [`Input::Installed`].
    Fetch {
        /// The member that offers it.
        from: NodeId,
        /// The epoch in which it was offered.
        epoch: Epoch,
        /// The last entry that it covers.
        at: Version,
        /// Its size in bytes.
        bytes: u64,
    },
    /// Apply the committed entries up to this offset to the engine.
    Apply {
        /// The last entry to apply.
        upto: Offset,
    },
    /// Under `Fencing::None` only: committed entries above `after` were truncated. The engine
    /// returns to that position without undoing them.
    Rewind {
        /// The last entry that now counts as applied.
        after: Offset,
    },
    /// Read the engine now and answer. With [`Level::Lease`], check the clock once more after the
    /// read (R16). If the lease has ended, pass the request again with [`Level::Quorum`].
    Read {
        /// The request.
        request: RequestId,
        /// The level at which it may be served.
        level: Level,
    },
    /// Answer a request without a read.
    Reply {
        /// The request.
        request: RequestId,
        /// The outcome. For a write with the outcome `ok`, this is the version of its entry.
        outcome: Outcome<Version>,
    },
    /// Set a timer, replacing one of the same kind.
    SetTimer(Timer),
    /// Cancel a timer.
    CancelTimer(Timer),
    /// Acquire the shard's election lock. The result is reported by [`Input::Lock`].
    Lock,
    /// Release the lock, or stop waiting for it.
    Unlock,
    /// Read the shard record, then the liveness of the session that it names (R12). The result is
    /// reported by [`Input::Record`].
    ReadRecord,
    /// Replace the shard record if it still has that revision. The result is reported by
    /// [`Input::Set`].
    SetRecord {
        /// The revision that is replaced.
        revision: u64,
        /// The new record.
        record: Box<ShardRecord>,
        /// The migration that ends in the same step, in the record of the other shard, too (R24).
        ends: Option<EndedMigration>,
    },
    /// Report a protocol event.
    Emit(Event),
}
