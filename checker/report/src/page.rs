//! The page: one HTML file with its style, its script and its data.

mod bisection;

use std::{
    collections::hash_map::DefaultHasher,
    hash::{Hash, Hasher},
    path::Path,
};

use maud::{DOCTYPE, Html, html};

use crate::{
    cycle,
    data::{PageData, embedded},
    diagram::{Diagram, diagram, ending},
    drawing::COLOURS,
    excuses,
    faults::{Fault, faults},
    findings::{Finding, Step, findings, replaced_writers},
    leaders, logs,
    nodes::{NodeLane, lanes},
    run::{Counts, Order, Run},
    stacks, traffic,
};
use checker::{
    Verdict,
    analysis::NamedVerdict,
    history::{Access, EventKind},
    maelstrom::Promise,
    registry,
    text::{counted, listed, printable, quoted, shortened},
};

const STYLE: &str = include_str!("page/style.css");

const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("page/data.js"),
    include_str!("page/timeline.js"),
    include_str!("page/leaders.js"),
    include_str!("page/charts.js"),
    include_str!("page/bisection.js"),
    include_str!("page/controls.js"),
);

/// Accessible description of a message diagram.
const DIAGRAM: &str = "Messages around the evidence";

const LAST_MESSAGES: &str = "The last messages";

const CYCLE: &str = "A cycle of dependencies between transactions";

/// Maximum number of characters of the title.
const TITLE_MAX: usize = 160;

/// Maximum number of faults on the first screen.
const CAUSES_MAX: usize = 4;

/// Maximum number of lost writes of disks that are shown for each of them.
const DISK_LOSSES_MAX: usize = 2;

/// Maximum number of operations that are shown of an order.
const ORDER_SHOWN_MAX: usize = 12;

/// Renders the report of a run as one self-contained HTML page.
pub fn page(run: &Run) -> String {
    let lanes = lanes(run);
    let faults = faults(run);
    let findings = findings(run, &lanes, &faults);
    let data = embedded(&PageData::new(run, &lanes, &faults, &findings));

    let failure = failure(run, &findings);
    let title = failure.clone().unwrap_or_else(|| name_of_run(run));
    let has_operations = !run.operations.is_empty();
    let has_logs = !run.printed.is_empty() || run.has_traffic();
    let has_failed = !findings.is_empty() || !run.about.failures.is_empty();

    // The first screen has the failure, its faults and its diagram.
    let diagrams = if findings.is_empty() {
        last_messages(run, &lanes)
    } else {
        run.messages.as_ref().map(|_| messages(run, &lanes, &findings))
    };
    let body = html! {
        (header(run, &title))
        div.overview {
            div {
                @if let Some(time) = &run.about.stopped_at {
                    h2 { "Stopped at " (time) ", without a verdict" }
                }
                @for error in run.errors.iter().chain(&run.about.failures) {
                    p.error role="alert" { @for line in error.lines() { (line) " " br; } }
                }
                @if has_failed { (causes(run, &faults, findings.first())) }
                (verdicts_section(run, &lanes, &findings))
                @if failure.is_some() { (statistics(run)) }
            }
            @if let Some(diagrams) = diagrams { (diagrams) }
        }
        (excuses::section(&run.about.excused))
        @if let Some(text) = &run.stacks { (stacks::section(text)) }
        @if has_operations { (timeline(run, !faults.is_empty())) }
        @if let Some(found) = &run.bisection { (bisection::section(run, &lanes, found)) }
        @if has_logs { (logs::section(run, &faults, &findings)) }
        @if has_operations {
            @if run.clock.is_time { (charts()) }
            (traffic::losses(run))
            @if let Some(order) = &run.order { (order_section(run, order)) }
        }
        (commands(run, has_failed))
        script #data type="application/json" { (data) }
    };

    let mut script = String::new();
    if has_operations {
        script += SCRIPT;
    }
    if has_logs {
        script += logs::SCRIPT;
    }
    document(&title, body, &script)
}

