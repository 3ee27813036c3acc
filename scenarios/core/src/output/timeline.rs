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
use checker::{Event, EventKind, Guarantee, NodeEvent, NodeEventKind, Verdict, Witness};

pub use self::around::Around;
pub use self::colour::colourize;
use crate::fault_event::FaultEvent;
use crate::output::run_dir::replay_command;
use crate::run::result::{RunResult, SeedReport};
use crate::spec::scenario::Scenario;
use crate::units::HumanDuration;
use crate::workload::script::level_name;
use crate::workload::settings::WorkloadSettings;

/// Maximum events of a timeline around the verdict. With the head and the verdict it fits a screen.
const BRIEF_EVENTS_MAX: usize = 36;

/// Number of the clients' last events that are shown if a run has failed without a violation.
const LAST_EVENTS: usize = 4;

/// The events that a timeline shows, by their indexes.
enum Selection {
    All,
    /// These events, with a mark for each gap between them.
    Excerpt(BTreeSet<u64>),
    /// These events, without the marks of gaps and without the repeated list of evidence.
    Brief(BTreeSet<u64>),
}

impl Selection {
    fn contains(&self, index: u64) -> bool {
        match self {
            Self::All => true,
            Self::Excerpt(kept) | Self::Brief(kept) => kept.contains(&index),
        }
    }

    fn is_brief(&self) -> bool {
        matches!(self, Self::Brief(_))
    }
}

/// Renders the timeline of a run.
#[must_use]
pub fn render(scenario: &Scenario, report: &SeedReport, result: &RunResult) -> String {
    render_selection(scenario, report, result, Selection::All)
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
    let selection = if *around != Around::Verdict {
        Selection::Excerpt(around::cut(around, result, &evidence)?)
    } else if !scenario.profile().is_built_in && evidence.is_empty() {
        // A node that misbehaves ends the run, so the last events lead up to that.
        let count = if report.failures.is_empty() { 0 } else { LAST_EVENTS };
        let last = result.history.iter().rev().take(count);
        Selection::Brief(last.filter_map(|event| event.index).collect())
    } else {
        let kept = around::cut(around, result, &evidence)?;
        Selection::Brief(around::nearest(&kept, &evidence, BRIEF_EVENTS_MAX))
    };

    Some(render_selection(scenario, report, result, selection))
}

/// Renders the loss of an acknowledged write in a few lines: the last fault before it, its
/// acknowledgement, the next writers, and the final log. Returns `None` if no write was lost.
#[must_use]
pub fn render_lost_write(report: &SeedReport, result: &RunResult) -> Option<String> {
    let Verdict::Violated(lost) = report.verdict(Guarantee::NoLostWrite)? else { return None };
    let (invoke, completion) = lost.events.iter().find_map(|witness| match witness {
        Witness::Operation { invoke, completion, .. } => Some((invoke, completion.as_ref()?)),
        Witness::Node(_) => None,
    })?;
    let written = completion.index?;
    let shard = completion.shard.unwrap_or(0);

    let fault = result
        .events
        .iter()
        .rfind(|event| event.index < written && FaultEvent::beginning(event).is_some());
    let writers = result.events.iter().filter(|event| {
        matches!(event.kind.node_event(), Some(Transition::Promoted { .. }))
            && event.kind.shard() == Some(shard)
            && fault.is_none_or(|fault| event.index > fault.index)
    });
    let end = lost.events.iter().find_map(|witness| match witness {
        Witness::Node(event) => Some(event.index),
        Witness::Operation { .. } => None,
    });

    let mut kept: BTreeSet<u64> = writers.take(2).map(|event| event.index).collect();
    kept.extend(fault.map(|event| event.index));
    kept.extend(invoke.index);
    kept.insert(written);
    kept.extend(end);

    let mut timeline = TimelineWriter::new(evidence(report), Selection::Brief(kept));
    timeline.body(result).expect("writing to a string cannot fail");
    Some(format!("{}So {}.\n", timeline.text, lost.why))
}

fn render_selection(
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
    selection: Selection,
) -> String {
    let mut timeline = TimelineWriter::new(evidence(report), selection);
    timeline.write(scenario, report, result).expect("writing to a string cannot fail");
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
                Witness::Node(event) => {
                    places.insert(event.index);
                }
            }
        }
    }
    places
}

/// Writes a timeline, and tracks the roles of the nodes along the way.
struct TimelineWriter {
    text: String,
    /// Indexes of the events that prove a violation.
    evidence: BTreeSet<u64>,
    selection: Selection,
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
    fn new(evidence: BTreeSet<u64>, selection: Selection) -> Self {
        Self {
            text: String::new(),
            evidence,
            selection,
            left_out: 0,
            writers: BTreeMap::new(),
            homes: BTreeMap::new(),
            published: BTreeMap::new(),
            stale: BTreeSet::new(),
        }
    }

