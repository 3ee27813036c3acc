//! Index of the runs: the soaks, and a table of scenarios by systems. Each cell leads to a report.

use std::cmp::Reverse;
use std::path::Path;

use ::report::document;
use checker::text::counted;
use maud::{Html, html};

use super::{Cell, Matrix, Row, SoakRow};
use crate::judge::Outcome;
use crate::output::link::address;
use crate::output::run_dir::PAGE;
use crate::spec::scenario::Expectation;

/// Number of guarantees that a cell shows without a click.
const SHOWN_MAX: usize = 3;
/// Length of a reason that a cell shows without a click, and after one.
const REASON_CHARS_MAX: usize = 60;
const OPENED_CHARS_MAX: usize = 2000;

const SCRIPT: &str = r#""use strict";
const words = document.getElementById("words"), kind = document.getElementById("kind");
function filter() {
  const wanted = words.value.toLowerCase().split(/\s+/);
  let shown = 0;
  for (const row of document.querySelectorAll("table:not(#soaks) tbody tr")) {
    const text = row.textContent.toLowerCase();
    row.hidden = !(wanted.every(word => text.includes(word)) && row.querySelector(kind.value));
    shown += !row.hidden;
  }
  document.getElementById("nothing").hidden = shown > 0;
}
words.addEventListener("input", filter);
kind.addEventListener("input", filter);
filter();
"#;

/// What a cell shows, from the least to the most urgent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    LeftOut,
    Holds,
    Unknown,
    Violated,
    Unexpected,
}

impl Kind {
    fn of(row: &Row) -> Self {
        row.outcome.map_or(Self::LeftOut, Self::of_outcome)
    }

    fn of_soak(soak: &SoakRow) -> Self {
        Self::of_outcome(soak.outcome)
    }

    fn of_outcome(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Pass => Self::Holds,
            Outcome::KnownFailure => Self::Violated,
            Outcome::Inconclusive => Self::Unknown,
            Outcome::Error | Outcome::Fail => Self::Unexpected,
        }
    }

    fn class(self) -> &'static str {
        match self {
            Self::LeftOut => "muted",
            Self::Holds => "holds",
            Self::Unknown => "unknown",
            Self::Violated => "violated",
            Self::Unexpected => "unexpected",
        }
    }
}

/// The items without repetitions, in the order in which they first appear.
fn distinct<T: PartialEq>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = Vec::new();
    for item in all {
        if !seen.contains(&item) {
            seen.push(item);
        }
    }
    seen
}

/// Renders the page. `out` is its directory.
pub(super) fn page(matrix: &Matrix, out: &Path) -> String {
    if matrix.rows.is_empty() {
        return document("Runs", html! { (header(matrix)) (soaks(&matrix.soaks)) }, "");
    }

    let rows = || matrix.rows.iter();
    let columns = distinct(rows().map(Row::column));
    let mut scenarios = distinct(rows().map(|row| &row.scenario));

    // What has failed comes first, then other violations.
    let urgency = |row: &Row| (row.outcome.unwrap_or(Outcome::Pass), row.has_violation());
    scenarios.sort_by_key(|name| {
        Reverse(rows().filter(|row| row.scenario == **name).map(urgency).max())
    });

    let find = |scenario: &str, column| {
        rows().find(|row| row.scenario == scenario && row.column() == column)
    };
    let body = html! {
        (header(matrix))
        @if !matrix.soaks.is_empty() { (soaks(&matrix.soaks)) h2 { "Scenarios" } }
        (overview(matrix, scenarios.len()))
        table.matrix {
            thead {
                tr {
                    th { "scenario" }
                    @for (system, backend) in &columns {
                        th { (system) " " br; span.muted { (backend) } }
                    }
                }
            }
            tbody {
                @for scenario in scenarios {
                    tr {
                        th scope="row" { (scenario) " " }
                        @for column in &columns {
                            @match find(scenario, *column) {
                                Some(row) => (cell(row, out)),
                                None => td {},
                            }
                        }
                    }
                }
            }
        }
        p #nothing .muted hidden { "No scenario matches the filter." }
    };
    document("Runs", body, SCRIPT)
}

/// The overall result.
fn header(matrix: &Matrix) -> Html {
    let of_rows = matrix.rows.iter().filter_map(|row| row.outcome);
    let outcomes = Vec::from_iter(of_rows.chain(matrix.soaks.iter().map(|soak| soak.outcome)));
    let worst = outcomes.iter().copied().max().unwrap_or(Outcome::Inconclusive);
    let count = outcomes.iter().filter(|outcome| **outcome == worst).count();

    html! {
        header {
            h1 { "Runs" }
            h2.failed[worst >= Outcome::Error] {
                (worst) " in " (count) " of " (counted(outcomes.len(), "result"))
            }
        }
    }
}

