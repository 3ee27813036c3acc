//! The page of a soak: its outcome, its failures with links to their pages, and what it has tested.

use std::fs;
use std::path::{Path, PathBuf};

use checker::text::printable;
use maud::{Html, html};
use report::{document, is_document};
use testbed::error::Error;
use testbed::judge::Outcome;
use testbed::output::link::{address, way};
use testbed::output::matrix::{Matrix, SoakRow};
use testbed::output::report::{Case, Report, Table};
use testbed::output::run_dir::{PAGE, check_replaceable, write_file};

use super::dir;
use super::report::{PAGE_LABEL, REPLAY_LABEL, TEST_LABEL};

/// Maximum number of characters that the name of a page takes from that of its soak.
const NAME_MAX: usize = 120;

/// The labels of the lines that are commands, and their captions.
const COMMANDS: [(&str, &str); 3] = [
    (REPLAY_LABEL, "Replay the run"),
    (TEST_LABEL, "Test a fix"),
    ("try again: ", "Try the same faults again"),
];

/// Writes the page of the soak `name` into `out`, and returns its path. The indexes of `out` and of
/// `all_runs` link to it.
///
/// # Errors
/// If a file in `out` cannot be written.
pub fn write_page(
    name: &str,
    report: &Report,
    out: &Path,
    all_runs: &Path,
) -> Result<PathBuf, Error> {
    let words = name.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    let stem = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    let path = out.join(format!("soak-{stem:.NAME_MAX$}.html"));

    create(out)?;
    let is_page = |start: &[u8]| is_document(&String::from_utf8_lossy(start));
    check_replaceable(&path, "the page of a soak", is_page)?;
    write_file(&path, &page(name, report, out))?;

    let add_to_index = |dir: &Path| {
        create(dir)?;

        // The index is kept as JSON, which can hold only paths in UTF-8.
        let row = way(dir, &path).filter(|page| page.to_str().is_some()).map(|page| SoakRow {
            name: name.to_owned(),
            page,
            outcome: report.outcome,
            headline: report.headline.clone().unwrap_or_default(),
        });
        Matrix { rows: Vec::new(), soaks: Vec::from_iter(row) }.write(dir)
    };
    add_to_index(out)?;
    let _ = add_to_index(all_runs); // With `--out`, the working directory need not be writable.
    Ok(path)
}

fn create(dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(|source| Error::Unwritable { path: dir.to_owned(), source })
}

/// Renders the page. `out` is its directory.
fn page(name: &str, report: &Report, out: &Path) -> String {
    let title = format!("Soak: {}", printable(name));
    let headline = report.headline.as_deref().unwrap_or_default();
    let (failures, rest): (Vec<_>, Vec<_>) =
        report.cases.iter().partition(|case| case.outcome() == Some(Outcome::Fail));
    let has_doubt = failures.is_empty() && !report.outcome.is_success();
    let others = other_findings(report, out);

    let body = html! {
        div.soak {
            header {
                h1 { (title) }
                h2.failed[report.outcome >= Outcome::Error] {
                    (report.outcome) ". " (printable(headline))
                }
                @for note in &report.notes { p.lines { "Note: " (text(note)) } }
            }
            @for case in failures { details.finding open { (example(case, out)) } }
            @for case in rest { details.finding.allowed open[has_doubt] { (example(case, out)) } }

            h2 { "What was tested, and what was not" }
            @for table in &report.tested { (coverage(table, report.tested.len() == 1)) }
            @if report.tested.is_empty() { p { "No run was recorded." } }

            @if !others.is_empty() { h2 { "Other findings in this directory" } }
            @for case in &others { details.finding.allowed { (example(case, out)) } }
        }
    };
    document(&title, body, "")
}

/// The findings that other soaks have left in the same directory. They are no part of the outcome,
/// so a damaged one is no reason to fail.
fn other_findings(report: &Report, out: &Path) -> Vec<Case> {
    (dir::findings(out).unwrap_or_default().into_iter())
        .filter(|(_, dir)| report.cases.iter().all(|own| own.finding.as_ref() != Some(dir)))
        .map(|(finding, dir)| Case {
            title: format!("{} on {}", finding.what, finding.variant),
            details: vec![finding.why],
            finding: Some(dir),
            ..Case::default()
        })
        .collect()
}

/// The description of one run, the link to its page, and its commands.
fn example(case: &Case, out: &Path) -> Html {
    let mut prose = Vec::new();
    let mut commands = Vec::new();
    for line in case.details.iter().filter(|line| !line.starts_with(PAGE_LABEL)) {
        match COMMANDS.iter().find(|(label, _)| line.starts_with(label)) {
            Some((label, caption)) => commands.push((caption, &line[label.len()..])),
            None => prose.push(line),
        }
    }

    html! {
        summary { b { (printable(&case.title)) } }
        @for line in prose { p.lines { (text(line)) } }
        @if let Some(page) = case.finding.as_ref().and_then(|dir| way(out, &dir.join(PAGE))) {
            p { a href=(address(&page)) { "Open the report of this run" } }
        }
        dl {
            @for (caption, command) in commands { dt { (caption) } dd { code { (text(command)) } } }
        }
    }
}

/// Makes a text printable, but keeps its lines.
fn text(lines: &str) -> String {
    Vec::from_iter(lines.lines().map(printable)).join("\n")
}

/// What one soak has tested.
fn coverage(Table { name, title, rows }: &Table, is_open: bool) -> Html {
    html! {
        details open[is_open] {
            summary { (printable(name)) ": " (title) }
            table.matrix {
                @for lines in rows.chunk_by(|_, (label, _)| label.is_empty()) {
                    tr {
                        th scope="row" { (lines[0].0) }
                        td { @for (_, line) in lines { div { (printable(line)) } } }
                    }
                }
            }
        }
    }
}
