//! `run` on findings: each is a regression test, and a case of its own in the report.

mod case;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use checker::text::{counted, quoted};
use search::finding::{self, ORIGINAL, SavedFinding};
use search::fit;
use search::pool;
use search::regression::{FailedRun, Regression};
use testbed::error::Error;
use testbed::judge::{Judge, Outcome};
use testbed::notice;
use testbed::output::matrix::{Matrix, Row};
use testbed::output::report::{Case, Report};
use testbed::output::run_dir::{self, Reproduction};
use testbed::run::backend::Backend;
use testbed::run::redaction::masked;
use testbed::run::stacks;
use testbed::run::subject::Subject;

use super::Flags;
use crate::cli::backend::backends;
use crate::cli::finding::completed;
use crate::cli::progress::Progress;
use crate::cli::selection::{OutputFlags, SelectedSystem, Selection};
use crate::cli::{Host, print};

/// Tests all findings in the named directories. One that cannot be used does not stop the others.
pub(super) fn run(host: Host, named: &[String], flags: &Flags) -> Result<ExitCode, Error> {
    if flags.matrix || flags.run.keep.is_some() {
        let why = "--matrix and --keep do not apply to findings; remove the flag, and look into a \
                   run with `replay`";
        return Err(Error::Usage(why.to_owned()));
    }

    let mut tests = Vec::new();
    for (argument, dir) in discover(named)? {
        let test = FindingTest::open(host, argument, &dir, flags);
        // This may start the command anew, so it comes before any run and any output.
        if let Ok(FindingTest { backend, .. }) = &test
            && let Some(code) = backends(host).enter(&**backend)?
        {
            return Ok(code);
        }
        tests.push((dir, test));
    }

    let out = flags.run.out_dir();
    let mut cases = Vec::new();
    for (dir, test) in tests {
        let (case, row) = match test.and_then(|test| test.run(flags, Some(&out))) {
            Ok(Tested { case, row, .. }) => {
                print(&case.to_string());
                (case, row)
            }
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => {
                let case = case::of_error(&dir, &error);
                notice!("error: {}: {}", case.name, masked(&case.reason));
                let row = Row::of_case(&case);
                (case, row)
            }
        };
        cases.push(case);

        if let Err(error) = (Matrix { rows: vec![row], soaks: Vec::new() }).write(&out) {
            notice!("warning: {error}"); // The outcome still holds.
        }
    }

    let report = Report::of_cases(cases);
    print(&report.conclusion());
    flags.run.report.finish(&report, Some(&out))
}

/// Tests the same findings for a caller in Rust. One that cannot be used is an error.
pub(super) fn report_of(named: &[String], flags: &Flags) -> Result<Report, Error> {
    let mut cases = Vec::new();
    for (argument, dir) in discover(named)? {
        let test = FindingTest::open(None, argument, &dir, flags)?;
        if test.backend.is_real_time() {
            let why =
                format!("{} was found in real time; test it with `splitbrain run`", dir.display());
            return Err(Error::Usage(why));
        }
        cases.push(test.run(flags, flags.run.out.as_deref())?.case);
    }
    Ok(Report::of_cases(cases))
}

/// Tests a finding of an earlier soak, with none of its own flags, and prints the result. Returns
/// it if the finding still fails.
///
/// Any other result is left to the search that follows, which has the last word.
pub(in crate::cli) fn retest(
    saved: SavedFinding,
    flags: &Flags,
    out: &Path,
) -> Result<Option<Case>, Error> {
    let dir = quoted(&saved.dir.to_string_lossy());

    // Without a rate, no number of new seeds could show that the bug is gone.
    let has_rate = saved.manifest.test.rate.failed > 0;
    let seeds = (!has_rate).then(Vec::new);
    let test = FindingTest { seeds, ..FindingTest::new(None, saved, &flags.selection, flags)? };
    let Tested { case, breaks_promise, .. } = test.run(flags, Some(out))?;

    if case.outcome() == Some(Outcome::Fail) && !breaks_promise {
        notice!("note: the finding {dir} still shows its failure, which is now a known one");
    } else if breaks_promise || has_rate {
        print(&format!("{case}\n"));
    } else {
        notice!(
            "note: the finding {dir} has no rate, so only its recorded seed was tried, and the bug \
             may still be there; `splitbrain run {dir}` tries more seeds"
        );
    }
    Ok(breaks_promise.then_some(case))
}

/// Whether the arguments name findings, and not scenarios.
pub(super) fn are_named(named: &[String]) -> bool {
    named.iter().any(|argument| finding::dir_of(argument).is_some())
}

/// The directory of each finding, with the first argument that has named it.
fn discover(named: &[String]) -> Result<Vec<(&str, PathBuf)>, Error> {
    let mut all: Vec<(&str, PathBuf)> = Vec::new();
    for argument in named {
        let Some(parent) = finding::dir_of(argument) else {
            return Err(Error::Usage(format!(
                "{argument} is not a finding, unlike the other arguments; check its path, or run \
                 scenarios with a command of their own"
            )));
        };
        for dir in finding::discover(&parent) {
            if all.iter().all(|(_, known)| *known != dir) {
                all.push((argument, dir));
            }
        }
    }
    Ok(all)
}

/// A finding with the system that it is to test.
struct FindingTest {
    saved: SavedFinding,
    selected: SelectedSystem,
    /// Whether the argument is the file of the original scenario, which then runs too.
    wants_original: bool,
    /// The new seeds, unless the finding's rate decides.
    seeds: Option<Vec<u64>>,
    backend: Box<dyn Backend>,
}

