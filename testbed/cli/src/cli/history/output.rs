//! The output of `check`, as text and as JSON.

use std::borrow::Cow;

use checker::{
    Analysis, History, NodeEvent,
    analysis::NamedVerdict,
    text::{counted, printable},
};
use serde::Serialize;

/// Maximum number of further anomalies that are printed with their evidence.
const OTHER_ANOMALIES_MAX: usize = 2;

/// The verdicts as human-readable text.
pub(crate) fn text(
    name: &str,
    history: &History,
    events: Option<&[NodeEvent]>,
    analysis: &Analysis,
    names_unchecked: bool,
) -> String {
    let mut lines = vec![heading(name, history, events)];
    let inferred = if analysis.model_inferred { ", inferred from the operations" } else { "" };
    lines.push(format!("model: {}{inferred}", analysis.model));
    lines.extend(analysis.reading.iter().map(|line| format!("reading: {line}")));

    lines.extend(verdict_lines(&analysis.verdicts));
    lines.extend(strictness_note(analysis));
    if names_unchecked && !analysis.not_checked.is_empty() {
        let names: Vec<&str> = analysis.not_checked.iter().map(|check| check.name()).collect();
        lines.push(format!("not checked: {}; select them with --check", names.join(", ")));
    }
    lines.join("\n") + "\n"
}

/// The line that says what a history contains.
fn heading(name: &str, history: &History, events: Option<&[NodeEvent]>) -> String {
    let operations = history.operations();
    let ok = operations.iter().filter(|operation| operation.is_ok()).count();
    let failed = operations.iter().filter(|operation| operation.is_failed()).count();
    let indeterminate = operations.len() - ok - failed;

    format!(
        "{}: {} ({ok} ok, {failed} failed, {indeterminate} indeterminate) in {}{}",
        printable(name),
        counted(operations.len(), "operation"),
        history.format().unwrap_or_default(),
        events.map_or(String::new(), |events| format!(", {} node events", events.len())),
    )
}

/// Explains why Maelstrom may accept a history, if only checks that it lacks are violated.
fn strictness_note(analysis: &Analysis) -> Option<String> {
    let violations = analysis.verdicts.iter().filter(|named| named.checked.verdict.is_violated());
    let names: Vec<&str> = violations.map(|named| named.guarantee.as_str()).collect();

    let promises = analysis.model.promises();
    let is_strict =
        |name: &&str| promises.iter().any(|promise| promise.is_strict() && promise.name() == *name);
    if names.is_empty() || !names.iter().all(is_strict) {
        return None;
    }

    let names = names.join(" or ");
    Some(format!("note: Maelstrom does not check {names}, so it may accept this history"))
}

/// The verdicts of a check that was given up, as human-readable text.
pub(crate) fn unfinished_text(name: &str, verdicts: &[NamedVerdict]) -> String {
    format!("{}: not finished\n{}\n", printable(name), verdict_lines(verdicts).join("\n"))
}

fn verdict_lines(verdicts: &[NamedVerdict]) -> Vec<String> {
    let mut lines = Vec::new();
    for named in verdicts {
        let checked = &named.checked;
        lines.push(format!("{:<24} {}", named.guarantee, checked.verdict));

        for (number, anomaly) in checked.other_anomalies().iter().enumerate() {
            let heading = if anomaly.forbidden { "also found" } else { "found, but allowed" };
            lines.push(if number < OTHER_ANOMALIES_MAX {
                format!("{heading}: {}", anomaly.evidence)
            } else {
                format!("{heading}: {} (--json and the report have the evidence)", anomaly.name)
            });
        }
        if !checked.ruled_out.is_empty() {
            lines.push(format!("ruled out, at least: {}", checked.ruled_out.join(", ")));
        }
        lines.extend(checked.notes.iter().map(|note| format!("note: {note}")));
    }
    lines
}

/// The verdicts for programs, as one line.
pub(crate) fn json(name: &str, history: &History, analysis: &Analysis) -> String {
    #[derive(Serialize)]
    struct Output<'a> {
        history: &'a str,
        format: Option<&'a str>,
        #[serde(flatten)]
        analysis: &'a Analysis,
    }
    json_line(&Output { history: name, format: history.format(), analysis })
}

/// The verdicts of a check that was given up, for programs. It has the fields of [`json`], of which
/// those that may need the whole history are empty.
pub(crate) fn unfinished_json(name: &str, verdicts: &[NamedVerdict]) -> String {
    json_line(&serde_json::json!({
        "history": name,
        "format": null,
        "model": null,
        "model_inferred": false,
        "reading": [],
        "verdicts": verdicts,
        "not_checked": [],
    }))
}

fn json_line(output: &impl Serialize) -> String {
    let json = serde_json::to_string(output).expect("every field has a text form");

    // JSON allows some characters unescaped that control a terminal.
    let mut safe = String::with_capacity(json.len() + 1);
    for c in json.chars() {
        match printable(c.encode_utf8(&mut [0; 4])) {
            Cow::Borrowed(_) => safe.push(c),
            Cow::Owned(_) => safe += &format!("\\u{:04x}", u32::from(c)),
        }
    }
    safe + "\n"
}
