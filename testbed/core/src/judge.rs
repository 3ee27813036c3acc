//! The judge: decides the outcome of a run, and from those the outcome of a batch, a replay, a
//! soak and a finding. Their exit codes all come from here.
//!
//! Each [`Symptom`] of a run has an [`Outcome`], and the worst one is that of the run. A command
//! may ask for more evidence than one run gives, but it has no rules of its own for that run.
//!
//! The judge is pure: it reads no file and no clock, and runs nothing.

mod soak;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::BTreeSet;

use checker::Verdict;
use checker::maelstrom::Promise;
use serde::{Deserialize, Serialize};
use strum::Display;

pub use self::soak::{ExpectedViolation, SoakCounts, WorkloadRuns};
use crate::run::result::{Blame, Failure, SeedReport, Symptom, Trait};
use crate::spec::scenario::{Expectation, Scenario, ScenarioFile};
use crate::workload::Check;
use crate::workload::limits::PROGRESS;

/// How a run or a command has ended, from best to worst.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "UPPERCASE")]
pub enum Outcome {
    /// Enough was tested, and nothing is violated.
    Pass,
    /// Something is violated that the system does not promise, or that is listed as known.
    #[strum(serialize = "KNOWN FAILURE")]
    KnownFailure,
    /// Too little was tested, or a check that must hold has no verdict.
    Inconclusive,
    /// The set-up does not work: a cluster did not start, or a client or a probe is broken.
    Error,
    /// A promise is broken, the system has failed by itself, or an expected violation is missing.
    Fail,
}

impl Outcome {
    /// The exit code of the program.
    #[must_use]
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Pass | Self::KnownFailure => 0,
            Self::Fail => 1,
            Self::Error => 2,
            Self::Inconclusive => 3,
        }
    }

    /// Whether the exit code is 0.
    #[must_use]
    pub fn is_success(self) -> bool {
        self.exit_code() == 0
    }

    /// Whether it stands although an error has ended the remaining runs.
    #[must_use]
    pub fn outweighs_error(self) -> bool {
        self > Self::Error
    }
}

/// An outcome with its causes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Judgement {
    /// The outcome.
    pub outcome: Outcome,
    /// The checks and the kinds of failure that have made it a failure, or a known one.
    pub failed_checks: BTreeSet<String>,
}

impl Judgement {
    /// The judgement on one check, or on one kind of failure.
    #[must_use]
    pub fn of_check(outcome: Outcome, name: &str) -> Self {
        let has_failed = matches!(outcome, Outcome::Fail | Outcome::KnownFailure);
        Self { outcome, failed_checks: BTreeSet::from_iter(has_failed.then(|| name.to_owned())) }
    }

    /// The worst of several, with the causes of all that are as bad. Without any, nothing was
    /// tested.
    #[must_use]
    pub fn worst(all: impl IntoIterator<Item = Self>) -> Self {
        all.into_iter().reduce(Self::and).unwrap_or(Outcome::Inconclusive.into())
    }

    fn and(mut self, other: Self) -> Self {
        match other.outcome.cmp(&self.outcome) {
            Ordering::Less => {}
            Ordering::Equal => self.failed_checks.extend(other.failed_checks),
            Ordering::Greater => self = other,
        }
        self
    }

    /// Turns a success into an inconclusive outcome, if there is a reason to doubt it.
    #[must_use]
    pub fn doubted_if(self, has_doubt: bool) -> Self {
        if has_doubt { self.and(Outcome::Inconclusive.into()) } else { self }
    }
}

impl From<Outcome> for Judgement {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, failed_checks: BTreeSet::new() }
    }
}

/// What the user looks for, beyond broken promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sought<'a> {
    /// Every violation, as with `soak --keep violated`.
    AnyViolation,
    /// The failure that a finding has recorded, by its [name](Symptom::name).
    Recorded(&'a str),
}

/// How a replay relates to the run that it is meant to repeat.
#[derive(Clone, Copy, Debug)]
pub struct Replay {
    /// Whether the user has stopped it before its end, so that nothing is checked.
    pub is_stopped: bool,
    /// Whether it differs from the recorded run.
    pub has_diverged: bool,
}

