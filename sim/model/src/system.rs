//! The model: its first state, the possible actions in each state, and their results.

mod reduction;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use kv_core::{
    Body, Epoch, Input, Level, NodeId, OwnedSlots, RequestId, ShardRecord, SlotRange, Timer,
    WriterRecord,
};

use crate::action::{Action, Event, Sync};
use crate::bounds::Bounds;
use crate::draft::Draft;
use crate::error::Error;
use crate::ghost::{GhostState, Property, ViolatedProperties};
use crate::interned::Interned;
use crate::memo::{self, Step};
use crate::milestones::MilestoneCounts;
use crate::network::Network;
use crate::service::{Service, place, session};
use crate::state::{ModelMember, Proposal, State};
use crate::transition::{SHARD, Transition};
use crate::wal::{self, set};

pub use reduction::settles_by_arriving;

/// First identifier of the read requests. Those of write requests are lower.
const READS_FROM: u64 = 100;

/// The model of one shard, within bounds.
#[derive(Clone, Debug)]
pub struct System {
    pub bounds: Bounds,
    /// Counts of the notable situations that the search has reached.
    pub milestones: Arc<MilestoneCounts>,
    pub initial: State,
}

impl System {
    /// Creates a shard whose first writer, n1, has just been published in epoch 1.
    ///
    /// # Errors
    /// If the write quorum is invalid for the number of voters.
    pub fn new(bounds: Bounds) -> Result<Self, Error> {
        let milestones = Arc::new(MilestoneCounts::default());
        let initial = first_state(&bounds, &milestones)?;
        Ok(Self { bounds, milestones, initial })
    }

    /// Performs an action, and returns the transition with its notes; `None` if the action changes
    /// nothing.
    pub fn transition<'a>(&'a self, state: &'a Draft, action: &Action) -> Option<Transition<'a>> {
        let sync = match action.sync {
            Sync::AtOnce => Sync::AtOnce,
            Sync::Later | Sync::Never => Sync::Later,
        };
        let member = state.member(action.node);
        let arrival = arrival(member, &state.service, &action.event, sync);
        self.transition_by(state, action, arrival.as_deref())
    }

    /// Like [`System::transition`], with the replica's step for an arriving message or record
    /// already computed.
    pub(crate) fn transition_by<'a>(
        &'a self,
        state: &'a Draft,
        action: &Action,
        arrival: Option<&Step>,
    ) -> Option<Transition<'a>> {
        let mut transition =
            Transition::new(&self.bounds, &self.milestones, state, action.node, action.sync);
        match action.sync {
            Sync::AtOnce => {}
            Sync::Later => spend(&mut transition.left.slow_syncs)?,
            Sync::Never => spend(&mut transition.left.crashes)?,
        }

        self.apply_event(&mut transition, state, action, arrival)?;

        let has_unsynced_write = transition.wrote_disk && !transition.member.unsynced.is_empty();
        if action.sync != Sync::AtOnce && !has_unsynced_write {
            return None; // The same as if it had synced.
        }
        if action.sync == Sync::Never {
            transition.crash();
        }
        Some(transition)
    }

    /// Lets the event of an action happen. `None` if its budget is exhausted, or it has no effect.
    fn apply_event(
        &self,
        transition: &mut Transition<'_>,
        state: &Draft,
        action: &Action,
        arrival: Option<&Step>,
    ) -> Option<()> {
        let node = action.node;
        match &action.event {
            Event::Deliver(envelope, _) => {
                if self.bounds.prunes()
                    && settles_by_arriving(&action.event, &state.left, &state.members)
                {
                    transition.network.remove(envelope);
                }
                transition.arrive(arrival?);
            }
            Event::Mirrored(envelope) => transition.deliver_mirrored(envelope),
            Event::Write => {
                spend(&mut transition.left.writes)?;
                // The n-th write has the value n, so a value identifies its write.
                let value = self.bounds.budget.writes - transition.left.writes;
                transition.input(Input::Write(vec![(RequestId(u64::from(value)), set(value))]));
                if transition.member.log.len() == state.member(node).log.len() {
                    return None; // Refused.
                }
            }
            Event::Cas { expected } => {
                spend(&mut transition.left.writes)?;
                spend(&mut transition.left.conditions)?;
                let value = self.bounds.budget.writes - transition.left.writes;
                transition.compare_and_set(*expected, value);
            }
            Event::Read => {
                spend(&mut transition.left.reads)?;
                let request = READS_FROM + u64::from(transition.left.reads);
                transition.ghost.begin_read(node, request);
                transition.input(Input::Read {
                    request: RequestId(request),
                    level: Level::Quorum,
                    token: None,
                });
            }
            Event::Sync => transition.sync_now(),
            Event::LoseSession { writer } => {
                spend(&mut transition.left.lost_sessions)?;
                transition.end_session(*writer);
                let seen = transition.service.observe();
                transition.input(Input::Record(seen));
            }
            Event::Expire => {
                // If the service has ended the session already, the member only learns of it.
                if transition.service.sessions[place(node)].is_some() {
                    spend(&mut transition.left.lost_sessions)?;
                }
                transition.input(Input::Session(None));
                transition.register();
            }
            Event::RefreshRecord => transition.arrive(arrival?),
            Event::Crash => {
                spend(&mut transition.left.crashes)?;
                transition.crash();
            }
            Event::ReplaceDisk { kept } => {
                spend(&mut transition.left.replaced_disks)?;
                transition.replace_disk(*kept);
            }
            Event::Rollback => {
                spend(&mut transition.left.rollbacks)?;
                transition.input(Input::Timer(Timer::Rollback));
                // Without a proposal, the writer has not begun a rollback.
                transition.member.proposal.as_ref()?;
            }
            Event::Set => {
                let Proposal { revision, record } = transition.member.proposal.take()?;
                transition.set(revision, record);
                transition.run_pending();
            }
            Event::Release => {
                spend(&mut transition.left.releases)?;
                transition.input(Input::Timer(Timer::Release));
            }
            Event::Retry => {
                spend(&mut transition.left.retries)?;
                transition.member.backs_off = false;
                transition.input(Input::Timer(Timer::Backoff));
                if transition.member.replica == state.member(node).replica {
                    return None;
                }
            }
            Event::StopWaiting => transition.input(Input::Timer(Timer::Seal)),
        }
        Some(())
    }
}

