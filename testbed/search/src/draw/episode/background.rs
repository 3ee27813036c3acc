//! Faults beside an episode. Most last throughout, and widen the windows that a strike or a race
//! must hit.

use std::time::Duration;

use rand::RngExt as _;
use testbed::spec::scenario::{Capability, Fault, FaultKind, LinkConditions, MachineFault, Target};

use super::strike::Strike;
use super::{Aftermath, Composer, State};
use crate::draw::generator::timing::between;

impl Composer<'_, '_> {
    /// Sometimes lets an operator act on another node, just before or after the state begins. The
    /// victim may then miss the action or its `heal`, or be the only one to hear of it.
    pub(super) fn action_beside(&mut self) {
        let may_act = !matches!(self.recipe.state, State::Action(_) | State::LostData)
            && self.subject.hosts.is_node();

        // One with a `heal` changes something that lasts, such as the members.
        let mut kinds = self.subject.actions();
        kinds.extend(self.subject.lasting_actions.repeat(2));
        let Some(kind) = self.habitual_kind(&kinds).filter(|_| may_act) else { return };

        // Some actions apply only to the leader, and some only to the others.
        let others = &self.cast.others;
        let other =
            if self.generator.rng.random_ratio(1, 3) { others.first() } else { others.last() };
        let target = other.copied().unwrap_or(self.cast.victim);
        let action = self.aimed(kind, target.into());

        // No node may be lost after a command.
        let prevents_loss = action.is_command() && self.recipe.aftermath == Aftermath::Needed;
        let is_missed = matches!(self.recipe.state, State::Behind | State::CatchingUp);
        let share = if is_missed && !action.is_command() { 0.75 } else { 0.4 };
        if prevents_loss || !self.generator.rng.random_bool(share) {
            return;
        }

        let at_ms = self.now_ms + self.timeouts(0.1);
        if self.generator.rng.random_ratio(2, 3) {
            self.now_ms += self.failover_ms;
        }
        let until_ms = self.now_ms + self.timeouts(self.habit("length", &[0.3, 0.3, 3.0]));
        self.add(between(action, at_ms, until_ms));
    }

    /// Sometimes slows down links, disks and threads, from this time on.
    pub(super) fn background(&mut self, start_ms: u64) {
        // A slow system gets through too few writes for a compaction.
        let (of_links, of_disks, of_threads) = match self.recipe.state {
            State::LostData | State::Outage => return,
            State::Contention => (1.0, 0.4, 1.0),
            State::Failover => (0.75, 0.1, 0.1),
            State::Behind | State::CatchingUp => (0.2, 0.1, 0.05),
            _ if self.recipe.strike == Strike::Crash => (0.2, 0.6, 0.3),
            _ => (0.3, 0.3, 0.2),
        };

        let delay = self.generator.timeout_times(&[0.01, 0.03, 0.06]);
        let on_all = |fault| Fault::Machine(Target::ALL.into(), fault);
        for (share, fault) in [
            (of_links, Fault::Network { conditions: self.conditions(), from: None, to: None }),
            (of_disks, on_all(MachineFault::SlowDisk(delay))),
            (of_threads, on_all(MachineFault::SlowThreads(self.generator.holds()))),
        ] {
            if self.subject.allows(fault.kind()) && self.generator.rng.random_bool(share) {
                // It is in effect for the first fault, and for the requests that this meets.
                self.add(between(
                    fault,
                    start_ms.saturating_sub(200),
                    self.calm_from_ms.unwrap_or(self.end_ms()),
                ));
            }
        }
    }

    /// The conditions of links that are slow or unreliable, or that repeat old messages.
    fn conditions(&mut self) -> LinkConditions {
        let has = |capability| self.subject.capabilities.contains(&capability);
        let generator = &mut *self.generator;

        // Late copies go around partitions, so no node would be cut off.
        let mut faults = self.episode.faults.iter();
        let has_cut = faults.any(|(_, drawn)| drawn.fault.kind() == FaultKind::Partition);
        if has(Capability::LateCopies) && !has_cut && generator.rng.random_ratio(1, 3) {
            let late_copy = Some(generator.timeout_times(&[0.5, 1.5, 3.0, 6.0]));
            return LinkConditions { late_copy, ..LinkConditions::default() };
        }

        let mut conditions = LinkConditions { reorder: 0.4, ..LinkConditions::default() };
        if self.recipe.state == State::Contention || generator.rng.random_ratio(2, 5) {
            let loss_max = f64::from(generator.bearable.loss_percent) / 100.0;
            conditions.loss = generator.one_of(&[0.0, 0.0, loss_max / 2.0, loss_max]);
            conditions.duplicate = 0.4;
            conditions.reorder = generator.one_of(&[0.15, 0.4]);
            conditions.delay = Duration::from_millis(generator.one_of(&[0, 20]));
            conditions.bandwidth = generator.bandwidth(&[1_000_000, 4_000_000]);
            conditions.queue =
                conditions.bandwidth.and(generator.one_of(&[None, Some(Duration::from_secs(1))]));
        } else {
            // Nodes time out side by side, and messages outlive what they were about.
            conditions.delay = generator.timeout_times(&[0.03, 0.12, 0.12, 0.35]);
        }

        conditions.reorder *= generator.bearable.reordering;
        if has(Capability::ReorderDelay) {
            conditions.reorder_delay =
                Some(generator.timeout_times(&[0.25, 0.5, 1.0, 2.0, 2.0, 3.0]));
        }
        conditions
    }
}
