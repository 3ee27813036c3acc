//! The findings of earlier soaks, which a soak tests before it searches for new ones.
//!
//! A search may not come upon a rare bug again. Without this step, it would pass although the user
//! has fixed nothing.

use checker::text::{counted, printable, quoted};
use search::finding::{self, SavedFinding};
use search::soak::Config;
use testbed::error::Error;
use testbed::judge::{Judgement, Outcome};
use testbed::notice;
use testbed::output::report::{Case, Report};
use testbed::run::backend::Backend;
use testbed::spec::scenario::{Random, Scenario, SystemUnderTest};

use super::SoakFlags;
use crate::cli::Host;
use crate::cli::run::{self, findings};

/// Tests the saved findings of the soak's system, and returns those that fail.
///
/// They run with the flags of this soak, so each failure is one that its search could find, too.
pub(super) fn still_failing(
    host: Host,
    flags: &SoakFlags,
    config: &Config,
    backend: &dyn Backend,
) -> Result<Vec<Case>, Error> {
    // These flags ask for particular runs.
    let has_own_plan =
        flags.start.is_some() || flags.resume || flags.crash_points || !flags.scenarios.is_empty();
    if host.is_some() || backend.is_real_time() || has_own_plan {
        return Ok(Vec::new());
    }

    let mut failing = Vec::new();
    for dir in finding::discover(&config.out).into_iter().filter(|dir| *dir != config.out) {
        match SavedFinding::open(&dir).and_then(|saved| retest(saved, flags, config)) {
            Ok(case) => failing.extend(case),
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => {
                let dir = quoted(&dir.to_string_lossy());
                notice!("note: the finding {dir} is not tested again: {error}");
            }
        }
        if !failing.is_empty() && flags.ends_at_failure() {
            break;
        }
    }
    Ok(failing)
}

/// Tests one finding, unless it is about another system or workload. Returns it if it fails.
///
/// # Errors
/// Says why it does not fit the soak.
fn retest(saved: SavedFinding, flags: &SoakFlags, config: &Config) -> Result<Option<Case>, Error> {
    let mut scenarios = config.scenarios.iter().map(|file| &file.scenario);
    let Some(first) = scenarios.clone().find(|own| own.label() == saved.manifest.finding.variant)
    else {
        return Ok(None);
    };

    // A flag may have named the workload, which must not replace that of the finding.
    let sut = SystemUnderTest {
        workload: first
            .sut
            .workload
            .clone()
            .filter(|kind| kind.file().is_some() || first.command().is_some()),
        ..first.sut.clone()
    };
    let recorded = saved.scenario(&sut, saved.recorded_file())?;
    let Some(own) = scenarios.find(|own| own.workload.kind.name() == recorded.workload.kind.name())
    else {
        return Ok(None);
    };

    let tested = saved.scenario(&sut, &saved.manifest.test.file)?;
    let misfit = other_setting(&saved, &recorded, own)
        .or_else(|| [recorded, tested].iter().find_map(|scenario| misfit(scenario, own, flags)));
    if let Some(why) = misfit.or(saved.manifest.real_time.as_ref().map(|_| "real time".into())) {
        return Err(Error::Usage(format!("it needs {why}, which this soak leaves out")));
    }

    let run_flags =
        run::Flags::of_soak(flags.selection.clone(), flags.out.clone(), flags.jobs, flags.limit);
    findings::retest(saved, &run_flags, &config.out)
}

/// Checks that the soak of a finding's scenario has the recorded values. Its runs are not compared
/// with a record, so it would pass because of another value.
pub(super) fn check_same_values(saved: &SavedFinding, scenario: &Scenario) -> Result<(), Error> {
    saved.check_values(scenario)?;
    let names = saved.differences(scenario).names();
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "{} was recorded with another value of {}; give that value, or soak a copy of its scenario",
        saved.dir.display(),
        printable(&names.join(", "))
    )))
}

/// A `--set` of the finding that the soak lacks. Its scenario keeps the value, so it would test a
/// configuration that the user may have abandoned for this very failure.
fn other_setting(saved: &SavedFinding, recorded: &Scenario, own: &Scenario) -> Option<String> {
    let differs =
        |name: &&String| recorded.topology().parameter(name) != own.topology().parameter(name);
    let name = saved.manifest.flags.set.keys().find(differs)?;
    Some(format!("another value of {name}"))
}

/// What a saved scenario has, and the soak's `own` could not. The user may have given up on a fault
/// since, and then its failures no longer count.
fn misfit(saved: &Scenario, own: &Scenario, flags: &SoakFlags) -> Option<String> {
    if saved.disk_model() != own.disk_model() {
        return Some(format!("the disk model {}", saved.disk_model()));
    }
    if saved.judged().unwrap_or_default() != own.judged().unwrap_or_default() {
        return Some("another value of --judge".to_owned());
    }

    let fault = match &flags.faults {
        Some(kinds) => Random::excluded(kinds, saved),
        None => saved.untolerated(),
    };
    fault.map(|name| format!("the fault {name}"))
}

/// The report of a soak that has ended at these findings.
pub(super) fn only(failing: Vec<Case>) -> Report {
    let advice = "to search for other failures in spite of it, add --for 10m";
    Report {
        headline: Some(headline(&failing)),
        notes: vec![advice.to_owned()],
        ..Report::of_cases(failing)
    }
}

/// Adds the findings that still fail to the report of the search.
pub(super) fn added_to(mut report: Report, failing: Vec<Case>) -> Report {
    if failing.is_empty() {
        return report;
    }

    let of_search = report.headline.take().unwrap_or_default();
    report.headline = Some(format!("{}. {of_search}", headline(&failing)));
    report.outcome = Outcome::Fail;

    let judgement = Judgement::worst(failing.iter().filter_map(|case| case.judgement.clone()));
    report.failed_checks.extend(judgement.failed_checks);
    report.cases.extend(failing);
    report
}

fn headline(failing: &[Case]) -> String {
    let verb = if failing.len() == 1 { "fails" } else { "fail" };
    format!("{} still {verb}", counted(failing.len(), "saved finding"))
}
