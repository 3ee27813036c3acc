//! A writer answers reads only after its `EpochStart` is committed, and `quorum` reads only after Q
//! voters have confirmed its epoch (R15, R16).

use std::collections::BTreeMap;

use kv_core::{Body, Effect, Epoch, Input, Level, Message, NodeId, RequestId, ShardRecord};

use crate::{Checked, Step, require};

/// A round of confirmations. Later rounds are greater.
type Round = (Epoch, u64);

/// The reads of a process, and the confirmations that it has requested and received.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The last round that it has begun.
    round: Round,
    /// The last round that each follower has confirmed.
    confirmed: BTreeMap<NodeId, Round>,
    /// The reads without a reply, with the last round that had begun when they arrived.
    waiting: BTreeMap<RequestId, Round>,
}

impl Reads {
    pub(crate) fn on_input(&mut self, input: &Input) {
        match *input {
            Input::Read { request, level, .. } if level != Level::Replica => {
                self.waiting.insert(request, self.round);
            }
            Input::Message {
                from,
                message: Message { epoch, body: Body::Confirmed { round } },
            } => {
                let confirmed = self.confirmed.entry(from).or_default();
                *confirmed = (epoch, round).max(*confirmed);
            }
            _ => {}
        }
    }

    pub(crate) fn on_effect(
        &mut self,
        step: &Step<'_>,
        effect: &Effect,
        record: &ShardRecord,
    ) -> Checked {
        let Step { process, replica, keeps_role } = *step;
        match *effect {
            Effect::Send { message: Message { epoch, body: Body::Confirm { round } }, .. } => {
                self.round = (epoch, round);
            }
            Effect::Reply { request, .. } => drop(self.waiting.remove(&request)),
            Effect::Read { request, level } => {
                let Some(before) = self.waiting.remove(&request) else { return Ok(()) };
                require!(
                    15,
                    !keeps_role || replica.role_of() == Some(replica.applied().epoch),
                    "{process} answers a read for the writer before it has committed an `EpochStart`"
                );
                let has_confirmed = |node: &&NodeId| {
                    **node == process.node || self.confirmed.get(node) > Some(&before)
                };
                let (count, needed) =
                    (record.voters.iter().filter(has_confirmed).count(), record.write_quorum);
                require!(
                    16,
                    level != Level::Quorum || count >= needed,
                    "{process} answers a `quorum` read after {count} of {needed} confirmations"
                );
            }
            _ => {}
        }
        Ok(())
    }
}