/// Wraps `body` in an HTML document with the shared style. Its content security policy allows only
/// `script` to run, and blocks all network requests.
pub fn document(title: &str, body: Html, script: &str) -> String {
    let body = body.into_string();
    let style = [COLOURS, STYLE].concat();

    // No text on the page can contain the hash of the whole page.
    let mut hasher = DefaultHasher::new();
    body.hash(&mut hasher);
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
                style nonce=(nonce) { (Html::from_already_escaped(style)) }
            }
            body {
                main { (Html::from_already_escaped(body)) }
                @if !script.is_empty() {
                    script nonce=(nonce) { (Html::from_already_escaped(script.to_owned())) }
                }
            }
        }
    };
    page.into_string()
}

/// Whether a text is a [`document`], of this version or an earlier one.
pub fn is_document(text: &str) -> bool {
    text.contains(r#"content="default-src 'none'; script-src 'nonce-"#)
}

/// Whether a text is a [`document`], a [diagram](diagram_svg) or a [trace](crate::trace()).
pub fn is_output(text: &str) -> bool {
    is_document(text)
        || text.starts_with("<svg") && text.contains("svg { background: var(--background) }")
        || text.starts_with(r#"{"displayTimeUnit":"ms","traceEvents":"#)
}

/// The name of the scenario, or else of the history's file.
fn name_of_run(run: &Run) -> String {
    let file = Path::new(&run.path).file_name().unwrap_or_default().to_string_lossy();
    printable(run.about.scenario.as_deref().unwrap_or(&file)).into_owned()
}

/// What went wrong, in one clause. `None` if nothing did.
fn failure(run: &Run, findings: &[Finding]) -> Option<String> {
    let violation = findings.first().filter(|finding| finding.is_violation);
    let sentence = match (violation, run.about.failures.first()) {
        (Some(finding), _) if finding.breaks_promise(run) => &finding.sentence,
        (_, Some(failure)) => failure,
        (violation, None) => &violation?.sentence,
    };

    let clause = sentence.lines().next()?.split("; ").next()?;
    Some(shortened(&printable(clause), TITLE_MAX))
}

/// The last faults before a failure. In a shrunk run, these are the faults that it needs.
fn causes(run: &Run, faults: &[Fault], finding: Option<&Finding>) -> Html {
    let end = finding.and_then(|finding| finding.steps.last()).map_or(u64::MAX, |step| step.to);
    let before = &faults[..faults.partition_point(|fault| fault.from <= end)];
    let (earlier, shown) = before.split_at(before.len().saturating_sub(CAUSES_MAX));

    html! {
        @if !shown.is_empty() {
            section #faults {
                h2 { "Faults before the failure" }
                @if !earlier.is_empty() {
                    p.muted { "The timeline has " (counted(earlier.len(), "earlier fault")) "." }
                }
                ul {
                    @for fault in shown {
                        li {
                            span.time { (run.clock.text(fault.from)) } " "
                            span {
                                (fault.text)
                                @if fault.from < fault.to {
                                    " " small { "(until " (run.clock.text(fault.to)) ")" }
                                }
                                (disk_losses(run, fault))
                            }
                        }
                    }
                }
            }
        }
    }
}

/// What the disks of the nodes have lost when a fault began.
fn disk_losses(run: &Run, fault: &Fault) -> Html {
    let losses = Vec::from_iter(run.events.iter().filter(|event| {
        event.kind.has_name("disk_loss") && run.clock.of_node(event) == fault.from
    }));

    html! {
        @for loss in losses.iter().take(DISK_LOSSES_MAX) {
            @if let Some((node, sentence)) = loss.node.zip(loss.kind.sentence(false)) {
                br; span.muted { "n" (node) ": " (printable(&sentence)) }
            }
        }
        @if losses.len() > DISK_LOSSES_MAX {
            br; span.muted { "and " (losses.len() - DISK_LOSSES_MAX) " more" }
        }
    }
}

fn statistics(run: &Run) -> Html {
    html! { @for line in &run.about.statistics { p.muted { (line) } } }
}

fn header(run: &Run, title: &str) -> Html {
    let name = name_of_run(run);
    let has_failed = title != name;
    let about = Vec::from_iter(has_failed.then_some(&name).into_iter().chain(&run.about.title));

    html! {
        header {
            h1.failed[has_failed] { (title) }
            @if let Some((first, rest)) = about.split_first() {
                p.title { (first) @for part in rest { ": " (part) } }
            }
            p.muted { (summary(run)) }
            @if !has_failed { (statistics(run)) }
            @if let (Some(analysis), None) = (&run.analysis, &run.about.scenario) {
                @for line in &analysis.reading { p.muted { "Reading: " (line) } }
            }
        }
    }
}

fn summary(run: &Run) -> String {
    let count =
        |outcome| run.operations.iter().filter(|operation| operation.outcome() == outcome).count();
    let mut parts = Vec::new();
    parts.extend(run.about.outcome.iter().map(|outcome| outcome.replace('_', " ").to_uppercase()));
    parts.extend(run.about.seed.map(|seed| format!("seed {seed}")));
    parts.extend(run.about.system.clone());
    if let Some(variant) = &run.about.variant
        && variant != "default"
    {
        parts.push(format!("variant {variant}"));
    }
    if let (Some(analysis), None) = (&run.analysis, &run.about.scenario) {
        let inferred = if analysis.model_inferred { ", inferred from the operations" } else { "" };
        parts.push(format!("model {}{inferred}", analysis.model));
    }

    let Counts { ok, fail, info } = run.about.counts.unwrap_or_else(|| Counts {
        ok: count(EventKind::Ok),
        fail: count(EventKind::Fail),
        info: count(EventKind::Info),
    });
    let all = counted(ok.saturating_add(fail).saturating_add(info), "operation");
    let counts = [(ok, "ok"), (fail, "failed"), (info, "with an unknown outcome")];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts = Vec::from_iter(counts.map(|(count, outcome)| format!("{count} {outcome}")));
    parts.extend((!counts.is_empty()).then(|| format!("{all}: {}", counts.join(", "))));
    parts.join(" · ")
}

/// The checks whose verdicts meet a condition.
fn with_verdict(run: &Run, is_wanted: fn(&Verdict) -> bool) -> impl Iterator<Item = &NamedVerdict> {
    run.verdicts().iter().filter(move |named| is_wanted(&named.checked.verdict))
}

fn headline(run: &Run) -> String {
    let count = |is_wanted| with_verdict(run, is_wanted).count();
    let checked = run.verdicts().len();

    match (run.verdicts(), count(Verdict::is_violated), count(Verdict::is_unknown)) {
        (_, 0, _) if run.about.inconclusive => match run.about.outcome.as_deref() {
            Some("inconclusive") => "The run is inconclusive".to_owned(),
            Some("error") => "The set-up of the run does not work".to_owned(),
            _ => "The run has failed".to_owned(),
        },
        ([only], ..) => {
            format!("{}: {}", only.guarantee.replace('_', " "), only.checked.verdict.word())
        }
        (_, 0, 0) => format!("All {checked} checks hold"),
        (_, 0, unknown) => {
            format!("No violation; {unknown} of {checked} checks have no verdict")
        }
        (_, 1, _) => format!("1 of {checked} checks is violated"),
        (_, violated, _) => format!("{violated} of {checked} checks are violated"),
    }
}

/// Whether there are violations, and the system promises none of these checks.
fn breaks_no_promise(run: &Run) -> bool {
    let violated: Vec<&NamedVerdict> = with_verdict(run, Verdict::is_violated).collect();
    let are_optional =
        violated.iter().all(|named| run.about.not_promised.contains(&named.guarantee));
    run.about.failures.is_empty() && !violated.is_empty() && are_optional
}

fn verdicts_section(run: &Run, lanes: &[NodeLane], findings: &[Finding]) -> Html {
    if run.verdicts().is_empty() {
        return leaders::summary(run, lanes, false);
    }

    html! {
        section #verdicts {
            h2 { (headline(run)) @if breaks_no_promise(run) { ", but no promise is broken" } }
            @if !findings.is_empty() {
                @for sentence in replaced_writers(run, lanes) { p.cause { (sentence) } }
            }
            (leaders::summary(run, lanes, !findings.is_empty()))
            (verdicts(run, findings))
        }
    }
}

