//! What the outcomes of some forks say about the probability of a failure over time.
//!
//! One fork says little, so a plain bisection would soon follow the wrong half. This is
//! probabilistic bisection (Horstein, "Sequential transmission using noiseless feedback", 1963): it
//! keeps a distribution of where the rise lies, and asks at its quantiles. No time is ruled out.
//!
//! There may be several rises of unknown heights. So the probability is modelled as a hidden Markov
//! chain that climbs a few levels at random times, and is on the highest at the end of the run. The
//! forward-backward algorithm tells, for each level, between which two forks it was reached.

use std::array::from_fn;
use std::collections::BTreeMap;
use std::ops::Range;

/// The probabilities of a failure that the model tells apart. None is certain, so that an odd
/// outcome is outvoted.
const LEVELS: Weights = [0.02, 0.25, 0.5, 0.75, 0.99];
const TOP: usize = LEVELS.len() - 1;

/// How likely a run is to begin on each level. Most failures are rare.
const FIRST_LEVEL: Weights = [0.7, 0.15, 0.08, 0.05, 0.02];

/// The weight of a rise that stops below the top, against 1 for one that reaches it.
const PARTIAL_RISE: f64 = 0.4;

/// The probability that a rise lies before its interval, and also that it lies after it.
const TAIL: f64 = 0.05;

/// The multiples of this number have evenly spread fractions.
const OFFSET_STEP: f64 = 0.618;

/// A number for each level.
type Weights = [f64; 5];

/// The outcome of a fork.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Its time in milliseconds.
    pub(super) at: u64,
    pub(super) has_failed: bool,
}

/// Where the probability rises. Times are milliseconds.
pub(super) struct Curve {
    gaps: Vec<Gap>,
    /// Whether any fork has passed. Otherwise, a rise is only the model's guess.
    has_pass: bool,
}

/// The time between two neighbouring forks.
struct Gap {
    time: Range<u64>,
    /// For each level, the probability that the curve reaches or passes it here.
    reaches: Weights,
}

impl Curve {
    /// Fits the model to the forks of a run that lasts until `end`, which must not be zero.
    pub(super) fn fit(samples: &[Sample], end: u64) -> Self {
        let only_top = from_fn(|level| f64::from(level == TOP));
        let mut likelihoods = BTreeMap::from([(0, FIRST_LEVEL), (end, only_top)]);
        for sample in samples {
            let chances = LEVELS.map(|level| if sample.has_failed { level } else { 1.0 - level });
            let likelihood = likelihoods.entry(sample.at).or_insert([1.0; LEVELS.len()]);
            *likelihood = normalized(from_fn(|level| likelihood[level] * chances[level]));
        }
        let (times, likelihoods): (Vec<u64>, Vec<Weights>) = likelihoods.into_iter().unzip();
        let gaps = 0..times.len() - 1;
        let step = |gap: usize, from, to| {
            transition(from, to, (times[gap + 1] - times[gap]) as f64 / end as f64)
        };

        // The level at each time, given the forks up to there, and given those from there on.
        let mut forward = likelihoods.clone();
        for gap in gaps.clone() {
            let arriving = |to| sum(0..=to, |from| forward[gap][from] * step(gap, from, to));
            forward[gap + 1] = normalized(from_fn(|to| likelihoods[gap + 1][to] * arriving(to)));
        }
        let mut backward = likelihoods.clone();
        for gap in gaps.clone().rev() {
            let leaving = |from| sum(from..=TOP, |to| step(gap, from, to) * backward[gap + 1][to]);
            backward[gap] = normalized(from_fn(|from| likelihoods[gap][from] * leaving(from)));
        }

        let gaps = gaps.map(|gap| {
            let path =
                |from: usize, to| forward[gap][from] * step(gap, from, to) * backward[gap + 1][to];
            let all = sum(0..=TOP, |from| sum(from..=TOP, |to| path(from, to)));
            let crossing = |level| sum(0..level, |from| sum(level..=TOP, |to| path(from, to)));
            Gap {
                time: times[gap]..times[gap + 1],
                reaches: from_fn(|level| crossing(level) / all),
            }
        });
        Self { gaps: gaps.collect(), has_pass: samples.iter().any(|sample| !sample.has_failed) }
    }

    /// The times for the forks of a round. They divide the expected climb evenly.
    pub(super) fn next_times(&self, round: u32, count: u32) -> impl Iterator<Item = u64> {
        // With another offset in each round, small rises at either end get their forks, too.
        let offset = (0.5 + f64::from(round) * OFFSET_STEP).fract();
        (0..count).map(move |index| self.time_of((f64::from(index) + offset) / f64::from(count)))
    }

