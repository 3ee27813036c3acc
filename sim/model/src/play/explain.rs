//! Explanation of a step: facts about its result, each with the rule of `docs/store/protocol.md`
//! that it follows.
//!
//! Under the unfenced protocol some rules are left out (`kv/core/src/replica/fencing.rs`). Then the
//! fact names the rule that is missing.

use kv_core::{Body, NodeId, Offset};
use serde::Serialize;

use super::rules;
use crate::action::Event;
use crate::bounds::Bounds;
use crate::network::Envelope;
use crate::show;
use crate::state::ModelMember;
use crate::trace::Step;
use crate::wal::{Item, offset_of};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Fact {
    pub(super) text: String,
    /// Number of the rule.
    pub(super) rule: u8,
    /// Whether the unfenced protocol leaves the rule out.
    pub(super) is_omitted: bool,
    title: Option<&'static str>,
}

/// Maximum number of facts, so that they fit into a line.
const FACTS_MAX: usize = 3;

/// Explains a step. The most important fact comes first.
pub(super) fn facts(bounds: &Bounds, step: &Step) -> Vec<Fact> {
    let node = step.action.node;
    let mut changes = Changes {
        node,
        step,
        bounds,
        before: step.before.member(node),
        after: step.after_action.member(node),
        facts: Vec::new(),
    };

    changes.replies();
    changes.role();
    changes.election();
    changes.log();
    changes.knowledge();

    if changes.facts.is_empty() {
        let (text, rule) = changes.event();
        changes.add(rule, text);
    }
    changes.facts.truncate(FACTS_MAX);
    changes.facts
}

/// The states of the acting member before and after a step, and the facts that were found so far.
struct Changes<'a> {
    node: NodeId,
    step: &'a Step,
    bounds: &'a Bounds,
    before: &'a ModelMember,
    after: &'a ModelMember,
    facts: Vec<Fact>,
}

impl Changes<'_> {
    fn add(&mut self, rule: u8, text: String) {
        self.push(rule, text, false);
    }

    /// Adds a fact that the rule would have prevented.
    fn add_without(&mut self, rule: u8, text: String) {
        self.push(rule, text, true);
    }

    fn push(&mut self, rule: u8, text: String, is_omitted: bool) {
        let title = rules::title(rule);
        self.facts.push(Fact { text, rule, is_omitted, title });
    }

    /// Outcomes that clients receive.
    fn replies(&mut self) {
        let before = &self.step.before.ghost;
        let after = &self.step.after_action.ghost;
        let quorum = self.bounds.quorum;

        for placed in &after.acknowledged {
            if !before.acknowledged.contains(placed) {
                let value = placed.item.value;
                let text = format!(
                    "the client receives ok for {value}: {quorum} members have committed it"
                );
                self.add(8, text);
            }
        }

        for value in &after.failed {
            if !before.failed.contains(value) {
                let text = format!("the client receives fail for {value}: it was rolled back");
                self.push(10, text, self.after.replica.is_unfenced());
            }
        }
    }

    /// Changes of the writer role.
    fn role(&mut self) {
        let node = self.node;
        let is_unfenced = self.after.replica.is_unfenced();
        let role = self.before.replica.role_of();
        let new_role = self.after.replica.role_of();
        let starts_serving =
            self.before.replica.writer_of().is_none() && self.after.replica.writer_of().is_some();
        let has_restarted = self.before.incarnation != self.after.incarnation;

        match new_role {
            Some(epoch) if has_restarted => {
                let text = format!("{node} restarts and continues as the writer of {epoch}");
                self.add_without(1, text);
            }
            Some(epoch) if role != new_role && is_unfenced => {
                let text = format!("{node} is the writer of {epoch} and serves at once");
                self.add_without(15, text);
                self.add_without(13, format!("no quorum of voters has promised {epoch}"));
            }
            Some(epoch) if role != new_role => {
                let text = format!(
                    "{node} is the writer of {epoch}, and serves once its first entry is committed"
                );
                self.add(15, text);
            }
            Some(epoch) if starts_serving => {
                self.add(15, format!("{node} serves as the writer of {epoch}"));
            }
            None if role.is_some() => {
                let rule = match self.step.action.event {
                    Event::Release => 17,
                    _ => 11,
                };
                self.add(rule, format!("{node} is no longer the writer"));
            }
            _ => {}
        }
    }

    /// The start and the result of an election that the member runs.
    fn election(&mut self) {
        let node = self.node;
        let is_unfenced = self.after.replica.is_unfenced();
        let sealing = self.before.replica.sealing();
        let new_sealing = self.after.replica.sealing();
        let record = &self.step.after_action.service.record;

        let chosen = record.writer.filter(|_| sealing.is_some());
        if let Some(writer) = chosen.filter(|writer| writer.node != node)
            && self.step.before.service.record.writer != record.writer
        {
            let text = format!(
                "{node} chooses {} as the writer: its log is the most up to date",
                writer.node
            );
            self.push(14, text, is_unfenced);
        }

        if let Some(epoch) = new_sealing.filter(|_| sealing != new_sealing) {
            if is_unfenced {
                let text =
                    format!("{node} asks the voters where their logs end; they promise nothing");
                self.add_without(13, text);
            } else {
                let text = format!(
                    "{node} raises the epoch to {epoch}, and asks the voters to seal their logs"
                );
                self.add(12, text);
            }
        }
    }

    /// Changes of the log.
    fn log(&mut self) {
        let node = self.node;
        let is_writer = self.after.replica.role_of().is_some();
        let before = &self.before.log;
        let after = &self.after.log;

        if self.before.incarnation != self.after.incarnation {
            let lost = before.len().saturating_sub(after.len());
            let text = match lost {
                0 => format!("{node} restarts from its disk"),
                _ => {
                    format!("{node} loses {lost} unsynced entries, and restarts from its disk")
                }
            };
            if self.after.replica.is_unfenced() {
                self.add_without(3, format!("{text}, which stores no promises"))
            } else {
                self.add(3, text)
            }
            return;
        }

        let kept = before.iter().zip(after).take_while(|(old, new)| old == new).count();
        if kept < before.len() {
            let removed = names(&before[kept..], kept);
            let rule = if is_writer { 9 } else { 4 };
            self.add(rule, format!("{node} removes {removed} from its log"));
        }

        if kept < after.len() {
            let added = names(&after[kept..], kept);
            if is_writer {
                self.add(1, format!("{node} appends {added} and sends it to the others"))
            } else {
                self.add(4, format!("{node} appends {added}"))
            }
        }
    }

    /// The commit offset and the promise.
    fn knowledge(&mut self) {
        let node = self.node;
        let before = &self.before.replica;
        let after = &self.after.replica;
        let committed = after.committed();

        if committed > before.committed() {
            match after.role_of() {
                Some(_) => {
                    let quorum = self.bounds.quorum;
                    let text = format!(
                        "{node} commits up to {committed}: it is on the disks of {quorum} voters"
                    );
                    self.add(6, text);
                }
                None => self.add(7, format!("{node} commits up to {committed}")),
            }
        }

        if !after.is_unfenced() && after.promised() > before.promised() {
            let epoch = after.promised();
            self.add(3, format!("{node} promises {epoch}, and refuses lower epochs"));
        }
    }

    /// Describes a step that changed none of the above.
    fn event(&self) -> (String, u8) {
        let node = self.node;
        if let Some(Envelope { from, message, .. }) = self.step.action.event.arriving() {
            let mut sent = self.step.sent.iter().map(|envelope| &envelope.message.body);
            if sent.any(|body| matches!(body, Body::PrepareRejected { .. })) {
                let text =
                    format!("{node} lacks an earlier entry of {from}, and rejects the Prepare");
                return (text, 4);
            }
            return arrival(node, from, &message.body);
        }

        match self.step.action.event {
            Event::Deliver(..) | Event::Mirrored(_) => unreachable!("messages arrive"),
            Event::Write => (format!("{node} accepts the write"), 8),
            Event::Cas { .. } => (format!("{node} checks the condition of the write"), 37),
            Event::Read => {
                (format!("{node} asks the voters to confirm its role before it replies"), 16)
            }
            Event::Sync => (format!("the disk of {node} has synced all pending writes"), 6),
            Event::LoseSession { writer } => {
                let text = format!("{writer} loses its session and does not know it yet");
                (text, 11)
            }
            Event::Expire => (format!("{node} has a new session"), 11),
            Event::RefreshRecord => (format!("{node} knows the current shard record"), 12),
            Event::Crash => (format!("{node} restarts"), 3),
            Event::ReplaceDisk { .. } => (format!("{node} has to repair its disk"), 41),
            Event::Rollback => {
                (format!("{node} asks for a new epoch, to roll back its uncommitted writes"), 9)
            }
            Event::Set => (format!("the record changes, or {node} learns that it was too late"), 9),
            Event::Release => (format!("{node} steps down"), 17),
            Event::Retry => (format!("{node} considers an election"), 12),
            Event::StopWaiting => (format!("{node} stops waiting for more voters"), 14),
        }
    }
}

