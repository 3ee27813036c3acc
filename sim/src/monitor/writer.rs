//! The rules of a writer: it confirms `quorum` reads, steps down permanently, appends no write to
//! frozen slots, and counts no entry that a follower has lost.

use std::collections::BTreeMap;

use kv_core::migration::{SlotChange, SlotEntry};
use kv_core::{
    Body, Effect, Entry, Epoch, Event, Input, Level, NodeId, Offset, Operation, Outcome, Replica,
    RequestId, Timer, slot_of,
};

use super::{Checked, require};

/// A round of confirmations. Later rounds are greater.
type Round = (Epoch, u64);

/// The history of a process as a writer.
#[derive(Debug, Default)]
pub(super) struct WriterRules {
    /// The last round that it has begun.
    round: Round,
    /// The last round that each follower has confirmed.
    confirmed: BTreeMap<NodeId, Round>,
    /// The reads without a reply, with the last round that had begun when they arrived.
    reads: BTreeMap<RequestId, Round>,
    is_stepping_down: bool,
    /// The epoch in the conditional set that is in flight.
    proposed: Option<Epoch>,
    /// The highest epoch that it must not use any more.
    left: Epoch,
    cause: Cause,
    /// The `Freeze` entries that it has appended in this epoch, until their migrations end.
    frozen: Vec<SlotEntry>,
}

/// The input of the present step, as far as a rule depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Cause {
    QuorumTimeout,
    StepDown,
    /// A follower lacks this entry.
    Rejection(NodeId, Offset),
    #[default]
    Other,
}

impl WriterRules {
    pub(super) fn before_step(&mut self, input: &Input, replica: &Replica) {
        self.cause = Cause::Other;
        match input {
            Input::Read { request, .. } => {
                self.reads.insert(*request, self.round);
            }
            Input::Timer(Timer::Release) => self.cause = Cause::QuorumTimeout,
            Input::StepDown => {
                self.cause = Cause::StepDown;
                self.is_stepping_down = replica.role_of().is_some();
            }
            Input::Set(_) => self.proposed = None,
            Input::Message { from, message } => match message.body {
                Body::Confirmed { round } => {
                    let confirmed = self.confirmed.entry(*from).or_default();
                    *confirmed = (message.epoch, round).max(*confirmed);
                }
                Body::PrepareRejected { prev, .. } => {
                    self.cause = Cause::Rejection(*from, prev.offset);
                }
                _ => {}
            },
            _ => {}
        }
    }

    pub(super) fn after_step(&mut self, effects: &[Effect], replica: &Replica) -> Checked {
        effects.iter().try_for_each(|effect| self.on_effect(effect, replica))
    }

    fn on_effect(&mut self, effect: &Effect, replica: &Replica) -> Checked {
        match effect {
            Effect::Send { to, message } => match message.body {
                Body::Confirm { round } => self.round = (message.epoch, round),
                Body::RepairTarget { .. } => check_not_counted(replica, *to, Offset(1))?,
                _ => {}
            },
            // A probe shows that the writer has not dropped the rejection as outdated.
            Effect::SendEntries { is_probe: true, .. } => {
                if let Cause::Rejection(follower, lacked) = self.cause {
                    check_not_counted(replica, follower, lacked)?;
                }
            }
            Effect::Read { request, level } => {
                if let (Some(before), Level::Quorum) = (self.reads.remove(request), level) {
                    self.check_confirmed(before, replica)?;
                }
            }
            Effect::Reply { request, outcome } => {
                self.reads.remove(request);
                let is_abandoned = self.cause == Cause::StepDown && *outcome == Outcome::Info(());
                require(!is_abandoned, || {
                    "steps down on request before its writes have a result (R17)".to_owned()
                })?;
            }
            Effect::Append(entries) if replica.role_of().is_some() => {
                entries.iter().try_for_each(|it| self.on_appended(it))?;
            }
            Effect::SetRecord { record, .. } => self.proposed = Some(record.epoch),
            Effect::Emit(Event::Demoted(epoch)) => {
                let proposed = self.proposed.filter(|_| self.cause == Cause::QuorumTimeout);
                self.left = proposed.unwrap_or_default().max(*epoch);
                self.is_stepping_down = false;
            }
            Effect::Emit(Event::Promoted(epoch)) => require(*epoch > self.left, || {
                format!("becomes the writer of {epoch} after it has stepped down from it (R1, R17)")
            })?,
            _ => {}
        }
        Ok(())
    }

    fn on_appended(&mut self, entry: &Entry) -> Checked {
        let version = entry.version;
        match &entry.operation {
            Operation::EpochStart => self.frozen.clear(),
            Operation::Slots(it) if it.change == SlotChange::Freeze => {
                self.frozen.push(*it.clone())
            }
            Operation::Slots(it) => self.frozen.retain(|freeze| freeze.migration != it.migration),
            Operation::Set { key, .. } | Operation::Delete { key } => {
                require(!self.is_stepping_down, || {
                    format!("accepts the write {version} while it steps down (R17)")
                })?;
                let mut frozen = self.frozen.iter().flat_map(|freeze| &freeze.slots);
                require(!frozen.any(|range| range.contains(slot_of(key))), || {
                    format!("appends the write {version} after the `Freeze` of its slot (R26)")
                })?;
            }
        }
        Ok(())
    }

    /// Checks that Q voters have confirmed a round after this one.
    fn check_confirmed(&self, before: Round, replica: &Replica) -> Checked {
        let Some(seen) = replica.observed() else {
            return Ok(());
        };
        let has_confirmed =
            |node: &&NodeId| **node == replica.id() || self.confirmed.get(node) > Some(&before);
        let count = seen.record.voters.iter().filter(has_confirmed).count();
        let needed = seen.record.write_quorum;
        require(count >= needed, || {
            format!("answers a `quorum` read after {count} of {needed} confirmations (R16)")
        })
    }
}

/// Checks that the writer does not count an entry that a follower has reported as missing.
fn check_not_counted(replica: &Replica, follower: NodeId, lacked: Offset) -> Checked {
    let mut followers = replica.followers_known();
    let progress = followers.find(|(node, ..)| *node == follower);
    let counted = progress.map_or(Offset::ZERO, |(_, matched, _)| matched);
    require(counted < lacked, || {
        format!(
            "still counts the entries up to {counted} for {follower}, which has reported a loss of data (R18)"
        )
    })
}
