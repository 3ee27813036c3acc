//! Transition of one member: it gives an input to the real replica, and performs the effects as the
//! driver's duties require.
//!
//! To save states, requests to the coordination service complete within the transition whenever a
//! delay would not matter. That holds for the lock and for reading the record, since only the
//! conditional set depends on the time in between. It also holds for the sets of an election, since
//! delaying such a set is equivalent to delaying the message that caused it. The set of a rollback
//! is a separate action, because the writer may commit in between (R9).

mod conditions;

use std::collections::VecDeque;

use kv_audit::{Checked, Incarnation, chain, check_synced};
use kv_core::{
    Body, Effect, Epoch, Event, Input, Level, Message, NodeId, Offset, Outcome, Refusal, RequestId,
    SetResult, ShardId, ShardRecord, Timer, Version,
};

use crate::action::Sync;
use crate::bounds::{Bounds, Budget};
use crate::draft::{Changes, Draft, DraftMembers};
use crate::ghost::{GhostState, LoggedWrite, Property, ViolatedProperties};
use crate::interned::{Interned, Part};
use crate::memo::{self, Step, StepEffect};
use crate::milestones::{Milestone, MilestoneCounts};
use crate::network::{Envelope, Merging, Network};
use crate::service::{Service, place};
use crate::show;
use crate::state::{ModelMember, Proposal};
use crate::symmetry::Permutation;
use crate::wal::{DiskWrite, Item, chain_upto, length, offset_of, range};

/// The only shard of the model.
pub const SHARD: ShardId = ShardId(1);

/// One member's transition in progress.
pub struct Transition<'a> {
    bounds: &'a Bounds,
    milestones: &'a MilestoneCounts,
    before: &'a Draft,
    node: NodeId,
    /// Whether new writes to the disk wait for a separate sync.
    is_sync_delayed: bool,
    /// Inputs that result from effects, oldest first.
    inputs: VecDeque<Input>,
    /// Whether this transition wrote to the disk.
    pub wrote_disk: bool,
    /// Whether anything happened except updates of the member's own knowledge and sent messages.
    pub is_visible: bool,
    /// Whether a bound was exceeded. Then the transition does not happen.
    pub out_of_bounds: bool,
    /// The member that takes the step.
    pub member: Part<'a, ModelMember>,
    pub network: Part<'a, Network>,
    /// All members as they were before, this one included.
    members: DraftMembers<'a>,
    pub service: Part<'a, Service>,
    pub ghost: Part<'a, GhostState>,
    /// The remaining budget.
    pub left: Budget,
    broken: ViolatedProperties,
    notes: Vec<String>,
    violations: Vec<(Property, String)>,
}

impl<'a> Transition<'a> {
    /// Starts a transition of a member. `sync` says when its writes reach the disk.
    pub fn new(
        bounds: &'a Bounds,
        milestones: &'a MilestoneCounts,
        before: &'a Draft,
        node: NodeId,
        sync: Sync,
    ) -> Self {
        let member = before.members[place(node)].lend();
        Self {
            bounds,
            milestones,
            before,
            node,
            is_sync_delayed: sync != Sync::AtOnce || !member.unsynced.is_empty(),
            inputs: VecDeque::new(),
            wrote_disk: false,
            is_visible: false,
            out_of_bounds: false,
            member,
            network: before.network.lend(),
            members: before.members.iter().map(Part::lend).collect(),
            service: Part::Old(before.service),
            ghost: before.ghost.lend(),
            left: before.left,
            broken: before.broken,
            notes: Vec::new(),
            violations: Vec::new(),
        }
    }

    /// Handles an input and all its immediate consequences.
    pub fn input(&mut self, input: Input) {
        if self.inputs.is_empty() && !self.out_of_bounds {
            self.step(input)
        } else {
            self.inputs.push_back(input)
        }
        self.run_pending();
    }

    /// Syncs the slow disk.
    pub fn sync_now(&mut self) {
        self.is_sync_delayed = false;
        self.run_pending();
    }

    /// Restarts the process with the data on its disk.
    pub fn restart(&mut self, node: NodeId) {
        self.start_again(node);

        let process = self.process();
        let promised = self.member.replica.promised();
        let result = self.ghost.promises.promised(process, promised);
        self.check(Property::PromisesStay, result);
    }