    fn write(
        &mut self,
        scenario: &Scenario,
        report: &SeedReport,
        result: &RunResult,
    ) -> std::fmt::Result {
        self.head(scenario, report)?;
        if !scenario.profile().has_system_file {
            self.body_of_programs(result)?;
        } else {
            self.body(result)?;
        }

        if let Some(time) = result.stopped_at {
            let time = HumanDuration(time);
            write!(self.text, "\nStopped at {time}. A part of a run gets no verdict.")?;
        }
        self.verdict(scenario, report)
    }

    fn head(&mut self, scenario: &Scenario, report: &SeedReport) -> std::fmt::Result {
        let text = &mut self.text;
        writeln!(text, "{}: {}", scenario.id, scenario.title)?;

        let seed = report.seed;
        let cluster = scenario.subject.rules.describe(scenario);
        let WorkloadSettings { kind, clients, keys, duration, .. } = scenario.workload;
        let duration = HumanDuration(duration);

        if !scenario.profile().is_built_in && scenario.description().events.is_none() {
            write!(text, "seed {seed}. {cluster}. {kind}, {clients} clients, {duration}. ")?;
        } else {
            let variant = format!("{} {}", scenario.system().variant_field(), scenario.variant);
            writeln!(
                text,
                "seed {seed}, {variant}. {cluster}. {clients} clients, {keys} keys, {duration}."
            )?;
            write!(text, "Entries of a shard's log are named EPOCH.OFFSET. ")?;
        }
        writeln!(text, "Lines marked >> prove a violation.\n")
    }

    /// Writes the events of the clients and of the nodes, merged by their indexes.
    fn body(&mut self, result: &RunResult) -> std::fmt::Result {
        let mut of_nodes = result.events.iter().peekable();
        for of_client in &result.history {
            let index = of_client.index.unwrap_or(0);
            while let Some(event) = of_nodes.next_if(|event| event.index < index) {
                self.node(event)?;
            }
            self.client(of_client)?;
        }

        for event in of_nodes {
            self.node(event)?;
        }
        self.gap()
    }

    /// Writes the number of lines that were left out.
    fn gap(&mut self) -> std::fmt::Result {
        match std::mem::take(&mut self.left_out) {
            0 => Ok(()),
            _ if self.selection.is_brief() => Ok(()),
            1 => writeln!(self.text, "            ... one line left out"),
            lines => writeln!(self.text, "            ... {lines} lines left out"),
        }
    }

    fn line(&mut self, time: u64, index: u64, actor: &str, what: &str) -> std::fmt::Result {
        if !self.selection.contains(index) {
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
            "read" => match event.level {
                Some(level) => format!("get {key} ({})", level_name(level)),
                None => format!("get {key}"),
            },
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
                let entry = event.version.map_or(String::new(), |version| {
                    format!(", entry {}.{}", version.epoch, version.offset)
                });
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
        let Some(what) = self.describe(event, is_evidence) else {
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
    fn describe(&mut self, event: &NodeEvent, is_evidence: bool) -> Option<String> {
        let what = event.kind.sentence(is_evidence)?;
        let NodeEventKind::Node(recorded) = &event.kind else {
            return Some(what);
        };

        let shard = event.kind.shard().unwrap_or_default();
        let node = event.node?;
        match &recorded.event {
            Transition::ShardRecord(published) => {
                self.homes.extend(published.voters.iter().map(|voter| (*voter, shard)));

                let order = |known: &Configuration| (known.epoch, known.writer);
                let newest = self.published.get(&shard);
                if newest.is_some_and(|newest| order(newest) >= order(published)) {
                    return None; // Every member reports the same record.
                }
                self.published.insert(shard, published.clone());
            }
            Transition::Promoted { .. } => {
                self.writers.insert(node, shard);
            }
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
        let SeedReport { ok_reads, ok_writes, .. } = report;
        writeln!(text, "\n{ok_reads} reads and {ok_writes} writes of the workload succeeded.")?;

        if !scenario.profile().is_built_in {
            for note in &report.notes {
                writeln!(text, "Note: {note}")?;
            }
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

                    // The brief form only marks the witnesses in the timeline.
                    if !self.selection.is_brief() {
                        for witness in &evidence.events {
                            writeln!(text, "    >> {witness}")?;
                        }
                    }
                }
            }
        }

        writeln!(text, "Replay: {}", replay_command(scenario, report.seed))
    }
}

/// The error of a completion in parentheses, if it has one.
fn because(event: &Event) -> String {
    event.error.as_ref().map_or(String::new(), |error| format!(" ({error})"))
}
