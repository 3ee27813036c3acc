//! Partial-order reduction: events whose order does not matter happen immediately, so that
//! equivalent states become equal.
//!
//! - **A reply that its receiver only records** (a `Prepared` that completes no quorum) arrives
//!   when it is sent. Its later effects are triggered by another reply. A run in which it was lost
//!   equals one in which that other reply is late.
//! - **A record that its reader only stores** is learned when it changes. This holds for a follower
//!   that neither starts an election nor gets a role. Its possible actions under the older record
//!   were possible before the change.
//! - **A commit** is learned when it is sent. A replica only replies to it, and the reply may be
//!   late. If a fault loses an entry that the replica should have known to be committed, the writer
//!   that sent the commit loses it, too.
//! - **A reply that has arrived** is not kept: on its second arrival the greatest numbers are
//!   already recorded.
//!
//! If disks are replaced (R41), a writer that learns of the loss ignores the member's replies until
//! an old one arrives again. In the model it arrives again at once: replies are kept as long as
//! that can happen. So the writer counts as much as it can, and the member waits for the minimum:
//! the writer's log at the time when the loss was reported.

use std::ops::Deref;

use kv_core::{Body, Message, NodeId};

use super::{System, arrival};
use crate::action::{Action, Event, Sync};
use crate::bounds::Budget;
use crate::draft::{Changes, Draft};
use crate::interned::Interned;
use crate::network::Envelope;
use crate::service::place;
use crate::state::{ModelMember, State};
use crate::transition::Transition;

/// Whether the event delivers a message whose redelivery would change nothing.
pub fn settles_by_arriving<M>(event: &Event, left: &Budget, members: &[M]) -> bool
where
    M: Deref<Target = ModelMember>,
{
    let Event::Deliver(envelope, _) = event else {
        return false;
    };
    match envelope.message.body {
        Body::Prepared { .. } | Body::Committed { .. } => {
            left.replaced_disks == 0 && !members[place(envelope.from)].replica.is_repairing()
        }
        Body::PrepareRejected { .. }
        | Body::Sealed { .. }
        | Body::RepairRequest { .. }
        | Body::RepairTarget { .. } => true,
        _ => false,
    }
}

impl System {
    /// Performs all pure updates of knowledge after a transition of `node`, reports them to
    /// `report`, and removes information that makes no difference. Returns `None` if the state has
    /// not changed in the end.
    pub(crate) fn settle(
        &self,
        before: &State,
        mut state: Draft,
        node: NodeId,
        report: impl FnMut(Action, &Changes),
    ) -> Option<State> {
        if self.bounds.prunes() {
            self.note_at_once(before, &mut state, node, report);
            self.forget(&mut state);
        }
        let state = state.finish();
        (state != *before).then_some(state)
    }

    /// Performs the events that only update knowledge, until none is left.
    fn note_at_once(
        &self,
        before: &State,
        state: &mut Draft,
        node: NodeId,
        mut report: impl FnMut(Action, &Changes),
    ) {
        if state.service != before.service {
            for reader in state.nodes().filter(|reader| *reader != node) {
                self.perform_if_quiet(state, reader, Event::RefreshRecord, &mut report);
            }
        }

        for node in state.nodes() {
            let registered = state.service.sessions[place(node)];
            if registered != state.member(node).replica.session() {
                self.perform_if_quiet(state, node, Event::Expire, &mut report);
            }
        }

        self.deliver_quiet_messages(before, state, node, &mut report);
    }

    /// Delivers the messages that only update knowledge after a transition of `node`, and then
    /// those that these deliveries cause.
    fn deliver_quiet_messages(
        &self,
        before: &State,
        state: &mut Draft,
        node: NodeId,
        report: &mut impl FnMut(Action, &Changes),
    ) {
        // The last two members that the previous round has changed, the latest first.
        let mut changed = [Some(node), None];
        while changed[0].is_some() {
            let candidates = self.candidates(before, state, changed);
            changed = [None, None];

            for envelope in candidates {
                if !may_be_noted(&envelope, state.member(envelope.to)) {
                    continue;
                }

                // The longest prefix that adds no entry is tried first.
                let count = held_count(&envelope, state.member(envelope.to));
                let has_arrived = (0..=count).rev().any(|count| {
                    let event = Event::Deliver(envelope, count);
                    self.perform_if_quiet(state, envelope.to, event, report)
                });
                if has_arrived && !changed.contains(&Some(envelope.to)) {
                    changed = [Some(envelope.to), changed[0]];
                }
            }
        }
    }

