//! A member whose disk may have lost data does not vote until it holds the writer's log again, and
//! the writer no longer counts what the disk has lost (R41).

use std::collections::BTreeMap;

use kv_core::{Body, Effect, Epoch, Input, NodeId, Offset, Replica};

use crate::replication::WriterLogs;
use crate::{Checked, Step, require};

/// The repair of a process's own disk, and its knowledge of the losses of others.
#[derive(Debug, Default)]
pub(crate) struct Repair {
    /// The lowest end of the log that the writer of each epoch has sent for the current repair.
    targets: BTreeMap<Epoch, Offset>,
    is_loss_accepted: bool,
    /// The follower that rejects a `Prepare` in this step, and the entry that it lacks.
    rejection: Option<(NodeId, Offset)>,
}

impl Repair {
    pub(crate) fn on_input(&mut self, input: &Input, replica: &Replica) {
        self.rejection = None;
        match input {
            Input::DataLost => *self = Self::default(),
            Input::LossAccepted => self.is_loss_accepted = true,
            Input::Message { from, message } => match message.body {
                Body::RepairTarget { session, end } if replica.session() == Some(session) => {
                    let target = self.targets.entry(message.epoch).or_insert(end);
                    *target = end.min(*target);
                }
                Body::PrepareRejected { prev, .. } => self.rejection = Some((*from, prev.offset)),
                _ => {}
            },
            _ => {}
        }
    }

    pub(crate) fn on_effect(&self, step: &Step<'_>, effect: &Effect, logs: &WriterLogs) -> Checked {
        let Step { process, replica, .. } = *step;
        match effect {
            Effect::Send { to, message } => match message.body {
                Body::Confirmed { .. } | Body::Sealed { .. } | Body::Seal => require!(
                    41,
                    !replica.is_repairing(),
                    "{process} votes in {} while it repairs its disk",
                    message.epoch
                ),
                Body::RepairTarget { end, .. } => {
                    check_not_counted(step, *to, Offset(1))?;
                    let committed = replica.committed();
                    require!(
                        41,
                        end >= committed,
                        "{process} lets the repair of {to} end at {end}, below its commit offset"
                    );
                }
                _ => {}
            },
            // A probe shows that the writer has not dropped the rejection as outdated.
            Effect::SendEntries { is_probe: true, .. } => {
                if let Some((follower, lacked)) = self.rejection {
                    check_not_counted(step, follower, lacked)?;
                }
            }
            // The first writer of a new shard ends its repair at once: it can have lost nothing.
            Effect::FinishRepair if replica.role_of().is_none() && !self.is_loss_accepted => {
                let epoch = replica.promised();
                let target =
                    self.targets.get(&epoch).filter(|end| **end <= replica.synced().offset);
                let held = target.and_then(|end| replica.log().version_at(*end));
                require!(
                    41,
                    held.is_some_and(|version| logs.has(epoch, version)),
                    "{process} finishes its repair before it has reached a target offset of {epoch}"
                );
            }
            _ => {}
        }
        Ok(())
    }
}

/// Checks that the writer does not count an entry that a follower has reported as missing.
fn check_not_counted(step: &Step<'_>, follower: NodeId, lacked: Offset) -> Checked {
    let progress = step.replica.followers_known().find(|(node, ..)| *node == follower);
    let counted = progress.map_or(Offset::ZERO, |(_, matched, _)| matched);
    require!(
        41,
        counted < lacked,
        "{} still counts the entries up to {counted} for {follower}, which has lost data",
        step.process
    );
    Ok(())
}
