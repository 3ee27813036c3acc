//! Checks the driver's contract with `kv_core`: each request of the replica gets exactly one
//! result, and only timers that are set fire.
//!
//! A replica that waits forever for a result stops participating. The other members mask this until
//! one of them fails.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_core::{Effect, Input, Replica, Timer};

/// A breach of the contract. The text continues a sentence that begins with the name of the
/// process.
#[derive(Debug, thiserror::Error)]
pub(super) enum DriverViolation {
    #[error("fires the timer `{0:?}`, which is not set")]
    UnsetTimer(Timer),
    #[error("gets a second result of one conditional set")]
    SecondSetResult,
}

/// A replica's active timers, and the start times of its pending requests.
#[derive(Debug, Default)]
pub(super) struct Duties {
    timers: BTreeSet<Timer>,
    set: Option<Duration>,
    read: Option<Duration>,
    lock: Option<Duration>,
}

impl Duties {
    pub(super) fn on_input(&mut self, input: &Input) -> Result<(), DriverViolation> {
        match input {
            Input::Timer(timer) if !self.timers.remove(timer) => {
                return Err(DriverViolation::UnsetTimer(*timer));
            }
            Input::Set(_) if self.set.take().is_none() => {
                return Err(DriverViolation::SecondSetResult);
            }
            Input::Record(_) => self.read = None,
            Input::Lock(_) => self.lock = None,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn on_effects(
        &mut self,
        effects: &[Effect],
        replica: &Replica,
        now: impl Fn() -> Duration,
    ) {
        for effect in effects {
            match effect {
                Effect::SetTimer(timer) => drop(self.timers.insert(*timer)),
                Effect::CancelTimer(timer) => drop(self.timers.remove(timer)),
                Effect::SetRecord { .. } => self.set = Some(now()),
                Effect::ReadRecord => self.read = self.read.or_else(|| Some(now())),
                Effect::Lock => self.lock = Some(now()),
                Effect::Unlock => self.lock = None,
                _ => {}
            }
        }

        if replica.session().is_none() {
            self.read = None; // The next session begins with a read of the record.
        }
    }

    /// Describes a request that has been pending since before `before`.
    #[cfg(madsim)]
    pub(super) fn unanswered(&self, before: Duration) -> Option<&'static str> {
        let requests = [
            (self.set, "the result of a conditional set"),
            (self.read, "the shard record"),
            (self.lock, "the election lock"),
        ];
        requests
            .into_iter()
            .find(|(since, _)| since.is_some_and(|since| since < before))
            .map(|(_, awaited)| awaited)
    }
}
