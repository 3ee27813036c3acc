//! The outcome of a soak. Some of its runs may show nothing, but together they must test enough.

use std::collections::{BTreeMap, BTreeSet};

use checker::text::counted;
use serde::{Deserialize, Serialize};

use super::{Judge, Judgement, Outcome};
use crate::run::result::SeedReport;
use crate::spec::scenario::SEEDS_TO_SHOW_VIOLATION;

/// A soak passes only if at most one in this many runs is inconclusive.
const INCONCLUSIVE_ONE_IN: u64 = 4;

/// No other faults show what these do, so a soak that may draw them does not pass without them.
const ESSENTIAL: [&str; 3] = ["power_loss", "partition", "upgrade"];

/// What decides the outcome of a soak.
#[derive(Clone, Debug, Default)]
pub struct SoakCounts {
    /// Number of runs that have ended.
    pub runs: u64,
    /// The causes of the runs that have failed.
    pub failed_checks: BTreeSet<String>,
    /// The causes of the known failures.
    pub known_checks: BTreeSet<String>,
    /// The violations that the scenarios expect.
    pub expected: Vec<ExpectedViolation>,
    /// Number of [weak passes](super::Judge::is_weak_pass).
    pub weak_passes: u64,
    /// Whether the set-up of some run has not worked, or an error has ended the soak.
    pub has_error: bool,
    /// Number of runs that have shown too little.
    pub inconclusive: u64,
    /// Whether one of these is [serious](super::Judge::is_serious).
    pub has_serious_doubt: bool,
    /// The runs of each workload, if several take turns.
    pub workloads: BTreeMap<String, WorkloadRuns>,
    /// How often each command of test templates has passed. `None` if it has never started.
    pub commands: BTreeMap<String, Option<u64>>,
    /// Number of operations that were `ok`, for each function that clients have called.
    pub operations: BTreeMap<String, u64>,
    /// How often each fault that the soak may draw has fired.
    pub faults: BTreeMap<String, u64>,
    /// The actions whose commands have failed several times, and have never worked.
    pub broken_actions: Vec<String>,
    /// Number of runs that have ended without reaching their crash point.
    pub crash_points_missed: u64,
    /// Whether the faults should have caused failovers, and none was seen.
    pub lacks_failover: bool,
    /// Whether its survey has failed, and no other run has shown whether that counts.
    pub has_suspect_survey: bool,
}

/// The runs of one workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadRuns {
    /// Their number.
    pub all: u64,
    /// Number of those that have shown too little.
    pub inconclusive: u64,
}

/// A violation that a scenario expects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedViolation {
    /// The id of the scenario.
    pub scenario: String,
    /// The name of the check.
    pub check: String,
    /// Number of the seeds that have run.
    pub runs: usize,
    /// Whether one of them has had it.
    pub has_shown: bool,
}

impl ExpectedViolation {
    /// Adds up the entries that are about the same scenario and check.
    #[must_use]
    pub fn sum(entries: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut sums: Vec<Self> = Vec::new();
        for new in entries {
            match sums.iter_mut().find(|old| old.scenario == new.scenario && old.check == new.check)
            {
                Some(old) => {
                    old.runs += new.runs;
                    old.has_shown |= new.has_shown;
                }
                None => sums.push(new),
            }
        }
        sums
    }

    /// Whether it has not shown, although enough seeds have run.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        !self.has_shown && self.runs >= SEEDS_TO_SHOW_VIOLATION
    }
}

impl SoakCounts {
    /// Counts a run of a search that keeps no tally of its own.
    pub fn count(&mut self, judge: Judge<'_>, run: &SeedReport) {
        self.runs += 1;
        let Judgement { outcome, failed_checks } = judge.run(run);
        match outcome {
            Outcome::Pass => {}
            Outcome::KnownFailure => self.known_checks.extend(failed_checks),
            Outcome::Inconclusive => {
                self.inconclusive += 1;
                self.has_serious_doubt |= judge.causes(run).iter().any(|one| judge.is_serious(one));
            }
            Outcome::Error => self.has_error = true,
            Outcome::Fail => self.failed_checks.extend(failed_checks),
        }
    }

    /// Judges the soak.
    #[must_use]
    pub fn judge(&self) -> Judgement {
        let failed = self.failed_checks.iter().map(|name| Judgement::of_check(Outcome::Fail, name));
        let known =
            self.known_checks.iter().map(|name| Judgement::of_check(Outcome::KnownFailure, name));
        let others = if self.has_error { Outcome::Error } else { Outcome::Pass };
        failed
            .chain(known)
            .chain(super::missing(&self.expected))
            .fold(others.into(), Judgement::and)
            .doubted_if(self.doubt().is_some())
    }

    /// Why the soak has tested too little to pass, if that is so.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        if self.runs == 0 {
            return Some("no run has ended".to_owned());
        }
        if self.has_suspect_survey {
            return Some("the run that observes the system has failed; soak longer".to_owned());
        }
        if self.weak_passes == self.runs {
            return Some("only the seed of a saved failure has run".to_owned());
        }
        if let Some((name, _)) = self.commands.iter().find(|(_, passes)| passes.is_none()) {
            return Some(format!("{name} has never started"));
        }
        if let Some((function, _)) = self.operations.iter().find(|(_, ok)| **ok == 0) {
            return Some(format!("no {function} has succeeded"));
        }
        if let Some(action) = self.broken_actions.first() {
            return Some(format!("the action {action} has never worked; script it to see why"));
        }

        if self.has_serious_doubt || self.inconclusive * INCONCLUSIVE_ONE_IN > self.runs {
            return Some(format!(
                "{} showed too little",
                counted(self.inconclusive as usize, "run")
            ));
        }
        for (name, runs) in &self.workloads {
            if runs.all == 0 {
                return Some(format!("the workload {name} has had no run"));
            }
            if runs.inconclusive * 2 > runs.all {
                return Some(format!("most runs of the workload {name} were inconclusive"));
            }
        }
        if self.crash_points_missed * INCONCLUSIVE_ONE_IN > self.runs {
            let missed = counted(self.crash_points_missed as usize, "crash point");
            return Some(format!("{missed} did not fire"));
        }

        let has_none = self.faults.values().all(|count| *count == 0);
        let mut unfired = self.faults.iter().filter(|(_, count)| **count == 0);
        if let Some((name, _)) =
            unfired.find(|(name, _)| has_none || ESSENTIAL.contains(&name.as_str()))
        {
            return Some(format!("the fault {name} has never fired"));
        }
        self.lacks_failover.then(|| "no fault has led to another leader".to_owned())
    }
}
