//! The page: one HTML file with its style, its script and its data.

use std::{
    collections::hash_map::DefaultHasher,
    hash::{Hash, Hasher},
};

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::{
    data::PageData,
    diagram::{Diagram, diagram},
    drawing::COLOURS,
    faults::faults,
    findings::{Finding, counted, findings, replaced_writers},
    nodes::{NodeLane, lanes},
    run::{Order, Run},
};
use crate::{Guarantee, Verdict, history::EventKind};

const STYLE: &str = include_str!("page/style.css");

const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("page/data.js"),
    include_str!("page/timeline.js"),
    include_str!("page/charts.js"),
    include_str!("page/controls.js"),
);

/// Description of a diagram, for readers who cannot see it.
const DIAGRAM: &str = "Messages around the evidence";

/// Maximum number of operations that are shown of an order.
const ORDER_SHOWN_MAX: usize = 12;

/// Writes the page of a run.
pub fn page(run: &Run) -> String {
    let (lanes, faults) = (lanes(run), faults(run));
    let findings = findings(run, &lanes, &faults);
    let data = PageData::new(run, &lanes, &faults, &findings).json();
    let has_operations = !run.operations.is_empty();
    let body = html! {
        header {
            h1 { (run.about.scenario.as_deref().unwrap_or("Recorded run")) }
            @if let Some(title) = &run.about.title { p.title { (title) } }
            p.muted { (summary(run)) }
        }
        @for error in run.errors.iter().chain(&run.about.failures) {
            p.error role="alert" { (error) }
        }
        @if !run.verdicts.is_empty() {
            section #verdicts {
                h2 { (headline(&findings, run)) }
                @if !findings.is_empty() {
                    @for sentence in replaced_writers(run, &lanes) { p.cause { (sentence) } }
                }
                (verdicts(run, &findings))
            }
        }
        @if has_operations {
            (timeline(!run.events.is_empty()))
            @if run.clock.is_time { (charts()) }
            @if !findings.is_empty() { (messages(run, &lanes, &findings)) }
            @if let Some(order) = &run.order { (order_section(run, order)) }
        }
        (commands(run, !findings.is_empty() || !run.about.failures.is_empty()))
        script #data type="application/json" { (PreEscaped(&data)) }
    };
    let title = run.about.scenario.as_deref().unwrap_or("Recorded run");
    document(title, &body, if has_operations { SCRIPT } else { "" })
}

/// Completes a page. Only its own script can run, and it cannot make a request.
pub fn document(title: &str, body: &Markup, script: &str) -> String {
    // No text on the page can contain the hash of the whole page.
    let mut hasher = DefaultHasher::new();
    body.0.hash(&mut hasher);
    let nonce = format!("{:016x}", hasher.finish());
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; \
         base-uri 'none'; form-action 'none'"
    );
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(policy);
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                link rel="icon" href="data:,";
                title { (title) }
                style nonce=(nonce) { (PreEscaped(COLOURS)) (PreEscaped(STYLE)) }
            }
            body {
                main { (body) }
                @if !script.is_empty() { script nonce=(nonce) { (PreEscaped(script)) } }
            }
        }
    };
    page.into_string()
}

fn summary(run: &Run) -> String {
    let count =
        |outcome| run.operations.iter().filter(|operation| operation.outcome() == outcome).count();
    let mut parts = Vec::new();
    parts.extend(run.about.seed.map(|seed| format!("seed {seed}")));
    parts.extend(run.about.fencing.as_deref().map(|fencing| match fencing {
        "none" => "unfenced protocol".to_owned(),
        "epoch" => "fenced protocol".to_owned(),
        other => format!("fencing {other}"),
    }));
    parts.push(format!(
        "{}: {} ok, {} failed, {} with an unknown outcome",
        counted(run.operations.len(), "operation"),
        count(EventKind::Ok),
        count(EventKind::Fail),
        count(EventKind::Info),
    ));
    parts.join(" · ")
}

fn headline(findings: &[Finding], run: &Run) -> String {
    let checked = run.verdicts.len();
    let unknown = run.verdicts.iter().filter(|(_, verdict)| verdict.is_unknown()).count();
    match (findings.len(), unknown) {
        (0, 0) => format!("All {checked} checked guarantees hold"),
        (0, _) => format!("No violation; {unknown} of {checked} guarantees could not be checked"),
        (violated, _) => format!("{violated} of {checked} guarantees are violated"),
    }
}

