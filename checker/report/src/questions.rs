//! Chooses the times at which replays ask who leads. Each answer costs a replay, so there are few.

use std::collections::BTreeSet;

use crate::{claims::SAME_MOMENT_NS, faults::faults, run::Run};

/// The runner acts at whole milliseconds.
const TICK_NS: u64 = 1_000_000;
/// Least distance of a question from what is known.
const DISTANCE_MIN_NS: u64 = 100_000_000;
/// Number of questions for the evidence and the faults. The others narrow down the changes.
const AIMED_MAX: usize = 3;
/// Factor by which a period with a change of leaders is preferred to one without.
const CHANGE_WEIGHT: u64 = 4;

/// The nodes that have claimed to lead at one moment.
struct Moment {
    time: u64,
    leaders: BTreeSet<u64>,
}

impl Run {
    /// The time in nanoseconds at which the leaders would tell the most, after the questions at the
    /// times `asked`. `None` if nothing is left to ask, or if the run cannot be replayed.
    pub fn next_question(&self, asked: &[u64]) -> Option<u64> {
        if !self.about.is_repeatable() || self.claims.is_empty() {
            return None;
        }

        let known = self.known_moments(asked);
        let is_new =
            |time: &u64| known.iter().all(|moment| moment.time.abs_diff(*time) >= DISTANCE_MIN_NS);
        let aimed = self.suspect_times().find(is_new).filter(|_| asked.len() < AIMED_MAX);

        let middles = known.iter().zip(&known[1..]).map(|(earlier, later)| {
            let weight = if earlier.leaders == later.leaders { 1 } else { CHANGE_WEIGHT };
            (weight * (later.time - earlier.time), earlier.time.midpoint(later.time))
        });
        let middle = middles.filter(|(_, time)| is_new(time)).max().map(|(_, time)| time);
        aimed.or(middle).map(|time| time - time % TICK_NS)
    }

    /// The times of the evidence, and then the last moments of the faults, the longest first. By
    /// then, the other nodes have had the most time to elect a second leader.
    fn suspect_times(&self) -> impl Iterator<Item = u64> {
        let mut faults = faults(self);
        faults.sort_by_key(|fault| fault.to.saturating_sub(fault.from));
        let ends = faults.into_iter().rev().map(|fault| fault.to.saturating_sub(DISTANCE_MIN_NS));

        let end = self.end();
        self.times_of_evidence().into_iter().chain(ends).filter(move |time| *time <= end)
    }

    /// The moments of all answers, and of the questions that got none, in their order.
    fn known_moments(&self, asked: &[u64]) -> Vec<Moment> {
        let answers =
            self.claims.iter().map(|claim| (claim.time, claim.leads.then_some(claim.node)));
        let all: BTreeSet<_> = answers.chain(asked.iter().map(|time| (*time, None))).collect();

        let mut moments: Vec<Moment> = Vec::new();
        for (time, leader) in all {
            match moments.last_mut() {
                Some(last) if time - last.time <= SAME_MOMENT_NS => last.leaders.extend(leader),
                _ => moments.push(Moment { time, leaders: leader.into_iter().collect() }),
            }
        }
        moments
    }
}
