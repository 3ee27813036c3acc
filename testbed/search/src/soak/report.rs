//! Turns the tally of a soak, or those of several, into a [`Report`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checker::text::{counted, quoted};
use testbed::error::Error;
use testbed::judge::{ExpectedViolation, Judgement, Outcome, SoakCounts};
use testbed::output::report::{Case, Report};
use testbed::problem::listed;

use super::dir;
use super::merge::{Kind, stricter_failures};
use super::tally::{FailureGroup, Inconclusive, StricterFailure, Tally};
use crate::finding::MANIFEST;

/// The labels of those lines about a finding that have its path.
pub(super) const PAGE_LABEL: &str = "report: ";
pub(super) const REPLAY_LABEL: &str = "replay: ";
const STACKS_LABEL: &str = "stacks: ";
pub(super) const TEST_LABEL: &str = "test a fix: ";

/// The report of a soak that has ended, and has written to `out`.
#[must_use]
pub fn report(tally: &Tally, out: &Path) -> Report {
    let mut report = Results::of(tally, out).report(tally.counts().judge());

    // On a full disk, a failure is known although its finding is missing.
    let found = dir::found(out);
    let is_kept = |failure: &&FailureGroup| found.join(&failure.dir).join(MANIFEST).exists();
    let kept = tally.distinct.iter().filter(is_kept).count();
    let missing = tally.distinct.len() - kept;
    if missing > 0 {
        report.notes.push(format!("no finding is kept for {}", counted(missing, "failure")));
    }
    if kept > 0 {
        let which = if missing > 0 { "other findings" } else { "findings" };
        report.notes.push(format!("the {which} are kept in {}", found.display()));
    }
    report
}

/// The report of a soak that goes on. If it is killed, this is the last that is known.
#[must_use]
pub fn interim_report(tally: &Tally, out: &Path) -> Report {
    if tally.error.is_some() {
        return report(tally, out);
    }

    let doubts = vec!["the soak is still running, or was killed".to_owned()];
    Results { doubts, ..Results::of(tally, out) }.report(tally.counts().judge().doubted_if(true))
}

/// The report of the soaks in `dirs`, which have found `kinds`. Its commands call `program`.
///
/// # Errors
/// If a tally is damaged.
pub fn merged_report(dirs: &[PathBuf], kinds: &[Kind], program: &str) -> Result<Report, Error> {
    let mut tallies = Vec::new();
    let mut doubts = Vec::new();
    for dir in dirs {
        let mut own = dir::tallies(dir)?;
        if kinds.is_empty() {
            let place = |doubt| format!("in a soak of {}, {doubt}", dir.display());
            doubts.extend(doubts_without_findings(&own).into_iter().map(place));
        }

        // A merged directory has the tallies of its sources.
        own.retain(|tally| !tallies.contains(tally));
        tallies.extend(own);
    }

    let failures: Vec<_> =
        kinds.iter().map(|kind| (merged(kind, &tallies, program), kind.dir.clone())).collect();
    let without_failure = tallies.iter().filter(|tally| tally.found == 0);
    let expected = expected(&tallies);
    let judge = |tally: &Tally| SoakCounts { expected: expected.clone(), ..tally.counts() }.judge();
    let judgements =
        without_failure.map(judge).chain(failures.iter().map(|(failure, _)| failed(failure)));
    let judgement = Judgement::worst(judgements).doubted_if(!doubts.is_empty());

    let stricter = &stricter_failures(dirs)?;
    Ok(Results { name: "merged", tallies: &tallies, failures, stricter, doubts }.report(judgement))
}

/// The expected violations. The seeds of all soaks count together.
fn expected(tallies: &[Tally]) -> Vec<ExpectedViolation> {
    ExpectedViolation::sum(tallies.iter().flat_map(|tally| tally.expected.clone()))
}

/// Why a directory with these tallies is no pass, although it has no findings.
fn doubts_without_findings(tallies: &[Tally]) -> Vec<String> {
    if tallies.is_empty() {
        return vec!["no run was recorded".to_owned()];
    }

    let doubt = |tally: &Tally| match tally.found as usize {
        0 => tally.counts().doubt(),
        found => Some(format!("{} failed, but the findings are missing", counted(found, "run"))),
    };
    tallies.iter().filter_map(doubt).collect()
}

/// A failure as its soak has described it, with commands for the place where it is now.
fn merged(Kind { count, example, dir }: &Kind, tallies: &[Tally], program: &str) -> FailureGroup {
    let mut described = tallies.iter().flat_map(|tally| &tally.distinct);
    let mut failure = match described.find(|failure| failure.dir == example.dir_name()) {
        Some(failure) => failure.clone(),
        // The soak was killed before it saved its tally.
        None => FailureGroup { lines: vec![example.why.clone()], ..FailureGroup::default() },
    };

    let path = quoted(&dir.to_string_lossy());
    let outdated = [PAGE_LABEL, STACKS_LABEL, TEST_LABEL];
    failure.lines.retain(|line| !outdated.iter().any(|label| line.starts_with(label)));
    for line in failure.lines.iter_mut().filter(|line| line.starts_with(REPLAY_LABEL)) {
        *line = format!("{REPLAY_LABEL}{program} replay {path}");
    }
    failure.lines.push(format!("{TEST_LABEL}{program} run {path}"));

    FailureGroup { what: example.what.clone(), count: *count, ..failure }
}

fn failed(failure: &FailureGroup) -> Judgement {
    Judgement { outcome: Outcome::Fail, failed_checks: failure.failed_checks.clone() }
}