fn verdicts(run: &Run, findings: &[Finding]) -> Html {
    let unknown: Vec<&NamedVerdict> = with_verdict(run, Verdict::is_unknown).collect();
    let holding: Vec<&NamedVerdict> = with_verdict(run, Verdict::holds).collect();

    html! {
        @for checked in run.verdicts().iter().map(|named| &named.checked) {
            @if !checked.ruled_out.is_empty() {
                p { "Ruled out, at least: " (checked.ruled_out.join(", ")) }
            }
            @for note in &checked.notes { p.muted { "Note: " (note) } }
        }
        @if let Some((first, others)) = findings.split_first() {
            (finding_details(run, 0, first))

            // One bug usually violates several checks.
            @if !others.is_empty() {
                details.others {
                    summary {
                        "Also found: "
                        (listed(others.iter().map(|other| other.heading().0.replace('_', " "))))
                    }
                    @for (number, other) in (1..).zip(others) {
                        (finding_details(run, number, other))
                    }
                }
            }
        }

        @if !unknown.is_empty() {
            details.unknown open[run.verdicts().len() == 1] {
                summary { "Not checked: " (unknown.len()) }
                ul {
                    @for named in &unknown {
                        @if let Verdict::Unknown(reason) = &named.checked.verdict {
                            li { (name(&named.guarantee)) ": " (reason) }
                        }
                    }
                }
            }
        }
        @if !holding.is_empty() {
            p.holds {
                "Holds: "
                @for named in &holding { (name(&named.guarantee)) " " }
            }
        }
    }
}

