//! A follower reports only entries of its writer's log, and a writer counts only what a follower
//! has reported in its epoch (R2, R4).

use std::collections::BTreeMap;

use kv_core::{Body, Effect, Epoch, Input, LogEpochs, Message, NodeId, Offset, Replica, Version};

use crate::{Checked, Step, require};

/// The log of the writer of each epoch of a shard.
#[derive(Debug, Default)]
pub(crate) struct WriterLogs(BTreeMap<Epoch, LogEpochs>);

impl WriterLogs {
    /// Whether the writer of the epoch has, or had, this entry. True if that writer is unknown.
    pub(crate) fn has(&self, epoch: Epoch, version: Version) -> bool {
        self.0.get(&epoch).is_none_or(|log| log.holds(version))
    }

    pub(crate) fn on_effect(&mut self, step: &Step<'_>, effect: &Effect) {
        if let (Effect::Append(_), Some(epoch)) = (effect, step.replica.role_of()) {
            self.0.entry(epoch).or_default().clone_from(step.replica.log());
        }
    }
}

/// What the messages to a process justify.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// The last entry that the writer of each epoch has verified.
    verified: BTreeMap<Epoch, Offset>,
    /// The highest synced and the highest committed offset of each follower in each epoch.
    replies: BTreeMap<(Epoch, NodeId), (Offset, Offset)>,
}

impl Received {
    pub(crate) fn on_input(&mut self, input: &Input, replica: &Replica) {
        let Input::Message { from, message: Message { epoch, body } } = input else { return };
        let mut reply = |synced: Offset, committed: Offset| {
            let highest = self.replies.entry((*epoch, *from)).or_default();
            *highest = (synced.max(highest.0), committed.max(highest.1));
        };
        let (prev, last) = match *body {
            Body::Prepared { upto, committed } => return reply(upto, committed),
            Body::Committed { upto } => return reply(Offset::ZERO, upto),
            Body::Prepare { prev, ref entries, .. } => {
                (prev, entries.last().map_or(prev, |it| it.version))
            }
            Body::SnapshotOffer { at, .. } => (at, at),
            _ => return,
        };
        if replica.log().holds(prev) {
            let verified = self.verified.entry(*epoch).or_default();
            *verified = last.offset.max(*verified);
        }
    }

    pub(crate) fn on_effect(&self, step: &Step<'_>, effect: &Effect, logs: &WriterLogs) -> Checked {
        if let Effect::Send {
            message: Message { epoch, body: Body::Prepared { upto, .. } }, ..
        } = *effect
        {
            let version = step.replica.log().version_at(upto).unwrap_or_default();
            let verified = self.verified.get(&epoch).copied().unwrap_or_default();
            require!(
                4,
                upto <= verified && logs.has(epoch, version),
                "{} reports {version}, which no `Prepare` of {epoch} has verified",
                step.process
            );
        }
        Ok(())
    }

    pub(crate) fn on_step(&self, &Step { process, replica, .. }: &Step<'_>) -> Checked {
        let Some(epoch) = replica.role_of() else { return Ok(()) };
        for (follower, synced, committed) in replica.followers_known() {
            let reported = self.replies.get(&(epoch, follower)).copied().unwrap_or_default();
            require!(
                2,
                synced <= reported.0 && committed <= reported.1,
                "{process} counts entries up to {} that {follower} has not reported in {epoch}",
                synced.max(committed)
            );
        }
        Ok(())
    }
}