    /// Like [`Self::restart`], for a disk that may lack a promise.
    pub fn start_again(&mut self, node: NodeId) {
        let gone = self.process();
        self.ghost.logs.ended(gone);
        self.ghost.promises.ended(gone);

        *self.member = ModelMember::start(
            node,
            self.bounds.fencing,
            self.member.disk.clone(),
            self.member.incarnation + 1,
            self.member.sessions,
        );
        self.is_sync_delayed = false;
        self.ghost.reads.retain(|read| read.node != node);
    }

    /// Checks that a member that has rejoined has promised no less than before its disk was
    /// replaced (R3).
    pub fn check_promise_kept(&mut self, before: Epoch) {
        let now = self.member.disk.promised;
        if now < before {
            self.break_property(Property::PromisesStay, || {
                format!("the disk has the promise {now} after {before}")
            });
        }
    }

    /// Ends the session of another member. With good clocks, its lease has ended before.
    pub fn end_session(&mut self, other: NodeId) {
        self.service.end_session(other);
        if !self.bounds.bad_clocks {
            self.members[place(other)].lease = false;
        }
    }

    /// Handles all immediate consequences.
    pub fn run_pending(&mut self) {
        while !self.out_of_bounds {
            match self.inputs.pop_front() {
                Some(input) => self.step(input),
                None if !self.is_sync_delayed && !self.member.unsynced.is_empty() => {
                    let synced = self.sync_disk();
                    self.inputs.push_back(Input::Synced(synced));
                }
                None => break,
            }
        }
    }

    /// Syncs everything that was written, and returns the number of writes.
    fn sync_disk(&mut self) -> usize {
        let unsynced = std::mem::take(&mut self.member.unsynced);
        for write in &unsynced {
            self.member.disk.apply(write);
        }
        unsynced.len()
    }

    fn step(&mut self, input: Input) {
        // The sync can be part of the step only if no other input or write comes before it.
        let is_next = self.inputs.is_empty() && self.member.unsynced.is_empty();
        let sync = if self.is_sync_delayed || !is_next { Sync::Later } else { Sync::AtOnce };
        let step = memo::step(&self.member.replica, input, sync);
        self.perform_all(&step);
    }

    /// Performs the step that an arriving message or record leads to.
    pub(crate) fn arrive(&mut self, step: &Step) {
        self.perform_all(step);
        self.run_pending();
    }

    /// Delivers a message with the names in reverse order.
    pub fn deliver_mirrored(&mut self, envelope: &Interned<Envelope>) {
        let mirror = Permutation::reversal(self.members.len());
        let step = memo::deliver_mirrored(&self.member.replica, envelope, &mirror);
        self.arrive(&step);
    }

    /// Adopts the replica after a step, and performs the step's effects.
    fn perform_all(&mut self, step: &Step) {
        let Some(replica) = &step.replica else {
            self.break_property(Property::Assertions, || {
                "an assertion of the core failed".to_owned()
            });
            self.inputs.clear();
            return;
        };

        if replica.hash_value() != self.member.replica.hash_value() {
            self.member.replica = *replica;
        }
        for effect in &step.effects {
            self.perform(effect);
        }
    }

