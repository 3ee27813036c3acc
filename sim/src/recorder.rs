//! Global order of a run: the clients' operations and the nodes' events get their numbers here.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kv::config::Timing;
use kv::environment::Clock as _;
use kv::events::Events;
use kv::events::messages::Messages;
use kv::message::PeerMessage;
use kv::store::{Applied, View};
use kv_core::invariants::{Incarnation, Invariants, Replies, check_synced};
use kv_core::migration::SlotTable;
use kv_core::{
    Configuration, Effect, Epoch, Event, Input, Message, NodeId, Offset, RecordedEvent,
    RecordedMessage, Replica, SessionId, ShardEvent, ShardId, Version,
};
use tokio::time::Instant;

use crate::clock::SimClock;
use crate::disk::{ENGINE, LOG, SimDisk};
use crate::lock;
use crate::monitor::{Checked, Monitor, require};

/// A reply of the coordination service with at least this delay can delay the start of a node by
/// seconds, since the node repeats the call.
const LONG_DELAY: Duration = Duration::from_millis(200);

/// Recorder of a run's events. It also tracks the writer of each shard, which tests and the nemesis
/// ask for.
#[derive(Debug)]
pub struct Recorder {
    start: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next_index: u64,
    /// Start of the workload. Times in messages count from there, as those of a timeline do.
    origin: Duration,
    /// Time of the last event of a node.
    last_time: Duration,
    last_step: Option<Incarnation>,
    recorded: Vec<RecordedEvent>,
    messages: Vec<RecordedMessage>,
    writers: BTreeMap<ShardId, (Epoch, NodeId)>,
    configurations: BTreeMap<ShardId, Configuration>,
    invariants: Invariants,
    replies: Replies,
    /// End of the log on each process's disk.
    synced: BTreeMap<Incarnation, Offset>,
    /// Node and session of each shard's writer, until it releases the role.
    serving: BTreeMap<ShardId, (NodeId, SessionId)>,
    /// Shards whose writer's session has ended, until there is another writer.
    vacant: BTreeMap<ShardId, Vacancy>,
    failovers: Vec<Failover>,
    /// Time at which the last late reply of the coordination service arrives.
    delayed_until: Duration,
    /// Processes that have started and not joined their shard. None of them has waited for a late
    /// reply of the coordination service.
    starting: BTreeSet<Incarnation>,
    undelayed: BTreeSet<Incarnation>,
    /// Nodes that have not joined their shard since a power loss. They may have to wait until their
    /// last session has expired.
    rebooted: BTreeSet<NodeId>,
    /// The end of each session's lease, on the clock of its node.
    leases: BTreeMap<SessionId, (NodeId, SimClock, Duration)>,
    /// Time until which the coordination service keeps each session, whatever happens.
    sessions: BTreeMap<SessionId, Duration>,
    /// Digest of a store's content by the position in the log, and the node that had it first.
    contents: BTreeMap<(Version, u32), (NodeId, u32)>,
    /// States of the slots by the committed log up to an entry, and the process that had them
    /// first.
    slots: BTreeMap<(ShardId, Version), (Incarnation, SlotTable)>,
    /// Names of the disks whose repair has begun, and not finished. A node and its copy have a disk
    /// each.
    repairing: BTreeSet<String>,
    /// First lease that is longer than its session.
    long_lease: Option<String>,
    /// First violated invariant.
    violation: Option<String>,
}