    /// The messages to a changed member, and the new ones from it. The others were tried before.
    fn candidates(
        &self,
        before: &State,
        state: &Draft,
        changed: [Option<NodeId>; 2],
    ) -> Vec<Interned<Envelope>> {
        let is_new = |envelope: &Interned<Envelope>| {
            before.network.envelopes().iter().all(|old| old.hash_value() != envelope.hash_value())
        };
        let is_candidate = |envelope: &Interned<Envelope>| {
            changed.contains(&Some(envelope.to))
                || changed.contains(&Some(envelope.from)) && is_new(envelope)
        };
        let mut candidates: Vec<_> =
            state.network.envelopes().iter().copied().filter(is_candidate).collect();

        if self.bounds.budget.replaced_disks > 0 {
            // A refusal counts only after the loss was reported, and before an old reply arrives
            // again.
            candidates.sort_by_key(|envelope| match envelope.message.body {
                Body::RepairRequest { .. } => 0,
                Body::PrepareRejected { .. } => 1,
                _ => 2,
            });
        }
        candidates
    }

    /// Performs an event if it only updates knowledge and sends messages. Returns whether it did.
    fn perform_if_quiet(
        &self,
        state: &mut Draft,
        node: NodeId,
        event: Event,
        report: &mut impl FnMut(Action, &Changes),
    ) -> bool {
        let member = state.member(node);
        let arrival = arrival(member, &state.service, &event, Sync::AtOnce);
        if let Some(step) = &arrival {
            let may_be_quiet = step.is_quiet() || event == Event::RefreshRecord;
            let keeps = step.keeps(&member.replica);
            if !may_be_quiet || keeps && !settles_by_arriving(&event, &state.left, &state.members) {
                return false;
            }
        }

        let is_report = reports_loss(&event);
        let action = Action { node, event, sync: Sync::AtOnce };
        let transition = self.transition_by(state, &action, arrival.as_deref());
        let quiet = transition.filter(|transition| {
            let keeps_role = transition.member.replica.role_of() == member.replica.role_of();
            let has_effect = is_report
                || *transition.member != *member
                || transition.network.envelopes().len() < state.network.envelopes().len();
            !transition.is_visible && keeps_role && has_effect
        });

        let Some(changes) = quiet.and_then(Transition::finish) else {
            return false;
        };
        report(action, &changes);
        state.take(changes);
        true
    }
}

/// Whether the event tells a writer that a follower's replies no longer count. The writer's reply
/// to it matters, even if the writer records nothing.
fn reports_loss(event: &Event) -> bool {
    matches!(event, Event::Deliver(envelope, _) if matches!(envelope.message.body, Body::RepairRequest { .. }))
}

/// Whether a message might only update knowledge. This quick test excludes most others: entries to
/// append, a promise to raise, and information that is already known. A message that it excludes is
/// an action of its own.
fn may_be_noted(envelope: &Envelope, member: &ModelMember) -> bool {
    let Message { epoch, body } = &envelope.message;
    let replica = &member.replica;
    match body {
        Body::Prepare { .. } | Body::Seal if replica.promised() < *epoch => false,
        Body::Seal => !member.unsynced.is_empty(),
        Body::Commit { upto } => replica.committed() < *upto,
        _ => true,
    }
}

/// Number of entries of a `Prepare` that its receiver already has.
fn held_count(envelope: &Envelope, member: &ModelMember) -> usize {
    let Body::Prepare { entries, .. } = &envelope.message.body else {
        return 0;
    };
    let log = member.replica.log();
    entries.iter().take_while(|entry| log.holds(entry.version)).count()
}