/// Spends one event of a budget; `None` if it is exhausted.
fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

/// The replica's step for an arriving message or record.
pub(crate) fn arrival(
    member: &ModelMember,
    service: &Interned<Service>,
    event: &Event,
    sync: Sync,
) -> Option<Rc<Step>> {
    // Writes become durable in order, so none overtakes one that is still unsynced.
    let sync = if member.unsynced.is_empty() { sync } else { Sync::Later };
    let replica = &member.replica;
    match event {
        Event::Deliver(envelope, count) => Some(memo::deliver(replica, envelope, *count, sync)),
        Event::RefreshRecord => Some(memo::learn(replica, service, sync)),
        _ => None,
    }
}

/// Whether an event obviously changes nothing. Most messages in the network have arrived before.
fn is_idle(state: &State, node: NodeId, event: &Event, arrival: &Step) -> bool {
    !settles_by_arriving(event, &state.left, &state.members)
        && arrival.is_idle(&state.member(node).replica, &state.network)
}

/// Adds one action for each way in which the writes of an event may reach the disk.
fn add_actions(state: &State, node: NodeId, event: Event, actions: &mut Vec<Action>) {
    let may_write_disk = match arrival(state.member(node), &state.service, &event, Sync::AtOnce) {
        Some(arrival) if is_idle(state, node, &event, &arrival) => return,
        Some(arrival) => arrival.may_write_disk(),
        None => !matches!(
            event,
            Event::Sync | Event::Crash | Event::ReplaceDisk { .. } | Event::Read | Event::Rollback
        ),
    };

    if may_write_disk && state.left.slow_syncs > 0 {
        actions.push(Action { node, event, sync: Sync::Later });
    }
    if may_write_disk && state.left.crashes > 0 {
        actions.push(Action { node, event, sync: Sync::Never });
    }
    actions.push(Action { node, event, sync: Sync::AtOnce });
}

impl System {
    /// Adds the possible actions in a state.
    pub fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.broken.has(Property::Assertions) {
            return;
        }

        let mut add = |node: NodeId, event: Event| add_actions(state, node, event, actions);
        for envelope in state.network.envelopes() {
            // A `Prepare` may arrive with any prefix of its entries.
            for count in 0..=envelope.entry_count() {
                add(envelope.to, Event::Deliver(*envelope, count));
            }
        }
        if self.bounds.symmetric {
            for envelope in state.network.envelopes() {
                if matches!(envelope.message.body, Body::Sealed { .. }) {
                    add(envelope.to, Event::Mirrored(*envelope));
                }
            }
        }