    /// The time by which the curve is expected to have made this share of its whole climb.
    fn time_of(&self, share: f64) -> u64 {
        let (time, within) = self.quantile(share, |gap| gap.reaches.iter().sum());
        time.start + ((time.end - time.start) as f64 * within).round() as u64
    }

    /// The length of the time that has nearly the whole climb.
    pub(super) fn spread(&self) -> u64 {
        self.time_of(1.0 - TAIL) - self.time_of(TAIL)
    }

    /// The intervals of the rises that the forks can tell apart, in order.
    pub(super) fn rises(&self) -> Vec<Range<u64>> {
        let mut intervals: Vec<_> = (1..=TOP).filter_map(|level| self.interval(level)).collect();

        // One rise usually passes several levels. The shortest of their intervals locates it best.
        intervals.sort_by_key(|interval| interval.end - interval.start);
        let mut rises: Vec<Range<u64>> = Vec::new();
        for interval in intervals {
            if rises.iter().all(|rise| rise.end <= interval.start || interval.end <= rise.start) {
                rises.push(interval);
            }
        }
        rises.sort_by_key(|rise| rise.start);
        rises
    }

    /// The time in which the curve reaches a level. `None` if it may well have begun there.
    fn interval(&self, level: usize) -> Option<Range<u64>> {
        let reaches = |gap: &Gap| gap.reaches[level];
        let is_reached = self.gaps.iter().map(reaches).sum::<f64>() >= 1.0 - 2.0 * TAIL;

        let (first, _) = self.quantile(TAIL, reaches);
        let (last, _) = self.quantile(1.0 - TAIL, reaches);
        (self.has_pass && is_reached).then_some(first.start..last.end)
    }

    /// The gap in which the weights add up to a share of their sum, and the share of that gap.
    fn quantile(&self, share: f64, weight: impl Fn(&Gap) -> f64) -> (&Range<u64>, f64) {
        let mut rest = share * self.gaps.iter().map(&weight).sum::<f64>();
        for gap in &self.gaps {
            if rest < weight(gap) {
                return (&gap.time, rest / weight(gap));
            }
            rest -= weight(gap);
        }
        (&self.gaps[self.gaps.len() - 1].time, 1.0)
    }
}

/// The weight of going from one level to the same or a higher one, within this share of the run.
fn transition(from: usize, to: usize, share: f64) -> f64 {
    match to {
        _ if to == from => 1.0,
        TOP => share,
        _ => share * PARTIAL_RISE,
    }
}

fn sum(levels: impl Iterator<Item = usize>, term: impl Fn(usize) -> f64) -> f64 {
    levels.map(term).sum()
}

/// Scales weights to a sum of 1. None vanishes, so that their products cannot all be zero.
fn normalized(weights: Weights) -> Weights {
    let total: f64 = weights.iter().sum();
    weights.map(|weight| (weight / total).max(1e-100))
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use testbed::seed::stream;

    const END: u64 = 30_000;
    const SEEDS: u64 = 20;

    /// The number of seeds in which the rises that are found of a curve meet a condition.
    fn count(rounds: u32, chance: impl Fn(u64) -> f64, is_right: fn(&[Range<u64>]) -> bool) -> u64 {
        let is_found = |seed: &u64| {
            let mut rng = stream(*seed, "forks", 0);
            let mut fork = |at| Sample { at, has_failed: rng.random_bool(chance(at)) };
            let mut samples = Vec::from([0; 4].map(&mut fork));
            for round in 0..rounds {
                samples.extend(Curve::fit(&samples, END).next_times(round, 4).map(&mut fork));
            }
            is_right(&Curve::fit(&samples, END).rises())
        };
        (0..SEEDS).filter(is_found).count() as u64
    }

    #[test]
    fn rise_is_located_in_spite_of_earlier_failures() {
        let chance = |at| if at <= 7000 { 0.2 } else { 1.0 };
        let found = count(16, chance, |rises| {
            rises.iter().any(|rise| rise.contains(&7000) && rise.end - rise.start < 1000)
        });
        assert!(found >= SEEDS * 3 / 4, "{found}");
    }

    #[test]
    fn two_rises_are_told_apart() {
        let chance = |at| 0.5 * f64::from(at > 7000) + 0.5 * f64::from(at > 19_000);
        let found = count(30, chance, |rises| {
            rises.len() == 2 && rises[0].contains(&7000) && rises[1].contains(&19_000)
        });
        assert!(found >= SEEDS * 2 / 3, "{found}");
    }
}
