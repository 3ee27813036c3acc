//! Lost messages are sent again, and no entry is skipped (R4, R7, R16, R18).
//!
//! Without these rules, the store still works, since a later timeout or election heals it. It only
//! works slowly.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::{
    Body, Effect, Epoch, Input, Level, Message, NodeId, Offset, Replica, RequestId, Timer, Version,
};

use super::{Checked, require};

/// The messages that a process has to send.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// The last entry that it has sent to each follower in each epoch.
    sent: BTreeMap<(Epoch, NodeId), Offset>,
    /// The reads at the writer that have no reply yet.
    reads: BTreeSet<RequestId>,
    /// The epochs whose writers have replied to its report of a loss.
    answered: BTreeSet<Epoch>,
    due: Option<Due>,
}

/// An input that requires messages in the same step.
#[derive(Clone, Copy, Debug)]
enum Due {
    Heartbeat,
    /// A follower has rejected a `Prepare` with this hint.
    Probe(NodeId, Version),
    /// A writer has sent a `Prepare`, and may not know that this member repairs its disk.
    LossReport(Epoch),
}

impl Repeats {
    pub(super) fn before_step(&mut self, input: &Input, replica: &Replica) {
        self.due = None;
        match *input {
            Input::Timer(Timer::Heartbeat) => self.due = Some(Due::Heartbeat),
            Input::Read { request, level, .. } if level != Level::Replica => {
                self.reads.insert(request);
            }
            Input::Message { from, ref message } => self.received(from, message, replica),
            _ => {}
        }
    }

    fn received(&mut self, from: NodeId, message: &Message, replica: &Replica) {
        let epoch = message.epoch;
        match message.body {
            Body::PrepareRejected { hint, .. } => self.due = Some(Due::Probe(from, hint)),
            Body::RepairTarget { .. } => drop(self.answered.insert(epoch)),
            Body::Prepare { .. } if replica.is_repairing() => {
                let is_accepted = replica.accepts_from(from) && epoch >= replica.promised();
                let is_due = is_accepted && replica.session().is_some();
                let is_due = is_due && !self.answered.contains(&epoch);
                self.due = is_due.then_some(Due::LossReport(epoch));
            }
            _ => {}
        }
    }

    pub(super) fn after_step(&mut self, effects: &[Effect], replica: &Replica) -> Checked {
        for effect in effects {
            match *effect {
                Effect::Read { request, .. } | Effect::Reply { request, .. } => {
                    self.reads.remove(&request);
                }
                Effect::SendEntries { to, epoch, prev, last, is_probe, .. } => {
                    let sent = self.sent.entry((epoch, to)).or_insert(prev.offset);
                    let sent = std::mem::replace(sent, last.max(*sent));
                    require(is_probe || prev.offset <= sent, || {
                        format!("skips the entries after {sent} up to {prev} for {to} (R4)")
                    })?;
                    self.check_probe(to, prev, replica)?;
                }
                _ => {}
            }
        }
        match self.due {
            Some(Due::Heartbeat) if replica.writer_of().is_some() => {
                self.check_heartbeat(effects, replica)
            }
            Some(Due::LossReport(epoch)) => {
                let is_report = |body: &Body| matches!(body, Body::RepairRequest { .. });
                require(receivers(effects, is_report).next().is_some(), || {
                    format!("does not report its loss of data to the writer of {epoch} (R18)")
                })
            }
            _ => Ok(()),
        }
    }

    /// After a rejection, the writer steps back to the hint, or to the last entry that the follower
    /// has reported.
    fn check_probe(&self, to: NodeId, prev: Version, replica: &Replica) -> Checked {
        let Some(Due::Probe(follower, hint)) = self.due else {
            return Ok(());
        };
        let mut known = replica.followers_known();
        let is_held = known.any(|(node, matched, _)| node == to && prev.offset <= matched);
        require(to != follower || prev <= hint || is_held, || {
            format!("probes {to} at {prev}, although its hint was {hint} (R4)")
        })
    }

    /// Each member gets a `Prepare`, and a request for a confirmation if reads wait for one.
    fn check_heartbeat(&self, effects: &[Effect], replica: &Replica) -> Checked {
        let members = replica.observed().map(|seen| seen.record.members());
        let mut others = members.into_iter().flatten().filter(|it| *it != replica.id());
        others.try_for_each(|member| {
            let is_prepare =
                |effect: &Effect| matches!(effect, Effect::SendEntries { to, .. } if *to == member);
            require(effects.iter().any(is_prepare), || {
                format!("sends no heartbeat to {member} (R7)")
            })?;
            let mut asked = receivers(effects, |body| matches!(body, Body::Confirm { .. }));
            require(self.reads.is_empty() || asked.any(|to| to == member), || {
                format!("does not ask {member} again to confirm the reads that wait (R16)")
            })
        })
    }
}

/// The receivers of some of the messages of a step.
fn receivers(effects: &[Effect], is_wanted: fn(&Body) -> bool) -> impl Iterator<Item = NodeId> {
    effects.iter().filter_map(move |effect| match effect {
        Effect::Send { to, message } if is_wanted(&message.body) => Some(*to),
        _ => None,
    })
}
