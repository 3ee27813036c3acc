//! The files in which `soak` and `merge` leave their result: the page, the index and JUnit.

use std::path::{Path, PathBuf};

use search::soak::{Entry, Report};
use testbed::error::Error;
use testbed::output::summary::Outcome;

use crate::cli::junit::Case;
use crate::cli::runs_dir;

/// Writes the page into `out`, links to it from `runs/index.html`, and returns its path.
pub(super) fn publish(report: &Report, out: &Path) -> Result<PathBuf, Error> {
    let page = report.write_page(out)?;

    // With `--out`, the working directory need not be writable, and `out` has an index, too.
    let _ = report.add_to_index(&runs_dir(), &page);
    Ok(page)
}

/// One failed case for each distinct failure, or else one case for the whole soak, with `summary`
/// as its text. What does not decide the outcome is skipped.
pub(super) fn test_cases(report: &Report, summary: &str) -> Vec<Case> {
    let case = |name: String, outcome, entry: &Entry| Case {
        class: report.name.clone(),
        name,
        outcome,
        reason: entry.lines.first().cloned().unwrap_or_default(),
        output: entry.lines.join("\n"),
    };

    let mut cases = Vec::new();
    for (number, failure) in (1..).zip(&report.failures) {
        let name = format!("failure {number}: {}", failure.what);
        cases.push(case(name, Some(Outcome::NotAsExpected), failure));
    }
    if cases.is_empty() {
        cases.push(Case {
            class: report.name.clone(),
            name: "soak".to_owned(),
            outcome: Some(report.outcome()),
            reason: report.headline(),
            output: summary.to_owned(),
        });
    }

    for entry in &report.inconclusive {
        cases.push(case(format!("inconclusive: {}", entry.what), None, entry));
    }
    cases.extend(report.stricter.iter().map(|entry| case(entry.what.clone(), None, entry)));
    cases
}
