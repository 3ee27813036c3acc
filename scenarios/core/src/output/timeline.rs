//! Timeline of one run, event by event: the faults, the role changes, and the operations of the
//! clients.
//!
//! Events that happen for every entry on every node are left out, because they are only noise.
//! Every event that proves a violation is included and marked.

mod around;
mod colour;
mod programs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use checker::node_events::{Configuration, Transition};
use checker::{
    Event, EventKind, Guarantee, Level, NodeEvent, NodeEventKind, Verdict, Version, Witness,
};

pub use self::around::Around;
pub use self::colour::colourize;
use crate::output::run_dir::replay_command;
use crate::run::result::{RunResult, SeedReport};
use crate::spec::scenario::Scenario;
use crate::units::HumanDuration;

/// Maximum events of a timeline around the verdict. With the head and the verdict it fits a screen.
const BRIEF_EVENTS_MAX: usize = 36;

/// Renders the timeline of a run.
#[must_use]
pub fn render(scenario: &Scenario, report: &SeedReport, result: &RunResult) -> String {
    render_kept(scenario, report, result, None, false)
}

/// Renders the events around a focus. Returns `None` if the run does not contain the focus.
#[must_use]
pub fn render_around(
    around: &Around,
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
) -> Option<String> {
    let evidence = evidence(report);
    if !scenario.is_simulated() && *around == Around::Verdict && evidence.is_empty() {
        // A node that misbehaves ends the run.
        let last = result.history.iter().rev().take(if report.failures.is_empty() { 0 } else { 4 });
        return Some(render_kept(
            scenario,
            report,
            result,
            Some(last.filter_map(|it| it.index).collect()),
            true,
        ));
    }
    let mut kept = around::cut(around, result, &evidence)?;
    let is_brief = *around == Around::Verdict;
    if is_brief {
        kept = around::nearest(&kept, &evidence, BRIEF_EVENTS_MAX);
    }
    Some(render_kept(scenario, report, result, Some(kept), is_brief))
}

/// Renders the loss of an acknowledged write in a few lines: the last fault before it, its
/// acknowledgement, the next writers, and the final log. Returns `None` if no write was lost.
#[must_use]
pub fn render_lost_write(report: &SeedReport, result: &RunResult) -> Option<String> {
    let lost = report.verdicts.iter().find_map(|(guarantee, verdict)| {
        let Verdict::Violated(evidence) = verdict else {
            return None;
        };
        (*guarantee == Guarantee::NoLostWrite).then_some(evidence)
    })?;
    let (invoke, completion) = lost.events.iter().find_map(|witness| match witness {
        Witness::Operation { invoke, completion, .. } => Some((invoke, completion.as_ref()?)),
        Witness::Node(_) => None,
    })?;
    let written = completion.index?;
    let shard = completion.shard.unwrap_or(0);
    let begins = |event: &&NodeEvent| match &event.kind {
        NodeEventKind::Other { kind, fields } => {
            kind == "fault" && fields.get("phase").is_some_and(|phase| phase == "begin")
        }
        _ => false,
    };
    let mut faults = result.events.iter().filter(begins);
    let fault = faults.rfind(|event| event.index < written);
    let writers = result.events.iter().filter(|event| {
        let is_promoted = matches!(event.kind.node_event(), Some(Transition::Promoted { .. }));
        is_promoted && event.kind.shard() == Some(shard)
    });
    let writers = writers.filter(|event| fault.is_none_or(|fault| event.index > fault.index));
    let end = lost.events.iter().find_map(|witness| match witness {
        Witness::Node(event) => Some(event.index),
        Witness::Operation { .. } => None,
    });
    let mut kept: BTreeSet<u64> = writers.take(2).map(|event| event.index).collect();
    kept.extend(fault.map(|event| event.index));
    kept.extend(invoke.index);
    kept.extend([written]);
    kept.extend(end);
    let mut timeline = TimelineWriter::new(evidence(report), Some(kept), true);
    timeline.body(result).expect("a string takes everything");
    Some(format!("{}So {}.\n", timeline.text, lost.why))
}

fn render_kept(
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
    kept: Option<BTreeSet<u64>>,
    is_brief: bool,
) -> String {
    let mut timeline = TimelineWriter::new(evidence(report), kept, is_brief);
    timeline.head(scenario, report).expect("a string takes everything");
    let body = if scenario.has_stdio_nodes() {
        timeline.body_of_programs(result)
    } else {
        timeline.body(result)
    };
    body.expect("a string takes everything");
    if let Some(time) = result.stopped_at {
        let time = HumanDuration(time);
        timeline.text += &format!("\nStopped at {time}. A part of a run gets no verdict.");
    }
    timeline.verdict(scenario, report).expect("a string takes everything");
    timeline.text
}