/// A finding with its evidence. All findings share a `name`, so the browser keeps only one open.
fn finding_details(run: &Run, number: usize, finding: &Finding) -> Html {
    let is_promised = !run.about.not_promised.contains(&finding.guarantee);
    let is_allowed = !finding.is_violation || !is_promised;
    let (heading, sentence) = finding.heading();

    html! {
        details.finding.allowed[is_allowed] name="finding" data-finding=(number) open[number == 0] {
            summary {
                @if !finding.is_violation {
                    b { (heading) " (allowed)" }
                } @else if is_promised {
                    (name(heading))
                } @else {
                    b { (heading.replace('_', " ")) " (not promised)" }
                }
                ": " span { (breakable(sentence)) }
            }
            @if let Some(summary) = meaning(&finding.guarantee).filter(|_| finding.is_violation) {
                p.muted { "The check requires: " (summary) }
            }

            @if !finding.evidence.premises.is_empty() {
                p {
                    b { "Why the writes are in this order" }
                    " (an arrow means \"must come before\"):"
                }
            }
            @for premise in &finding.evidence.premises { p.premise { (printable(premise)) } }
            @if let Some(Diagram { drawing, size }) = cycle::diagram(run, finding) {
                figure.cycle { (drawing.embedded(size, CYCLE)) }
            }

            ol.steps {
                @for (index, step) in finding.steps.iter().enumerate() {
                    (step_item(run, index, step))
                }
            }
        }
    }
}

fn step_item(run: &Run, index: usize, step: &Step) -> Html {
    html! {
        li.evidence[step.is_evidence] {
            button type="button" data-step=(index) title="Show in the timeline" {
                span.time { (run.clock.text(step.to)) } " "
                span.actor { (step.actor) } " "
                span.text {
                    (breakable(&step.text))
                    @if step.from < step.to {
                        " " small { "(started at " (run.clock.text(step.from)) ")" }
                    }
                    @if let Some(remark) = &step.remark { " " strong { (remark) } }
                }
            }
        }
    }
}

/// A text whose lists may break after a comma.
fn breakable(text: &str) -> Html {
    html! {
        @for part in text.split_inclusive(',') {
            (part)
            @if part.len() < 24 && part.ends_with(',') { wbr; }
        }
    }
}

/// What a check promises.
fn meaning(guarantee: &str) -> Option<String> {
    let is_strict = |promise: &Promise| promise.name() == guarantee && promise.is_strict();
    let strict =
        if Promise::ALL.iter().any(is_strict) { " Maelstrom does not check this." } else { "" };
    Some(format!("{}{strict}", registry::find(guarantee)?.summary))
}

fn name(guarantee: &str) -> Html {
    html! { b.guarantee title=[meaning(guarantee)] { (guarantee.replace('_', " ")) } }
}

