//! Decides which runs have failed, tells new failures from known ones, and keeps them.
//!
//! A failure is known if an earlier one has the same symptom, and needs no kind of fault that this
//! run lacks. Only a new one is run again and shrunk.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use checker::Verdict;
use checker::maelstrom::Promise;
use checker::text::{counted, quoted};
use clap::ValueEnum;
use parking_lot::Mutex;

use super::dir::{self, Finding};
use super::tally::{FailureGroup, Tally};
use super::{Control, Plan, Trial};
use crate::error::Error;
use crate::output::run_dir::{self, Reproduction, command, replay_command};
use crate::problem::listed;
use crate::run::backend::Backend;
use crate::run::effect::fired;
use crate::run::result::{Failure, RunResult, SeedReport};
use crate::run::runner::run_seed;
use crate::search::second_run;
use crate::search::shrink::{self, Budget, ShrinkResult, Symptom, shrink};
use crate::spec::scenario::{Expectation, Scenario};
use crate::workload::Check;
use crate::workload::limits::PROGRESS;

/// In real time, a new failure is tried this many times more.
const RETRIES: usize = 4;

/// Maximum number of faults that the summary lists for a failure.
const LISTED_MAX: usize = 6;

/// Remark in the file of a finding that no second run has confirmed.
const UNCONFIRMED: &str = "This seed has run only once.";

/// Which runs to keep. A run that fails regardless of the guarantees is always kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Keep {
    /// Runs that violate a guarantee which must hold
    Unexpected,
    /// Also runs with an expected violation
    Violated,
}

/// What a run means for the soak.
pub(super) enum Outcome {
    Passed,
    /// It has shown too little.
    Inconclusive(Symptom),
    /// Each assertion that has failed, and the most telling of all other symptoms.
    Failed(Vec<Symptom>),
}

impl Outcome {
    pub(super) fn of(keep: Keep, scenario: &Scenario, report: &SeedReport) -> Self {
        let must_hold = |check: &Check| scenario.expected(*check) == Expectation::Holds;
        let with = |is_wanted: fn(&Verdict) -> bool| {
            report
                .verdicts
                .iter()
                .filter(move |(_, verdict)| is_wanted(verdict))
                .map(|(check, _)| *check)
        };

        // Broken promises come first, since only the first defect is kept.
        let (mut violated, allowed): (Vec<_>, Vec<_>) =
            with(Verdict::is_violated).partition(must_hold);
        if keep == Keep::Violated {
            violated.extend(allowed);
        }

        let mut failed = Vec::new();
        if violated.contains(&Check::ASSERTIONS) {
            violated.retain(|check| *check != Check::ASSERTIONS);
            let messages = report.assertions.failed().map(|(message, _)| message.to_owned());
            failed.extend(messages.map(Symptom::Asserted));
        }

        let symptoms = violated
            .into_iter()
            .map(Symptom::Violated)
            .chain(report.failures.iter().cloned().map(Symptom::Failed))
            .chain(with(Verdict::is_unknown).filter(must_hold).map(Symptom::Unknown));
        let (defects, doubts): (Vec<_>, Vec<_>) =
            symptoms.partition(|symptom| is_defect(symptom, scenario));
        failed.extend(defects.into_iter().next());

        if !failed.is_empty() {
            return Self::Failed(failed);
        }
        let doubt = doubts.iter().find(|doubt| is_serious(doubt)).or(doubts.first());
        doubt.cloned().map_or(Self::Passed, Self::Inconclusive)
    }
}

/// Whether the system is to blame for a symptom, and not the run.
fn is_defect(symptom: &Symptom, scenario: &Scenario) -> bool {
    match symptom {
        // We wrote these scenarios, so even a vacuous run is our bug.
        _ if scenario.profile().is_built_in => true,
        // Faults may leave a correct system no time for some kind of operation.
        Symptom::Violated(check) => *check != PROGRESS || scenario.faults.is_empty(),
        Symptom::Asserted(_) => true,
        Symptom::Failed(failure) => !failure.is_vacuous(),
        Symptom::Unknown(_) => false,
    }
}

