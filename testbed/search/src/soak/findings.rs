//! Tells new failures from those that the soak has seen, and keeps them.
//!
//! A failure is known if an earlier one has the same symptom, and needs no kind of fault that this
//! run lacks. Only a new one is run again and shrunk, and becomes a finding.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use checker::text::counted;
use clap::ValueEnum;
use parking_lot::Mutex;
use testbed::error::Error;
use testbed::fault_event::FaultEvent;
use testbed::judge::{Judge, Outcome, Sought};
use testbed::output::run_dir::{self, command, replay_command};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::effect::fired;
use testbed::run::redaction::Redaction;
use testbed::run::result::{Kind, RunResult, SeedReport, Symptom};
use testbed::run::runner::run_plan;
use testbed::spec::scenario::{Origin, Scenario};
use testbed::wording;
use testbed::wording::Wording;

use super::dir::{self, Repeat};
use super::tally::{FailureGroup, Tally};
use super::{Config, Control, Trial};
use crate::aborted;
use crate::finding::{Draft, Evidence, Finding};
use crate::rate::Rate;
use crate::second_run;
use crate::shrink::{self, ShrinkResult, shrink};

/// A new failure that cannot be replayed is tried with more seeds, until it has recurred
/// [`RECURRENCES`] times.
const RETRIES_MAX: u64 = 12;
const RECURRENCES: u32 = 4;

/// Maximum number of faults that the summary lists for a failure.
const LISTED_MAX: usize = 6;

/// Which runs to keep. A run that fails regardless of the guarantees is always kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Keep {
    /// Runs that violate a check which must hold
    Unexpected,
    /// Also runs with an expected violation
    Violated,
}

impl Config {
    /// The judge of a run. A known failure is sought only if it would hide no broken promise.
    pub(super) fn judge<'a>(&'a self, scenario: &'a Scenario, report: &SeedReport) -> Judge<'a> {
        let judge = Judge::of(scenario);
        if judge.run(report).outcome == Outcome::Fail {
            return judge;
        }

        match (self.keep, self.recorded.get(&scenario.source)) {
            (Keep::Violated, _) => judge.seeking(Sought::AnyViolation),
            (Keep::Unexpected, Some(failure)) => judge.seeking(Sought::Recorded(failure)),
            (Keep::Unexpected, None) => judge,
        }
    }
}

/// The causes of a failed run that may be different bugs: each assertion, test and crash, and the
/// first of all others.
fn distinct_causes(judge: Judge<'_>, report: &SeedReport) -> Vec<Symptom> {
    let mut has_other = false;
    let mut causes = judge.causes(report);
    causes.retain(|symptom| match symptom {
        Symptom::Asserted(..) => true,
        Symptom::Failed(failure) if failure.is_of_command() || failure.crash().is_some() => true,
        _ => !std::mem::replace(&mut has_other, true),
    });
    causes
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
    pub(super) config: &'a Config,
    pub(super) control: &'a dyn Control,
    pub(super) tally: &'a Mutex<Tally>,
    pub(super) trial: &'a Trial,
}