fn verdicts(run: &Run, findings: &[Finding]) -> Markup {
    let with = |wanted: fn(&Verdict) -> bool| {
        run.verdicts.iter().filter(move |(_, verdict)| wanted(verdict))
    };
    html! {
        @for (number, finding) in findings.iter().enumerate() {
            details.finding name="finding" data-finding=(number) open[number == 0] {
                summary {
                    (name(finding.guarantee)) " " span { (finding.sentence) }
                }
                p.muted { "Violated guarantee: " (finding.guarantee.explanation().summary) }
                ol.steps {
                    @for (index, step) in finding.steps.iter().enumerate() {
                        li.evidence[step.is_evidence] {
                            button type="button" data-step=(index) title="Show in the timeline" {
                                span.time { (run.clock.text(step.to)) }
                                span.actor { (step.actor) }
                                span.text {
                                    (step.text)
                                    @if let Some(remark) = &step.remark { strong { (remark) } }
                                }
                            }
                        }
                    }
                }
            }
        }
        @if with(Verdict::is_unknown).next().is_some() {
            details.unknown {
                summary { "Not checked: " (with(Verdict::is_unknown).count()) }
                ul {
                    @for (guarantee, verdict) in with(Verdict::is_unknown) {
                        @if let Verdict::Unknown(reason) = verdict {
                            li { (name(*guarantee)) " " (reason) }
                        }
                    }
                }
            }
        }
        @if with(Verdict::holds).next().is_some() {
            p.holds {
                "Holds: "
                @for (guarantee, _) in with(Verdict::holds) { (name(*guarantee)) " " }
            }
        }
    }
}

fn name(guarantee: Guarantee) -> Markup {
    let summary = guarantee.explanation().summary;
    html! { b.guarantee title=(summary) { (guarantee.name().replace('_', " ")) } }
}

/// `has_events` is for runs whose nodes and faults are known.
fn timeline(has_events: bool) -> Markup {
    let of_events =
        [("fault", "fault"), ("down", "node down or paused"), ("event", "event of a node")];
    let legend = [
        ("write", "write, delete"),
        ("read", "read"),
        ("failed", "failed"),
        ("unknown", "unknown outcome"),
    ];
    let legend = legend.iter().chain(of_events.iter().filter(|_| has_events));
    html! {
        section #timeline {
            h2 { "Timeline" }
            form.controls #filters {
                label { "Key " input #key list="keys" placeholder="all" autocomplete="off" size="8"; }
                datalist #keys {}
                label { "Client " select #client { option value="" { "all" } } }
                fieldset {
                    @for (outcome, text) in ["ok", "failed", "unknown"].iter().enumerate() {
                        label { input type="checkbox" name="outcome" value=(outcome) checked; " " (text) }
                    }
                }
                span.buttons {
                    button type="button" data-zoom="0.5" title="Zoom in (+)" { "+" }
                    button type="button" data-zoom="2" title="Zoom out (−)" { "−" }
                    button type="button" data-zoom="all" title="Show the whole run (0)" { "Whole run" }
                }
            }
            div.chart {
                canvas #lanes tabindex="0" role="img"
                    aria-label="Timeline of nodes and clients. Arrow keys move, plus and minus zoom, N and P select operations." {}
                div #tip role="status" hidden {}
            }
            p.legend {
                @for (class, text) in legend { span { i class=(class) {} (text) } }
            }
            p.muted {
                "Drag to move. Zoom with Ctrl and the wheel, or with a double click. Keys: "
                kbd { "←" } " " kbd { "→" } " move, " kbd { "+" } " " kbd { "−" } " zoom, " kbd { "0" }
                " whole run, " kbd { "N" } " " kbd { "P" } " next and previous operation."
            }
        }
    }
}

