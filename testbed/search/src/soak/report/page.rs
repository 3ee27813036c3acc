//! The page of a soak: its outcome, its failures with links to their pages, and what it has tested.

use std::path::Path;
use std::time::Duration;

use ::report::document;
use checker::text::{counted, printable};
use maud::{Markup, html};

use super::{Entry, PAGE_LABEL, REPLAY_LABEL, Report, TEST_LABEL};
use crate::soak::summary::clock;
use crate::soak::tally::Tally;
use testbed::output::link::{address, way};
use testbed::output::run_dir::PAGE;
use testbed::output::summary::Outcome;

/// The labels of the lines that are commands, and their captions.
const COMMANDS: [(&str, &str); 3] = [
    (REPLAY_LABEL, "Replay the run"),
    (TEST_LABEL, "Test a fix"),
    ("try again: ", "Try the same faults again"),
];

/// The edges of the plot within its figure, and the size of the figure, in pixels.
const LEFT: f64 = 56.0;
const RIGHT: f64 = 636.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = 160.0;
const WIDTH: u32 = 640;
const HEIGHT: u32 = 184;

/// Renders the page. `out` is its directory.
pub(super) fn page(report: &Report, out: &Path) -> String {
    let title = format!("Soak: {}", printable(&report.name));
    let has_failed = matches!(report.outcome(), Outcome::Broken | Outcome::NotAsExpected);
    let in_headline = usize::from(report.outcome() == Outcome::Unknown);

    let body = html! {
        div.soak {
            header {
                h1 { (title) }
                h2.failed[has_failed] { (printable(&report.headline())) }
                @if let Some(error) = &report.error { p.error.lines { (text(error)) } }
                @for doubt in &report.doubts[in_headline..] { p { "Note: " (text(doubt)) "." } }
                @if let Some(hint) = report.tallies.iter().find_map(Tally::hint) {
                    p { "Note: " (hint) }
                }
            }
            (results(report, out))

            h2 { "What was tested, and what was not" }
            @for tally in &report.tallies { (coverage(tally, report.tallies.len() == 1)) }
            @if report.tallies.is_empty() { p { "No run was recorded." } }

            @if !report.others.is_empty() {
                h2 { "Findings of other soaks in this directory" }
                @for other in &report.others {
                    details.finding.allowed {
                        summary { (printable(&other.what)) }
                        (example(other, out))
                    }
                }
            }
        }
    };
    document(&title, &body, "")
}

/// The failures, and the runs that are neither a failure nor a pass.
fn results(report: &Report, out: &Path) -> Markup {
    let runs = report.counted_runs();
    let is_inconclusive = report.outcome() == Outcome::Unknown;

    html! {
        @for (number, failure) in (1..).zip(&report.failures) {
            details.finding open {
                summary {
                    b { "Failure " (number) ": " (printable(&failure.what)) }
                    ", in " (failure.count) " of " (runs)
                }
                (example(failure, out))
            }
        }

        @if !report.inconclusive.is_empty() { h2 { "Inconclusive runs" } }
        @for entry in &report.inconclusive {
            details.finding.allowed open[is_inconclusive] {
                summary { b { (printable(&entry.what)) } ", in " (entry.count) " of " (runs) }
                (example(entry, out))
            }
        }

        @if !report.stricter.is_empty() {
            h2 { "Failures only on stricter disks" }
            p { "These do not change the outcome. To count them, add " code { "--disk-model" } "." }
        }
        @for entry in &report.stricter {
            @let runs = counted(entry.count as usize, "run");
            details.finding.allowed {
                summary { b { (printable(&entry.what)) } ", in " (runs) }
                (example(entry, out))
            }
        }
    }
}

/// The description of one run, the link to its page, and its commands.
fn example(entry: &Entry, out: &Path) -> Markup {
    let mut prose = Vec::new();
    let mut commands = Vec::new();
    for line in entry.lines.iter().filter(|line| !line.starts_with(PAGE_LABEL)) {
        match COMMANDS.iter().find(|(label, _)| line.starts_with(label)) {
            Some((label, caption)) => commands.push((caption, &line[label.len()..])),
            None => prose.push(line),
        }
    }

    html! {
        @for line in prose { p.lines { (text(line)) } }
        @if let Some(page) = entry.dir.as_ref().and_then(|dir| way(out, &dir.join(PAGE))) {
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

/// The table and the plot of one soak.
fn coverage(tally: &Tally, is_open: bool) -> Markup {
    let rows = tally.rows();

    html! {
        details open[is_open] {
            summary {
                (printable(&tally.name)) ": " (tally.counted_runs()) " in " (clock(tally.elapsed))
                @match tally.seeds {
                    Some((low, high)) if low == high => { ", seed " (low) },
                    Some((low, high)) => { ", seeds " (low) " to " (high) },
                    None => {},
                }
            }
            @if tally.runs > 0 {
                table.matrix {
                    @for lines in rows.chunk_by(|_, (title, _)| title.is_empty()) {
                        tr {
                            th scope="row" { (lines[0].0) }
                            td { @for (_, line) in lines { div { (printable(line)) } } }
                        }
                    }
                }
            }
            @if tally.behaviour.count() > 0 { (plot(tally)) }
        }
    }
}

/// The number of behaviours over the time of the soak.
fn plot(tally: &Tally) -> Markup {
    let most = tally.behaviour.count();
    let length = tally.elapsed.max(Duration::from_millis(1));

    let mut curve = format!("M{LEFT} {BOTTOM}");
    for (time, count) in &tally.behaviour.growth {
        let x = LEFT + (RIGHT - LEFT) * time.div_duration_f64(length);
        let y = BOTTOM - (BOTTOM - TOP) * *count as f64 / most as f64;
        curve += &format!("H{x:.1}V{y:.1}");
    }

    html! {
        figure {
            figcaption {
                p {
                    b { "Behaviours over time." }
                    " A behaviour is a pair of consecutive steps of one node. While the curve"
                    " rises, the soak still reaches new states."
                }
            }
            svg.growth width=(WIDTH) height=(HEIGHT) viewBox={ "0 0 " (WIDTH) " " (HEIGHT) }
                role="img" aria-label={ "The number of behaviours grows to " (most) } {
                path.axes d={ "M" (LEFT) " " (TOP) "V" (BOTTOM) "H" (RIGHT) } {}
                path.curve d={ (curve) "H" (RIGHT) } {}
                text x=(LEFT) y=(TOP) dx="-6" dy="5" text-anchor="end" { (most) }
                text x=(LEFT) y=(BOTTOM) dx="-6" text-anchor="end" { "0" }
                text x=(LEFT) y=(BOTTOM) dy="18" { (clock(Duration::ZERO)) }
                text x=(RIGHT) y=(BOTTOM) dy="18" text-anchor="end" { (clock(tally.elapsed)) }
            }
        }
    }
}