impl Triage<'_> {
    /// Counts a run that has shown nothing. The first one for each reason is saved.
    pub(super) fn note_inconclusive(
        &self,
        report: &SeedReport,
        result: &RunResult,
    ) -> Result<(), Error> {
        let judge = Judge::of(&self.trial.plan.scenario);
        let causes = judge.causes(report);
        let symptom = causes.iter().find(|cause| judge.is_serious(cause)).unwrap_or(&causes[0]);

        let mut tally = self.tally.lock();
        if let Some(runs) = tally.workloads.get_mut(self.trial.plan.scenario.workload.kind.name()) {
            runs.inconclusive += 1;
        }

        let runs = tally.inconclusive.entry(symptom.name()).or_default();
        runs.count += 1;
        runs.is_serious = judge.is_serious(symptom);
        runs.is_error = judge.symptom(symptom) == Outcome::Error;

        if runs.count == 1 {
            runs.lines = self.save_example("inconclusive", symptom, report)?;
            if symptom.is_of_kind(Kind::NeedsRealTime) {
                runs.lines.push("to test without virtual time, pass --backend real".to_owned());
            }
        }
        if runs.is_error || runs.count == 1 {
            let kept =
                aborted::keep(self.backend, &self.config.out, &self.trial.plan, report, result);
            runs.lines.extend(kept.filter(|_| runs.count == 1));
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
        let path = self.config.out.join(subdirectory).join(finding.dir_name() + ".toml");
        let has_failed = Judge::of(&self.trial.plan.scenario).symptom(symptom) == Outcome::Fail;
        let with_seed = Scenario {
            seed: Some(self.trial.plan.seed),
            origin: has_failed.then_some(Origin::Soak),
            ..Scenario::clone(&self.trial.plan.scenario)
        };
        run_dir::write_file(&path, &with_seed.to_toml())?;

        // The page of the soak keeps these lines.
        let redaction = Redaction::of(&self.trial.plan.scenario);
        let again = self.again(&self.trial.plan.scenario, self.trial.plan.seed, &path);
        Ok(vec![redaction.text(&finding.why), again])
    }

    /// Counts a failing run, and writes a finding if its failure is new.
    pub(super) fn keep(&self, report: &SeedReport, result: &RunResult) -> Result<(), Error> {
        let judge = self.config.judge(&self.trial.plan.scenario, report);
        let symptoms = distinct_causes(judge, report);
        let failed_checks = judge.run(report).failed_checks;
        let faults: BTreeSet<String> = fired(&self.trial.plan.scenario, &result.events)
            .iter()
            .flat_map(|scheduled| scheduled.names())
            .collect();

        let mut tally = self.tally.lock();

        // A soak that was killed while it examined this run has counted it already.
        let name = self.finding(&symptoms[0], report).dir_name();
        let begun = tally.distinct.iter().position(|known| known.dir == name);
        tally.found += u64::from(begun.is_none());

        // A lost order is not a lost payment, but a crash is the same under any workload.
        let has_several = !tally.workloads.is_empty();
        let workload = |symptom: &Symptom| {
            (has_several && matches!(symptom, Symptom::Violated(check, _) if !check.is_required()))
                .then(|| self.trial.plan.scenario.workload.kind.to_string())
        };
        let redaction = Redaction::of(&self.trial.plan.scenario);
        let known = |symptom: &Symptom| {
            tally.distinct.iter().position(|known| {
                known.what == redaction.text(&symptom.name())
                    && known.workload == workload(symptom)
                    && known.needs.iter().all(|needs| needs.is_subset(&faults))
            })
        };

        // A frequent failure must not hide a rare one of the same run.
        let symptom =
            symptoms.iter().find(|symptom| known(symptom) == begun).unwrap_or(&symptoms[0]);
        if let (Some(index), None) = (known(symptom), begun) {
            let known = &mut tally.distinct[index];
            known.count += 1;
            known.failed_checks.extend(failed_checks);
            return Repeat { run: name, finding: known.dir.clone() }.append(&self.config.out);
        }

        // Until it is shrunk, it stands for all runs with its symptom.
        let finding = self.finding(symptom, report);
        let dir = self.dir(&finding);
        let index = begun.unwrap_or(tally.distinct.len());
        if begun.is_none() {
            let what = redaction.text(&symptom.name());
            let why = redaction.text(&finding.why);
            tally.distinct.push(FailureGroup {
                what,
                failed_checks,
                workload: workload(symptom),
                dir: name,
                needs: None,
                count: 1,
                lines: vec![why],
            });
        }
        drop(tally); // The other workers go on meanwhile.

        // Shrinking takes long, and the soak may be killed before its end.
        let evidence = |rate| Evidence::Original { report, result, rate };
        let draft = Draft {
            backend: self.backend,
            finding,
            original: &self.trial.plan.scenario,
            evidence: evidence(Rate::default()),
            doubt: None,
        };
        draft.write_quickly(&dir)?;
        let why = redaction.text(&draft.finding.why);
        self.tally.lock().distinct[index].lines =
            vec![why.clone(), format!("in {}", dir.display())];
        self.control.found(&Finding { why, ..draft.finding.clone() }, &dir.join(run_dir::PAGE));

        let Diagnosis { needs, lines } = if self.backend.is_real_time() {
            let lines = [draft.finding.why.clone()];
            self.conclude(&Draft { evidence: evidence(self.retry(symptom)), ..draft }, &lines)?
        } else {
            self.confirm_and_shrink(draft, symptom, report.clone(), result.clone())?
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
        draft: Draft<'_>,
        symptom: &Symptom,
        mut report: SeedReport,
        mut result: RunResult,
    ) -> Result<Diagnosis, Error> {
        let scenario = &self.trial.plan.scenario;
        let confirmed =
            second_run::confirm_with_stacks(self.backend, scenario, &mut report, &mut result, None);

        // The reason of a crash now names its frame.
        let evidence =
            Evidence::Original { report: &report, result: &result, rate: Rate::default() };
        let mut draft = Draft { finding: self.finding(symptom, &report), evidence, ..draft };
        let why = draft.finding.why.clone();

        draft.doubt = match confirmed {
            Ok(()) => {
                report.divergence.as_ref().map(|how| format!("No replay: a second run {how}"))
            }
            Err(error) => Some(format!("The seed has run only once: {error}")),
        };
        if let Some(doubt) = draft.doubt.clone() {
            if let Evidence::Original { rate, .. } = &mut draft.evidence {
                *rate = self.retry(symptom);
            }
            return self.conclude(&draft, &[why, doubt]);
        }

        let shrunk = match self.shrink(symptom) {
            Ok(Some(shrunk)) => shrunk.with_stacks(self.backend),
            Ok(None) => return self.conclude(&draft, &[why]),
            Err(error) => return self.conclude(&draft, &[why, format!("not shrunk: {error}")]),
        };
        let draft = Draft { evidence: Evidence::Shrunk(&shrunk), ..draft };
        let needs = shrunk.is_finished.then(|| shrunk.fault_names());
        Ok(Diagnosis { needs, ..self.conclude(&draft, &describe(&shrunk))? })
    }

    /// Writes a finding in its final form. `lines` describe it.
    fn conclude(&self, draft: &Draft<'_>, lines: &[String]) -> Result<Diagnosis, Error> {
        let dir = self.dir(&draft.finding);
        draft.write(&dir)?;

        // The tally and the page of a soak keep these lines, and are shared with its findings.
        let redaction = Redaction::of(draft.original);
        let mut lines: Vec<_> = lines.iter().map(|line| redaction.text(line)).collect();
        lines.extend(draft.next_steps(&dir));
        Ok(Diagnosis { needs: None, lines })
    }

    /// Shrinks the trial. Returns `None` if that is pointless, or if there is no time for it.
    fn shrink(&self, symptom: &Symptom) -> Result<Option<ShrinkResult>, Error> {
        let runs_max = self.config.shrink_runs;
        if symptom.is_vacuous() || runs_max == Some(0) || self.control.stops_shrinking() {
            return Ok(None);
        }

        let options =
            shrink::Options { symptom: Some(symptom.clone()), runs_max, makes_test: true };

        let go_on = |progress| {
            self.control.shrinking(self.trial.plan.scenario.faults.len(), &progress);
            if self.control.stops_shrinking() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        shrink(self.backend, &self.trial.plan, options, &go_on).map(Some)
    }

    /// Measures how often a failure that cannot be replayed recurs with the same faults.
    fn retry(&self, symptom: &Symptom) -> Rate {
        let Plan { scenario, seed, .. } = &self.trial.plan;
        let mut rate = Rate::default();
        for retry in 1..=RETRIES_MAX.min(self.config.shrink_runs.unwrap_or(u64::MAX)) {
            if rate.failed == RECURRENCES || self.control.stops_shrinking() {
                break;
            }

            let (again, _) =
                run_plan(self.backend, &Plan::new(scenario.clone(), seed.wrapping_add(retry)));
            if !again.has(Kind::Interrupted) {
                rate.runs += 1;
                rate.failed += u32::from(symptom.why(&again).is_some());
            }
        }
        rate
    }

    /// The command that runs a saved scenario.
    fn again(&self, scenario: &Scenario, seed: u64, path: &Path) -> String {
        let saved = scenario.saved_as(&path.to_string_lossy());
        if !self.backend.is_real_time() {
            return format!("replay: {}", replay_command(&saved, seed));
        }

        let name = self.backend.name();
        let run = format!("run --backend {}", if name == "stdio" { "real" } else { name });
        format!("try again: {}", command(&run, &saved, seed))
    }

    fn finding(&self, symptom: &Symptom, report: &SeedReport) -> Finding {
        let Trial { plan: Plan { scenario, seed, .. }, crash_point, .. } = self.trial;
        let finding = Finding::new(scenario, *seed, &self.config.commit, symptom, report);
        Finding { crash_point: crash_point.map(|point| point.number), ..finding }
    }

    fn dir(&self, finding: &Finding) -> PathBuf {
        dir::found(&self.config.out).join(finding.dir_name())
    }
}

/// The summary's lines about a shrunk failure: its reason, its size and its faults.
fn describe(shrunk: &ShrinkResult) -> Vec<String> {
    let faults = &shrunk.scenario.faults;
    let size = format!(
        "shrunk to {} and {}{}",
        counted(faults.len(), "fault"),
        counted(shrunk.after.operations, "operation"),
        if shrunk.is_finished { "" } else { " so far; `shrink` can go on with the finding" },
    );

    let mut lines = vec![shrunk.why.clone(), size];
    for (index, scheduled) in faults.iter().enumerate().take(LISTED_MAX) {
        let wording = Wording::new(shrunk.scenario.topology());
        let mut beginnings = shrunk.result.events.iter().filter_map(FaultEvent::beginning);
        let sentence = match beginnings.find(|event| event.index == index) {
            Some(event) => wording.dated(scheduled, event),
            None => wording.timed(scheduled),
        };
        lines.push(format!("  {sentence}"));
    }
    if faults.len() > LISTED_MAX {
        lines.push("  …".to_owned());
    }
    if let Some(state) = shrunk.scenario.crash_state
        && shrunk.scenario.cuts_power()
    {
        lines.push(format!("  crash state: {state}"));
    }
    lines.extend(shrunk.result.notes_on_virtual_time().map(|note| format!("note: {note}")));
    lines.extend(wording::hint_of_loss(&shrunk.scenario).map(|hint| format!("note: {hint}")));
    lines
}