/// Judges the runs of one scenario.
#[derive(Clone, Copy, Debug)]
pub struct Judge<'a> {
    scenario: &'a Scenario,
    /// Whether we wrote the system and its scenarios, so that even a vacuous run is our bug.
    is_built_in: bool,
    /// Whether each seed has drawn its own load.
    has_drawn_loads: bool,
    sought: Option<Sought<'a>>,
}

impl<'a> Judge<'a> {
    /// The judge that goes by the promises of the system and the expectations of the scenario.
    #[must_use]
    pub fn of(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            is_built_in: scenario.profile().is_built_in,
            has_drawn_loads: false,
            sought: None,
        }
    }

    /// The judge of all runs that were drawn from a file.
    #[must_use]
    pub fn of_file(file: &'a ScenarioFile) -> Self {
        Self { has_drawn_loads: file.random().is_some(), ..Self::of(&file.scenario) }
    }

    /// Lets something fail a run even if it is known.
    #[must_use]
    pub fn seeking(self, sought: Sought<'a>) -> Self {
        Self { sought: Some(sought), ..self }
    }

    /// The outcome of a run that has only this symptom.
    #[must_use]
    pub fn symptom(self, symptom: &Symptom) -> Outcome {
        if matches!(self.sought, Some(Sought::Recorded(name)) if symptom.has_name(name)) {
            return Outcome::Fail;
        }

        let outcome = match symptom {
            Symptom::Violated(check, _) => self.violation(*check),
            Symptom::Asserted(..) => self.violation(Check::ASSERTIONS),
            Symptom::Unknown(check) if self.must_hold(*check) => Outcome::Inconclusive,
            Symptom::Unknown(_) => Outcome::Pass,
            Symptom::Failed(failure) => self.new_failure(failure),
        };
        if outcome == Outcome::Fail && self.is_known(symptom) {
            Outcome::KnownFailure
        } else {
            outcome
        }
    }

    /// Whether a symptom is listed as known, and not sought nevertheless.
    #[must_use]
    pub fn is_known(self, symptom: &Symptom) -> bool {
        self.sought != Some(Sought::AnyViolation) && symptom.is_known(self.scenario)
    }

    fn violation(self, check: Check) -> Outcome {
        if self.must_hold(check) || self.sought == Some(Sought::AnyViolation) {
            Outcome::Fail
        } else {
            Outcome::KnownFailure
        }
    }

    /// The outcome of a run that has only this failure.
    #[must_use]
    pub fn failure(self, failure: &Failure) -> Outcome {
        self.symptom(&Symptom::Failed(failure.clone()))
    }

    fn new_failure(self, failure: &Failure) -> Outcome {
        // Even our own scenario may be vacuous once it is shrunk, and runs with another seed.
        let is_excused = self.tests_finding() && failure.is_vacuous();

        match failure.kind.blame() {
            Blame::Environment => Outcome::Error,
            _ if self.is_built_in && !is_excused => Outcome::Fail,
            Blame::Start | Blame::SetUp => Outcome::Error,
            Blame::TooLittle | Blame::Unclear => Outcome::Inconclusive,
            Blame::System => Outcome::Fail,
        }
    }

    /// Judges one run.
    #[must_use]
    pub fn run(self, run: &SeedReport) -> Judgement {
        self.symptoms(Symptom::all(run))
    }

    /// The symptoms that have decided the outcome of a run.
    #[must_use]
    pub fn causes(self, run: &SeedReport) -> Vec<Symptom> {
        let outcome = self.run(run).outcome;
        Symptom::all(run).filter(|symptom| self.symptom(symptom) == outcome).collect()
    }

    /// Judges several seeds of the scenario.
    #[must_use]
    pub fn batch(self, runs: &[SeedReport]) -> Judgement {
        missing(&self.expected_violations(runs))
            .fold(self.symptoms(self.symptoms_of_batch(runs)), Judgement::and)
            .doubted_if(runs.is_empty() || self.is_weak_pass(runs))
    }

    /// The outcome of one check over the seeds of a batch.
    #[must_use]
    pub fn check(self, check: Check, runs: &[SeedReport]) -> Outcome {
        if self.lacks_violation(check, runs) {
            return Outcome::Fail;
        }
        let is_own = |symptom: &Symptom| {
            !matches!(symptom, Symptom::Failed(_)) && symptom.kind() == check.name()
        };
        self.symptoms(self.symptoms_of_batch(runs).filter(is_own)).outcome
    }

    /// Judges a replay. If a recorded failure does not recur, one seed does not show a fix.
    #[must_use]
    pub fn replay(self, run: &SeedReport, replay: Replay) -> Judgement {
        let has_doubt = replay.is_stopped || replay.has_diverged || self.tests_finding();
        self.batch(std::slice::from_ref(run)).doubted_if(has_doubt)
    }

    /// Whether the file of a failure has passed with only its own seed. Nearly any change of a
    /// program has that effect.
    #[must_use]
    pub fn is_weak_pass(self, runs: &[SeedReport]) -> bool {
        let [only] = runs else { return false };
        self.scenario.origin.is_some()
            && self.scenario.seed == Some(only.seed)
            && !self.is_built_in
            && self.run(only).outcome == Outcome::Pass
    }

    /// Whether the unknown verdicts on a check do not count. Among runs with drawn loads, one in
    /// which every operation has worked speaks for all.
    #[must_use]
    pub fn waives_unknown(self, check: Check, runs: &[SeedReport]) -> bool {
        check == PROGRESS
            && self.has_drawn_loads
            && runs.iter().any(|run| run.verdict(check).is_some_and(Verdict::holds))
    }

    /// Whether a run is inconclusive for more than bad luck, so that a soak with it cannot pass:
    /// the faults do not reach the system, or the system may be stuck or have damaged data.
    #[must_use]
    pub fn is_serious(self, symptom: &Symptom) -> bool {
        match symptom {
            Symptom::Unknown(check) => {
                self.is_built_in || *check == Check::from(Promise::AnswersAgain)
            }
            Symptom::Failed(Failure { kind, .. }) => {
                kind.blame() == Blame::Unclear || kind.has(Trait::Systematic)
            }
            _ => false,
        }
    }

    /// The violations that the scenario expects, and what some runs have shown of them.
    #[must_use]
    pub fn expected_violations(self, runs: &[SeedReport]) -> Vec<ExpectedViolation> {
        let mut checks = self.scenario.checks().all();
        checks.retain(|check| self.scenario.promises().expected(*check) == Expectation::Violated);

        let count = |check: Check| ExpectedViolation {
            scenario: self.scenario.id.clone(),
            check: check.name().to_owned(),
            runs: runs.len(),
            has_shown: runs.iter().any(|run| run.verdict(check).is_some_and(Verdict::is_violated)),
        };
        checks.into_iter().map(count).collect()
    }

    fn symptoms(self, symptoms: impl Iterator<Item = Symptom>) -> Judgement {
        symptoms
            .map(|symptom| Judgement::of_check(self.symptom(&symptom), symptom.kind()))
            .fold(Outcome::Pass.into(), Judgement::and)
    }

    fn symptoms_of_batch(self, runs: &[SeedReport]) -> impl Iterator<Item = Symptom> {
        runs.iter().flat_map(Symptom::all).filter(move |symptom| match symptom {
            Symptom::Unknown(check) => !self.waives_unknown(*check, runs),
            _ => true,
        })
    }

    /// Whether a violation that the scenario expects has not shown, although enough seeds have run.
    fn lacks_violation(self, check: Check, runs: &[SeedReport]) -> bool {
        let expected = self.expected_violations(runs);
        expected.iter().any(|violation| violation.check == check.name() && violation.is_missing())
    }

    fn must_hold(self, check: Check) -> bool {
        self.scenario.promises().expected(check) == Expectation::Holds
    }

    fn tests_finding(self) -> bool {
        matches!(self.sought, Some(Sought::Recorded(_)))
    }
}

/// A failure for each expected violation that is missing.
fn missing(expected: &[ExpectedViolation]) -> impl Iterator<Item = Judgement> {
    let missing = expected.iter().filter(|violation| violation.is_missing());
    missing.map(|violation| Judgement::of_check(Outcome::Fail, &violation.check))
}

/// Judges a finding by the runs of its regression test. If enough of them have passed to rule out
/// the bug, those that have shown nothing do not matter.
#[must_use]
pub fn finding(runs: &[Judgement], has_enough_passes: bool) -> Judgement {
    let matters = |run: &&Judgement| {
        !has_enough_passes || !matches!(run.outcome, Outcome::Inconclusive | Outcome::Error)
    };
    Judgement::worst(runs.iter().filter(matters).cloned()).doubted_if(!has_enough_passes)
}