/// Whether a run is inconclusive for more than bad luck: a part of the test does not work, or the
/// system may be stuck.
fn is_serious(symptom: &Symptom) -> bool {
    use Failure::{Broken, FaultFailed, NeedsRealTime, NoEffect, OutOfReach};
    if let Symptom::Unknown(check) = symptom {
        return *check == Check::from(Promise::AnswersAgain);
    }
    matches!(
        symptom,
        Symptom::Failed(
            Broken { .. }
                | FaultFailed { .. }
                | NeedsRealTime { .. }
                | NoEffect { .. }
                | OutOfReach { .. }
        )
    )
}

/// What further runs have shown about a new failure.
struct Diagnosis {
    /// The names of the faults that it needs. `None` unless shrinking has finished.
    needs: Option<BTreeSet<String>>,
    /// Its lines for the summary.
    lines: Vec<String>,
}

/// Keeps what one trial has shown.
pub(super) struct Triage<'a> {
    pub(super) backend: &'a dyn Backend,
    pub(super) plan: &'a Plan,
    pub(super) control: &'a dyn Control,
    pub(super) tally: &'a Mutex<Tally>,
    pub(super) trial: &'a Trial,
}

impl Triage<'_> {
    /// Counts the run. The first one for each reason is saved.
    pub(super) fn note_inconclusive(
        &self,
        symptom: &Symptom,
        report: &SeedReport,
    ) -> Result<(), Error> {
        let mut tally = self.tally.lock();
        let runs = tally.inconclusive.entry(symptom.name()).or_default();
        runs.count += 1;
        runs.is_serious = is_serious(symptom);

        if runs.count == 1 {
            runs.lines = self.save_example("inconclusive", symptom, report)?;
        }
        Ok(())
    }

    /// Saves the trial's scenario in a subdirectory, and returns its lines for the summary.
    pub(super) fn save_example(
        &self,
        subdirectory: &str,
        symptom: &Symptom,
        report: &SeedReport,
    ) -> Result<Vec<String>, Error> {
        let finding = self.finding(symptom, report);
        let path = self.plan.out.join(subdirectory).join(finding.dir_name() + ".toml");
        run_dir::write_file(&path, &self.scenario_file(""))?;
        Ok(vec![finding.why, self.again(&self.trial.scenario, self.trial.seed, &path)])
    }

    /// Counts a failing run, and writes its directory.
    pub(super) fn keep(
        &self,
        symptoms: &[Symptom],
        report: &SeedReport,
        result: &RunResult,
    ) -> Result<(), Error> {
        let faults: BTreeSet<String> = fired(&self.trial.scenario, &result.events)
            .iter()
            .map(|scheduled| scheduled.fault.name())
            .collect();

        let mut tally = self.tally.lock();
        tally.found += 1;
        let known = |symptom: &Symptom| {
            tally.distinct.iter().position(|known| {
                known.what == symptom.name()
                    && known.needs.iter().all(|needs| needs.is_subset(&faults))
            })
        };

        // A frequent failure must not hide a rare one of the same run.
        let symptom =
            symptoms.iter().find(|symptom| known(symptom).is_none()).unwrap_or(&symptoms[0]);
        let mut finding = self.finding(symptom, report);
        if let Some(index) = known(symptom) {
            tally.distinct[index].count += 1;
            finding.form = tally.distinct[index].needs.as_ref().map(form);
            drop(tally);
            return self.write(&finding, UNCONFIRMED, None);
        }

        // Until it is shrunk, it stands for all runs with its symptom.
        let index = tally.distinct.len();
        let lines = vec![finding.why.clone(), format!("in {}", self.dir(&finding).display())];
        tally.distinct.push(FailureGroup { what: symptom.name(), needs: None, count: 1, lines });
        drop(tally); // The other workers go on meanwhile.

        // Shrinking takes long, and the soak may be killed before its end.
        self.write(&finding, UNCONFIRMED, None)?;
        self.control.found(&finding);

        let Diagnosis { needs, lines } = if self.backend.is_real_time() {
            Diagnosis { needs: None, lines: self.retry(&finding, symptom, report, result)? }
        } else {
            self.confirm_and_shrink(finding, symptom, result)?
        };
        self.control.examined();

        let distinct = &mut self.tally.lock().distinct[index];
        distinct.needs = needs;
        distinct.lines = lines;
        Ok(())
    }

    /// Runs a new failure again, shrinks it if it repeats, and updates its directory.
    fn confirm_and_shrink(
        &self,
        mut finding: Finding,
        symptom: &Symptom,
        result: &RunResult,
    ) -> Result<Diagnosis, Error> {
        let Trial { scenario, seed, .. } = self.trial;
        let dir = self.dir(&finding);

        let doubt = match second_run::divergence(self.backend, scenario, *seed, result) {
            Ok(divergence) => divergence.map(|how| format!("No replay: a second run {how}")),
            Err(error) => Some(format!("The seed has run only once: {error}")),
        };
        if let Some(doubt) = doubt {
            self.write(&finding, &doubt, None)?;
            let lines = vec![finding.why, doubt, format!("in {}", dir.display())];
            return Ok(Diagnosis { needs: None, lines });
        }

        let (shrunk, obstacle) = match self.shrink(symptom) {
            Ok(shrunk) => (shrunk, None),
            Err(error) => (None, Some(format!("not shrunk: {error}"))),
        };
        let needs =
            shrunk.as_ref().filter(|shrunk| shrunk.is_finished).map(ShrinkResult::fault_names);
        finding.form = needs.as_ref().map(form);
        let replay = replay_command(&scenario.saved_as("scenario.toml"), *seed);
        self.write(&finding, &replay, shrunk.as_ref())?;

        let Some(shrunk) = shrunk else {
            let mut lines = vec![finding.why];
            lines.extend(obstacle);
            lines.push(self.again(scenario, *seed, &dir.join("scenario.toml")));
            return Ok(Diagnosis { needs: None, lines });
        };

        let mut lines = describe(&shrunk);
        lines.push(self.again(&shrunk.scenario, shrunk.seed, &dir.join("shrunk.toml")));
        Ok(Diagnosis { needs, lines })
    }

    /// Shrinks the trial. Returns `None` if that is pointless, or if there is no time for it.
    fn shrink(&self, symptom: &Symptom) -> Result<Option<ShrinkResult>, Error> {
        let Trial { scenario, seed, .. } = self.trial;
        if !symptom.can_shrink() || self.control.stops_shrinking() {
            return Ok(None);
        }

        let runs_max = Budget::of(scenario).runs_in_soak;
        let options = shrink::Options { symptom: Some(symptom.clone()), runs_max };

        let go_on = |_| {
            if self.control.stops_shrinking() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        shrink(self.backend, scenario, *seed, options, &go_on).map(Some)
    }

    /// A run in real time cannot be replayed. So all of it is kept, and its scenario runs again to
    /// show how often the failure recurs. Returns the lines for the summary.
    fn retry(
        &self,
        finding: &Finding,
        symptom: &Symptom,
        report: &SeedReport,
        result: &RunResult,
    ) -> Result<Vec<String>, Error> {
        let Trial { scenario, seed, .. } = self.trial;
        let out = self.plan.out.join("runs");
        run_dir::write(&out, scenario, report, result, &Reproduction::Checked(out.clone()))?;
        let page = run_dir::write_page(&out, scenario, *seed)?;

        let mut reports = Vec::new();
        for _ in 0..RETRIES {
            if self.control.stops_shrinking() {
                break;
            }
            let (again, _) = run_seed(self.backend, scenario, *seed);
            if !again.failures.contains(&Failure::Interrupted) {
                reports.push(again);
            }
        }
        let failed = reports.iter().filter(|again| symptom.why(again).is_some()).count();

        let recurs = format!(
            "recurs in {failed} of {} with the same faults",
            counted(reports.len(), "more run")
        );
        self.write(finding, &format!("No replay in real time. It {recurs}."), None)?;
        Ok(vec![
            finding.why.clone(),
            recurs,
            format!("page: {}", quoted(&page.to_string_lossy())),
            self.again(scenario, *seed, &self.dir(finding).join("scenario.toml")),
        ])
    }

    /// The command that runs a saved scenario.
    fn again(&self, scenario: &Scenario, seed: u64, path: &Path) -> String {
        let saved = scenario.saved_as(&path.to_string_lossy());
        if !self.backend.is_real_time() {
            return format!("replay: {}", replay_command(&saved, seed));
        }

        let run = format!("run --real-time --backend {}", self.backend.name());
        format!("try again: {}", command(&run, &saved, seed))
    }

    fn finding(&self, symptom: &Symptom, report: &SeedReport) -> Finding {
        let Trial { scenario, seed, crash_point, .. } = self.trial;
        Finding {
            scenario: scenario.id.clone(),
            variant: scenario.label(),
            seed: *seed,
            crash_point: *crash_point,
            disk_model: scenario.disk_model,
            commit: self.plan.commit.clone(),
            what: symptom.name(),
            why: symptom.why(report).unwrap_or_default(),
            form: None,
        }
    }

    fn dir(&self, finding: &Finding) -> PathBuf {
        dir::found(&self.plan.out).join(finding.dir_name())
    }

    /// The trial as a file, with a remark as its first comment.
    fn scenario_file(&self, remark: &str) -> String {
        let with_seed =
            Scenario { seed: Some(self.trial.seed), ..Scenario::clone(&self.trial.scenario) };
        let comment: String = remark.lines().map(|line| format!("# {line}\n")).collect();
        comment + &with_seed.to_toml()
    }

    fn write(
        &self,
        finding: &Finding,
        remark: &str,
        shrunk: Option<&ShrinkResult>,
    ) -> Result<(), Error> {
        let mut files = vec![
            ("scenario.toml", self.scenario_file(remark)),
            ("finding.json", format!("{:#}\n", serde_json::json!(finding))),
        ];
        // The name alone, since the directory may be moved or merged.
        files.extend(shrunk.map(|shrunk| ("shrunk.toml", shrunk.file("shrunk.toml"))));

        let path = self.dir(finding);
        dir::write(&path, &files).map_err(|source| Error::Unwritable { path, source })
    }
}

/// The faults that a failure needs, as in [`Finding::form`].
fn form(needs: &BTreeSet<String>) -> String {
    if needs.is_empty() { "no fault".to_owned() } else { listed(needs) }
}

/// The summary's lines about a shrunk failure: its reason, its size and its faults.
fn describe(shrunk: &ShrinkResult) -> Vec<String> {
    let faults = &shrunk.scenario.faults;
    let size = format!(
        "shrunk to {} and {}{}",
        counted(faults.len(), "fault"),
        counted(shrunk.after.operations, "operation"),
        if shrunk.is_finished { "" } else { " so far; `shrink` can go on with the file" },
    );

    let mut lines = vec![shrunk.why.clone(), size];
    for scheduled in faults.iter().take(LISTED_MAX) {
        lines.push(format!("  {}", shrunk.scenario.wording().timed(scheduled)));
    }
    if faults.len() > LISTED_MAX {
        lines.push("  …".to_owned());
    }
    if let Some(state) = shrunk.scenario.crash_state
        && faults.iter().any(|scheduled| scheduled.fault.cuts_power())
    {
        lines.push(format!("  crash state: {state}"));
    }
    lines.extend(shrunk.scenario.hint_of_loss().map(|hint| format!("note: {hint}")));
    lines
}