/// An entry of a legend: a sample in the style of `class`, and its meaning.
fn swatch(class: &str, text: &str) -> Html {
    html! { span { i class=(class) {} (text) } " " }
}

/// The legend of the timeline, without the symbols that the run cannot have.
fn legend(run: &Run, has_faults: bool) -> Html {
    let has_events = !run.events.is_empty();
    let has_reads = run.operations.iter().any(|operation| operation.access == Access::Read);
    let changes = if !has_reads {
        "ok"
    } else if !run.is_of_registers() {
        "update"
    } else if run.history.has("cas") {
        "write, cas"
    } else {
        "write, delete"
    };
    let event = if run.has_unknown_protocol { "line of output" } else { "node event" };

    html! {
        p.legend {
            (swatch("write", changes))
            @if has_reads { (swatch("read", "read")) }
            (swatch("failed", "failed"))
            (swatch("unknown", "unknown outcome"))
            @if has_events || has_faults { (swatch("fault", "fault")) }
            @if has_events {
                (swatch("down", "node down or paused"))
                (swatch("event", event))
            }
            @if run.has_unknown_protocol { (swatch("served", "operation that a node has served")) }
        }
    }
}

fn timeline(run: &Run, has_faults: bool) -> Html {
    html! {
        section #timeline {
            h2 { "Timeline" }
            form.controls #filters {
                label {
                    "Key " input #key list="keys" placeholder="all" autocomplete="off" size="8";
                }
                datalist #keys {}
                label { "Client " select #client { option value="" { "all" } } }
                fieldset {
                    @for (outcome, text) in ["ok", "failed", "unknown"].iter().enumerate() {
                        label {
                            input type="checkbox" name="outcome" value=(outcome) checked; " " (text)
                        }
                        " "
                    }
                }
                span.buttons {
                    button type="button" data-zoom="0.5" title="Zoom in (+)" { "+" } " "
                    button type="button" data-zoom="2" title="Zoom out (−)" { "−" } " "
                    button type="button" data-zoom="all" title="Show the whole run (0)" {
                        "Whole run"
                    }
                }
            }
            div.chart {
                canvas #lanes tabindex="0" role="img"
                    aria-label="Timeline of nodes and clients. Arrow keys pan, plus and minus \
                                zoom, N and P select operations." {}
                div #tip role="status" hidden {}
            }
            (legend(run, has_faults))
            (leaders::provenance(run))
            p.muted {
                "Drag to pan. To zoom, double-click or hold Ctrl and scroll. Keys: "
                kbd { "←" } " " kbd { "→" } " pan, "
                kbd { "+" } " " kbd { "−" } " zoom, "
                kbd { "0" } " whole run, "
                kbd { "N" } " " kbd { "P" } " next and previous operation."
            }
        }
    }
}

fn charts() -> Html {
    html! {
        section #charts {
            h2 { "Rates and latencies" }
            div.chart {
                canvas #rates role="img"
                    aria-label="Operations per second by outcome, and latencies of ok operations" {}
            }
            p.legend {
                (swatch("write", "ok"))
                (swatch("failed", "failed"))
                (swatch("unknown", "unknown outcome"))
                (swatch("median", "median latency of ok operations"))
                (swatch("p99", "99th percentile"))
            }
        }
    }
}

/// A diagram for each violation. The script shows that of the open one.
fn messages(run: &Run, lanes: &[NodeLane], findings: &[Finding]) -> Html {
    html! {
        section #messages {
            h2 { (DIAGRAM) }
            @for (number, finding) in findings.iter().enumerate() {
                figure data-diagram=(number) hidden[number > 0] {
                    @match diagram(run, lanes, finding) {
                        Some(Diagram { drawing, size }) => (drawing.embedded(size, DIAGRAM)),
                        None => p.muted {
                            "The evidence of " (name(&finding.guarantee)) " includes no messages."
                        }
                    }
                }
            }
            (diagram_legend(run))
        }
    }
}

