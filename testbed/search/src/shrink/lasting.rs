//! Looks for a scenario that shows the symptom in many seeds, and measures how many.
//!
//! Almost any change of a program gives each seed another run. So the smallest scenario, which has
//! nothing to spare, soon passes although the bug is still there. A regression test needs one that
//! does not rely on its seed.
//!
//! A few scenarios compete for the runs, as the arms of a bandit do. The next seed goes to the one
//! whose rate would be highest if that seed failed.

use std::sync::Arc;

use testbed::spec::scenario::{Expectation, Fault, Holds, MachineFault, Scenario, Target};
use testbed::spec::system::Source;
use testbed::workload::limits::PROGRESS;

use super::{Lasting, Shrinker, fresh};
use crate::draw::HOLDS_OF_COMMANDS;
use crate::rate::Rate;

/// With this many failures, a rate is known well enough. Fewer will do if no seed has passed.
const FAILURES_WANTED: u32 = 6;
const FAILURES_IN_A_ROW: u32 = 4;

/// Maximum number of runs of all scenarios together.
const RUNS_MAX: u64 = 500;

/// Numbers of the last faults of a run that are repeated. The earlier ones have mostly done no more
/// than to give the seed its luck.
const MANY_FAULTS: usize = 6;
const FEW_FAULTS: usize = 3;

impl Shrinker<'_> {
    /// Returns the best scenario that has failed at all. `reduced` is the original one without its
    /// needless faults.
    pub(super) fn find_lasting(
        &mut self,
        original: &Scenario,
        reduced: &Scenario,
    ) -> Option<Lasting> {
        let mut arms: Vec<(Arc<Scenario>, Rate)> = Vec::new();
        for proposal in self.proposals(original, reduced) {
            if let Some(scenario) = super::read_back(&Scenario { seed: None, ..proposal })
                && arms.iter().all(|(other, _)| **other != scenario)
            {
                arms.push((Arc::new(scenario), Rate::default()));
            }
        }

        // The other half of the runs is for making the scenario small.
        let hope = |rate: Rate| f64::from(rate.failed + 1) / f64::from(rate.runs + 1);
        for _ in 0..(self.runs_max / 2).min(RUNS_MAX) {
            let (scenario, rate) = arms
                .iter_mut()
                .min_by(|(_, one), (_, other)| hope(*other).total_cmp(&hope(*one)))?;
            if !self.sample(scenario, rate) || is_known(*rate) {
                break;
            }
        }

        let (scenario, rate) =
            arms.into_iter().max_by_key(|(_, rate)| (is_known(*rate), rate.failed))?;
        (rate.failed > 0).then(|| Lasting { scenario: Arc::unwrap_or_clone(scenario), rate })
    }

    /// The scenarios that compete, the simplest first.
    fn proposals(&self, original: &Scenario, reduced: &Scenario) -> Vec<Scenario> {
        if original.system().source == Source::Absent && original.generated.contains(0) {
            let others = HOLDS_OF_COMMANDS[..3].iter().map(|holds| with_holds(original, *holds));
            return [reduced.clone(), original.clone()].into_iter().chain(others).collect();
        }
        if !self.may_start_afresh() {
            return vec![reduced.clone(), original.clone()];
        }

        // Every seed of a script may fail, and yet none after a small change of the program.
        let mut unscripted = reduced.clone();
        if !std::mem::take(&mut unscripted.workload.script).is_empty() {
            unscripted = fresh::busier(&unscripted, 1.0);
            unscripted
                .expect
                .entry(reduced.variant)
                .or_default()
                .insert(PROGRESS, Expectation::Any);
        }
        let reduced = &unscripted;

        let rounds = self.budget.rounds;
        let proposals = [
            Some(fresh::relaxed(reduced)),
            fresh::rounds(reduced, MANY_FAULTS, rounds),
            fresh::rounds(&fresh::busier(reduced, 3.0), FEW_FAULTS, rounds),
            Some(original.clone()),
        ];
        proposals.into_iter().flatten().collect()
    }

    /// The rate of the smallest scenario in up to this many seeds.
    pub(super) fn measure(&mut self, seeds: u64) -> Rate {
        let scenario = Arc::new(self.best.clone());
        let mut rate = Rate::default();
        while u64::from(rate.runs) < seeds && self.sample(&scenario, &mut rate) {}
        rate
    }

    /// Adds a new seed to the rate of a scenario. Returns false if no more runs are allowed.
    fn sample(&mut self, scenario: &Arc<Scenario>, rate: &mut Rate) -> bool {
        let Some((report, _)) = self.run(scenario, self.new_seed()) else { return false };
        rate.runs += 1;
        rate.failed += u32::from(self.still_fails(&report));
        true
    }
}

/// A command that runs alone, with other holds. Those of the first failure may have been lucky.
fn with_holds(scenario: &Scenario, holds: Holds) -> Scenario {
    let mut changed = scenario.clone();
    for scheduled in &mut changed.faults {
        scheduled.fault = Fault::Machine(Target::Clients.into(), MachineFault::SlowThreads(holds));
    }
    changed
}

fn is_known(Rate { failed, runs }: Rate) -> bool {
    failed >= if failed == runs { FAILURES_IN_A_ROW } else { FAILURES_WANTED }
}
