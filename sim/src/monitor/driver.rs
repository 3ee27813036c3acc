//! The duties of the driver: each request of the replica gets one result, only timers that are set
//! fire, and they fire in time.
//!
//! A replica that waits for a result or for a timer that never comes stops taking part. Usually the
//! other members hide that.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_core::migration::SlotState;
use kv_core::{Effect, Input, Replica, Timer};

use super::{Checked, require};

/// A timer that fires later than this after its time is late.
const TIMER_DELAY_MAX: Duration = Duration::from_millis(5);
/// Maximum number of consecutive late heartbeats. A pause, or a wait for a checkpoint, delays a
/// single one.
const LATE_HEARTBEATS_MAX: u32 = 12;

/// The timers of a replica, and the times of its requests without a result.
#[derive(Debug, Default)]
pub(super) struct DriverDuties {
    timers: BTreeSet<Timer>,
    set: Option<Duration>,
    read: Option<Duration>,
    lock: Option<Duration>,
    has_lock: bool,
    heartbeat_interval: Duration,
    next_heartbeat: Duration,
    late_heartbeats: u32,
}

impl DriverDuties {
    pub(super) fn new(heartbeat_interval: Duration) -> Self {
        Self { heartbeat_interval, ..Self::default() }
    }

    pub(super) fn before_step(&mut self, input: &Input, now: &dyn Fn() -> Duration) -> Checked {
        if let Input::Timer(Timer::Heartbeat) = input {
            let is_late = now() > self.next_heartbeat + TIMER_DELAY_MAX;
            self.late_heartbeats = if is_late { self.late_heartbeats + 1 } else { 0 };
            require(self.late_heartbeats <= LATE_HEARTBEATS_MAX, || {
                format!("has sent its last {LATE_HEARTBEATS_MAX} heartbeats late")
            })?;
        }
        match input {
            Input::Timer(timer) => require(self.timers.remove(timer), || {
                format!("fires the timer `{timer:?}`, which is not set")
            })?,
            Input::Set(_) => require(self.set.take().is_some(), || {
                "gets a second result of one conditional set".to_owned()
            })?,
            Input::Record(_) => self.read = None,
            Input::Lock(granted) => self.has_lock |= self.lock.take().is_some() && *granted,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn after_step(
        &mut self,
        effects: &[Effect],
        replica: &Replica,
        now: &dyn Fn() -> Duration,
    ) -> Checked {
        for effect in effects {
            match effect {
                Effect::SetTimer(timer) => {
                    self.timers.insert(*timer);
                    if *timer == Timer::Heartbeat {
                        self.next_heartbeat = now() + self.heartbeat_interval;
                    }
                }
                Effect::CancelTimer(timer) => drop(self.timers.remove(timer)),
                Effect::SetRecord { .. } => self.set = Some(now()),
                Effect::ReadRecord => self.read = self.read.or_else(|| Some(now())),
                Effect::Lock => self.lock = Some(now()),
                Effect::Unlock => (self.lock, self.has_lock) = (None, false),
                _ => {}
            }
        }
        if replica.session().is_none() {
            self.read = None; // The next session begins with a reading.
        }
        let (role, needed): (_, &[Timer]) = match (replica.writer_of(), replica.sealing()) {
            (Some(_), _) if awaits_flip(replica) => ("writer of frozen slots", &[Timer::Freeze]),
            (Some(_), _) => ("writer", &[Timer::Heartbeat, Timer::Release]),
            (None, Some(_)) => ("elector", &[Timer::Seal, Timer::Election]),
            (None, None) if self.has_lock => ("elector", &[Timer::Election]),
            (None, None) if self.is_idle() && must_elect(replica) => {
                ("voter of a shard that has no writer", &[Timer::Backoff])
            }
            (None, None) => return Ok(()),
        };
        needed.iter().try_for_each(|timer| {
            require(self.timers.contains(timer), || {
                format!("is the {role} without the timer `{timer:?}`")
            })
        })
    }

    fn is_idle(&self) -> bool {
        [self.set, self.read, self.lock] == [None; 3]
    }

    pub(super) fn check_answered(&self, before: Duration) -> Checked {
        let requests = [
            (self.set, "the result of a conditional set"),
            (self.read, "the shard record"),
            (self.lock, "the lock for elections"),
        ];
        requests.iter().try_for_each(|(since, awaited)| {
            require(since.is_none_or(|since| since >= before), || {
                format!("has waited for {awaited} for more than a session timeout")
            })
        })
    }
}

/// Whether the shard has no writer, and this member could run an election (R12).
fn must_elect(replica: &Replica) -> bool {
    let Some(seen) = replica.observed() else {
        return false;
    };
    let has_writer = seen.record.writer.is_some_and(|writer| {
        [seen.writer_session, replica.session()].contains(&Some(writer.session))
    });
    let is_voter = replica.session().is_some() && seen.record.voters.contains(&replica.id());
    !has_writer && is_voter && !replica.is_repairing()
}

/// Whether the shard has frozen slots for a migration that has not ended (R29).
fn awaits_flip(replica: &Replica) -> bool {
    let mut migrations = replica.observed().into_iter().flat_map(|seen| &seen.record.migrations);
    migrations.any(|migration| {
        let changed = replica.committed_slots().changed_by(migration.id);
        matches!(changed, Some((_, SlotState::Frozen { .. })))
    })
}
