//! Shrinks a failing run: removes faults, operations, clients and keys as long as it still fails
//! the same way.
//!
//! ```text
//! failing run ─► fewer faults ─► operations as a script ─► delta debugging ─► round times ─► file
//! ```
//!
//! Every smaller scenario is written, read back and run, so each result can be reproduced from its
//! file alone. Removing an element changes the timing of everything after it. Therefore a few
//! neighbouring seeds are tried as well, and the one that failed is written to the file. Times are
//! rounded before a scenario is tried, never after, so that the written file is the one that
//! failed. `shrink/candidates.rs` proposes smaller scenarios, `shrink/ddmin.rs` selects the needed
//! elements, and this file runs the attempts.

mod candidates;
mod ddmin;
mod shrunk;
mod symptom;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use checker::EventKind;
use checker::maelstrom::Promise;

use self::candidates::Renumber;
pub use self::ddmin::minimise;
pub use self::shrunk::{Shrunk, Size};
pub use self::symptom::Symptom;
use super::second_run;
use crate::error::Error;
use crate::output::run_dir::command;
use crate::run::backend::Backend;
use crate::run::result::{Failure, RunResult, SeedReport};
use crate::run::runner::{check_not_aborted, check_started, run_seed};
use crate::run::survey;
use crate::spec::scenario::{Expected, Scenario};
use crate::workload::{Check, WorkloadKind};

/// Number of seeds that are tried for a smaller scenario, beginning with the one that failed last.
const NEIGHBOURS: u64 = 4;
/// Number of seeds that are tried for a scenario in which only the times were rounded.
const NEIGHBOURS_OF_ROUND: u64 = 16;
/// Unit to which the times of a run are rounded at first.
const MILLISECOND: Duration = Duration::from_millis(1);
/// Units to which the times of a run are rounded, tried in this order until the run still fails.
/// A few failures disappear with milliseconds. For them, microseconds are precise enough.
const UNITS: [Duration; 2] = [MILLISECOND, Duration::from_micros(1)];
/// Maximum number of passes over all reductions. Each pass needs fewer runs than the one before.
const ROUNDS_MAX: usize = 4;

/// Options for shrinking.
#[derive(Clone, Debug)]
pub struct Options {
    /// Symptom that must stay. Default: the most informative one of the run.
    pub symptom: Option<Symptom>,
    /// Maximum number of runs.
    pub runs_max: u64,
}

/// Progress of shrinking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Number of runs so far.
    pub runs: u64,
    /// Size of the smallest scenario so far.
    pub size: Size,
}

/// Shrinks the run of a seed. `progress` is called after each run. If it returns `Break`, shrinking
/// stops, and the smallest scenario so far is returned.
///
/// # Errors
/// If the run does not show the symptom or is not deterministic, or if the system or the workload
/// does not work.
pub fn shrink(
    backend: &dyn Backend,
    scenario: &Scenario,
    seed: u64,
    options: Options,
    progress: &dyn Fn(Progress) -> ControlFlow<()>,
) -> Result<Shrunk, Error> {
    let scenario = &*survey::drawn(backend, &Arc::new(scenario.clone()), seed);
    let (report, result) = run_seed(backend, &Arc::new(scenario.clone()), seed);
    check_not_aborted(&report)?;
    check_started(backend, &report)?;

    let shown = match options.symptom.clone() {
        Some(symptom) => symptom.why(&report).is_some().then_some(symptom),
        None => Symptom::of(scenario, &report),
    };
    let symptom = shown.ok_or_else(|| nothing_to_shrink(scenario, seed, &options))?;
    confirm(backend, scenario, seed, &result)?;

    // The file of a user's programs keeps its expectations: it fails until their bug is fixed.
    let mut best = scenario.clone();
    if !scenario.has_stdio_nodes() && !backend.starts_servers() {
        best.expect = symptom.expected(scenario.variant);
    }
    best.workload.stated_min_ok = Some(0); // Fewer operations are the goal.

    let mut shrinker = Shrinker {
        backend,
        symptom,
        runs_max: options.runs_max,
        progress,
        known: report.failures.iter().map(Failure::name).collect(),
        best,
        seed,
        runs: 1,
        neighbours: if backend.starts_servers() { 1 } else { NEIGHBOURS },
        report,
        result,
        is_stopped: false,
        error: None,
    };
    let before = shrinker.size();

    if scenario.has_stdio_nodes() {
        shrinker.reduce_programs();
    } else if backend.starts_servers() {
        shrinker.reduce_servers();
    } else {
        shrinker.reduce();
    }

    if let Some(error) = shrinker.error {
        return Err(error);
    }
    if !shrinker.is_stopped {
        confirm(backend, &shrinker.best, shrinker.seed, &shrinker.result)?;
    }
    Ok(shrinker.finish(scenario, seed, before))
}