fn soaks(soaks: &[SoakRow]) -> Html {
    html! {
        table #soaks .matrix {
            thead { tr { th { "soak" } th { "result" } th { "page" } } }
            tbody {
                @for soak in soaks {
                    tr {
                        td { (soak.name) }
                        td.(Kind::of_soak(soak).class()) {
                            b { (soak.outcome) } " "
                            a href=(address(&soak.page)) { (soak.headline) }
                        }
                        td.muted { (soak.page.display()) }
                    }
                }
            }
        }
    }
}

/// The number of results of each kind, and the filters.
fn overview(matrix: &Matrix, scenarios: usize) -> Html {
    let runs = matrix.rows.iter().map(|row| row.seeds).sum();
    let count = |kind| matrix.rows.iter().filter(|row| Kind::of(row) == kind).count();
    let parts = [
        (Kind::Holds, "all checks hold"),
        (Kind::Violated, "violates only what is known"),
        (Kind::Unknown, "too little was tested"),
        (Kind::LeftOut, "left out"),
    ];

    html! {
        div {
            p {
                (counted(runs, "run")) " of " (counted(scenarios, "scenario")) "."
                @for (kind, text) in parts {
                    @if count(kind) > 0 {
                        " " span.tag.(kind.class()) { (count(kind)) " × " (text) }
                    }
                }
            }
            p {
                input #words type="search" placeholder="Scenario or check"
                    aria-label="Filter by words";
                " "
                select #kind aria-label="Filter by result" {
                    option value="td" { "All results" }
                    option value=".unexpected" { "Failed" }
                    option value=".unexpected, .violated" { "Violated or failed" }
                }
            }
        }
    }
}

/// Why a run has failed or was left out. The latter, and most of a long text, need a click.
fn reason(why: &str, is_left_out: bool) -> Html {
    let first_line = why.lines().next().unwrap_or_default();
    let beginning: String = first_line.chars().take(REASON_CHARS_MAX).collect();
    let whole: String = why.chars().take(OPENED_CHARS_MAX).collect();

    html! {
        @if is_left_out {
            details.reason { summary { "why" } div { (whole) } }
        } @else if beginning == why {
            div { (why) }
        } @else {
            details.reason { summary { (beginning) "…" } div { (whole) } }
        }
    }
}

/// The result of one scenario on one system: a verdict, and the guarantees behind it.
fn cell(row: &Row, out: &Path) -> Html {
    // What must hold comes first, and of the rest what clients see.
    let mut cells: Vec<_> = row.cells.iter().rev().collect();
    cells.sort_by_key(|(_, cell)| (!cell.expects(Expectation::Holds), cell.violated == 0));
    let findings: Vec<Html> =
        cells.into_iter().filter_map(|(check, cell)| finding(row, check, cell, out)).collect();
    let (first, more) = findings.split_at(findings.len().min(SHOWN_MAX));

    let verdict = row.outcome.map_or("left out".to_owned(), |outcome| outcome.to_string());

    html! {
        td.(Kind::of(row).class()) {
            b { (link(row, row.pages.first().copied(), &verdict, out)) }
            @if row.failed > 0 && row.seeds > 1 { " " div { "failed" (in_runs(row, row.failed)) } }
            @if let Some(why) = &row.why { " " (reason(why, row.outcome.is_none())) }
            @for finding in first { " " div { (finding) } }
            @if !more.is_empty() {
                " "
                details {
                    summary { (more.len()) " more" }
                    @for finding in more { " " div { (finding) } }
                }
            }
        }
    }
}

/// A line about one guarantee. `None` if there is nothing to remark.
fn finding(row: &Row, check: &str, cell: &Cell, out: &Path) -> Option<Html> {
    let lacks_violation = cell.expects(Expectation::Violated) && row.outcome == Some(Outcome::Fail);

    if cell.violated > 0 {
        Some(html! { (link(row, cell.page, check, out)) (in_runs(row, cell.violated)) })
    } else if cell.unknown > 0 {
        Some(html! { (check) " unknown" (in_runs(row, cell.unknown)) })
    } else if cell.holds > 0 && lacks_violation {
        Some(html! { (check) " was never violated" })
    } else {
        None
    }
}

/// A link to the page of a seed, or plain text if that page does not exist.
fn link(row: &Row, seed: Option<u64>, text: &str, out: &Path) -> Html {
    let page = seed.map(|seed| row.dir.join(seed.to_string()).join(PAGE));
    match page.filter(|page| out.join(page).exists()) {
        Some(page) => html! { a href=(address(&page)) { (text) } },
        None => html! { (text) },
    }
}

fn in_runs(row: &Row, count: usize) -> String {
    if row.seeds > 1 { format!(" in {count} of {} runs", row.seeds) } else { String::new() }
}
