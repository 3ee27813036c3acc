//! The rules of a follower: it reports and commits only what the messages of its writer justify.

use std::collections::BTreeMap;

use kv_core::{Body, Effect, Epoch, Input, Message, Offset, Replica};

use super::{Checked, require};

/// The information that a process has received from writers.
#[derive(Debug, Default)]
pub(super) struct FollowerRules {
    /// The last entry that the messages of each epoch have verified.
    verified: BTreeMap<Epoch, Offset>,
    /// The highest commit offset in any message or snapshot.
    learned: Offset,
    /// The lowest end of the log that the writer of each epoch has sent for the present repair.
    repair_targets: BTreeMap<Epoch, Offset>,
    is_loss_accepted: bool,
    /// Whether the process was a follower before the step.
    was_follower: bool,
}

impl FollowerRules {
    pub(super) fn before_step(&mut self, input: &Input, replica: &Replica) {
        self.was_follower = replica.role_of().is_none();
        match input {
            Input::Message { message, .. } => self.received(message, replica),
            Input::Installed(log, _) => self.learned = self.learned.max(log.end().offset),
            Input::DataLost => {
                self.repair_targets.clear();
                self.is_loss_accepted = false;
            }
            Input::LossAccepted => self.is_loss_accepted = true,
            _ => {}
        }
    }

    fn received(&mut self, message: &Message, replica: &Replica) {
        let mut verify = |last: Offset| {
            let verified = self.verified.entry(message.epoch).or_default();
            *verified = last.max(*verified);
        };
        match message.body {
            Body::Prepare { prev, ref entries, committed } => {
                self.learned = self.learned.max(committed);
                if replica.log().holds(prev) {
                    verify(entries.last().map_or(prev, |entry| entry.version).offset);
                }
            }
            Body::SnapshotOffer { at, .. } if replica.log().holds(at) => verify(at.offset),
            Body::Commit { upto } => self.learned = self.learned.max(upto),
            Body::RepairTarget { session, end } if replica.session() == Some(session) => {
                let target = self.repair_targets.entry(message.epoch).or_insert(end);
                *target = end.min(*target);
            }
            _ => {}
        }
    }

    pub(super) fn after_step(&self, effects: &[Effect], replica: &Replica) -> Checked {
        let is_follower = self.was_follower && replica.role_of().is_none();
        effects.iter().try_for_each(|effect| match effect {
            Effect::Send { message, .. } => self.check_reply(message, replica),
            Effect::Apply { upto } if is_follower => require(*upto <= self.learned, || {
                format!("commits up to {upto}, which no writer has reported as committed (R7)")
            }),
            Effect::FinishRepair if is_follower => self.check_repaired(replica),
            _ => Ok(()),
        })
    }

    fn check_reply(&self, message: &Message, replica: &Replica) -> Checked {
        let epoch = message.epoch;
        match message.body {
            Body::Prepared { upto, .. } => {
                let verified = self.verified_in(epoch);
                require(upto <= verified, || {
                    format!(
                        "reports its log up to {upto}, but {epoch} has verified it only up to {verified} (R4)"
                    )
                })
            }
            Body::Confirmed { .. } | Body::Sealed { .. } if replica.is_repairing() => {
                Err(format!("votes in {epoch} while it repairs its disk (R18)"))
            }
            Body::Confirmed { .. } => {
                let promised = replica.promised();
                require(promised <= epoch, || {
                    format!("confirms {epoch} after it has promised {promised} (R16)")
                })
            }
            _ => Ok(()),
        }
    }

    fn check_repaired(&self, replica: &Replica) -> Checked {
        let epoch = replica.promised();
        let held = self.verified_in(epoch).min(replica.synced().offset);
        let target = self.repair_targets.get(&epoch);
        let is_held = target.is_some_and(|end| held >= *end);
        require(is_held || self.is_loss_accepted, || {
            format!(
                "ends its repair before it holds the log up to an end that the writer of {epoch} has sent to this process (R18)"
            )
        })
    }

    fn verified_in(&self, epoch: Epoch) -> Offset {
        self.verified.get(&epoch).copied().unwrap_or_default()
    }
}