        for node in state.nodes() {
            self.member_events(state, node, |event| add(node, event));
        }
    }

    /// Lists what can happen to a member, apart from the arrival of a message.
    fn member_events(&self, state: &State, node: NodeId, mut add: impl FnMut(Event)) {
        let member = state.member(node);
        let replica = &member.replica;
        let is_writer = replica.role_of().is_some();

        // Requests of clients, and timers.
        if is_writer && state.left.writes > 0 {
            add(Event::Write);
        }
        if is_writer && state.left.writes > 0 && state.left.conditions > 0 {
            let written = self.bounds.budget.writes - state.left.writes;
            for expected in 0..=written {
                add(Event::Cas { expected });
            }
        }
        if is_writer && state.left.rollbacks > 0 {
            add(Event::Rollback);
        }
        if is_writer && state.left.releases > 0 {
            add(Event::Release);
        }
        if member.backs_off && state.left.retries > 0 {
            add(Event::Retry);
        }
        if replica.writer_of().is_some() && state.left.reads > 0 {
            add(Event::Read);
        }

        // Work in flight completes.
        if !member.unsynced.is_empty() {
            add(Event::Sync);
        }
        if member.proposal.is_some() {
            add(Event::Set);
        }

        // Sessions end, and elections stop waiting for further replies.
        let registered = state.service.sessions[place(node)];
        if registered != replica.session() || state.left.lost_sessions > 0 {
            add(Event::Expire);
        }
        if let Some(writer) = state.service.record.writer
            && writer.node != node
            && state.left.lost_sessions > 0
            && state.service.sessions[place(writer.node)] == Some(writer.session)
        {
            add(Event::LoseSession { writer: writer.node });
        }
        if replica.sealing().is_some()
            && (replica.is_unfenced()
                || state.service.record.released_by.is_some()
                || self.bounds.budget.replaced_disks > 0)
        {
            add(Event::StopWaiting);
        }

        // Faults of the machine.
        if state.left.crashes > 0 {
            add(Event::Crash);
        }
        if state.left.replaced_disks > 0 {
            for kept in 0..=member.disk.log.len() {
                add(Event::ReplaceDisk { kept });
            }
        }

        add(Event::RefreshRecord);
    }

    /// Performs an action; `None` if it changes nothing.
    pub fn next_state(&self, state: &State, action: &Action) -> Option<State> {
        let mut draft = Draft::of(state);
        let changes = self.transition(&draft, action)?.finish()?;
        draft.take(changes);
        self.settle(state, draft, action.node, |_, _| {})
    }
}

impl Transition<'_> {
    /// Registers the member under a new session, with the lease that belongs to it.
    fn register(&mut self) {
        self.member.sessions += 1;
        let session = self.service.register(self.member.replica.id(), self.member.sessions);
        self.input(Input::Session(Some(session)));
        self.input(Input::Lease(true));
        self.member.lease = true;
    }

    /// Crashes the member: it loses its memory and all data that was not durable.
    fn crash(&mut self) {
        let node = self.member.replica.id();
        self.service.end_session(node);
        self.restart(node);
        self.join();
    }

    /// Restarts the member on a disk that holds at most the first `kept` entries of its log. The
    /// driver notices this, stores the mark of a disk to be repaired, and tells the core before the
    /// node joins (R40).
    fn replace_disk(&mut self, kept: usize) {
        let node = self.member.replica.id();
        let promised = self.member.disk.promised;
        self.service.end_session(node);
        self.member.disk = self.member.disk.older(kept);
        self.start_again(node);
        self.member.disk.repairing = true;

        self.input(Input::DataLost);
        self.join();
        self.check_promise_kept(promised);
    }

    /// Registers the member under a new session, and lets it read the record.
    fn join(&mut self) {
        self.register();
        let seen = self.service.observe();
        self.input(Input::Record(seen));
    }
}

/// The state in which every member has read a record that names n1 as the writer of epoch 1.
fn first_state(bounds: &Bounds, milestones: &MilestoneCounts) -> Result<State, Error> {
    let voters: BTreeSet<NodeId> = (1..=u64::from(bounds.voters)).map(NodeId).collect();
    let node = NodeId(1);
    let session_of = |node: NodeId| session(node, 1);
    let record = ShardRecord {
        shard: SHARD,
        epoch: Epoch(1),
        writer: Some(WriterRecord { node, session: session_of(node) }),
        released_by: None,
        last_writer: Some(node),
        voters: voters.clone(),
        write_quorum: usize::from(bounds.quorum),
        election_quorum: bounds.election_quorum()?,
        slots: OwnedSlots::first(&SlotRange::partition(1).unwrap_or_default()),
        fencing: bounds.fencing,
        requested: None,
        migrations: Vec::new(),
        replaced_disks: [].into(),
        loss_epoch: Epoch(0),
    };

    let service = Service {
        revision: 1,
        record: Interned::new(record),
        sessions: voters.iter().map(|node| Some(session_of(*node))).collect(),
        lock: None,
    };

    let member = |node: &NodeId| {
        let mut member = ModelMember::start(*node, bounds.fencing, wal::Disk::default(), 0, 1);
        member.lease = true;
        Interned::new(member)
    };
    let mut state = State {
        members: voters.iter().map(member).collect(),
        network: Interned::new(Network::default()),
        service: Interned::new(service),
        ghost: Interned::new(GhostState::default()),
        left: bounds.budget,
        broken: ViolatedProperties::default(),
    };

    // The replicas reach their first state by real steps, like any later one.
    for &node in voters.iter().rev() {
        let mut draft = Draft::of(&state);
        let mut transition = Transition::new(bounds, milestones, &draft, node, Sync::AtOnce);
        transition.input(Input::Session(Some(session_of(node))));
        transition.input(Input::Lease(true));
        let seen = transition.service.observe();
        transition.input(Input::Record(seen));
        let changes = transition.finish().expect("a member that starts has changed");
        draft.take(changes);
        state = draft.finish();
    }
    Ok(state)
}