    fn perform(&mut self, step_effect: &StepEffect) {
        let effect = match step_effect {
            StepEffect::Send(envelope) => return self.send(envelope),
            StepEffect::Synced => {
                self.sync_disk();
                return;
            }
            StepEffect::Other(effect) => &**effect,
        };

        let is_refused_lock = *effect == Effect::Lock && self.service.lock.is_some();
        self.is_visible |= !is_refused_lock && !memo::is_note(step_effect, &self.member.replica);

        match *effect {
            // The log and the store.
            Effect::Append(ref entries) => {
                let items: Vec<_> = entries.iter().map(Item::of).collect();
                self.member.log.extend(items.iter().copied());
                self.write_disk(DiskWrite::Append(items));
            }
            Effect::Truncate { after } => {
                self.member.log.truncate(length(after));
                self.write_disk(DiskWrite::Truncate(after));
                self.milestones.hit(Milestone::Truncated);
            }
            Effect::Promise(epoch) => self.write_disk(DiskWrite::Promise(epoch)),
            Effect::SendEntries { to, epoch, prev, last, committed, .. } => {
                self.send_entries(to, epoch, prev, last, committed);
            }
            Effect::Apply { upto } => self.apply(upto),
            Effect::Rewind { after } => self.member.applied = after.min(self.member.applied),
            Effect::FinishRepair => {
                self.member.disk.repairing = false;
                self.milestones.hit(Milestone::Repaired);
            }
            Effect::ResetLog(_) | Effect::Fetch { .. } => {
                unreachable!("the model's logs keep everything")
            }

            // Clients and timers.
            Effect::Read { request, level } => self.serve(request, level),
            Effect::Reply { request, outcome } => self.reply(request.0, outcome),
            Effect::SetTimer(Timer::Backoff) => {
                if self.left.retries > 0 && !self.member.backs_off {
                    self.member.backs_off = true;
                }
            }
            Effect::Send { .. } | Effect::SetTimer(_) | Effect::CancelTimer(_) => {
                // `memo::translate` has converted or removed these.
                unreachable!("a step tells them apart")
            }

            // The coordination service.
            Effect::Lock => {
                let granted = match self.service.lock {
                    None => self.service.lock(self.node),
                    Some(holder) => holder == self.node,
                };
                self.inputs.push_back(Input::Lock(granted));
            }
            Effect::Unlock if self.service.lock == Some(self.node) => {
                self.service.unlock(self.node)
            }
            Effect::Unlock => {}
            Effect::ReadRecord => {
                let seen = self.service.observe();
                self.inputs.push_back(Input::Record(seen));
            }
            Effect::SetRecord { revision, ref record, .. } => {
                let record = ShardRecord::clone(record);
                // Only the set of a rollback is a separate action; see the top of this file.
                if self.member.replica.role_of().is_some() && record.writer.is_some() {
                    self.member.proposal = Some(Proposal { revision, record });
                } else {
                    self.set(revision, record);
                }
            }
            Effect::Emit(ref event) => self.observe(event),
        }
    }

    /// Sends the entries after `prev` up to `last` in one `Prepare`.
    fn send_entries(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        prev: Version,
        last: Offset,
        committed: Offset,
    ) {
        let from = self.node;
        let ends = (prev.offset, last);
        if self.bounds.prunes() && self.network.has_shipped(from, to, epoch, ends, committed) {
            return;
        }

        let entries = range(&self.member.log, prev.offset, last);
        let message = Message { epoch, body: Body::Prepare { prev, entries, committed } };
        self.send(&Interned::new(Envelope { from, to, message }));
    }

    fn write_disk(&mut self, write: DiskWrite) {
        self.wrote_disk = true;
        self.member.unsynced.push(write);
    }

    /// Puts a message into the network. A reply is first checked against the sender's disk.
    fn send(&mut self, envelope: &Interned<Envelope>) {
        let message = &envelope.message;
        if matches!(message.body, Body::Stale { .. }) {
            self.milestones.hit(Milestone::RefusedStale);
        }
        if matches!(message.body, Body::PrepareRejected { .. }) {
            self.milestones.hit(Milestone::RefusedPrepare);
        }

        let is_reply = matches!(
            message.body,
            Body::Prepared { .. }
                | Body::PrepareRejected { .. }
                | Body::Sealed { .. }
                | Body::Committed { .. }
        );
        if is_reply {
            if !self.bounds.prunes() || self.member.disk.promised < message.epoch {
                // Otherwise the promise on the disk implies it.
                self.ghost.promises.announced(self.node, message.epoch);
            }
            self.check_synced(message);
            if self.member.incarnation > 0 && matches!(message.body, Body::Prepared { .. }) {
                self.milestones.hit(Milestone::Restarted);
            }
        }

        let merging = Merging::of(&self.member.replica, self.bounds);
        if !self.network.has_sent(envelope, merging) {
            self.network.post(*envelope, merging);
        }
    }

    /// Checks that a reply reports only synced data.
    fn check_synced(&mut self, reply: &Message) {
        let disk = &self.member.disk;
        let promised = (!self.member.replica.is_unfenced()).then_some(disk.promised);
        let synced = offset_of(disk.log.len()).previous();
        let result = check_synced(self.process(), reply, promised, synced);
        self.check(Property::ReportedIsSynced, result);
    }

    /// Performs the conditional set, and delivers the reply.
    pub fn set(&mut self, revision: u64, record: ShardRecord) {
        if record.epoch > Epoch(u64::from(self.bounds.epochs)) {
            self.out_of_bounds = true;
            return;
        }

        let result = match self.service.set(revision, record) {
            Some(revision) => SetResult::Done(revision),
            None => {
                self.milestones.hit(Milestone::Conflict);
                SetResult::Conflict
            }
        };
        self.inputs.push_back(Input::Set(result));
    }

