//! One shard member as a pure state machine: all control flow of the protocol.
//!
//! [`Replica::step`] passes each input to the handler of the member's present role. The handlers
//! are in the directory beside this file:
//!
//! | file | content |
//! |---|---|
//! | `member.rs` | the shard record, the log and the commit offset, which a member has in every role (R5) |
//! | `proposal.rs` | the changes of that record that are in flight |
//! | `durability.rs` | the disk, and the replies that wait for it (R3) |
//! | `role.rs` | changes of the role (R3, R11, R15, R17) |
//! | `election.rs` | elections (R12 to R14) |
//! | `follower.rs` | the follower's part of a write (R4, R5, R7) |
//! | `writer.rs`, `progress.rs` | the writer's part of a write (R1, R2, R6, R8) |
//! | `rollback.rs` | writes that do not reach Q voters (R9, R10) |
//! | `read.rs` | reads (R16) |
//! | `compare.rs` | conditional writes (R37) |
//! | `membership.rs` | changes of the voters (R39) |
//! | `migration.rs` | migrations of slots between shards (R23 to R29) |
//! | `catch_up.rs` | snapshots, and repair of disks that have lost data (R22, R41) |
//! | `fencing.rs` | the differences between the two protocols |
//! | `accessors.rs` | the state that drivers and tests may read |
//! | `reduction.rs`, `symmetry.rs` | equivalent states, for the model checker |

mod accessors;
mod catch_up;
mod compare;
mod durability;
mod election;
mod fencing;
mod follower;
mod member;
mod membership;
mod migration;
mod progress;
mod proposal;
mod read;
mod reduction;
mod role;
mod rollback;
mod symmetry;
mod writer;

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::EPOCHS_AHEAD_MAX;
use crate::log::LogEpochs;
use crate::migration::LogSlots;
use crate::step::{Effect, Input, Timer};
use crate::{
    Body, Epoch, Fencing, Level, Message, NodeId, ObservedRecord, Offset, Outcome, Refusal,
    RequestId, SessionId, Version,
};
use catch_up::Repair;
pub use compare::Write;
use durability::Durability;
use election::Election;
use follower::Follower;
use migration::Migrations;
use progress::Progress;
use proposal::{Proposal, Unresolved};
use read::QuorumReads;
pub use symmetry::Renaming;

/// Initial state of a replica: its node, and the result of recovery.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Recovered {
    /// The node.
    pub node: NodeId,
    /// The fencing mode of the shard.
    pub fencing: Fencing,
    /// The promise on disk.
    pub promised: Epoch,
    /// The log on disk.
    pub log: LogEpochs,
    /// The states of the slots by that log, of which the entries up to `applied` count as
    /// committed.
    pub slots: LogSlots,
    /// The last entry that the engine has applied durably. All entries up to it are committed.
    pub applied: Offset,
    /// Whether the disk may have lost entries or promises that it had synced.
    pub suspect: bool,
}

impl Recovered {
    /// The result for an empty disk.
    #[must_use]
    pub fn empty(node: NodeId, fencing: Fencing) -> Self {
        Self {
            node,
            fencing,
            promised: Epoch(0),
            log: LogEpochs::default(),
            slots: LogSlots::default(),
            applied: Offset::ZERO,
            suspect: false,
        }
    }
}

/// One shard member as a pure state machine, without clock, network, disk or randomness.
///
/// The driver passes [`Input`]s and performs the [`Effect`]s in order; the crate's documentation
/// lists its duties. The type is `Eq + Hash`, so that the model checker can explore it directly.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    member: Member,
    role: Role,
}

/// The state that a member has in every role.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Member {
    id: NodeId,
    fencing: Fencing,
    /// The session with the coordination service, while there is one.
    session: Option<SessionId>,
    /// Whether the lease of that session holds.
    lease: bool,
    /// The newest shard record that this member has read.
    observed: Option<ObservedRecord>,
    /// The last session of each writer that is known to have ended. No node is published in such a
    /// session again.
    ended: BTreeMap<NodeId, SessionId>,
    /// The conditional set of the record that is in flight.
    proposal: Option<Proposal>,
    /// R39: new voters that were proposed on a revision of the record. They may have taken effect
    /// until a newer revision is read.
    unresolved: Option<Unresolved>,
    /// R3: messages of lower epochs are refused. Stays zero under `Fencing::None`.
    promised: Epoch,
    /// The greatest epoch in which this process was the writer. It never writes in that epoch again
    /// (R1, R11).
    written: Epoch,
    log: LogEpochs,
    slots: LogSlots,
    durability: Durability,
    /// The commit offset of this member. Volatile: the member learns it again after a restart (R7).
    committed: Offset,
    election: Election,
    /// The voter that this member prefers in its next election (R17).
    successor: Option<NodeId>,
    /// Present while this member repairs its disk.
    repair: Option<Repair>,
    /// Reads at this replica that wait until the entry of their token is applied.
    waiting_reads: BTreeMap<RequestId, Version>,
}

