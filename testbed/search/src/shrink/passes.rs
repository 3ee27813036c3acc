//! The passes of the shrinker. All systems get the same list, and a pass that does not apply to a
//! scenario costs no run.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::Event;
use testbed::run::result::Symptom;

use super::candidates::{self, Renumber};
use super::{Shrinker, fresh, minimise};
use testbed::spec::scenario::{Scenario, ScheduledFault, Start};
use testbed::workload::WorkloadKind;
use testbed::workload::load::Load;

/// Units to which the times of a run are rounded, tried in this order until the run still fails.
/// A few failures disappear with milliseconds. For them, microseconds are precise enough.
const UNITS: [Duration; 2] = [Duration::from_millis(1), Duration::from_micros(1)];

/// Maximum number of rounds over all passes. Each needs fewer runs than the one before.
const ROUNDS_MAX: usize = 4;

/// Number of seeds with which a thorough search tries a smaller cluster or load.
const SCALING_SEEDS: u64 = 4;

/// A reader can follow a scenario with this many faults.
const READABLE_FAULTS: usize = 4;

impl Shrinker<'_> {
    /// The largest steps come first: they make all later runs cheaper, and the budget may end.
    const PASSES: [fn(&mut Self); 13] = [
        Self::drop_faults_early,
        Self::pin_faults,
        Self::script_evidence,
        Self::cut_end,
        Self::drop_faults,
        Self::script_history,
        Self::drop_steps,
        Self::even_out_load,
        Self::skip_start,
        Self::scale_down,
        Self::drop_shards,
        Self::renumber,
        Self::shorten,
    ];

    /// Finds the faults that matter, and leaves the operations as they are.
    pub(super) fn reduce_faults(&mut self) {
        if self.best.command().is_some() {
            self.attempt(&Scenario { faults: Vec::new(), ..self.best.clone() });
        }

        self.apply(&[Self::aim_faults, Self::drop_changes, Self::drop_faults_early]);
        if self.may_start_afresh() && !self.crash_all() {
            self.apply(&[
                Self::cut_end,
                Self::drop_last_faults,
                Self::start_afresh,
                Self::drop_faults,
                Self::prefer_point,
                Self::prefer_point_of_start_up,
                Self::prefer_roles,
            ]);
        }
    }

    /// Repeats the passes until they change nothing, or the budget is spent. If runs are costly, a
    /// pass that has gained little for them gets no second turn.
    pub(super) fn reduce(&mut self) {
        // A command has no operations to remove.
        if self.best.command().is_some() {
            return self.apply(&[Self::drop_faults, Self::shorten, Self::round_times]);
        }

        self.apply(&[Self::start_afresh_again]);

        let mut passes = Self::PASSES.to_vec();
        for _ in 0..ROUNDS_MAX {
            let before = self.best.clone();
            passes.retain(|pass| {
                let runs = self.runs;
                let size = self.size();
                self.apply(&[*pass]);
                self.budget.is_thorough || self.runs == runs || self.size().is_well_below(size)
            });
            if self.best == before {
                break;
            }
        }

        self.apply(&[Self::round_times]);
    }

    fn apply(&mut self, passes: &[fn(&mut Self)]) {
        for pass in passes {
            self.misses = 0;
            pass(self);
        }
    }

    /// Keeps the first of some alternatives with which the run still fails.
    pub(super) fn first_of<T>(
        &mut self,
        alternatives: impl IntoIterator<Item = T>,
        propose: impl Fn(&Self, T) -> Scenario,
    ) {
        for alternative in alternatives {
            if self.attempt(&propose(self, alternative)) {
                return;
            }
        }
    }

    /// Applies a reduction again and again, as long as the run still fails with one of the seeds.
    fn repeat(&mut self, seeds: u64, reduce: impl Fn(&Scenario) -> Option<Scenario>) {
        while let Some(candidate) = reduce(&self.best)
            && self.attempt_with(&candidate, seeds)
        {}
    }

    /// Replaces drawn targets by nodes, so that removing one fault does not redirect the others.
    fn aim_faults(&mut self) {
        // Another seed gives the nodes other parts.
        if self.budget.seeds == 1 && self.best.faults.len() > 1 {
            self.attempt(&candidates::aimed(&self.best, &self.result));
        }
    }

    /// Tries the same restarts without upgrades, so that these get no blame for an older bug.
    fn drop_changes(&mut self) {
        let mut candidate = self.best.clone();
        for scheduled in &mut candidate.faults {
            scheduled.change = None;
        }
        if candidate != self.best {
            self.attempt(&candidate);
        }
    }

    /// A shorter run keeps only one of the violations, which may need more faults than another. So
    /// faults go first, if that takes few enough runs of the full length.
    fn drop_faults_early(&mut self) {
        if (2..=self.budget.early_faults).contains(&self.best.faults.len()) {
            self.drop_faults();
        }
    }

    /// Tries one crash of all nodes in place of several faults.
    fn crash_all(&mut self) -> bool {
        self.best.faults.len() > 1
            && fresh::crash_of_all(&self.best).is_some_and(|small| self.attempt(&small))
    }

    /// Bisects for the last fault that is needed. The run stays the same up to there, so this works
    /// even if any other change loses the failure.
    fn drop_last_faults(&mut self) {
        let mut needed = 1;
        while needed < self.best.faults.len() {
            let mut candidate = self.best.clone();
            candidate.faults.truncate(needed.midpoint(candidate.faults.len()));
            if !self.attempt(&candidate) {
                needed = candidate.faults.len() + 1;
            }
        }
    }

    /// Tries short scenarios with only the last few faults.
    fn start_afresh(&mut self) {
        self.try_last_faults(1);
    }

    /// If many faults are left, those scenarios are worth more seeds.
    fn start_afresh_again(&mut self) {
        if self.may_start_afresh() && self.best.faults.len() > READABLE_FAULTS {
            self.try_last_faults(3);
        }
    }

    fn try_last_faults(&mut self, seeds: u64) {
        for count in 1..=3 {
            if let Some(small) = fresh::rounds(&fresh::busier(&self.best, 1.0), count, 1)
                && small.faults.len() < self.best.faults.len()
                && self.attempt_with(&small, seeds)
            {
                return;
            }
        }
    }

    /// Replaces the conditions of faults by times, so that they fire with fewer operations, too.
    fn pin_faults(&mut self) {
        let is_pinned = |fault: &ScheduledFault| {
            matches!(fault.start, Start::At(_)) && fault.start_by.is_none()
        };
        if !self.best.faults.iter().all(is_pinned) {
            self.first_of(UNITS, |shrinker, unit| {
                candidates::pinned(&shrinker.best, &shrinker.result, unit)
            });
        }
    }

    /// Most violations need only the operations that prove them.
    fn script_evidence(&mut self) {
        self.script(&self.symptom.invocations(&self.report), &UNITS[..1]);
    }

    fn script_history(&mut self) {
        self.script(&self.result.history.clone(), &UNITS);
    }

    /// Replaces random operations on registers by a script of these invocations.
    fn script(&mut self, events: &[Event], units: &[Duration]) {
        if self.has_script() || self.best.workload.kind != WorkloadKind::REGISTER {
            return;
        }

        for unit in units {
            let scripted = candidates::scripted(&self.best, events, *unit);
            // A run that panicked has no recorded operations.
            if scripted.workload.script.is_empty() || self.attempt(&scripted) {
                return;
            }
        }
    }

    /// Ends random operations earlier, which leaves the run until then as it is.
    fn cut_end(&mut self) {
        if !self.has_script() {
            let mut ends = candidates::ends(&self.best, &self.report);
            if self.with_needed_faults.is_some() {
                let faults = self.best.faults.len();
                ends.retain(|end| candidates::cut(&self.best, *end).faults.len() == faults);
            }
            self.first_of(ends, |shrinker, end| candidates::cut(&shrinker.best, end));
        }
    }

    /// Removes needless faults: whole kinds first, and then by delta debugging.
    fn drop_faults(&mut self) {
        let earlier = self.with_needed_faults;
        if earlier.is_some_and(|size| !self.size().is_well_below(size)) {
            return;
        }

        // The faults of a burst are many, and mostly all of them are needless.
        let kinds: BTreeSet<_> = self.best.faults.iter().map(|fault| fault.fault.kind()).collect();
        for kind in kinds {
            let mut candidate = self.best.clone();
            candidate.faults.retain(|fault| fault.fault.kind() != kind);
            if candidate.faults.len() + 1 < self.best.faults.len() {
                self.attempt_with(&candidate, 1);
            }
        }

        let start = self.best.faults.clone();
        minimise(&start, |faults| {
            // If the full workload passes without faults, a smaller one hardly fails.
            if faults.is_empty() && earlier.is_some() {
                return false;
            }

            let mut candidate = self.best.clone();
            candidate.faults = faults.to_vec();
            self.attempt(&candidate)
        });
        if !self.budget.is_thorough {
            self.with_needed_faults = Some(self.size());
        }
    }

    /// Removes needless steps of a script.
    fn drop_steps(&mut self) {
        // Of several violations, the first needs the shortest run.
        self.repeat(1, |scenario| {
            let mut candidate = scenario.clone();
            let script = &mut candidate.workload.script;
            script.truncate(script.len() / 2);
            (!script.is_empty()).then_some(candidate)
        });

        if let Symptom::Violated(guarantee, _) = &self.symptom
            && let Some(verdict) = self.report.verdict(*guarantee)
            && let Some(candidate) = candidates::about_the_evidence(&self.best, verdict)
        {
            self.attempt(&candidate);
        }

        let start = self.best.workload.script.clone();
        minimise(&start, |steps| {
            let mut candidate = self.best.clone();
            candidate.workload.script = steps.to_vec();
            self.attempt(&candidate)
        });
    }

    /// Tries a steady load, or else one without its surges.
    fn even_out_load(&mut self) {
        let mut capped = Load::default();
        for change in &self.best.workload.load.0 {
            capped.set(change.at.0, change.factor.min(1.0));
        }

        for load in [Load::default(), capped] {
            let mut candidate = self.best.clone();
            candidate.workload.load = load;
            if candidate.workload.operations() < self.best.workload.operations()
                && self.attempt(&candidate)
            {
                return;
            }
        }
    }

    /// Leaves out the random operations before some time.
    fn skip_start(&mut self) {
        if self.has_script() {
            return;
        }

        // The latest time leaves out most operations, so it comes first.
        let skips = candidates::skips(&self.best, &self.report);
        self.first_of(skips.into_iter().rev(), |shrinker, skip| {
            let mut candidate = shrinker.best.clone();
            candidate.workload.skip = skip;
            candidate
        });
    }

    /// Lowers the numbers from which random operations are drawn.
    fn scale_down(&mut self) {
        if !self.has_script() {
            // Each of these changes a run from its start, so that any seed is as good.
            let seeds = if self.budget.is_thorough { SCALING_SEEDS } else { 1 };
            for reduce in candidates::FEWER {
                self.repeat(seeds, reduce);
            }
        }
    }

    /// Removes all shards but one, and the idle nodes.
    fn drop_shards(&mut self) {
        // The commands and the client may rely on the number of fixed shards.
        if !self.best.variant().has_moving_shards() {
            return;
        }

        if self.best.topology().shards() > 1 {
            self.first_of(0..self.best.topology().shards(), |shrinker, shard| {
                candidates::only_shard(&shrinker.best, &shrinker.result, shard)
            });
        }
        self.attempt(&candidates::without_idle(&self.best));
    }

    /// Removes the clients and keys that a script does not use.
    fn renumber(&mut self) {
        if self.has_script() {
            let alternatives = [
                candidates::renumbered(&self.best, Renumber::ClientsAndKeys),
                candidates::one_client_per_node(&self.best),
                candidates::renumbered(&self.best, Renumber::Clients),
            ];
            self.first_of(alternatives, |_, candidate| candidate);
        }
    }

    /// Shortens the time before and after the steps of a script, and the faults.
    fn shorten(&mut self) {
        if self.has_script() {
            self.attempt(&candidates::earlier(&self.best));
            self.first_of(candidates::durations(&self.best), |shrinker, duration| {
                candidates::lasting(&shrinker.best, duration)
            });
        }

        for index in 0..self.best.faults.len() {
            self.repeat(self.budget.seeds, |scenario| candidates::shorter_fault(scenario, index));
        }
    }

    /// Makes the times as easy to read as the failure allows.
    fn round_times(&mut self) {
        let units = [500, 100, 10, 1].map(Duration::from_millis);
        self.first_of(units, |shrinker, unit| candidates::rounded(&shrinker.best, unit));
    }
}