/// The error for a run without the symptom. It says how to find a better seed.
fn nothing_to_shrink(scenario: &Scenario, seed: u64, options: &Options) -> Error {
    if scenario.is_simulated() {
        return Error::NothingToShrink {
            address: scenario.address.clone(),
            seed,
            variant: format!("{} {}", scenario.system().variant_field(), scenario.variant),
            program: scenario.subject.rules.program().unwrap_or("splitbrain"),
            guarantee: options.symptom.as_ref().map_or("anything".to_owned(), Symptom::name),
        };
    }

    let seeds = if scenario.has_servers() { "--seeds 1..100" } else { "--seeds 1..1000" };
    let run = command("run", scenario, seed).replacen(&format!("--seed {seed}"), seeds, 1);
    Error::Usage(format!(
        "nothing to shrink: the run does not fail; find a seed that does with `{run}`"
    ))
}

/// Fails if a second run of programs differs. A file could not reproduce their failure then.
fn confirm(
    backend: &dyn Backend,
    scenario: &Scenario,
    seed: u64,
    first: &RunResult,
) -> Result<(), Error> {
    match second_run::divergence(backend, scenario, seed, first)? {
        None => Ok(()),
        Some(divergence) => Err(Error::Usage(format!(
            "the run is not deterministic, so it cannot be shrunk: a second run of seed {seed} \
             {divergence}"
        ))),
    }
}

/// The search for a smaller scenario with the same symptom.
struct Shrinker<'a> {
    backend: &'a dyn Backend,
    symptom: Symptom,
    runs_max: u64,
    progress: &'a dyn Fn(Progress) -> ControlFlow<()>,
    /// Names of the failures in the first run. A smaller run may have no others.
    known: BTreeSet<String>,
    /// Smallest scenario so far, its seed, and its run.
    best: Scenario,
    seed: u64,
    report: SeedReport,
    result: RunResult,
    /// Number of runs so far.
    runs: u64,
    /// Number of seeds that are tried for a smaller scenario.
    neighbours: u64,
    is_stopped: bool,
    /// Why it has stopped, if a program of the workload does not work.
    error: Option<Error>,
}