/// The result of a [`FindingTest`].
struct Tested {
    case: Case,
    /// Its entry in the index.
    row: Row,
    /// Whether a run has a failure that would also count without the finding.
    breaks_promise: bool,
}

impl FindingTest {
    fn open(host: Host, argument: &str, dir: &Path, flags: &Flags) -> Result<Self, Error> {
        let saved = SavedFinding::open(dir)?;
        let selection = completed(host, argument, &saved, &flags.selection)?;

        let wants_original = saved.file_named_by(argument) == ORIGINAL;
        let test = Self::new(host, saved, &selection, flags)?;
        selection.note_other_node();

        let Self { saved, selected, .. } = &test;
        saved.check_values(&saved.scenario(&selected.sut, saved.recorded_file())?)?;
        Ok(Self { wants_original, ..test })
    }

    fn new(
        host: Host,
        saved: SavedFinding,
        selection: &Selection,
        flags: &Flags,
    ) -> Result<Self, Error> {
        let output = OutputFlags { out: flags.run.out.clone(), keeps_data: false };
        let selected = selection.system(host, &output)?;
        if host.is_none() {
            check_size(&saved, &selected)?;
        }

        Ok(Self {
            selected,
            wants_original: false,
            seeds: flags.run.seeds.chosen().map(|seeds| seeds.iter().collect()),
            backend: backends(host).of_finding(&saved, selection)?,
            saved,
        })
    }

    /// Runs the test, and saves a run that fails in `out`.
    fn run(self, flags: &Flags, out: Option<&Path>) -> Result<Tested, Error> {
        let Self { saved, selected, wants_original, seeds, backend } = self;
        let backend = &*backend;

        let read = |file: &str| {
            let mut scenario =
                selected.under_one(saved.scenario(&selected.sut, file)?.into())?.scenario;
            if scenario.profile().is_built_in {
                // The simulator's shrunk files expect their violations.
                scenario.expect = saved.scenario(&selected.sut, ORIGINAL)?.expect;
            }
            fit::check(backend, &scenario.clone().into(), flags.run.limit.bytes)
                .map(|()| Arc::new(scenario))
        };
        let mut recorded = vec![saved.recorded_file()];
        recorded.extend(wants_original.then_some(ORIGINAL));
        recorded.dedup();

        let progress = Progress::new();
        let count_run = || {
            progress.bar.inc(1);
            progress.show(format!("{} runs of {}", progress.bar.position(), saved.dir.display()));
        };

        let regression = Regression {
            backend,
            manifest: &saved.manifest,
            recorded: recorded.into_iter().map(read).collect::<Result<_, _>>()?,
            scenario: read(&saved.manifest.test.file)?,
            seeds,
            jobs: pool::jobs(backend, flags.run.jobs),
            progress: &count_run,
        };
        let result = regression.run();
        progress.bar.finish_and_clear();
        let mut result = result?;

        if let Some(FailedRun { scenario, report, result, .. }) = result.failure.as_deref_mut() {
            stacks::add(backend, scenario, report, result, out);
        }

        let mut case = case::of(&saved, &regression.scenario, &result);
        let tested = Subject::of(&regression.scenario).line(&[]);
        case.details.extend((!tested.is_empty()).then(|| format!("tested: {tested}")));

        let mut row = Row::of_case(&case);
        if let Some(failure) = &result.failure
            && let Some(out) = out
        {
            let unsaved = |error| vec![format!("the run is not saved: {error}")];
            case.details.extend(save(backend, failure, out).unwrap_or_else(unsaved));
            row.dir = run_dir::of_batch(&failure.scenario);
            row.pages.push(failure.report.seed);
        }

        let breaks_promise = result.failure.is_some_and(|failure| {
            Judge::of(&failure.scenario).run(&failure.report).outcome == Outcome::Fail
        });
        Ok(Tested { case, row, breaks_promise })
    }
}

/// Refuses a finding of `random` whose cluster has a size that the system no longer has. A scenario
/// keeps its size, so its failure would say nothing about the system as it is now.
fn check_size(saved: &SavedFinding, selected: &SelectedSystem) -> Result<(), Error> {
    let is_random = saved.manifest.finding.scenario.split('.').next() == Some("random");
    let (true, Ok(today)) = (is_random, selected.find_one("random")) else { return Ok(()) };

    let nodes = saved.scenario(&selected.sut, ORIGINAL)?.cluster.nodes;
    let sizes = &today.scenario.variant().sizes;
    if nodes == today.scenario.cluster.nodes || sizes.iter().any(|size| *size.get_ref() == nodes) {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "it was found with {}, but the system now has {}; delete the finding, or pass --nodes \
         {nodes}",
        counted(nodes.into(), "node"),
        today.scenario.cluster.nodes
    )))
}

/// Saves a run with its page, and returns the lines that lead to it.
fn save(backend: &dyn Backend, failure: &FailedRun, out: &Path) -> Result<Vec<String>, Error> {
    let FailedRun { scenario, report, result, judgement, .. } = failure;
    let again = Reproduction::on(backend, out).of(report, out);
    let repeats = again == Reproduction::Replayed;
    let dir = run_dir::write(out, scenario, report, result, judgement, &again)?;
    run_dir::ask_for_leaders(backend, &dir, scenario, report.seed)?;

    let page = run_dir::write_page(out, scenario, report.seed)?;
    let mut lines = vec![format!("report: {}", page.display())];
    lines.extend(repeats.then(|| format!("replay: {}", again.command(scenario, report.seed))));
    lines.extend(report.divergence.iter().map(|how| format!("no replay: a second run {how}")));
    lines.extend(result.stacks.iter().flat_map(|taken| stacks::directions(taken, &dir)));
    Ok(lines)
}
