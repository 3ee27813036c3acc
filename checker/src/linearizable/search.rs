//! Search for a linearization of any model.
//!
//! The problem is NP-complete, and no single order of search is good for all histories. So these
//! take turns, each with a budget that grows until one of them decides:
//! - [`depth_first`] (Wing and Gong 1993, with the cache of Lowe 2017) finds most linearizations
//!   with little backtracking.
//! - [`sweep`] goes through the history once, with the set of all possible configurations (Lowe's
//!   just-in-time linearization). It copes with many timeouts, where the ways to use them are too
//!   many to try: keeping only the cheapest ways can find a linearization, and merging the ways can
//!   prove that there is none.
//! - A violation is usually local. So the merging sweep is first tried on short windows before the
//!   operation that the others could not get past.
//!
//! All explore the same [`space`]. Budgets are counted in steps, so that only the user's limits
//! make a result depend on the machine.

mod depth_first;
mod intervals;
mod meter;
mod space;
mod sweep;
mod visited;

pub(super) use self::meter::{Meter, Stop};
use self::{
    space::Space,
    sweep::{Bound, Swept},
};
use super::{
    model::Model,
    problem::{Entry, Need, Problem, around_equal_calls, ended, relaxed, window},
};
use crate::history::{NEVER, Position};

/// Steps of the depth-first search in the first two rounds: this many, and more for each entry.
const FIRST_STEPS: u64 = 20_000;
const FIRST_STEPS_PER_ENTRY: u64 = 100;

/// The sweeps get this many times the steps of the depth-first search.
const SWEEP_SHARE: u64 = 8;

/// Number of required entries in the shortest window.
const WINDOW_MIN: usize = 8;

/// Result of a search.
pub(super) enum Decision {
    Linearizable,
    /// These required entries have no linearization, even if all others are optional.
    Refuted(Vec<Entry>),
}

/// A search that proceeds in rounds.
#[derive(Clone, Debug)]
pub(super) struct Search {
    rounds: u32,
    /// Number of ways to use the open calls that a sweep keeps apart.
    width: usize,
    /// The furthest deadline that an order has reached. All earlier ones can be met.
    pub(super) reached: Position,
}

impl Search {
    pub(super) fn new() -> Self {
        Self { rounds: 0, width: 1, reached: 0 }
    }

    /// Searches until the meter stops.
    pub(super) fn decide<M: Model>(
        problem: &Problem<M>,
        entries: &[Entry],
        meter: &mut Meter<'_>,
    ) -> Result<Decision, Stop> {
        let mut search = Self::new();
        loop {
            if let Some(decision) = search.round(problem, entries, meter)? {
                return Ok(decision);
            }
        }
    }

    /// Runs the next round. Returns `None` if its budget did not suffice.
    pub(super) fn round<M: Model>(
        &mut self,
        problem: &Problem<M>,
        entries: &[Entry],
        meter: &mut Meter<'_>,
    ) -> Result<Option<Decision>, Stop> {
        let steps = FIRST_STEPS + FIRST_STEPS_PER_ENTRY * entries.len() as u64;
        let steps = steps.saturating_mul(4u64.saturating_pow(self.rounds.saturating_sub(1)));
        self.rounds += 1;
        meter.tick(entries.len() as u64)?;
        let refuted = |end| Some(Decision::Refuted(ended(entries, end)));

        let mut space = Space::new(problem, entries);
        let found = meter.limited(steps, |meter| depth_first::search(&mut space, meter));
        self.reached = self.reached.max(space.reached());
        let is_out_of_memory = match found {
            Ok(Some(true)) => return Ok(Some(Decision::Linearizable)),
            Ok(Some(false)) => return Ok(refuted(space.reached())),
            // Another key may be quicker to refute.
            Ok(None) if self.rounds == 1 => return Ok(None),
            Ok(None) => false,
            Err(Stop::Memory) => true,
            Err(stop) => return Err(stop),
        };
        let steps = steps.saturating_mul(SWEEP_SHARE);
        if let Some(decision) = self.try_windows(problem, entries, steps / 4, meter)? {
            return Ok(Some(decision));
        }

        let sweep = |entries: &[Entry], bound, end, meter: &mut Meter<'_>| {
            let mut space = Space::new(problem, entries);
            let swept = meter.limited(steps, |it| sweep::sweep(&mut space, bound, end, it));
            (swept, space.reached())
        };
        let before = self.reached;
        let (swept, reached) = sweep(entries, Bound::Under(self.width), NEVER, meter);
        self.reached = self.reached.max(reached);
        match swept {
            Ok(Some(Swept::Passed)) => return Ok(Some(Decision::Linearizable)),
            Ok(Some(Swept::Refuted)) => return Ok(refuted(reached)),
            Ok(Some(Swept::Stuck)) => {}
            Err(Stop::Memory) if !is_out_of_memory => return Ok(None),
            other => return other.map(|_| None),
        }
        if self.reached > before
            && let Some(decision) = self.try_windows(problem, entries, steps / 4, meter)?
        {
            return Ok(Some(decision));
        }
        let coarse = (!problem.overwrites.is_empty()).then(|| problem.coarse(entries));
        let mut has_finished = true;
        for entries in coarse.as_deref().into_iter().chain([entries]) {
            match sweep(entries, Bound::Over(self.width), self.reached, meter) {
                (Ok(Some(Swept::Refuted)), end) => return Ok(refuted(end)),
                (Ok(None), _) => has_finished = false,
                (Ok(_) | Err(Stop::Memory), _) => {}
                (Err(stop), _) => return Err(stop),
            }
        }
        if has_finished {
            self.width = self.width.saturating_mul(4);
        }
        Ok(None)
    }

    /// Tries to refute ever longer windows that end where the search is stuck, alone and together
    /// with those around earlier calls like the one there.
    fn try_windows<M: Model>(
        &self,
        problem: &Problem<M>,
        entries: &[Entry],
        steps: u64,
        meter: &mut Meter<'_>,
    ) -> Result<Option<Decision>, Stop> {
        let refute = |meter: &mut Meter<'_>| {
            for count in (0..).map(|power| WINDOW_MIN << (2 * power)) {
                let (recent, is_all) = window(entries, self.reached, count);
                if is_all {
                    break;
                }
                let scattered = around_equal_calls(entries, self.reached, count / 2);
                for mut required in [recent].into_iter().chain(scattered) {
                    let part = relaxed(entries, &required);
                    for (part, width) in
                        [(&problem.coarse(&part), 1), (&part, self.width.saturating_mul(4))]
                    {
                        let mut space = Space::new(problem, part);
                        let sweep = |it: &mut Meter<'_>| {
                            sweep::sweep(&mut space, Bound::Over(width), NEVER, it)
                        };
                        if meter.limited(steps / 4, sweep)? == Some(Swept::Refuted) {
                            required.retain(|entry| entry.deadline <= space.reached());
                            return Ok(Some(Decision::Refuted(required)));
                        }
                    }
                }
            }
            Ok(None)
        };
        match meter.limited(steps, refute) {
            Err(Stop::Memory) => Ok(None),
            result => Ok(result?.flatten()),
        }
    }
}