impl State {
    /// Follows the roles and the disks, and checks the event against the invariants that the model
    /// checker uses, too.
    fn observe(
        &mut self,
        time: Duration,
        shard: ShardId,
        process: Incarnation,
        event: &Event,
        replica: &Replica,
    ) -> Result<(), Box<dyn Error>> {
        match *event {
            Event::ShardRecord(ref published) => {
                let has_rebooted = self.rebooted.remove(&process.node);
                if self.starting.remove(&process) && !has_rebooted {
                    self.undelayed.insert(process);
                }
                let newest = self.configurations.entry(shard);
                let newest = newest.or_insert_with(|| published.clone());
                if published.order() >= newest.order() {
                    newest.clone_from(published);
                }
            }
            Event::Promoted(epoch) => {
                let newest = self.writers.entry(shard).or_insert((epoch, process.node));
                if epoch >= newest.0 {
                    *newest = (epoch, process.node);
                    let session = replica.session();
                    let serving = session.map(|session| (shard, (process.node, session)));
                    self.serving.extend(serving);
                    let vacant = self.vacant.remove(&shard);
                    // Elections wait for the coordination service.
                    let vacant = vacant.filter(|it| it.since + it.waited > self.delayed_until);
                    self.failovers.extend(vacant.map(|vacancy| Failover {
                        shard,
                        old: vacancy.writer,
                        epoch,
                        time: time.saturating_sub(vacancy.since),
                        waited: vacancy.waited,
                    }));
                }
            }
            Event::Released(_) => {
                self.serving.remove(&shard);
            }
            Event::Synced(version) => {
                let end = self.synced.entry(process).or_default();
                *end = version.offset.max(*end);
            }
            Event::Truncated { after } | Event::DataLost { after } => {
                if let Some(end) = self.synced.get_mut(&process) {
                    *end = after.min(*end);
                }
            }
            _ => {}
        }
        self.replies.observed(shard, process, event, replica)?;
        let invariants = &mut self.invariants;
        match *event {
            Event::Promoted(epoch) | Event::RolledBack { epoch, .. } => {
                invariants.promoted(shard, epoch, process, Some(replica.log()))?;
            }
            Event::Promised(epoch) => invariants.promised(shard, process, epoch)?,
            Event::Truncated { after } => invariants.truncated(shard, process, after)?,
            Event::Committed { version, chain } => {
                invariants.committed(shard, process, version, u64::from(chain))?;
                self.check_slots(shard, process, replica)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// R23: the states of the slots follow from the log, whether a member has them from entries, a
    /// checkpoint or a snapshot.
    fn check_slots(
        &mut self,
        shard: ShardId,
        process: Incarnation,
        replica: &Replica,
    ) -> Result<(), String> {
        let (version, slots) = (replica.applied(), replica.committed_slots());
        let first = self.slots.entry((shard, version));
        let (first, expected) = first.or_insert_with(|| (process, slots.clone()));
        require(slots == expected, || {
            format!(
                "{process} has other states of the slots at {version} than {first} had there (R23)"
            )
        })
    }

    /// Checks how long a lease holds, on the clock of its node, and how long the coordination
    /// service keeps its session.
    fn check_lease(&mut self, time: Duration, node: NodeId, lease: Duration, session: Duration) {
        if lease > session {
            let (seconds, beyond) = (self.seconds(time), (lease - session).as_micros());
            self.long_lease.get_or_insert_with(|| {
                format!("at {seconds:.3} s, the lease of {node} holds {beyond} µs longer than its session")
            });
        }
    }

    fn seconds(&self, time: Duration) -> f64 {
        time.saturating_sub(self.origin).as_secs_f64()
    }

    fn check<E: Display>(&mut self, time: Duration, result: Result<(), E>) {
        if let Err(violation) = result {
            let seconds = self.seconds(time);
            self.violation.get_or_insert_with(|| format!("at {seconds:.3} s, {violation}"));
        }
    }
}

impl Recorder {
    /// Creates a recorder. The run starts now.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self { start: Instant::now(), state: Mutex::default() })
    }

    /// The workload begins now.
    pub fn begin_workload(&self) {
        self.state().origin = self.start.elapsed();
    }

    /// Next position in the global order, and the time since the start of the run.
    pub fn stamp(&self) -> (u64, Duration) {
        let mut state = self.state();
        let index = state.next_index;
        state.next_index += 1;
        (index, self.start.elapsed())
    }

    /// Number of events so far, and a description of the last step of a node. It may be called from
    /// another thread.
    pub(crate) fn progress(&self) -> (u64, String) {
        let state = self.state();
        let seconds = state.seconds(state.last_time);
        let last = match state.last_step {
            Some(process) => format!("{process} has made the last step, after {seconds:.3} s"),
            None => "no node has made a step".to_owned(),
        };
        (state.next_index, last)
    }

    /// Returns the events recorded since the last call, and removes them.
    pub fn drain(&self) -> Vec<RecordedEvent> {
        std::mem::take(&mut self.state().recorded)
    }

    /// Returns the messages recorded since the last call, and removes them.
    pub fn take_messages(&self) -> Vec<RecordedMessage> {
        std::mem::take(&mut self.state().messages)
    }

    /// Node that was promoted last in a shard, with its epoch.
    #[must_use]
    pub fn writer(&self, shard: ShardId) -> Option<(Epoch, NodeId)> {
        self.state().writers.get(&shard).copied()
    }

    /// Newest configuration of a shard that any node has seen.
    #[must_use]
    pub fn configuration(&self, shard: ShardId) -> Option<Configuration> {
        self.state().configurations.get(&shard).cloned()
    }

    /// First violation of an invariant, if there was one. The invariants hold under
    /// `Fencing::Epoch` only.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    /// Creates the observer of a process that has this clock and this disk.
    #[must_use]
    pub fn observer(
        self: &Arc<Self>,
        process: Incarnation,
        clock: SimClock,
        disk: SimDisk,
        timing: &Timing,
    ) -> Arc<Observer> {
        Arc::new(Observer {
            recorder: self.clone(),
            process,
            clock,
            disk,
            sequence: Mutex::new(0),
            monitor: Mutex::new(Monitor::new(timing)),
        })
    }

    /// First lease that is longer than its session (R16). It may happen if a clock drifts beyond
    /// the bound.
    #[must_use]
    pub fn long_lease(&self) -> Option<String> {
        self.state().long_lease.clone()
    }

    /// Promotions after the end of a writer's session. Those that may have waited for a late reply
    /// of the coordination service are left out.
    #[must_use]
    pub fn failovers(&self) -> Vec<Failover> {
        self.state().failovers.clone()
    }

    /// A reply of the coordination service is late.
    pub fn reply_delayed(&self, delay: Duration) {
        let until = self.start.elapsed() + delay;
        let mut state = self.state();
        state.delayed_until = until.max(state.delayed_until);
        if delay >= LONG_DELAY {
            state.starting.clear();
        }
    }

    /// The machine of a node has lost power.
    pub fn power_lost(&self, node: NodeId) {
        self.state().rebooted.insert(node);
    }

    /// Processes that have joined their shard after their start. Those that a late reply of the
    /// coordination service or a power loss may have delayed are left out.
    #[must_use]
    pub fn undelayed(&self) -> BTreeSet<Incarnation> {
        self.state().undelayed.clone()
    }

    /// Writers that have had no lease for this time, with their shards.
    #[must_use]
    pub fn without_lease(&self, time: Duration) -> Vec<(ShardId, NodeId)> {
        let state = self.state();
        let has_lease = |session: &SessionId| {
            let lease = state.leases.get(session);
            lease.is_some_and(|(_, clock, until)| clock.now() < *until + time)
        };
        let without = state.serving.iter().filter(|(_, (_, session))| !has_lease(session));
        without.map(|(shard, (node, _))| (*shard, *node)).collect()
    }

    /// The coordination service keeps a session for this time, even if it hears nothing more of it.
    pub fn session_kept(&self, session: SessionId, time: Duration) {
        let until = self.start.elapsed() + time;
        self.state().sessions.insert(session, until);
    }

    /// A node that stops closes its session. It answers no more reads.
    pub fn lease_given_up(&self, session: SessionId) {
        self.state().leases.remove(&session);
    }

    /// The coordination service has ended a session.
    pub fn session_ended(&self, session: SessionId) {
        let time = self.start.elapsed();
        let mut state = self.state();
        state.sessions.remove(&session);
        if let Some((node, clock, until)) = state.leases.remove(&session) {
            let left = until.saturating_sub(clock.now());
            state.check_lease(time, node, left, Duration::ZERO);
        }
        let State { serving, vacant, .. } = &mut *state;
        let lost = serving.extract_if(.., |_, (_, writer)| *writer == session);
        let vacancy = |writer| Vacancy { writer, since: time, waited: Duration::ZERO };
        vacant.extend(lost.map(|(shard, (node, _))| (shard, vacancy(node))));
        drop(state);
        self.lock_released();
    }

    /// A session has lost the locks that it may have held, and did not release them itself.
    pub fn lock_released(&self) {
        let time = self.start.elapsed();
        for vacancy in self.state().vacant.values_mut() {
            (vacancy.since, vacancy.waited) = (time, Duration::ZERO);
        }
    }

    /// An election begins. The elector has waited for this many holders of the lock that have
    /// failed, for the time of an election each.
    pub fn election_began(&self, shard: ShardId, waited_for: usize) {
        let time = self.start.elapsed();
        if let Some(vacancy) = self.state().vacant.get_mut(&shard) {
            vacancy.waited += Timing::default().election_timeout * waited_for as u32;
            vacancy.waited = vacancy.waited.min(time - vacancy.since);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// A new writer after the end of the old one's session.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// The shard.
    pub shard: ShardId,
    /// The old writer.
    pub old: NodeId,
    /// The new writer's epoch.
    pub epoch: Epoch,
    /// Time from the end of the session, or of a later one that may have held the lock of the
    /// election, to the promotion.
    pub time: Duration,
    /// Part of that time in which the elector waited for failed holders of the lock.
    pub waited: Duration,
}

/// A shard whose writer's session has ended. The fields are those of [`Failover`].
#[derive(Debug)]
struct Vacancy {
    writer: NodeId,
    since: Duration,
    waited: Duration,
}

/// Records and checks the events, steps and messages of one process.
pub struct Observer {
    recorder: Arc<Recorder>,
    process: Incarnation,
    clock: SimClock,
    disk: SimDisk,
    sequence: Mutex<u64>,
    monitor: Mutex<Monitor>,
}

impl Observer {
    /// Describes a request of the replica that has had no result for this time, if there is one.
    #[must_use]
    pub fn unanswered(&self, time: Duration) -> Option<String> {
        let before = self.recorder.start.elapsed().saturating_sub(time);
        let what = lock(&self.monitor).check_answered(before).err()?;
        Some(format!("{} {what}", self.process))
    }

    fn report(&self, result: Checked) {
        if let Err(what) = result {
            let time = self.recorder.start.elapsed();
            let violation = format!("{} {what}", self.process);
            self.recorder.state().check(time, Err(violation));
        }
    }

    /// R18: a repair continues after a restart.
    fn check_repair(&self, event: &Event, replica: &Replica) -> Checked {
        let repairing = &mut self.recorder.state().repairing;
        match event {
            Event::DataLost { .. } => drop(repairing.insert(self.disk.name())),
            Event::RepairFinished => drop(repairing.remove(&self.disk.name())),
            Event::Synced(_) if !repairing.is_empty() && !replica.is_repairing() => {
                require(!repairing.contains(&self.disk.name()), || {
                    "does not continue the repair of its disk (R18)".to_owned()
                })?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Compares an event that reports durable data with the disk.
    fn check_disk(&self, event: &Event) -> Checked {
        match event {
            Event::Started { .. } => self.disk.check_synced(LOG),
            Event::Synced(_) => self.disk.check_log_writes(),
            Event::Checkpoint(_) | Event::Installed { .. } => {
                self.disk.check_synced(ENGINE)?;
                self.disk.check_no_old_files()
            }
            _ => Ok(()),
        }
    }
}

impl Events for Observer {
    fn record(&self, event: ShardEvent, replica: &Replica) {
        self.report(self.check_disk(&event.event));
        if event.shard.is_some() {
            self.report(self.check_repair(&event.event, replica));
        }
        let (index, time) = self.recorder.stamp();
        let mut sequence = lock(&self.sequence);
        let mut state = self.recorder.state();
        let process = self.process;
        let Incarnation { node, incarnation } = process;
        state.last_time = time;
        if let Event::Started { .. } = event.event {
            state.starting.insert(process);
        }
        if let Some(shard) = event.shard {
            let result = state.observe(time, shard, process, &event.event, replica);
            state.check(time, result);
        }
        let time = nanoseconds(time);
        state.recorded.push(RecordedEvent {
            index,
            time,
            node: Some(node),
            incarnation,
            sequence: *sequence,
            kind: event,
        });
        *sequence += 1;
    }

    fn before_step(&self, input: &Input, replica: &Replica) {
        self.recorder.state().last_step = Some(self.process);
        let now = || self.recorder.start.elapsed();
        self.report(lock(&self.monitor).before_step(input, replica, &now));
    }

    fn after_step(&self, effects: &[Effect], replica: &Replica) {
        let now = || self.recorder.start.elapsed();
        self.report(lock(&self.monitor).after_step(effects, replica, &now));
    }

    fn lease_extended(&self, session: SessionId, until: Duration) {
        let time = self.recorder.start.elapsed();
        let mut state = self.recorder.state();
        let lease = (self.process.node, self.clock.clone(), until);
        state.leases.insert(session, lease);
        if let Some(end) = state.sessions.get(&session) {
            let session_left = end.saturating_sub(time);
            let lease_left = until.saturating_sub(self.clock.now());
            state.check_lease(time, self.process.node, lease_left, session_left);
        }
    }

    fn stored(&self, at: Applied, content: &View) {
        let Ok(Some(digest)) = content.digest() else {
            return; // The node fails, too, when it reads the data.
        };
        let time = self.recorder.start.elapsed();
        let mut state = self.recorder.state();
        let first = state.contents.entry((at.version, at.chain));
        let (first, expected) = *first.or_insert((self.process.node, digest));
        let result = require(digest == expected, || {
            format!(
                "the store of {} claims entry {}, but has other data than {first} had there",
                self.process.node, at.version
            )
        });
        state.check(time, result);
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

impl Messages for Observer {
    fn sent(&self, to: NodeId, message: &Message) {
        let time = self.recorder.start.elapsed();
        let mut state = self.recorder.state();
        if let Some(&end) = state.synced.get(&self.process) {
            // The monitor checks the promise.
            state.check(time, check_synced(self.process, message, None, end));
        }
        let result = state.replies.sent(self.process, message);
        state.check(time, result);
        let recorded = RecordedMessage::new(self.process.node, to, message);
        state.messages.extend(
            recorded.map(|recorded| RecordedMessage { sent: Some(nanoseconds(time)), ..recorded }),
        );
    }

    fn sent_transfer(&self, to: NodeId, message: &PeerMessage) {
        let time = self.recorder.start.elapsed();
        self.report(lock(&self.monitor).sent(time, to, message));
    }

    fn received(&self, from: NodeId, message: &Message) {
        let time = self.recorder.start.elapsed();
        let recorded = RecordedMessage::new(from, self.process.node, message);
        let mut state = self.recorder.state();
        state.messages.extend(
            recorded
                .map(|recorded| RecordedMessage { received: Some(nanoseconds(time)), ..recorded }),
        );
    }
}

#[cfg(test)]
mod tests {
    use kv_core::{Body, Fencing, LogEpochs, Recovered, Version};
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::*;

    fn record(events: &dyn Events, event: Event) {
        let shard = Some(ShardId(0));
        let epoch = Epoch(2);
        let replica = Replica::new(Recovered {
            promised: epoch,
            log: LogEpochs::from_runs(&[(epoch, Offset(1), Offset(2))]),
            ..Recovered::empty(NodeId(1), Fencing::Epoch)
        });
        events.record(ShardEvent { shard, event }, &replica);
    }

    fn observer(recorder: &Arc<Recorder>, incarnation: u64) -> Arc<Observer> {
        let (node, zero) = (NodeId(1), Duration::ZERO);
        let disk = SimDisk::new("disk", StdRng::seed_from_u64(1), zero..=zero);
        let process = Incarnation { node, incarnation };
        recorder.observer(process, SimClock::new(zero, 0), disk, &Timing::default())
    }

    #[test]
    fn two_writers_in_one_epoch_are_noticed() {
        let recorder = Recorder::new();
        let promoted = Event::Promoted(Epoch(2));
        record(&*observer(&recorder, 0), promoted.clone());
        assert_eq!(recorder.violation(), None);
        record(&*observer(&recorder, 1), promoted);
        let noticed = recorder.violation().unwrap();
        assert!(noticed.contains("two writers"), "{noticed}");
    }

    #[test]
    fn an_answer_that_a_crash_could_undo_is_noticed() {
        let recorder = Recorder::new();
        let (events, epoch) = (observer(&recorder, 0), Epoch(2));
        let answer = |upto: u64| {
            let (upto, committed) = (Offset(upto), Offset::ZERO);
            let body = Body::Prepared { upto, committed };
            events.sent(NodeId(2), &Message { epoch, body });
        };
        let synced = |upto: u64| {
            record(&*events, Event::Synced(Version::new(epoch, Offset(upto))));
        };
        synced(2);
        answer(2);
        let after = Offset(1);
        record(&*events, Event::Truncated { after });
        answer(1);
        assert_eq!(recorder.violation(), None);
        answer(2);
        let noticed = recorder.violation().unwrap();
        assert!(noticed.contains("its disk has no more than"), "{noticed}");
    }
}
