//! The output of all nodes in one list, with the faults, the evidence and the traffic between its
//! lines. The script draws only the rows that are visible, so the list may be long.

use std::collections::BTreeSet;

use checker::messages::{LogLine, Message};
use checker::text::{counted, shortened};
use maud::{Html, html};
use serde::Serialize;

use crate::{data::embedded, faults::Fault, findings::Finding, run::Run, traffic::fate};

/// The script of the section. It also works on a page without a timeline.
pub(crate) const SCRIPT: &str = include_str!("page/logs.js");

/// Approximate limit on the size of the lines in a page. Those nearest to the evidence are kept.
const BYTES_MAX: usize = 16 << 20;
/// Bytes of a row besides its text.
const ROW_BYTES: usize = 50;
/// Maximum number of characters of a line.
const LINE_MAX: usize = 1000;
/// Maximum number of messages. Those nearest to the evidence are kept.
const MESSAGES_MAX: usize = 10_000;

#[derive(Serialize)]
struct Row {
    /// Nanoseconds since the workload began; negative before.
    time: i64,
    origin: String,
    text: String,
    /// Set if the row is not from a log. Filters hide neither faults nor evidence.
    #[serde(skip_serializing_if = "Option::is_none")]
    mark: Option<Mark>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Mark {
    Fault,
    Evidence,
    Message,
    /// A message that was dropped or held up.
    Lost,
}

/// Renders the list with its filters.
pub(crate) fn section(run: &Run, faults: &[Fault], findings: &[Finding]) -> Html {
    let all = run.printed.len();
    let bytes: usize =
        run.printed.iter().map(|line| line.text.len().min(LINE_MAX) + ROW_BYTES).sum();
    let lines_max = BYTES_MAX / bytes.checked_div(all).unwrap_or(ROW_BYTES);
    let lines = run.printed_near(&run.times_of_evidence(), lines_max, |_| true);
    let messages = run.messages.as_deref().filter(|_| run.has_traffic()).unwrap_or_default();

    let mut rows = rows(&lines, faults, findings);
    rows.extend(message_rows(run, messages));
    rows.sort_by_key(|row| row.time);
    let data = embedded(&rows);

    // A filter selects a host, or one process of it.
    let mut origins: BTreeSet<String> = lines.iter().map(|line| line.origin()).collect();
    origins.extend(lines.iter().filter(|line| line.node > 0).map(|line| format!("n{}", line.node)));
    origins.extend(messages.iter().map(|message| message.from.to_string()));

    html! {
        section #printed {
            h2 { "Node output" }
            div.controls {
                label { "From " select #log-origin {
                    option value="" { "all" }
                    @for origin in &origins { option { (origin) } }
                } }
                label { "Text " input #log-text type="search" placeholder="leader|error"; }
                @if !messages.is_empty() {
                    label { input #log-messages type="checkbox" checked[all == 0]; " Messages" }
                }
                span #log-count .muted role="status" {}
            }
            div #log .printed tabindex="0" role="region" aria-label="Lines of all logs" {
                div { div #log-rows {} }
            }
            p.muted {
                "The list follows the timeline. Click a time to find it there. Negative times are "
                "before the workload. "
                @if lines.len() < all {
                    "The page has " (lines.len()) " of " (counted(all, "line")) ". "
                }
                @if messages.len() > MESSAGES_MAX {
                    "The page has " (MESSAGES_MAX) " of the " (messages.len()) " messages in "
                    "messages.jsonl, which begins at "
                    (run.clock.text(messages[0].sent.unwrap_or(0))) ". "
                }
                "The full output is in the logs directory, next to the history."
            }
            script #log-data type="application/json" { (data) }
        }
    }
}

/// The lines, the faults and the evidence of the first violation.
fn rows(lines: &[&LogLine], faults: &[Fault], findings: &[Finding]) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add_mark = |mark, time: u64, origin: &str, text| {
        rows.push(Row {
            time: time.cast_signed(),
            origin: origin.to_owned(),
            text,
            mark: Some(mark),
        });
    };

    for fault in faults {
        add_mark(Mark::Fault, fault.from, "nemesis", fault.text.clone());
        if fault.to > fault.from {
            add_mark(Mark::Fault, fault.to, "nemesis", fault.ending());
        }
    }
    let steps = findings.iter().take(1).flat_map(|finding| &finding.steps);
    for step in steps.filter(|step| step.is_evidence) {
        add_mark(Mark::Evidence, step.to, &step.actor, step.text.clone());
    }

    rows.extend(lines.iter().map(|line| Row {
        time: line.time.wrapping_sub(line.before).cast_signed(),
        origin: line.origin(),
        text: shortened(&line.text.replace('\t', "  "), LINE_MAX),
        mark: None,
    }));
    rows
}

/// The messages that are nearest to the evidence.
fn message_rows(run: &Run, messages: &[Message]) -> impl Iterator<Item = Row> {
    let times = run.times_of_evidence();
    let mut nearest: Vec<&Message> = messages.iter().collect();
    nearest.sort_by_cached_key(|message| {
        times.iter().map(|time| time.abs_diff(message.sent.unwrap_or(0))).min()
    });

    nearest.into_iter().take(MESSAGES_MAX).map(|message| {
        let fate = fate(run, message).map(|fate| format!("({fate}) "));
        Row {
            time: message.sent.unwrap_or(0).cast_signed(),
            origin: format!("{} → {}", message.from, message.to),
            mark: Some(if fate.is_some() { Mark::Lost } else { Mark::Message }),
            text: fate.unwrap_or_default() + &shortened(&message.text, LINE_MAX),
        }
    })
}