/// The longest beginning of an order that a short search finds, and the call that cannot follow.
/// Both are given by their invocations.
pub(super) fn longest_order<M: Model>(
    problem: &Problem<M>,
    steps: u64,
    meter: &mut Meter<'_>,
) -> Option<(Vec<Position>, Position)> {
    let mut space = Space::new(problem, &problem.entries);
    let order = depth_first::longest(&mut space, steps, meter);
    let is_next =
        |entry: &&Entry| entry.need == Need::Required && entry.deadline == space.reached();
    Some((order, problem.entries.iter().find(is_next)?.invoked))
}

/// The depth-first search decides small histories before the others begin, so the tests against
/// brute force reach only that one. Here the others are compared with it.
#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        history::{KeyId, ValueId},
        linearizable::register::{Call, Interned},
        map::{Map, Set},
    };

    /// A register whose calls take effect in the given order. Each has its kind, a value, the time
    /// that it is open before and after, and a number that may turn it into a timeout or a lie.
    fn problem(plans: &[(u32, u32, u32, u32, u32)]) -> Problem<Interned> {
        let (mut calls, mut overwrites, mut state) = (Set::default(), Map::default(), ValueId(0));
        let mut entries = Vec::new();
        for (number, &(kind, value, before, after, fate)) in (0..).zip(plans) {
            let (to, from) =
                (ValueId(value), if fate == 0 { ValueId((value + 1) % 4) } else { state });
            let call = [Call::Read(from), Call::Write(to), Call::Cas { from, to }][kind as usize];
            let is_open = fate > 15 && kind > 0;
            state = Interned.step(&state, &call).filter(|_| fate != 19).unwrap_or(state);
            let index = calls.insert_full(call).0 as u32;
            if kind == 2 {
                overwrites.insert(index, calls.insert_full(Call::Write(to)).0 as u32);
            }
            entries.push(Entry {
                call: index,
                effect: Interned.effect(&call),
                need: if is_open { Need::Open } else { Need::Required },
                invoked: 200 * (number + 10 - before) + number,
                deadline: if is_open { NEVER } else { 200 * (number + 10 + after) + 100 + number },
            });
        }
        entries.sort_by_key(|entry| entry.invoked);
        Problem { key: KeyId(0), model: Interned, calls, entries, overwrites }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn sweeps_and_windows_agree_with_the_depth_first_search(
            plans in prop::collection::vec((0..3u32, 0..4u32, 0..3u32, 0..3u32, 0..20u32), 1..60),
        ) {
            let problem = problem(&plans);
            let (entries, meter) = (&problem.entries, &mut Meter::new(None, usize::MAX, &|| false));
            let mut space = Space::new(&problem, entries);
            let Some(expected) = meter.limited(300_000, |it| depth_first::search(&mut space, it)).unwrap() else {
                return Ok(());
            };
            let mut swept = |entries: &[Entry], bound| sweep::sweep(&mut Space::new(&problem, entries), bound, NEVER, meter).unwrap();
            for width in [1, 2, 16] {
                let under = swept(entries, Bound::Under(width));
                prop_assert!(under == Swept::Stuck || (under == Swept::Passed) == expected);
                for entries in [entries, &problem.coarse(entries)] {
                    prop_assert!(swept(entries, Bound::Over(width)) == Swept::Passed || !expected);
                }
            }
            for entry in entries.iter().filter(|entry| entry.need == Need::Required).rev().step_by(7) {
                let search = Search { reached: entry.deadline, ..Search::new() };
                if let Some(Decision::Refuted(part)) = search.try_windows(&problem, entries, 1 << 20, meter).unwrap() {
                    let mut space = Space::new(&problem, &relaxed(entries, &part));
                    let is_legal = meter.limited(300_000, |it| depth_first::search(&mut space, it));
                    prop_assert!(!expected && is_legal != Ok(Some(true)));
                }
            }
        }
    }
}