impl Shrinker<'_> {
    /// Tries every reduction in rounds, since simulated runs are cheap.
    fn reduce(&mut self) {
        self.drop_faults();
        for unit in UNITS {
            if self.attempt(&candidates::pinned(&self.best, &self.result, unit)) {
                break;
            }
        }
        if !self.make_script() {
            self.reduce_numbers();
        }

        for _ in 0..ROUNDS_MAX {
            let before = self.best.clone();
            self.drop_steps();
            self.drop_faults();
            self.simplify();
            self.shorten();
            if self.best == before {
                break;
            }
        }

        for ms in [500, 100, 10, 1] {
            let rounded = candidates::rounded(&self.best, Duration::from_millis(ms));
            if self.attempt_with(&rounded, NEIGHBOURS_OF_ROUND) {
                break;
            }
        }
    }

    /// Replaces the random operations by a script. Returns whether the run still fails with it.
    fn make_script(&mut self) -> bool {
        if self.best.workload.kind != WorkloadKind::REGISTER {
            return false;
        }

        UNITS.into_iter().any(|unit| {
            let scripted = candidates::scripted(&self.best, &self.result.history, unit);
            // A run that panicked has no recorded operations.
            !scripted.workload.script.is_empty() && self.attempt(&scripted)
        })
    }

    /// A run of servers takes seconds, and another seed elects another leader. So the seed stays,
    /// and the largest steps come first: most violations need only the operations that prove them.
    fn reduce_servers(&mut self) {
        // A single fault keeps its role, which says more than the name of a node.
        if self.best.faults.len() > 1 {
            self.attempt(&candidates::aimed(&self.best, &self.result));
        }
        if self.best.workload.kind != WorkloadKind::REGISTER {
            return self.reduce_programs();
        }

        let proof = self.symptom.invocations(&self.report);
        let mut pinned = candidates::pinned(&self.best, &self.result, MILLISECOND);
        pinned.workload.readers = 0; // A script says who reads.
        let scripts = [&proof, &self.result.history]
            .map(|events| candidates::scripted(&pinned, events, MILLISECOND));
        let mut scripts = scripts.iter().filter(|scripted| !scripted.workload.script.is_empty());
        if self.best.workload.script.is_empty() && !scripts.any(|scripted| self.attempt(scripted)) {
            return self.reduce_programs();
        }

        self.drop_faults();
        self.drop_last_steps();
        self.drop_steps();
        self.attempt(&candidates::rounded(&self.best, Duration::from_millis(100)));
        self.shorten();
        if !self.attempt(&candidates::renumbered(&self.best, Renumber::ClientsAndKeys)) {
            self.attempt(&candidates::one_client_per_node(&self.best));
        }
    }

    /// Halves the script from its end. Of several violations, the first needs the shortest run.
    fn drop_last_steps(&mut self) {
        self.repeat(|scenario| {
            let script = &mut scenario.workload.script;
            script.truncate(script.len() / 2);
        });
    }

    /// Applies a reduction again and again, as long as the run still fails.
    fn repeat(&mut self, reduce: fn(&mut Scenario)) {
        loop {
            let mut candidate = self.best.clone();
            reduce(&mut candidate);
            if !self.attempt(&candidate) {
                return;
            }
        }
    }

    /// Programs have no scripts. Their runs take longer, but a change affects only what comes after
    /// it. So the end is cut first, and other seeds are tried only for changes of the whole run.
    fn reduce_programs(&mut self) {
        self.attempt_with(&candidates::aimed(&self.best, &self.result), 1);

        for _ in 0..ROUNDS_MAX {
            let before = self.best.clone();
            for end in candidates::ends(&self.best, &self.report) {
                if self.attempt_with(&candidates::cut(&self.best, end), 1) {
                    break;
                }
            }

            self.drop_faults();

            // The latest time leaves out most operations, so it comes first.
            for skip in candidates::skips(&self.best, &self.report).into_iter().rev() {
                let mut candidate = self.best.clone();
                candidate.workload.skip = skip;
                if self.attempt_with(&candidate, 1) {
                    break;
                }
            }

            for reduce in candidates::FEWER {
                while let Some(candidate) = reduce(&self.best)
                    && self.attempt(&candidate)
                {}
            }

            if self.best == before {
                break;
            }
        }

        self.attempt_with(&candidates::rounded(&self.best, Duration::from_millis(100)), 1);
    }

    /// Runs a smaller scenario with a few seeds, and keeps it if it still shows the symptom.
    fn attempt(&mut self, candidate: &Scenario) -> bool {
        self.attempt_with(candidate, self.neighbours)
    }

    /// Like [`attempt`](Self::attempt), with this number of seeds.
    fn attempt_with(&mut self, candidate: &Scenario, seeds: u64) -> bool {
        // Reading the file back refuses an invalid proposal, and runs what the user will get.
        let Scenario { id, address, .. } = candidate;
        let Ok(candidate) = candidate.subject.parse(id, address, &candidate.to_toml()) else {
            return false;
        };
        let candidate = Scenario { id: id.clone(), ..candidate };

        // Without any step, the clients would draw their operations again.
        let loses_script =
            candidate.workload.script.is_empty() && !self.best.workload.script.is_empty();
        if candidate == self.best || loses_script {
            return false;
        }

        let candidate = Arc::new(candidate);
        for neighbour in 0..seeds {
            if self.runs >= self.runs_max || self.is_stopped {
                return false;
            }

            if self.try_seed(&candidate, self.seed.wrapping_add(neighbour)) {
                return true;
            }
        }
        false
    }

    /// Runs a candidate once, and reports the progress. Returns whether it is the new best.
    fn try_seed(&mut self, candidate: &Arc<Scenario>, seed: u64) -> bool {
        let (report, result) = run_seed(self.backend, candidate, seed);
        self.runs += 1;

        if report.failures.iter().any(|failure| matches!(failure, Failure::BadWorkload { .. })) {
            self.error = check_not_aborted(&report).err();
        }
        let is_interrupted =
            self.error.is_some() || report.failures.contains(&Failure::Interrupted);

        let still_fails = self.still_fails(&report);
        if still_fails {
            self.best = Scenario::clone(candidate);
            self.seed = seed;
            self.report = report;
            self.result = result;
        }

        let progress = Progress { runs: self.runs, size: self.size() };
        self.is_stopped |= is_interrupted || (self.progress)(progress).is_break();
        still_fails
    }

    /// Whether the run shows the symptom, and has no failure that the first run did not have.
    fn still_fails(&self, report: &SeedReport) -> bool {
        report.failures.iter().all(|failure| self.known.contains(&failure.name()))
            && self.symptom.why(report).is_some()
    }

    fn size(&self) -> Size {
        let workload = &self.best.workload;
        Size {
            faults: self.best.faults.len(),
            operations: self.operations(),
            nodes: self.best.has_stdio_nodes().then_some(self.best.cluster.nodes),
            clients: workload.clients,
            keys: workload.keys,
        }
    }

    /// Number of operations of the best scenario: those of its script, or else those of its run.
    fn operations(&self) -> usize {
        let workload = &self.best.workload;
        let history = &self.result.history;

        if !workload.script.is_empty() {
            workload.script.len()
        } else if let Some(statistics) = &self.report.statistics {
            statistics.operations
        } else if workload.kind == WorkloadKind::REGISTER {
            candidates::scripted(&self.best, history, MILLISECOND).workload.script.len()
        } else {
            history
                .iter()
                .filter(|event| event.kind == EventKind::Invoke)
                .filter(|event| self.best.is_of_workload(event.process))
                .count()
        }
    }

    /// Removes needless faults: whole kinds first, and then by delta debugging.
    fn drop_faults(&mut self) {
        // The faults of a burst are many, and mostly all of them are needless.
        let kinds: BTreeSet<_> = self.best.faults.iter().map(|fault| fault.fault.kind()).collect();
        for kind in kinds {
            let mut candidate = self.best.clone();
            candidate.faults.retain(|fault| fault.fault.kind() != kind);
            if !candidate.is_simulated() && candidate.faults.len() + 1 < self.best.faults.len() {
                self.attempt_with(&candidate, 1);
            }
        }

        let start = self.best.faults.clone();
        minimise(&start, |faults| {
            let mut candidate = self.best.clone();
            candidate.faults = faults.to_vec();
            let seeds = if candidate.has_stdio_nodes() { 1 } else { self.neighbours };
            self.attempt_with(&candidate, seeds)
        });
    }

    /// Removes needless steps of the script, beginning with the keys that the evidence lacks.
    fn drop_steps(&mut self) {
        if let Symptom::Violated(guarantee) = self.symptom
            && let Some(verdict) = self.report.verdict(guarantee)
            && let Some(candidate) = candidates::about_the_evidence(&self.best, verdict)
        {
            self.attempt(&candidate);
        }

        let start = self.best.workload.script.clone();
        minimise(&start, |steps| {
            let mut candidate = self.best.clone();
            candidate.workload.script = steps.to_vec();
            !steps.is_empty() && self.attempt(&candidate)
        });
    }

    /// Removes shards, idle nodes, clients and keys.
    fn simplify(&mut self) {
        let shards = self.best.shards();
        if shards > 1 {
            for shard in 0..shards {
                if self.attempt(&candidates::only_shard(&self.best, &self.result, shard)) {
                    break;
                }
            }
        }
        self.attempt(&candidates::without_idle(&self.best));

        if !self.best.workload.script.is_empty() {
            for what in [Renumber::ClientsAndKeys, Renumber::Clients] {
                if self.attempt(&candidates::renumbered(&self.best, what)) {
                    break;
                }
            }
        }
    }

    /// Shortens the faults, the workload, and the time before the first event.
    fn shorten(&mut self) {
        self.attempt(&candidates::earlier(&self.best));

        for duration in candidates::durations(&self.best) {
            let candidate = candidates::lasting(&self.best, duration);
            if self.attempt(&candidate) {
                break;
            }
        }

        for index in 0..self.best.faults.len() {
            while let Some(candidate) = candidates::shorter_fault(&self.best, index) {
                if !self.attempt(&candidate) {
                    break;
                }
            }
        }
    }

    /// Reduces the clients and keys of random operations, if a script does not reproduce the
    /// failure.
    fn reduce_numbers(&mut self) {
        self.repeat(|scenario| scenario.workload.clients /= 2);
        self.repeat(|scenario| scenario.workload.keys /= 2);
    }

    fn finish(self, from: &Scenario, from_seed: u64, before: Size) -> Shrunk {
        let after = self.size();
        let why = self.symptom.why(&self.report).expect("the best run shows the symptom");

        let mut scenario = self.best;
        scenario.seed = Some(self.seed);

        // The file is about one symptom, so it allows whatever else its run violates.
        for (check, verdict) in &self.report.verdicts {
            if !verdict.holds() && is_side_effect(*check, &self.symptom) {
                let expected = scenario.expect.entry(from.variant).or_default();
                expected.entry(*check).or_insert(Expected::Any);
            }
        }

        Shrunk {
            scenario,
            seed: self.seed,
            symptom: self.symptom,
            why,
            before,
            after,
            runs: self.runs,
            is_finished: !self.is_stopped,
            origin: format!(
                "{}, seed {from_seed}, {} {}",
                from.address,
                from.system().variant_field(),
                from.variant
            ),
        }
    }
}

/// Whether a file that shows a symptom may ignore the verdict of this check.
fn is_side_effect(check: Check, symptom: &Symptom) -> bool {
    if check == Check::ASSERTIONS || check == Check::from(Promise::TruthfulErrors) {
        return false;
    }

    match symptom {
        // If one check excuses the other, one fix ends both violations.
        Symptom::Violated(violated) => *violated != check && !violated.excuses(check),
        Symptom::Unknown(unknown) => *unknown != check,
        Symptom::Asserted(_) | Symptom::Failed(_) => true,
    }
}