/// The last messages of a run that a crash or `--until` has cut short.
fn last_messages(run: &Run, lanes: &[NodeLane]) -> Option<Html> {
    let is_cut_short = !run.about.failures.is_empty() || run.about.stopped_at.is_some();
    if !is_cut_short || run.messages.is_none() || !run.clock.is_time {
        return None;
    }

    let Diagram { drawing, size } = ending(run, lanes)?;
    Some(html! {
        section #messages {
            h2 { (LAST_MESSAGES) }
            figure { (drawing.embedded(size, LAST_MESSAGES)) }
            (diagram_legend(run))
        }
    })
}

fn diagram_legend(run: &Run) -> Html {
    html! {
        p.muted {
            "Time runs downward and is not to scale; a dotted line marks a gap. "
            @if run.claims.iter().any(|claim| claim.source.is_answer()) {
                "A thick line joins a node's claims to lead"
            } @else if run.has_traffic() {
                "A thick line is a leader"
            } @else if run.has_unknown_protocol {
                "A dot is a line on stderr. A thick line is a leader"
            } @else {
                "A thick line is a writer, in the colour of its epoch"
            }
            "; a dashed one is "
            "a node that is down or paused. A message that ends in a cross was lost."
            @if run.has_traffic() {
                " One that is held up arrives late, since TCP sends it again. A grey arrow is one write to "
                "a socket. The diagram has a selection; " a href="#printed" { "the list" }
                " has the others."
            }
        }
    }
}

/// Draws the first cycle of transactions, or else the messages around the first violation that has
/// some, as an SVG file.
pub fn diagram_svg(run: &Run) -> Option<String> {
    let lanes = lanes(run);
    let faults = faults(run);
    let findings = findings(run, &lanes, &faults);

    let cycle = findings.iter().find_map(|finding| cycle::diagram(run, finding));
    if let Some(Diagram { drawing, size }) = cycle {
        return Some(drawing.file(size, CYCLE));
    }

    let diagram = |finding| diagram(run, &lanes, finding);
    let Diagram { drawing, size } = findings.iter().find_map(diagram)?;
    Some(drawing.file(size, DIAGRAM))
}

fn order_section(run: &Run, order: &Order) -> Html {
    let skipped = order.placed.len().saturating_sub(ORDER_SHOWN_MAX);
    let chip = |index: u32, class: &str| {
        let operation = &run.operations[index as usize];
        html! {
            li class=(class) {
                button type="button" data-operation=(index) title="Show in the timeline" {
                    (operation.call()) " " small { (operation.client()) }
                }
            }
        }
    };

    html! {
        section #order {
            h2 { "Order of the operations" @if let Some(key) = &order.key { " on key " (key) } }
            p {
                "In a linearizable history, some order of the operations explains every result. "
                "The longest valid order found has "
                (counted(order.placed.len(), "operation"))
                ". The marked operation cannot follow them. "
                @if let Some(key) = &order.key {
                    button type="button" data-key=(key) {
                        "Show only key " (key) " in the timeline"
                    }
                }
            }
            ol.order start=(skipped + 1) {
                @if skipped > 0 { li.muted { (skipped) " earlier" } }
                @for index in &order.placed[skipped..] { (chip(*index, "placed")) }
                (chip(order.misfit, "misfit"))
            }
        }
    }
}

fn commands(run: &Run, is_wrong: bool) -> Html {
    let path = printable(&format!("{}{}", quoted(&run.path), run.flags)).into_owned();

    let mut commands = Vec::new();
    if run.about.is_repeatable()
        && let Some(replay) = &run.about.replay
    {
        commands.push(("Replay the run, event by event", replay.clone()));
    }
    if is_wrong && let Some(shrink) = &run.about.shrink {
        commands.push(("Find the smallest scenario that still fails", shrink.clone()));
    }
    if !run.about.own_checks {
        commands.push(("Check the history again", format!("splitbrain check {path}")));
    }
    let export = format!("splitbrain check {path} --out trace.json");
    commands.push(("Open the run in Perfetto", export));

    html! {
        section #commands {
            h2 { "Commands" }
            dl {
                @for (purpose, command) in commands {
                    dt { (purpose) } " " dd { code { (command) } }
                }
            }
            @if let Some(scenario) = &run.scenario {
                details { summary { "Scenario" } pre { (scenario) } }
            }
        }
    }
}