    fn process(&self) -> Incarnation {
        Incarnation { node: self.node, incarnation: u64::from(self.member.incarnation) }
    }

    fn check(&mut self, property: Property, result: Checked) {
        if let Err(violation) = result {
            self.break_property(property, || violation.what);
        }
    }

    fn break_property(&mut self, property: Property, why: impl FnOnce() -> String) {
        self.broken.insert(property);
        self.violations.push((property, why()));
    }

    /// Applies the entries up to `upto`, and checks each against the other members and the clients.
    fn apply(&mut self, upto: Offset) {
        let process = self.process();
        let log = self.member.log.clone();
        let mut hash = chain_upto(&log, self.member.applied);

        for index in length(self.member.applied)..length(upto) {
            let item = log[index];
            let offset = offset_of(index);
            let version = Version::new(Epoch(u64::from(item.epoch)), offset);
            let is_new = !self.ghost.logs.committed_log().any(|known| known.offset == offset);
            if is_new
                && item.value != 0
                && self.member.replica.role_of().is_some_and(|epoch| epoch > version.epoch)
            {
                self.milestones.hit(Milestone::RolledForward);
            }

            hash = chain(hash, &item.at(offset));
            let result = self.ghost.logs.committed(process, version, hash);
            self.check(Property::OneLog, result);
            if !self.ghost.commit(item.value) {
                self.break_property(Property::NoPhantom, || {
                    format!("{version} is committed, and its client has received fail")
                });
            }
        }
        self.member.applied = upto;
    }

    /// Answers a read as the driver does. Only a failed compare-and-set reads at the level `lease`.
    fn serve(&mut self, request: RequestId, level: Level) {
        if level == Level::Lease && !self.member.lease {
            let again = Input::Read { request, level: Level::Quorum, token: None };
            return self.inputs.extend([Input::Lease(false), again]);
        }

        self.check_seen_is_committed(request.0);
        let floor = self.end_read(request.0);
        let is_missing = |floor: &LoggedWrite| !floor.is_in(&self.member.log, self.member.applied);
        if let Some(floor) = floor.filter(is_missing) {
            let level = if level == Level::Quorum { "quorum" } else { "lease" };
            self.break_linearizable(level, self.node, floor);
        }
    }

    /// Removes a waiting read, and returns the oldest write that it may return.
    fn end_read(&mut self, request: u64) -> Option<LoggedWrite> {
        let index = self
            .ghost
            .reads
            .iter()
            .position(|read| read.node == self.node && read.request == request)?;
        self.ghost.compared.retain(|(id, _)| *id != request);
        self.ghost.reads.remove(index).floor
    }

    fn break_linearizable(&mut self, level: &str, node: NodeId, missing: LoggedWrite) {
        self.break_property(Property::Linearizable, || {
            let missing = show::logged_write(&missing);
            format!("a {level} read at {node} does not show {missing}, which was acknowledged")
        });
    }

    /// Records the outcome that a client receives.
    fn reply(&mut self, request: u64, outcome: Outcome<Version>) {
        let value = u8::try_from(request).unwrap_or(0);
        let is_write = request <= u64::from(self.bounds.budget.writes);

        match outcome {
            Outcome::Ok(version) => self.acknowledge(version),
            Outcome::Fail(Refusal::RolledBack) if is_write => {
                self.milestones.hit(Milestone::RolledBack);
                self.notes.push(format!("the write of {value} ends as fail"));
                if !self.ghost.fail(value) {
                    self.break_property(Property::NoPhantom, || {
                        format!("{value} is committed, and its client receives fail")
                    });
                }
            }
            Outcome::Fail(_) | Outcome::Info(()) => {
                self.end_read(request);
            }
        }
    }