fn charts() -> Markup {
    html! {
        section #charts {
            h2 { "Rates and latencies" }
            div.chart { canvas #rates role="img" aria-label="Operations per second by outcome, and latencies of ok operations" {} }
            p.legend {
                @for (class, text) in [
                    ("write", "ok"), ("failed", "failed"), ("unknown", "unknown outcome"),
                    ("median", "median latency of ok operations"), ("p99", "99th percentile"),
                ] {
                    span { i class=(class) {} (text) }
                }
            }
        }
    }
}

/// A diagram for each violation. The script shows that of the open one.
fn messages(run: &Run, lanes: &[NodeLane], findings: &[Finding]) -> Markup {
    html! {
        section #messages {
            h2 { "Messages around the evidence" }
            @if run.messages.is_none() {
                p.muted { "This run has no recorded messages between the nodes: there is no messages.jsonl beside its history." }
            } @else {
                @for (number, finding) in findings.iter().enumerate() {
                    figure data-diagram=(number) hidden[number > 0] {
                        @match diagram(run, lanes, finding) {
                            Some(Diagram { drawing, size }) => (drawing.embedded(size, DIAGRAM)),
                            None => p.muted { "The evidence of " (name(finding.guarantee)) " includes no messages." }
                        }
                    }
                }
                p.muted {
                    "Time goes down, not to scale. A thick line is a writer, in the colour of its epoch; a broken line is "
                    "a node that is down or paused. A message that ends in a cross was lost."
                }
            }
        }
    }
}

/// Draws the messages around the first violation that has some, as an SVG file.
pub fn diagram_alone(run: &Run) -> Option<String> {
    let (lanes, faults) = (lanes(run), faults(run));
    let findings = findings(run, &lanes, &faults);
    let diagram = |finding| diagram(run, &lanes, finding);
    let Diagram { drawing, size } = findings.iter().find_map(diagram)?;
    Some(drawing.file(size, DIAGRAM))
}

fn order_section(run: &Run, order: &Order) -> Markup {
    let skipped = order.placed.len().saturating_sub(ORDER_SHOWN_MAX);
    let text = |index: u32| {
        let operation = &run.operations[index as usize];
        format!("{} {}", operation.function, operation.value())
    };
    let chip = |index: u32, class: &str| {
        let operation = &run.operations[index as usize];
        html! {
            li class=(class) {
                button type="button" data-operation=(index) title="Show in the timeline" {
                    (text(index)) small { (operation.client()) }
                }
            }
        }
    };
    html! {
        section #order {
            h2 { "Order of the operations on " (order.key) }
            p {
                "If the store were linearizable, some order would explain every result. The longest one that fits has "
                (order.placed.len()) " operations"
                @if order.misfit.is_some() { ". The marked operation has no place after them" }
                ". Failed operations are no part of an order. "
                button type="button" data-key=(order.key) { "Show only " (order.key) " in the timeline" }
            }
            ol.order start=(skipped + 1) {
                @if skipped > 0 { li.muted { (skipped) " earlier" } }
                @for index in &order.placed[skipped..] { (chip(*index, "placed")) }
                @if let Some(misfit) = order.misfit { (chip(misfit, "misfit")) }
            }
        }
    }
}

fn commands(run: &Run, is_wrong: bool) -> Markup {
    let path = if run.path.contains(|c: char| c.is_whitespace() || c == '\'') {
        format!("'{}'", run.path.replace('\'', r"'\''"))
    } else {
        run.path.clone()
    };
    let check = format!("cargo checker check {path}");
    // A run of real processes can only be checked again.
    let replay = run.about.replay.clone();
    let replay = replay.filter(|replay| !replay.starts_with("cargo checker check "));
    let commands = [
        ("Replay the run, event by event", replay),
        (
            "Find the smallest scenario that still fails",
            run.about.shrink.clone().filter(|_| is_wrong),
        ),
        ("Check the history again", Some(check)),
        (
            "Open the run in Perfetto",
            Some(format!("cargo checker report {path} --format chrome-trace -o trace.json")),
        ),
    ];
    html! {
        section #commands {
            h2 { "Commands" }
            dl {
                @for (purpose, command) in commands {
                    @if let Some(command) = command { dt { (purpose) } dd { code { (command) } } }
                }
            }
            @if let Some(scenario) = &run.scenario {
                details { summary { "Scenario" } pre { (scenario) } }
            }
        }
    }
}