/// What one or several soaks have left.
struct Results<'a> {
    name: &'a str,
    tallies: &'a [Tally],
    /// The distinct failures, each with the directory of its finding.
    failures: Vec<(FailureGroup, PathBuf)>,
    stricter: &'a [StricterFailure],
    /// Why too little was tested for a pass.
    doubts: Vec<String>,
}

impl<'a> Results<'a> {
    fn of(tally: &'a Tally, out: &Path) -> Self {
        let with_dir =
            |failure: &FailureGroup| (failure.clone(), dir::found(out).join(&failure.dir));
        Self {
            name: &tally.name,
            tallies: std::slice::from_ref(tally),
            failures: tally.distinct.iter().map(with_dir).collect(),
            stricter: &tally.stricter,
            doubts: Vec::from_iter(tally.counts().doubt().filter(|_| tally.found == 0)),
        }
    }

    fn report(&self, judgement: Judgement) -> Report {
        let in_headline = usize::from(judgement.outcome == Outcome::Inconclusive);
        let mut notes: Vec<_> =
            self.tallies.iter().filter_map(|tally| tally.error.clone()).collect();
        notes.extend(self.doubts.iter().skip(in_headline).cloned());
        notes.extend(self.tallies.iter().find_map(Tally::hint));

        let headline = self.headline(&judgement);
        let tested = self.tallies.iter().map(Tally::table).collect();
        Report { cases: self.cases(), notes, tested, ..Report::new(judgement, headline) }
    }

    /// The number of all runs with its noun: "1 run", "2 runs".
    fn counted_runs(&self) -> String {
        // A failing run that a kill or an error has cut short is in no tally.
        let failed: u64 = self.failures.iter().map(|(failure, _)| failure.count).sum();
        let ended: u64 = self.tallies.iter().map(|tally| tally.runs).sum();
        counted(ended.max(failed) as usize, "run")
    }

    fn headline(&self, judgement: &Judgement) -> String {
        let runs = self.counted_runs();
        match judgement.outcome {
            Outcome::Pass if let ([only], [_, ..]) = (self.tallies, self.stricter) => {
                let models = listed(&only.disk_models);
                format!("No failure was found in {runs} under the disk model {models}")
            }
            Outcome::Pass => format!("No failure was found in {runs}"),
            Outcome::KnownFailure => {
                format!("No new failure was found in {runs}; --keep violated keeps the known ones")
            }
            Outcome::Inconclusive => {
                format!("Too little was tested in {runs}: {}", listed(self.doubts.first()))
            }
            Outcome::Error if self.tallies.iter().any(|tally| tally.error.is_some()) => {
                format!("An error ended the soak after {runs}")
            }
            Outcome::Error => format!("No failure was found in {runs}, but the set-up is broken"),
            Outcome::Fail if self.failures.is_empty() => {
                format!("An expected violation has not shown in {runs}")
            }
            Outcome::Fail if let [(only, _)] = &self.failures[..] => {
                format!("1 failure was found in {runs}: {}", only.what)
            }
            Outcome::Fail => {
                format!("{} distinct failures were found in {runs}", self.failures.len())
            }
        }
    }

    /// One case for all runs that have ended alike.
    fn cases(&self) -> Vec<Case> {
        let mut known: BTreeMap<&str, u64> = BTreeMap::new();
        for (check, count) in self.tallies.iter().flat_map(|tally| &tally.known) {
            *known.entry(check).or_default() += count;
        }
        let mut inconclusive: BTreeMap<&str, Inconclusive> = BTreeMap::new();
        for (what, runs) in self.tallies.iter().flat_map(|tally| &tally.inconclusive) {
            inconclusive
                .entry(what)
                .and_modify(|all| all.count += runs.count)
                .or_insert(runs.clone());
        }

        let mut cases = Vec::new();
        for (check, count) in known {
            let judgement = Some(Judgement::of_check(Outcome::KnownFailure, check));
            cases.push(Case {
                judgement,
                ..self.case(format!("known failure: {check}"), count, &[])
            });
        }
        for missing in expected(self.tallies).iter().filter(|violation| violation.is_missing()) {
            let ExpectedViolation { scenario, check, runs, .. } = missing;
            let why = format!("{scenario} expects a violation; after a fix, change its [expect]");
            let case = self.case(format!("not violated: {check}"), *runs as u64, &[why]);
            cases.push(Case { judgement: Some(Judgement::of_check(Outcome::Fail, check)), ..case });
        }
        for (what, runs) in inconclusive {
            let label = if runs.is_error { "error" } else { "inconclusive" };
            let case = self.case(format!("{label}: {what}"), runs.count, &runs.lines);
            cases.push(Case { judgement: runs.is_error.then(|| Outcome::Error.into()), ..case });
        }

        for (number, (failure, dir)) in (1..).zip(&self.failures) {
            let mut name = format!("FAILURE {number}: {}", failure.what);
            name.extend(failure.workload.iter().map(|workload| format!(" (workload {workload})")));
            let case = self.case(name, failure.count, &failure.lines);
            cases.push(Case {
                judgement: Some(failed(failure)),
                finding: Some(dir.clone()),
                ..case
            });
        }

        for StricterFailure { model, what, count, lines } in self.stricter {
            let name = format!("only under the stricter disk model {model}: {what}");
            let advice =
                format!("to count it as a failure and shrink it, add --disk-model {model}");
            cases.push(self.case(name, *count, &[lines, &[advice][..]].concat()));
        }
        cases
    }

    /// A case that does not decide the outcome by itself.
    fn case(&self, name: String, runs: u64, lines: &[String]) -> Case {
        Case {
            class: self.name.to_owned(),
            title: format!("{name}, in {runs} of {}", self.counted_runs()),
            name,
            reason: lines.first().cloned().unwrap_or_default(),
            runs,
            details: lines.to_vec(),
            ..Case::default()
        }
    }
}
