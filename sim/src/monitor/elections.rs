//! The rules of promises and elections: no message relies on a promise before it is synced (R3),
//! and no ended session is published (R14).

use std::collections::VecDeque;

use kv_core::{Body, Effect, Epoch, Input, Replica, WriterRecord};

use super::{Checked, require};

/// The promises of a process that are in flight, and its knowledge of the last writer.
#[derive(Debug, Default)]
pub(super) struct ElectionRules {
    /// The durable effects in flight, oldest first, with the epoch of each promise.
    unsynced: VecDeque<Option<Epoch>>,
    /// The writer of the last record that had one, if its session is known to have ended.
    ended: Option<WriterRecord>,
}

impl ElectionRules {
    pub(super) fn before_step(&mut self, input: &Input) {
        if let Input::Synced(count) = *input {
            self.unsynced.drain(..count.min(self.unsynced.len()));
        }
    }

    pub(super) fn after_step(&mut self, effects: &[Effect], replica: &Replica) -> Checked {
        if let Some(seen) = replica.observed()
            && let Some(writer) = seen.record.writer
        {
            // A writer itself may go on until it learns of the end of its session (R16).
            let has_ended =
                seen.writer_session != Some(writer.session) && writer.node != replica.id();
            self.ended = has_ended.then_some(writer);
        }
        effects.iter().try_for_each(|effect| self.on_effect(effect))
    }

    fn on_effect(&mut self, effect: &Effect) -> Checked {
        match effect {
            Effect::Append(_) | Effect::Truncate { .. } | Effect::ResetLog(_) => {
                self.unsynced.push_back(None);
            }
            Effect::Promise(epoch) => self.unsynced.push_back(Some(*epoch)),
            Effect::SendEntries { epoch, .. } => self.check_synced(*epoch)?,
            Effect::Send { message, .. } => {
                if let Body::Prepared { .. }
                | Body::PrepareRejected { .. }
                | Body::Committed { .. }
                | Body::Sealed { .. } = message.body
                {
                    self.check_synced(message.epoch)?;
                }
            }
            Effect::SetRecord { record, .. } => {
                if let Some(writer) = record.writer {
                    require(self.ended != Some(writer), || {
                        format!(
                            "publishes {} in a session that it knows to have ended (R14)",
                            writer.node
                        )
                    })?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_synced(&self, epoch: Epoch) -> Checked {
        require(!self.unsynced.contains(&Some(epoch)), || {
            format!("sends a message of {epoch} before that promise is synced (R3)")
        })
    }
}
