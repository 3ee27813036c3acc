//! White-box checks of a simulated run. They see more than a client does, so they detect a bug
//! before a second fault makes it visible.
//!
//! `kv_audit` checks the rules that involve only the replicas. The checks here also need the
//! environment:
//!
//! | file | checks |
//! |---|---|
//! | `leases.rs` | a lease ends before an election replaces its writer (R16) |
//! | `storage.rs` | data that counts as durable is synced; stores agree; only damaged disks are repaired |
//! | `driver.rs` | each request of a replica gets one result, and only timers that are set fire |
//! | `../backend/rest.rs` | an idle, healthy cluster finishes all pending work |
//!
//! Each check is a property of every correct implementation; none limits latency or the number of
//! messages. They hold under `Fencing::Epoch` only.

mod driver;
mod leases;
mod storage;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use kv::events::Events;
use kv::store::{Applied, View};
use kv::transport::recording::Messages;
use kv_audit::{Audit, Incarnation};
use kv_core::{
    Effect, Event, Input, Message, NodeId, RecordedMessage, Replica, SessionId, ShardEvent,
};
use parking_lot::Mutex;

use crate::clock::SimClock;
use crate::disk::SimDisk;
use crate::recorder::Recorder;

/// The checks of one run.
#[derive(Debug)]
pub struct Checks {
    pub(crate) recorder: Arc<Recorder>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    audit: Audit,
    leases: leases::Leases,
    storage: storage::Storage,
    violation: Option<String>,
    long_lease: Option<String>,
}

impl Checks {
    /// Creates the checks of the run that has this recorder.
    #[must_use]
    pub fn new(recorder: Arc<Recorder>) -> Arc<Self> {
        Arc::new(Self { recorder, state: Mutex::default() })
    }

    /// The first failed check, excluding the lease checks.
    #[must_use]
    pub fn violation(&self) -> Option<String> {
        self.state.lock().violation.clone()
    }

    /// The first lease that outlived its writer's role (R16). A clock that drifts beyond the
    /// configured bound may cause this.
    #[must_use]
    pub fn long_lease(&self) -> Option<String> {
        self.state.lock().long_lease.clone()
    }

    /// Creates the observer of a process that has this clock and this disk.
    #[must_use]
    pub fn observer(
        self: &Arc<Self>,
        process: Incarnation,
        clock: SimClock,
        disk: SimDisk,
    ) -> Arc<Observer> {
        Arc::new(Observer {
            checks: self.clone(),
            process,
            clock,
            disk,
            duties: Mutex::default(),
            sequence: Mutex::default(),
        })
    }

    /// Records that the coordination service has applied a renewal with this term.
    pub fn lease_renewed(&self, session: SessionId, term: Duration) {
        self.state.lock().leases.renewed(session, self.recorder.now() + term);
    }

    /// Records that the node of a session has stated that it serves no more reads in it.
    pub fn lease_given_up(&self, session: SessionId) {
        self.state.lock().leases.give_up(session);
    }

    /// Records that another session has taken the writer's role from this one, and checks that its
    /// lease has expired.
    pub fn writer_deposed(&self, session: SessionId) {
        let mut state = self.state.lock();
        let checked = state.leases.deposed(session);
        self.keep_first(&mut state.long_lease, checked);
    }

    /// Whether a session has had no lease for `time`.
    #[cfg(madsim)]
    pub(crate) fn has_lease_lapsed(&self, session: SessionId, time: Duration) -> bool {
        self.state.lock().leases.has_lapsed(session, time)
    }

    fn check<E: Display>(&self, check: impl FnOnce(&mut State) -> Result<(), E>) {
        let mut state = self.state.lock();
        let checked = check(&mut state);
        self.keep_first(&mut state.violation, checked);
    }

    fn keep_first<E: Display>(&self, first: &mut Option<String>, checked: Result<(), E>) {
        if let Err(violation) = checked {
            first
                .get_or_insert_with(|| format!("at {:.3} s, {violation}", self.recorder.seconds()));
        }
    }
}

/// Passes the events, steps and messages of one process to the checks and to the recorder.
pub struct Observer {
    checks: Arc<Checks>,
    process: Incarnation,
    clock: SimClock,
    pub(crate) disk: SimDisk,
    duties: Mutex<driver::Duties>,
    /// Number of the events so far.
    sequence: Mutex<u64>,
}

#[cfg(madsim)]
impl Observer {
    /// Describes a request of the replica that has been pending since before `before`.
    pub(crate) fn unanswered(&self, before: Duration) -> Option<&'static str> {
        self.duties.lock().unanswered(before)
    }
}

impl Events for Observer {
    fn record(&self, event: ShardEvent, replica: &Replica) {
        let checks = &self.checks;
        let process = self.process;

        checks.check(|state| {
            let checked = state.storage.on_event(process.node, &self.disk, &event.event, replica);
            checked.map_err(|error| format!("{process} {error}"))
        });

        if let (Some(shard), &Event::Committed { version, chain }) = (event.shard, &event.event) {
            checks.check(|state| {
                state.audit.committed(shard, process, version, chain.into(), replica)
            });
        }

        let mut sequence = self.sequence.lock();
        checks.recorder.record(process, *sequence, event);
        *sequence += 1;
    }

    fn before_step(&self, input: &Input, replica: &Replica) {
        self.checks.recorder.step(self.process);
        self.checks.check(|state| {
            state.audit.before_step(self.process, input, replica);
            self.duties.lock().on_input(input).map_err(|error| format!("{} {error}", self.process))
        });
    }

    fn after_step(&self, effects: &[Effect], replica: &Replica) {
        self.duties.lock().on_effects(effects, replica, || self.checks.recorder.now());
        self.checks.check(|state| state.audit.after_step(self.process, effects, replica));
    }

    fn lease_extended(&self, session: SessionId, until: Duration) {
        let lease = leases::Lease { node: self.process.node, clock: self.clock.clone(), until };

        let mut state = self.checks.state.lock();
        let checked = state.leases.extended(session, lease, self.checks.recorder.now());
        self.checks.keep_first(&mut state.long_lease, checked);
    }

    fn stored(&self, at: Applied, content: &View) {
        // If the data cannot be read, the node fails by itself.
        if let Ok(Some(digest)) = content.digest() {
            self.checks.check(|state| state.storage.stored(self.process.node, at, digest));
        }
    }
}

impl Messages for Observer {
    fn sent(&self, to: NodeId, message: &Message) {
        if let Some(message) = RecordedMessage::new(self.process.node, to, message) {
            self.checks.recorder.sent(message);
        }
    }

    fn received(&self, from: NodeId, message: &Message) {
        if let Some(message) = RecordedMessage::new(from, self.process.node, message) {
            self.checks.recorder.received(message);
        }
    }
}
