//! Finds the time at which the failure of a run became inevitable.
//!
//! A [`Fork`] replays the run up to some time, and draws all later random numbers anew. The share
//! of the forks that fail rises where something has happened that the failure needs. `curve.rs`
//! chooses their times. Antithesis calls this method causality analysis.
//!
//! The later faults of the scenario are part of a fork, whether a file or a seed has chosen them.
//! If they make it fail from the start, no rise could show. The forks then leave them out, and if
//! that is not enough, the later operations too.
//!
//! Forks run in rounds whose size does not depend on the machine, so neither does the result.

mod curve;

use std::collections::BTreeSet;
use std::time::Duration;

use checker::text::{counted, listed};
use rand::RngExt as _;
use report::bisection::{Bisection, ForkOutcome, Rise};
use testbed::error::Error;
use testbed::output::run_dir::command;
use testbed::output::timeline;
use testbed::plan::{Fork, Omitted, Plan};
use testbed::run::backend::Backend;
use testbed::run::repeat;
use testbed::run::result::{Failure, RunResult, SeedReport, Symptom, Trait};
use testbed::run::runner::{check_not_aborted, run_plan};
use testbed::seed::stream;
use testbed::spec::scenario::Scenario;
use testbed::units::{HumanDuration, millis, nanoseconds};

use self::curve::{Curve, Sample};
use crate::pool;
use crate::second_run;

/// Minimum number of forks in a round.
const ROUND_MIN: u32 = 4;
/// A budget that is enough for more rounds makes them larger, so that it can use more cores.
const ROUNDS_MAX: u32 = 24;

/// The search ends early if the whole rise lies within this many milliseconds.
const RESOLUTION_MS: u64 = 20;

/// A run that has failed, and how to bisect it.
pub struct Search<'a> {
    /// A backend that runs programs in virtual time.
    pub backend: &'a dyn Backend,
    /// The scenario, with the faults that the seed has drawn.
    pub scenario: &'a Scenario,
    /// The seed.
    pub seed: u64,
    /// What the run has recorded.
    pub result: &'a RunResult,
    /// What a fork must show to count as failed.
    pub symptom: Symptom,
    /// What the forks leave out. By default, as little as lets most of them pass at the start.
    pub without: Option<Omitted>,
    /// Maximum number of forks.
    pub forks_max: u32,
    /// Maximum number of forks that run at the same time.
    pub jobs: usize,
    /// Gets the number of forks so far.
    pub progress: &'a (dyn Fn(u32) + Sync),
}

impl Search<'_> {
    /// Runs the forks. After Ctrl-C, the result has those that have ended.
    ///
    /// # Errors
    /// If the run or the beginning of a fork does not repeat, or a fork cannot run.
    pub fn run(&self) -> Result<Bisection, Error> {
        let mut forks = Forks::new(self)?;
        forks.choose_omission()?;
        match forks.locate_rises() {
            Ok(()) | Err(Error::Interrupted) => Ok(forks.finish()),
            Err(error) => Err(error),
        }
    }

    fn run_fork(&self, fork: Fork) -> Result<(SeedReport, RunResult), Error> {
        let plan = Plan { fork: Some(fork), ..Plan::new(self.scenario.clone(), self.seed) };
        let (report, result) = run_plan(self.backend, &plan);

        // What virtual time cannot do may be needed by this fork alone.
        if !report.failures.iter().any(hides_symptoms) {
            check_not_aborted(&report)?;
        }
        Ok((report, result))
    }

    /// The error for a run that has differed from the first, as the clause `what` says.
    fn not_repeated(&self, what: &str) -> Error {
        // One more run may tell the cause.
        let why = match second_run::divergence(self.backend, self.scenario, self.seed, self.result)
        {
            Ok(Some(divergence)) => format!("a second run {divergence}"),
            Ok(None) => {
                format!(
                    "{what}\nlook for the cause: {}",
                    command("repeats", self.scenario, self.seed)
                )
            }
            Err(error) => return error,
        };
        Error::NotRepeatable { why }
    }
}

/// The forks of a search so far.
struct Forks<'a> {
    search: &'a Search<'a>,
    /// The run, with the hashes of all its beginnings.
    whole: RunResult,
    /// Its length in milliseconds.
    end: u64,
    without: Omitted,
    /// The forks that leave that out.
    samples: Vec<Sample>,
    /// The names of the failures that have hidden the outcomes of further such forks.
    hidden: Vec<String>,
    /// Number of all forks.
    count: u32,
    notes: Vec<String>,
}

impl<'a> Forks<'a> {
    /// Repeats the run, as a fork whose time never comes.
    fn new(search: &'a Search<'a>) -> Result<Self, Error> {
        let never = Fork { at: Duration::MAX, salt: 0, without: Omitted::Nothing };
        let (_, whole) = search.run_fork(never)?;
        if let Some(divergence) = repeat::divergence(search.result, &whole) {
            return Err(search.not_repeated(&format!("a second run {divergence}")));
        }

        let Some(end) = whole.digests.keys().next_back().map(|end| millis(*end) + 1) else {
            return Err(Error::NothingToBisect);
        };
        let without = search.without.unwrap_or(Omitted::Nothing);
        Ok(Self {
            search,
            whole,
            end,
            without,
            samples: Vec::new(),
            hidden: Vec::new(),
            count: 0,
            notes: Vec::new(),
        })
    }

    fn round_size(&self) -> u32 {
        let budget = self.search.forks_max;
        (budget / ROUNDS_MAX).max(ROUND_MIN).min(budget - self.count)
    }

