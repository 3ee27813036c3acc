//! The findings of earlier soaks, which a soak tests before it searches for new ones.
//!
//! A search may not come upon a rare bug again. Without this step, it would pass although the user
//! has fixed nothing.

use checker::text::counted;
use search::finding::{self, SavedFinding};
use search::soak::Config;
use testbed::error::Error;
use testbed::judge::{Judgement, Outcome};
use testbed::output::report::{Case, Report};
use testbed::run::backend::Backend;
use testbed::spec::scenario::{Random, Scenario};

use super::SoakFlags;
use crate::cli::Host;
use crate::cli::run::{self, findings};

/// Tests the findings that soaks with the same flags have saved, and returns those that fail.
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

    // The user may have given up on a fault since, and its failures no longer count.
    let allows = |scenario: &Scenario| match &flags.faults {
        Some(kinds) => scenario.faults.iter().all(|scheduled| Random::includes(kinds, scheduled)),
        None => scenario.untolerated().is_none(),
    };
    let run_flags =
        run::Flags::of_soak(flags.selection.clone(), flags.out.clone(), flags.jobs, flags.limit);

    let mut failing = Vec::new();
    for dir in finding::discover(&config.out) {
        let Ok(saved) = SavedFinding::open(&dir) else { continue };
        if !config.scenarios.iter().any(|file| saved.was_found_in(&file.scenario)) {
            continue;
        }

        match findings::retest(&dir, &run_flags, &config.out, allows) {
            Ok(case) => failing.extend(case),
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => eprintln!("note: {} cannot be tested again: {error}", dir.display()),
        }
        if !failing.is_empty() && flags.ends_at_failure() {
            break;
        }
    }
    Ok(failing)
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