/// The role in the present epoch, with the state that only this role has.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Role {
    Follower(Follower),
    Writer(Box<Writer>),
}

/// State of a writer. Volatile: another process, or another session, is another writer (R11).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Writer {
    /// The epoch in which it writes.
    epoch: Epoch,
    /// The offset of this epoch's `EpochStart`. `None` until the promise, and the truncation of a
    /// rollback, are durable.
    start: Option<Offset>,
    /// What the writer knows of each other member's log.
    followers: BTreeMap<NodeId, Progress>,
    /// The writes that are not acknowledged yet, by offset.
    pending: BTreeMap<Offset, RequestId>,
    /// The writes that were rolled back and wait until an `EpochStart` is committed (R10).
    rolled_back: BTreeSet<RequestId>,
    /// Whether the writer has proposed an epoch to roll back writes (R9).
    is_rolling_back: bool,
    /// The commit offset at the last heartbeat, during a change of the members (R39).
    committed_before: Option<Offset>,
    /// The followers that have replied since the last time that Q voters had (R17).
    replied: BTreeSet<NodeId>,
    /// The reads that wait until Q voters confirm the epoch (R16).
    reads: QuorumReads,
    /// Whether the writer steps down. It accepts no new writes, and releases the role when all
    /// accepted ones are answered (R17).
    is_stepping_down: bool,
    migrations: Migrations,
}

impl Replica {
    /// Creates a replica from the recovered state of its disk.
    ///
    /// # Panics
    /// If the engine has applied more than the log holds. The driver must not start on such a disk.
    #[must_use]
    pub fn new(recovered: Recovered) -> Self {
        Self { member: Member::new(recovered), role: Role::Follower(Follower::default()) }
    }

    /// Handles one input and appends the resulting effects to `effects`. Malformed network input is
    /// dropped and never causes a panic.
    ///
    /// # Panics
    /// If an invariant is broken, which indicates a bug in this crate or in the driver. The node
    /// stops so that the error cannot spread.
    pub fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let promised_before = self.member.promised;
        let committed_before = self.member.committed;

        self.on_input(input, effects);

        // These wait for a state rather than for one kind of input, so they follow every input.
        if let Role::Writer(writer) = &mut self.role {
            writer.resume_reads(&self.member, effects);
        }
        self.move_slots(effects);
        self.step_down_when_idle(effects);

        let member = &self.member;
        assert!(member.promised >= promised_before, "R3: a promise is never taken back");
        assert!(
            member.committed <= member.durability.log,
            "R6, R7: nothing commits that is not on the own disk"
        );
        assert!(
            member.durability.log <= member.log.end().offset,
            "nothing is durable past the log"
        );
        assert!(
            member.committed >= committed_before || !member.fencing.keeps_committed(),
            "R5: a committed entry stays committed"
        );