    fn failures(&self) -> usize {
        self.samples.iter().filter(|sample| sample.has_failed).count()
    }

    /// Forks at the start, and leaves ever more out until less than a quarter of these forks fail.
    /// Above that, the noise would use up the budget.
    fn choose_omission(&mut self) -> Result<(), Error> {
        let has_faults = !self.search.scenario.faults.is_empty();
        loop {
            self.run_round(&vec![0; self.round_size() as usize])?;
            let failures = self.failures() + self.hidden.len();
            let forks = self.samples.len() + self.hidden.len();
            if 4 * failures < forks || self.search.without.is_some() || self.round_size() == 0 {
                return Ok(());
            }

            let (tried, next) = match self.without {
                Omitted::Nothing if has_faults => ("With the whole scenario", Omitted::Faults),
                Omitted::Nothing | Omitted::Faults => ("Without faults", Omitted::Operations),
                Omitted::Operations => return Ok(()),
            };
            self.notes.push(format!("{tried}, {failures} of {forks} forks failed from the start."));
            self.without = next;
            self.samples.clear();
            self.hidden.clear();
        }
    }

    fn locate_rises(&mut self) -> Result<(), Error> {
        // If no fork at the start passes, even in a second round, there is no room for a rise.
        let is_flat = |forks: &Self| forks.failures() == forks.samples.len() + forks.hidden.len();
        if is_flat(self) {
            self.run_round(&vec![0; self.round_size() as usize])?;
            if is_flat(self) {
                return Ok(());
            }
        }

        for round in 0.. {
            let curve = Curve::fit(&self.samples, self.end);
            if self.round_size() == 0 || curve.spread() <= RESOLUTION_MS {
                break;
            }
            self.run_round(&Vec::from_iter(curve.next_times(round, self.round_size())))?;
        }
        Ok(())
    }

    /// Runs a fork at each of these times.
    fn run_round(&mut self, times: &[u64]) -> Result<(), Error> {
        for times in times.chunks(self.search.jobs) {
            let forks = times.iter().copied().zip(self.count..);
            let run = |(at, number)| self.run_one(at, number);
            let reports = pool::map_until(times.len(), forks, run, Result::is_err);

            for (&at, report) in times.iter().zip(reports) {
                self.add(at, &report?);
            }
            (self.search.progress)(self.count);
        }
        Ok(())
    }

    /// Runs a fork, and checks that it begins as the run does.
    fn run_one(&self, at: u64, number: u32) -> Result<SeedReport, Error> {
        let search = self.search;
        let salt = stream(search.seed, "fork", number.into()).random();
        let fork = Fork { at: Duration::from_millis(at), salt, without: self.without };
        let (report, result) = search.run_fork(fork)?;

        // A fork that was cut short may have no record. It does not count either.
        let is_lost = result.history.is_empty()
            && search.symptom.why(&report).is_none()
            && report.failures.iter().any(hides_symptoms);
        if !is_lost && !begin_alike(&self.whole, &result, fork.at) {
            let what =
                format!("a fork at {} differs from it before that time", HumanDuration(fork.at));
            return Err(search.not_repeated(&what));
        }
        Ok(report)
    }

    fn add(&mut self, at: u64, report: &SeedReport) {
        let has_failed = self.search.symptom.why(report).is_some();
        match report.failures.iter().find(|failure| hides_symptoms(failure)) {
            Some(other) if !has_failed => self.hidden.push(other.name()),
            _ => self.samples.push(Sample { at, has_failed }),
        }
        self.count += 1;
    }

    fn finish(mut self) -> Bisection {
        let time = |at: u64| nanoseconds(Duration::from_millis(at));
        let rises = Curve::fit(&self.samples, self.end).rises().into_iter().map(|rise| {
            let from = time(rise.start);
            let to = time(rise.end);
            Rise {
                from,
                to,
                events: timeline::events_near(self.search.scenario, self.search.result, from..=to),
            }
        });

        // The repeated run is a fork at the very end.
        self.samples.push(Sample { at: self.end, has_failed: true });
        let forks = self
            .samples
            .iter()
            .map(|sample| ForkOutcome { at: time(sample.at), failed: sample.has_failed });

        let rest = match self.without {
            Omitted::Nothing => "follow the rest of the scenario",
            Omitted::Faults => "begin no further fault",
            Omitted::Operations => "begin no further fault or operation, except the final reads",
        };
        self.notes.push(format!("The forks below {rest}."));
        if !self.hidden.is_empty() {
            let forks = counted(self.hidden.len(), "fork");
            let names = listed(BTreeSet::from_iter(self.hidden));
            self.notes
                .push(format!("Not counted: {forks} that ended with another failure ({names})."));
        }

        Bisection {
            symptom: self.search.symptom.name(),
            notes: self.notes,
            forks: forks.collect(),
            rises: rises.collect(),
        }
    }
}

/// Whether a failure ends a run early or voids its verdicts. Such a fork has not passed: it may
/// well have been doomed already.
fn hides_symptoms(failure: &Failure) -> bool {
    failure.kind.has(Trait::CutsShort)
}

/// Whether two runs have the same system calls and the same operations before some time.
fn begin_alike(one: &RunResult, other: &RunResult, until: Duration) -> bool {
    let operations = |result: &RunResult| -> Vec<_> {
        let earlier = result.history.iter().take_while(|event| event.time < nanoseconds(until));
        earlier.map(|event| (event.time, event.process, event.kind, event.value.clone())).collect()
    };
    one.digests.range(..=until).eq(other.digests.range(..=until))
        && operations(one) == operations(other)
}