    /// Records a write as `ok`, and checks that Q disks hold it.
    fn acknowledge(&mut self, version: Version) {
        let offset = version.offset;
        let Some(&item) = self.member.log.get(length(offset.previous())) else {
            return;
        };
        let write = LoggedWrite { offset, item };
        let chain = chain_upto(&self.member.log, offset);
        let holds = |log: &[Item]| length(offset) <= log.len() && chain_upto(log, offset) == chain;

        // A member whose disk was replaced counts with its earlier log: it cannot take part in an
        // election until it has those entries again (R41).
        let counts =
            |member: &ModelMember| member.replica.is_repairing() || holds(&member.disk.log);
        let others = self
            .before
            .nodes()
            .filter(|node| *node != self.node && counts(self.before.member(*node)))
            .count();
        let holders = others + usize::from(holds(&self.member.disk.log));

        self.notes.push(format!("the write of {} is acknowledged as {version}", item.value));
        let quorum = usize::from(self.bounds.quorum);
        if holders < quorum {
            self.break_property(Property::OnQuorum, || {
                format!("{version} is acknowledged, but is on only {holders} of the {quorum} required disks")
            });
        }

        if version.epoch > Epoch(1) {
            self.milestones.hit(Milestone::AcknowledgedLater);
        }
        self.ghost.acknowledged.push(write);
        self.ghost.acknowledged.sort_unstable();
    }

    /// Checks a protocol event against the invariants between members.
    fn observe(&mut self, event: &Event) {
        let process = self.process();
        match *event {
            Event::Promoted(epoch) | Event::RolledBack { epoch, .. } => {
                let result = self.ghost.logs.promoted(epoch, process);
                self.check(Property::OneWriter, result);
                let result =
                    self.ghost.logs.check_complete(epoch, process, self.member.replica.log());
                self.check(Property::CommittedStays, result);
            }
            Event::Promised(epoch) => {
                let result = self.ghost.promises.promised(process, epoch);
                self.check(Property::PromisesStay, result);
            }
            Event::Truncated { after } => {
                let result = self.ghost.logs.truncated(process, after);
                self.check(Property::CommittedStays, result);
            }
            _ => {}
        }
    }

    /// Finishes the transition. Returns `None` if it changed nothing.
    pub fn finish(mut self) -> Option<Changes> {
        if self.bounds.prunes()
            && self.member.is_new()
            && self.member.replica.role_of().is_some()
            && self.member.unsynced.is_empty()
        {
            // These messages may be lost, which equals sending none.
            self.input(Input::Timer(Timer::Heartbeat));
        }
        if self.out_of_bounds {
            return None;
        }

        self.read_at_once();
        self.check_acknowledged();

        let before = self.before;
        let mut members = self.members;
        members[place(self.node)] = self.member;
        let members = members.into_iter().zip(&before.members);
        let changes = Changes {
            members: members.map(|(after, before)| after.changed(before)).collect(),
            network: self.network.changed(&before.network),
            service: self.service.changed(&before.service),
            ghost: self.ghost.changed(&before.ghost),
            left: self.left,
            broken: self.broken,
            notes: self.notes,
            violations: self.violations,
        };

        let has_changed = changes.members.iter().any(Option::is_some)
            || changes.network.is_some()
            || changes.service.is_some()
            || changes.ghost.is_some()
            || (changes.left, changes.broken) != (before.left, before.broken);
        has_changed.then_some(changes)
    }

    /// Checks an instantaneous `lease` read on every writer that may serve one. This runs in every
    /// state.
    fn read_at_once(&mut self) {
        let Some(floor) = self.ghost.floor() else {
            return;
        };
        for node in self.before.nodes() {
            let member = if node == self.node { &self.member } else { &self.members[place(node)] };
            if may_read(member) && !floor.is_in(&member.log, member.applied) {
                self.break_linearizable("lease", node, floor);
            }
        }
    }

    /// Checks that a serving writer that the record names has every acknowledged write.
    fn check_acknowledged(&mut self) {
        let is_named = self.service.record.writer.is_some_and(|writer| writer.node == self.node);
        let replica = &self.member.replica;
        if !is_named || replica.writer_of() != Some(self.service.record.epoch) {
            return;
        }

        let is_lost =
            |write: &&LoggedWrite| !write.is_in(&self.member.log, replica.log().end().offset);
        if let Some(&lost) = self.ghost.acknowledged.iter().find(is_lost) {
            let node = self.node;
            self.break_property(Property::NoLostWrite, || {
                format!(
                    "{} was acknowledged, and the writer {node} does not have it",
                    show::logged_write(&lost)
                )
            });
        }
    }
}

/// Whether a member may answer a `lease` read now.
fn may_read(member: &ModelMember) -> bool {
    let replica = &member.replica;
    let holds_lease = replica.holds_lease() && member.lease;
    replica.writer_of().is_some() && (replica.is_unfenced() || holds_lease)
}