/// Indexes of all events that prove a violation.
fn evidence(report: &SeedReport) -> BTreeSet<u64> {
    let mut places = BTreeSet::new();
    for (_, verdict) in &report.verdicts {
        let Verdict::Violated(evidence) = verdict else {
            continue;
        };
        for witness in &evidence.events {
            match witness {
                Witness::Operation { invoke, completion, .. } => {
                    places.extend(invoke.index);
                    places.extend(completion.as_ref().and_then(|completion| completion.index));
                }
                Witness::Node(event) => drop(places.insert(event.index)),
            }
        }
    }
    places
}

struct TimelineWriter {
    text: String,
    evidence: BTreeSet<u64>,
    /// Indexes of the events to include. If `None`, all are included.
    kept: Option<BTreeSet<u64>>,
    /// Whether to leave out the gap marks and the repeated list of evidence.
    is_brief: bool,
    /// Number of lines left out since the last one.
    left_out: usize,
    /// Shard of every node that has reported the writer role. Several nodes may have it at the same
    /// time.
    writers: BTreeMap<u64, u32>,
    /// Shard of which a node is a member.
    homes: BTreeMap<u64, u32>,
    /// Newest configuration of each shard in the timeline.
    published: BTreeMap<u32, Configuration>,
    /// Refusals in the timeline, by node. They repeat with every message of a deposed writer.
    stale: BTreeSet<(u64, String)>,
}

impl TimelineWriter {
    fn new(evidence: BTreeSet<u64>, kept: Option<BTreeSet<u64>>, is_brief: bool) -> Self {
        Self {
            text: String::new(),
            evidence,
            kept,
            is_brief,
            left_out: 0,
            writers: BTreeMap::new(),
            homes: BTreeMap::new(),
            published: BTreeMap::new(),
            stale: BTreeSet::new(),
        }
    }

    fn head(&mut self, scenario: &Scenario, report: &SeedReport) -> std::fmt::Result {
        let workload = &scenario.workload;
        let text = &mut self.text;
        writeln!(text, "{}: {}", scenario.id, scenario.title)?;
        if !scenario.is_simulated() && scenario.description().events.is_none() {
            let (seed, cluster, duration) = (
                report.seed,
                scenario.subject.rules.describe(scenario),
                HumanDuration(workload.duration),
            );
            let (kind, clients) = (workload.kind, workload.clients);
            return writeln!(
                text,
                "seed {seed}. {cluster}. {kind}, {clients} clients, {duration}. Lines marked >> prove a violation.\n"
            );
        }
        writeln!(
            text,
            "seed {}, {} {}. {}. {} clients, {} keys, {}.",
            report.seed,
            scenario.system().variant_field(),
            scenario.variant,
            scenario.subject.rules.describe(scenario),
            workload.clients,
            workload.keys,
            HumanDuration(workload.duration),
        )?;
        writeln!(
            text,
            "Entries of a shard's log are named EPOCH.OFFSET. Lines marked >> prove a violation.\n"
        )
    }

    fn body(&mut self, result: &RunResult) -> std::fmt::Result {
        let mut history = result.history.iter().peekable();
        let mut events = result.events.iter().peekable();
        loop {
            let asked = history.peek().map_or(u64::MAX, |event| event.index.unwrap_or(0));
            match events.peek() {
                Some(event) if event.index < asked => {
                    let event = events.next().expect("it was peeked at");
                    self.node(event)?;
                }
                _ => match history.next() {
                    Some(event) => self.client(event)?,
                    None => return self.gap(),
                },
            }
        }
    }

    /// Writes the number of lines that were left out.
    fn gap(&mut self) -> std::fmt::Result {
        match std::mem::take(&mut self.left_out) {
            0 => Ok(()),
            _ if self.is_brief => Ok(()),
            1 => writeln!(self.text, "            ... one line left out"),
            lines => writeln!(self.text, "            ... {lines} lines left out"),
        }
    }

    fn line(&mut self, time: u64, index: u64, actor: &str, what: &str) -> std::fmt::Result {
        if self.kept.as_ref().is_some_and(|kept| !kept.contains(&index)) {
            self.left_out += 1;
            return Ok(());
        }
        self.gap()?;
        let mark = if self.evidence.contains(&index) { ">>" } else { "  " };
        let seconds = time as f64 / 1e9;
        writeln!(self.text, "{mark} {seconds:>8.3}s  {actor:<24} {what}")
    }

