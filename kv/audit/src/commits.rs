//! Commits, and the outcomes of writes (R6, R7, R10, R17).

use std::collections::{BTreeMap, VecDeque};

use kv_core::{Body, Effect, Input, Offset, Outcome, RequestId, Version};

use crate::{Checked, Step, require};

/// What a process has learned about commits, and its writes without an outcome.
#[derive(Debug, Default)]
pub(crate) struct Commits {
    /// The highest commit offset in any message or snapshot.
    learned: Offset,
    /// The writes of this step that have no entry yet.
    requested: VecDeque<RequestId>,
    appended: BTreeMap<RequestId, Version>,
    /// Whether the input of this step asks the writer to step down.
    is_asked_to_step_down: bool,
}

impl Commits {
    pub(crate) fn on_input(&mut self, input: &Input) {
        self.requested.clear();
        self.is_asked_to_step_down = matches!(input, Input::StepDown | Input::HandOver(_));
        match input {
            Input::Write(writes) => self.requested.extend(writes.iter().map(|(id, _)| *id)),
            Input::Installed(log, _) => self.learned = self.learned.max(log.end().offset),
            Input::Message { message, .. } => {
                if let Body::Prepare { committed: upto, .. } | Body::Commit { upto } = message.body
                {
                    self.learned = self.learned.max(upto);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn on_effect(&mut self, step: &Step<'_>, effect: &Effect) -> Checked {
        let Step { process, replica, keeps_role } = *step;
        match effect {
            Effect::Apply { upto } if keeps_role => match replica.role_of() {
                Some(epoch) => require!(
                    6,
                    replica.log().version_at(*upto).is_some_and(|last| last.epoch == epoch),
                    "{process} commits up to {upto} before the `EpochStart` of {epoch}"
                ),
                None => require!(
                    7,
                    *upto <= self.learned,
                    "{process} commits up to {upto}, which no writer has reported as committed"
                ),
            },
            Effect::Append(entries) => {
                let versions = entries.iter().map(|entry| entry.version);
                self.appended.extend(self.requested.drain(..).zip(versions));
            }
            Effect::Reply { request, outcome } => {
                self.requested.retain(|other| other != request);
                match (self.appended.remove(request), outcome) {
                    (Some(version), Outcome::Fail(_)) => require!(
                        10,
                        !replica.log().holds(version),
                        "{process} reports the write {version} as failed, which is still in its log"
                    ),
                    (Some(version), Outcome::Info(())) => require!(
                        17,
                        !self.is_asked_to_step_down,
                        "{process} steps down on request before the write {version} has a result"
                    ),
                    _ => {}
                }
            }
            _ => {}
        }
        Ok(())
    }
}