        if let Role::Writer(writer) = &self.role {
            assert!(
                writer.epoch == member.promised || !member.fencing.has_promises(),
                "R3: a writer has promised its own epoch"
            );
        }
    }

    /// Passes an input to its handler.
    fn on_input(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let Self { member, role } = self;
        match input {
            Input::Message { from, message } => self.on_message(from, message, effects),
            Input::Timer(timer) => self.on_timer(timer, effects),
            Input::Synced(count) => {
                member.on_synced(count, effects);
                match role {
                    Role::Follower(follower) => follower.on_synced(member, effects),
                    Role::Writer(writer) => writer.on_synced(member, effects),
                }

                // An elector counts as sealed once its own promise is synced (R13).
                member.choose_writer(effects);
            }

            // Requests of clients.
            Input::Write(writes) => match role {
                Role::Follower(follower) => {
                    let requests = writes.into_iter().map(|(request, _)| request);
                    effects.extend(refuse_all(requests, follower.redirect(member)));
                }
                Role::Writer(writer) => writer.on_write(member, writes, effects),
            },
            Input::Read { request, level: Level::Replica, token } => {
                member.on_replica_read(request, token, effects)
            }
            Input::Read { request, level, token } => match role {
                Role::Follower(follower) => {
                    effects.push(refuse(request, follower.redirect(member)));
                }
                Role::Writer(writer) => writer.read_after(member, request, level, token, effects),
            },
            Input::DeadlineExceeded(request) => {
                if member.waiting_reads.remove(&request).is_some() {
                    effects.push(refuse(request, Refusal::Behind));
                } else if let Role::Writer(writer) = role {
                    writer.on_deadline_exceeded(member, request, effects);
                }
            }

            // The coordination service.
            Input::Session(session) => self.on_session(session, effects),
            Input::Lease(holds) => member.lease = holds && member.session.is_some(),
            Input::Record(observed) => self.on_record(observed, effects),
            Input::Lock(granted) => member.on_lock(granted, effects),
            Input::Set(result) => self.on_set(result, effects),

            // Snapshots and disks that have lost data.
            Input::SnapshotRequested { by, epoch } => {
                if let Role::Writer(writer) = role
                    && writer.progress_of(by, epoch).is_some()
                {
                    writer.note_reply(member, by, effects);
                }
            }
            Input::Installed(log, slots) => {
                if let Role::Follower(follower) = role {
                    follower.on_installed(member, log, slots, effects);
                }
            }
            Input::DataLost => member.on_data_lost(),
            Input::LossAccepted => self.on_loss_accepted(effects),

            // Migrations of slots.
            Input::Copied(entry) => {
                if let Role::Writer(writer) = role {
                    writer.on_copied(member, entry, effects);
                }
            }
            Input::FreezeRequested(migration) => {
                if let Role::Writer(writer) = role {
                    writer.on_freeze_requested(member, migration, effects);
                }
            }

            // Requests to give up the writer role.
            Input::StepDown => {
                if let Role::Writer(writer) = role {
                    writer.is_stepping_down = true;
                }
            }
            Input::HandOver(successor) => {
                if let Role::Writer(writer) = role {
                    writer.is_stepping_down = true;
                    member.successor = Some(successor);
                }
            }
            Input::TooSlow => {
                if let Role::Writer(_) = role {
                    self.step_down(effects);
                }
            }
        }
    }

    /// Drops a message that must not count, and passes any other to its handler.
    fn on_message(&mut self, from: NodeId, message: Message, effects: &mut Vec<Effect>) {
        let Message { epoch, body } = message;
        if !self.member.accepts_from(from) {
            return;
        }
        if matches!(body, Body::Seal) && !self.member.is_voter(self.member.id) {
            return; // R39: a joining member does not count.
        }

        let epoch_max = self.member.record_epoch().0 + EPOCHS_AHEAD_MAX;
        if epoch.0 > epoch_max && self.member.fencing.has_promises() {
            // R3: the record cannot have reached that epoch, and no election could exceed such a
            // promise.
            return;
        }

        // Only these messages raise the promise, or are refused because of it (R3).
        let needs_promise =
            matches!(body, Body::Prepare { .. } | Body::SnapshotOffer { .. } | Body::Seal);
        if needs_promise && !self.accept_epoch(from, epoch, effects) {
            return;
        }

        let Self { member, role } = self;
        if let Body::RepairRequest { .. } = body {
            // A voter under repair sends this in place of `Sealed` (R41).
            member.on_unsealable(from, epoch, effects);
        }

        // Seals and confirmations are handled in every role. All else depends on the role.
        match (body, role) {
            (Body::Seal, _) => member.on_seal(from, epoch, effects),
            (Body::Sealed { end, session }, _) => {
                member.on_sealed(from, epoch, end, session, effects);
            }
            (Body::Confirm { round }, _) => member.on_confirm(from, epoch, round, effects),
            (Body::Stale { promised }, Role::Writer(writer)) => {
                writer.on_stale(epoch, promised, effects);
            }
            (body, Role::Writer(writer)) => writer.on_reply(member, from, epoch, body, effects),
            (body, Role::Follower(follower)) => {
                follower.on_message(member, from, epoch, body, effects);
            }
        }
    }

    fn on_timer(&mut self, timer: Timer, effects: &mut Vec<Effect>) {
        let Self { member, role } = self;
        match (timer, role) {
            (Timer::Election, _) => member.on_election_timer(effects),
            (Timer::Seal, _) => member.on_seal_timer(effects),
            (Timer::Backoff, _) => member.consider_election(effects),
            (Timer::Heartbeat, Role::Writer(writer)) => {
                writer.on_heartbeat_timer(member, effects);
                writer.change_members(member, effects);
                writer.retry_migrations();
            }
            (Timer::Rollback, Role::Writer(writer)) => writer.on_rollback_timer(member, effects),
            (Timer::Release, Role::Writer(writer)) => {
                effects.push(Effect::SetTimer(Timer::Release));
                if !member.is_write_quorum(&writer.replied) {
                    self.step_down(effects);
                }
            }
            (Timer::Freeze, Role::Writer(writer)) => writer.abort_frozen(member, effects),
            // A follower has no use for the timers of a writer.
            (
                Timer::Heartbeat | Timer::Rollback | Timer::Release | Timer::Freeze,
                Role::Follower(_),
            ) => {}
        }
    }
}

fn refuse(request: RequestId, why: Refusal) -> Effect {
    let outcome = Outcome::Fail(why);
    Effect::Reply { request, outcome }
}

fn refuse_all(
    requests: impl IntoIterator<Item = RequestId>,
    why: Refusal,
) -> impl Iterator<Item = Effect> {
    requests.into_iter().map(move |request| refuse(request, why))
}

fn send(to: NodeId, epoch: Epoch, body: Body) -> Effect {
    let message = Message { epoch, body };
    Effect::Send { to, message }
}