    fn client(&mut self, event: &Event) -> std::fmt::Result {
        let key = event.key.as_deref().unwrap_or("the data");
        let session = event.session.unwrap_or(event.process);
        let operation = match &*event.f {
            "read" => format!("get {key}{}", event.level.map_or("", level)),
            "write" => format!("set {key} = {}", event.value),
            "delete" => format!("delete {key}"),
            "cas" => format!("cas {key} {}", event.value),
            other => format!("{other} {}", event.value),
        };
        let what = match event.kind {
            EventKind::Invoke => format!("invokes: {operation}"),
            EventKind::Ok => {
                let result = match (&*event.f, &event.value) {
                    ("read", checker::Value::Null) => format!("{operation} -> nothing"),
                    ("read", value) => format!("{operation} -> {value}"),
                    _ => operation,
                };
                let entry = event
                    .version
                    .map_or(String::new(), |version| format!(", entry {}", name(version)));
                let node =
                    event.node.map_or(String::new(), |node| format!(", by {}", self.role(node)));
                format!("ok: {result}{entry}{node}")
            }
            EventKind::Fail => format!("FAIL: {operation} did not happen{}", because(event)),
            EventKind::Info => format!("INFO: {operation}, outcome unknown{}", because(event)),
        };
        self.line(event.time, event.index.unwrap_or(0), &format!("client {session}"), &what)
    }

    /// Name of a node, with its last known role.
    fn role(&self, node: u64) -> String {
        match (self.writers.get(&node), self.homes.get(&node)) {
            (Some(shard), _) => format!("n{node} (writer of {shard})"),
            (None, Some(shard)) => format!("n{node} (replica of {shard})"),
            (None, None) => format!("n{node}"),
        }
    }

    fn node(&mut self, event: &NodeEvent) -> std::fmt::Result {
        let is_evidence = self.evidence.contains(&event.index);
        let Some(what) = self.what(event, is_evidence) else {
            return Ok(());
        };
        let actor = match (event.kind.node_event(), event.node) {
            (Some(Transition::ShardRecord(_)), _) => "coordination".to_owned(),
            (_, Some(node)) => self.role(node),
            (_, None) => "nemesis".to_owned(),
        };
        self.line(event.time, event.index, &actor, &what)
    }

    /// Returns the text of an event, and updates the known roles. Returns `None` for an event that
    /// is not worth a line.
    fn what(&mut self, event: &NodeEvent, is_evidence: bool) -> Option<String> {
        let what = event.kind.sentence(is_evidence)?;
        let NodeEventKind::Node(recorded) = &event.kind else {
            return Some(what);
        };
        let (shard, node) = (event.kind.shard().unwrap_or_default(), event.node?);
        match &recorded.event {
            Transition::ShardRecord(published) => {
                let voters = published.voters.iter();
                self.homes.extend(voters.map(|voter| (*voter, shard)));
                let order = |known: &Configuration| (known.epoch, known.writer);
                let newest = self.published.get(&shard);
                if newest.is_some_and(|newest| order(newest) >= order(published)) {
                    return None; // Every member reports the same record.
                }
                self.published.insert(shard, published.clone());
            }
            Transition::Promoted { .. } => drop(self.writers.insert(node, shard)),
            Transition::Started | Transition::Demoted { .. } => {
                self.writers.remove(&node);
            }
            Transition::RefusedStale { .. } => {
                return self.stale.insert((node, what.clone())).then_some(what);
            }
            _ => {}
        }
        Some(what)
    }

    fn verdict(&mut self, scenario: &Scenario, report: &SeedReport) -> std::fmt::Result {
        let text = &mut self.text;
        let (reads, writes) = (report.ok_reads, report.ok_writes);
        writeln!(text, "\n{reads} reads and {writes} writes of the workload succeeded.")?;
        for note in report.notes.iter().filter(|_| !scenario.is_simulated()) {
            writeln!(text, "Note: {note}")?;
        }
        for failure in &report.failures {
            writeln!(text, "THE RUN FAILED: {failure}")?;
        }
        for (guarantee, verdict) in &report.verdicts {
            let expected = scenario.expected(*guarantee);
            match verdict {
                Verdict::Holds => writeln!(text, "{guarantee:<25} holds")?,
                Verdict::Unknown(reason) => writeln!(text, "{guarantee:<25} UNKNOWN: {reason}")?,
                Verdict::Violated(evidence) => {
                    writeln!(
                        text,
                        "{guarantee:<25} VIOLATED (expected: {expected}): {}",
                        evidence.why
                    )?;
                    // The brief form has marked them in the timeline.
                    for witness in evidence.events.iter().filter(|_| !self.is_brief) {
                        writeln!(text, "    >> {witness}")?;
                    }
                }
            }
        }
        writeln!(text, "Replay: {}", replay_command(scenario, report.seed))
    }
}

fn level(level: Level) -> &'static str {
    match level {
        Level::Local => " (local)",
        Level::Lease => " (lease)",
        Level::Quorum => " (quorum)",
        Level::Replica => " (replica)",
    }
}

fn name(version: Version) -> String {
    format!("{}.{}", version.epoch, version.offset)
}

fn because(event: &Event) -> String {
    event.error.as_ref().map_or(String::new(), |error| format!(" ({error})"))
}
