//! The replication protocol of Splitbrain as a sans-IO state machine: [`Replica::step`] takes an
//! [`Input`] and emits the [`Effect`]s that its caller, the *driver*, must perform.
//!
//! The crate uses no sockets, files, threads, clocks or randomness, so the same code runs in the
//! server, the simulator and the model checker. Comments and assertions refer to the numbered rules
//! in `docs/store/protocol.md`.
//!
//! The protocol replicates a log from one writer, like Raft (Ongaro and Ousterhout, "In Search of
//! an Understandable Consensus Algorithm", ATC 2014). Unlike Raft, it keeps the epoch, the writer
//! and the membership in an external coordination service, like Vertical Paxos (Lamport, Malkhi and
//! Zhou, "Vertical Paxos and Primary-Backup Replication", PODC 2009).
//!
//! # Example
//!
//! A new replica is not the writer, so it refuses a write:
//!
//! ```
//! use kv_core::{
//!     Effect, Fencing, Input, NodeId, Operation, Outcome, Recovered, Replica, RequestId,
//! };
//!
//! let mut replica = Replica::new(Recovered::empty(NodeId(1), Fencing::Epoch));
//! let set = Operation::Set { key: "greeting".into(), value: "hello".into() };
//!
//! let mut effects = Vec::new();
//! replica.step(Input::Write(vec![(RequestId(1), set)]), &mut effects);
//!
//! // A driver performs every effect in order, and passes the results back as further inputs.
//! assert!(matches!(effects[..], [Effect::Reply { outcome: Outcome::Fail(_), .. }]));
//! ```
//!
//! # Duties of the driver
//!
//! 1. **Order.** The driver performs the effects of one step in order, and all of them before the
//!    next step.
//! 2. **Durability.** `Append`, `Truncate` and `Promise` reach the disk in the order in which they
//!    were issued. [`Input::Synced`] reports each once, after the sync that covers it has returned
//!    and never before. One sync may cover many. After a failed write or sync the replica gets no
//!    further input.
//! 3. **Shipping.** [`Effect::SendEntries`] sends the entries of the log as it is at that effect,
//!    in as many `Prepare`s as the message size requires.
//! 4. **Applying.** [`Effect::Apply`] is complete before the next effect is performed, so that a
//!    later [`Effect::Read`] reads its result.
//! 5. **Requests.** A [`RequestId`] is never used twice. Each request is answered once, by `Reply`
//!    or by `Read`. At its deadline the driver passes [`Input::DeadlineExceeded`].
//! 6. **Leases.** [`Input::Lease`] reports whether the lease holds by R16. The lease is counted
//!    from the *send* time of the last answered write to the coordination service in the present
//!    session. After a `lease` read the driver checks the clock again.
//! 7. **Coordination.** The driver answers a `Lock` when it is granted, or when the session has
//!    ended. It answers each `SetRecord` exactly once, after a timeout with `Unknown`: a late
//!    answer would be taken for that of the next set. It retries a `ReadRecord` until it succeeds,
//!    and then passes an `Input::Record` even if nothing has changed. It also passes the record
//!    without a request whenever the record, or the liveness of the writer's session, changes.
//! 8. **Snapshots.** The driver transfers the bytes of a snapshot itself, between members that
//!    accept each other's messages ([`Replica::accepts_from`]). It reports each request for them by
//!    [`Input::SnapshotRequested`].
//! 9. **Recovery.** A restarted replica gets exactly the durable state ([`Recovered`]), checked
//!    with [`follows`] (R21).
//! 10. **Migrations.** The driver fetches the data that [`Replica::imports`] names from members of
//!     the source, and passes it as [`Input::Copied`]. It reads a key for a client only if
//!     [`Replica::slot_state`] allows that at that moment (R23).
//! 11. **Pace.** The driver passes [`Input::TooSlow`] if another voter would be a much faster
//!     writer (R36).
//! 12. **Conditions.** The driver passes writes with conditions through [`Replica::compare`], and
//!     compares again when it reads for one of them (R37).

#![warn(missing_docs)]

mod condition;
mod display;
mod entry;
mod event;
pub mod limits;
mod log;
mod message;
pub mod migration;
mod outcome;
pub mod placement;
mod record;
mod replica;
mod slots;
mod step;
mod types;

pub use condition::{Condition, Etag, MalformedEtag, Versioned};
pub use entry::{Entry, Operation};
pub use event::{Configuration, RecordedEvent, RecordedMessage, ShardEvent};
pub use log::{LogEpochs, follows};
pub use message::{Body, Message};
pub use outcome::{Outcome, Refusal};
pub use record::{
    Membership, ObservedRecord, OwnedSlots, QuorumError, ShardRecord, WriterRecord, election_quorum,
};
pub use replica::{Recovered, Renaming, Replica, Write};
pub use slots::{SLOT_COUNT, Slot, SlotRange, slot_of};
pub use step::{Effect, Event, Input, SetResult, Timer};
pub use types::{Epoch, Fencing, Level, NodeId, Offset, RequestId, SessionId, ShardId, Version};