/// Describes the arrival of a message that changes only what the receiver knows.
fn arrival(node: NodeId, from: NodeId, body: &Body) -> (String, u8) {
    match body {
        Body::Prepare { .. } => {
            (format!("{node} compares its log with that of {from}, and replies"), 4)
        }
        Body::Prepared { upto: Offset::ZERO, .. } => {
            (format!("{node} knows that {from} follows it"), 6)
        }
        Body::Prepared { upto, .. } => {
            (format!("{node} knows that {from} has the log up to {upto} on disk"), 6)
        }
        Body::PrepareRejected { hint, .. } => {
            (format!("{node} resends the entries after {hint} to {from}"), 4)
        }
        Body::Stale { promised } => {
            (format!("{node} learns that {from} has promised {promised}"), 3)
        }
        Body::Commit { upto } => (format!("{node} may commit up to {upto}"), 7),
        Body::Committed { upto } => {
            (format!("{node} knows that {from} has committed up to {upto}"), 8)
        }
        Body::Seal => (format!("{node} replies with the end of its synced log"), 13),
        Body::Sealed { end, .. } => {
            (format!("{node} knows that the log of {from} ends at {end}"), 13)
        }
        Body::Confirm { .. } => (format!("{node} confirms that {from} is the writer"), 16),
        Body::Confirmed { .. } => (format!("{node} counts the confirmation of {from}"), 16),
        Body::RepairRequest { .. } | Body::RepairTarget { .. } => {
            (format!("{node} and {from} repair a disk"), 41)
        }
        Body::SnapshotOffer { .. } => (format!("{node} is offered a snapshot"), 22),
        Body::Rollback { .. } => (format!("{node} has nothing to remove"), 9),
    }
}

/// Lists entries by their versions and values. The first one has this index in the log.
fn names(items: &[Item], first: usize) -> String {
    let name = |(index, item): (usize, &Item)| show::item(offset_of(index), *item);
    (first..).zip(items).map(name).collect::<Vec<_>>().join(", ")
}
