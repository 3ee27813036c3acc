//! The styles in which nodes stay away, so that the others must do without their copies.

use rand::Rng as _;
use rand::seq::IteratorRandom as _;
use testbed::spec::scenario::FaultKind::{Kill, Partition, Pause, PowerLoss, Restart, Stop};
use testbed::spec::scenario::{End, Fault, PartId, Pick, ScheduledFault, Target};
use testbed::units::millis;

use super::{Composer, Generator, Part, between};

/// The nodes that a run loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::draw) enum Victim {
    /// One leader after the other.
    Leader,
    /// The nodes that have this turn. A system may depend on any one of them, which a random
    /// choice could miss for long.
    InTurn(u64),
}

impl Composer<'_> {
    /// Loses as many nodes as the system can, in at most this many parts. `None` if no allowed
    /// fault can last for good.
    pub(super) fn loss(&mut self, victim: Victim, most: u32) -> Option<Vec<ScheduledFault>> {
        let crashes = [Kill, PowerLoss].into_iter().filter(|kind| self.allowed.contains(kind));
        let pause = self.allowed.contains(&Pause).then_some(Pause);
        let kind = crashes.choose(self.generator.rng).or(pause)?;

        // Actions have the first quarter, and the losses come in the third.
        let Generator { earliest_ms, latest_ms, scenario, .. } = self.generator;
        let quarter = latest_ms.saturating_sub(earliest_ms) / 4;
        let turn = quarter / u64::from(scenario.can_lose().max(1));

        let mut losses = Vec::new();
        let mut cuts = Vec::new();
        for shard in 0..scenario.topology().shards() {
            for (number, target) in (0..).zip(self.victims(victim, shard)) {
                let delay = self.generator.rng.random_range(0..=turn / 2);
                let at = earliest_ms + 2 * quarter + number * turn + delay;
                let fault = self.fault(&[kind], target);
                losses.push(ScheduledFault { end: End::Never, ..between(fault, at, latest_ms) });
                cuts.extend(self.cut_before(target, at));
            }
        }

        // A command has no `heal`, so it may leave the system with fewer members.
        let actions =
            self.actions(earliest_ms..earliest_ms + quarter, |action| !action.is_command());
        let can_restart = self.allowed.contains(&PowerLoss) || self.allowed.contains(&Restart);
        let restart = self.sometimes(if can_restart { 0.5 } else { 0.0 }, Self::last_crash);

        // A restart would set a follower going again.
        let is_calm = actions.is_empty() && restart.is_empty();
        let laggard = if is_calm { self.laggard(earliest_ms, quarter) } else { Vec::new() };

        let parts = [losses, actions, cuts, restart, laggard].into_iter();
        Some(parts.filter(|part| !part.is_empty()).take(most as usize).flatten().collect())
    }

    /// Keeps a follower away for a part of this time. If it never catches up, it may still pass
    /// requests on, and so look healthy until a loss makes it a part of the majority.
    fn laggard(&mut self, at_ms: u64, length_ms: u64) -> Part {
        let wanted = [Partition, Kill];
        if length_ms < 2 || !wanted.iter().any(|kind| self.allowed.contains(kind)) {
            return Vec::new();
        }

        let follower = Target::shard(self.generator.shard(), Pick::Follower(0));
        let away = self.fault(&wanted, self.generator.translate(follower));
        vec![between(away, at_ms, at_ms + length_ms / 2)]
    }

    /// As many targets in a shard as it can lose.
    fn victims(&mut self, victim: Victim, shard: u16) -> Vec<Target> {
        let scenario = self.generator.scenario;
        let count = usize::from(scenario.can_lose());
        let knows_leaders = self.survey.knows_leaders || scenario.variant().always_shows_leader();
        if victim == Victim::Leader && knows_leaders {
            return vec![self.generator.translate(Target::shard(shard, Pick::Leader)); count];
        }
        if scenario.variant().has_moving_shards() {
            return vec![Target::shard(shard, Pick::Any); count];
        }

        // A primary that does not report itself is mostly the first node.
        let size = usize::from(scenario.topology().members());
        let mut members: Vec<u64> =
            scenario.topology().nodes().skip(usize::from(shard) * size).take(size).collect();
        if let Victim::InTurn(turn) = victim {
            if !knows_leaders {
                members.remove(0); // It is lost as the leader.
            }
            let size = members.len();
            members.rotate_left(turn as usize % size * count % size);
        }
        members.into_iter().take(count).map(|id| Target::Node(id as u16)).collect()
    }

    /// Sometimes cuts a victim off just before its loss, too briefly for any node to react. What it
    /// acknowledges meanwhile is lost with it.
    fn cut_before(&mut self, target: Target, loss_ms: u64) -> Option<ScheduledFault> {
        let lead_ms = millis(*self.generator.timeouts.iter().min()?) / 3;
        let at = loss_ms.saturating_sub(lead_ms).max(self.generator.earliest_ms);

        // Each fault draws its own `any`.
        let is_possible = self.allowed.contains(&Partition)
            && !matches!(target, Target::Of(PartId::Shard(_), Pick::Any));
        let cut = Fault::Isolate { group: target.into(), from: None };
        (is_possible && self.generator.rng.random_bool(0.5)).then(|| between(cut, at, loss_ms + 1))
    }

    /// Keeps one node away, while all others restart twice.
    ///
    /// The first restart may come as the node leaves, so that only it has what the others have not
    /// synced. The second ends as it returns, so that it is stale when they choose a leader.
    pub(super) fn absence(&mut self) -> Part {
        let Generator { earliest_ms, latest_ms, .. } = self.generator;
        let fifth = (latest_ms.saturating_sub(earliest_ms) / 5).max(1);
        let leaves = earliest_ms + fifth / 2 + self.generator.rng.random_range(0..fifth);
        let returns = leaves + 3 * fifth;

        let shard = self.generator.shard();
        let target = self
            .generator
            .one_of(&[Target::shard(shard, Pick::Leader), Target::shard(shard, Pick::Any)]);
        let away = self.fault(&[Kill, PowerLoss, Partition], self.generator.translate(target));
        let mut faults = vec![between(away, leaves, returns)];

        let down_ms = fifth.min(200);
        for at in [leaves + self.generator.one_of(&[1, fifth]), returns - down_ms] {
            let crash =
                self.fault(&[PowerLoss, PowerLoss, PowerLoss, Kill, Restart, Stop], Target::ALL);
            faults.push(between(crash, at, at + down_ms));
        }
        faults
    }
}
