//! Timeline of one run, event by event: the faults, the role changes, the operations of the
//! clients, and the messages and lines on stderr between them.
//!
//! Events that happen for every entry on every node are left out, because they are only noise.
//! Every event that proves a violation is included and marked.

mod around;
mod colour;
mod lines;
mod near;

use std::collections::BTreeSet;
use std::fmt::Write;

use checker::node_events::Transition;
use checker::text::{counted, shortened};
use checker::{Guarantee, Verdict, Witness};

pub use self::around::Focus;
use self::colour::LineKind;
pub use self::colour::Text;
use self::lines::Line;
pub use self::near::events_near;
use crate::cluster::messages::Message;
use crate::fault_event::FaultEvent;
use crate::installed;
use crate::judge::Judge;
use crate::output::run_dir::replay_command;
use crate::run::result::{RunResult, SeedReport};
use crate::spec::scenario::{Cost, Scenario};
use crate::spec::system::Source;
use crate::units::HumanDuration;
use crate::workload::settings::WorkloadSettings;

/// Maximum events of a timeline around the verdict. With the head and the verdict it fits a screen.
const BRIEF_EVENTS_MAX: usize = 36;

/// Number of the clients' last events that are shown if a run has failed without a violation.
const LAST_EVENTS: usize = 4;

/// Time in nanoseconds around a selected operation in which messages and stderr are included.
const CLOSE_NS: u64 = 5_000_000;

/// Maximum number of characters of a line.
const TEXT_MAX: usize = 300;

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
pub fn render(scenario: &Scenario, report: &SeedReport, result: &RunResult) -> Text {
    render_selection(scenario, report, result, Selection::All)
}

/// Renders the events around a focus. Returns `None` if the run does not contain the focus.
#[must_use]
pub fn render_around(
    around: &Focus,
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
) -> Option<Text> {
    let evidence = evidence(report);
    let selection = if *around != Focus::Verdict {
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

/// The loss of an acknowledged write, as text.
pub struct LostWrite {
    /// The lines of the timeline that lead to it.
    pub events: Text,
    /// The checker's conclusion, as a clause.
    pub why: String,
}

/// Renders the loss of an acknowledged write in a few lines: the last fault before it, its
/// acknowledgement, the next writers, and the final log. Returns `None` if no write was lost.
#[must_use]
pub fn render_lost_write(report: &SeedReport, result: &RunResult) -> Option<LostWrite> {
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
    timeline.body(result, &[]).expect("writing to a string cannot fail");
    Some(LostWrite { events: timeline.text, why: lost.why.clone() })
}

fn render_selection(
    scenario: &Scenario,
    report: &SeedReport,
    result: &RunResult,
    selection: Selection,
) -> Text {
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

/// Writes the selected lines of a timeline.
struct TimelineWriter {
    text: Text,
    /// Indexes of the events that prove a violation.
    evidence: BTreeSet<u64>,
    selection: Selection,
    /// Number of lines left out since the last one.
    left_out: usize,
}

impl TimelineWriter {
    fn new(evidence: BTreeSet<u64>, selection: Selection) -> Self {
        Self { text: Text::default(), evidence, selection, left_out: 0 }
    }

    fn write(
        &mut self,
        scenario: &Scenario,
        report: &SeedReport,
        result: &RunResult,
    ) -> std::fmt::Result {
        self.head(scenario, report)?;

        // Nodes with events say what they do, so their messages would only repeat that.
        let has_events = scenario.variant().events.is_some();
        self.body(result, if has_events { &[] } else { &result.messages })?;

        if let Some(time) = result.stopped_at {
            let text = self.text.part(LineKind::Plain);
            match &result.stopped_by {
                Some(line) => writeln!(text, "\nStopped {line}")?,
                None => write!(text, "\nStopped at {}. ", HumanDuration(time))?,
            }
            write!(text, "A part of a run gets no verdict.")?;
        }
        self.verdict(scenario, report)
    }

    fn head(&mut self, scenario: &Scenario, report: &SeedReport) -> std::fmt::Result {
        let text = self.text.part(LineKind::Plain);
        writeln!(text, "{}: {}", scenario.id, scenario.title)?;
        if let Some(upgrade) = scenario.upgrades().then(|| installed::describe_upgrade(scenario)) {
            writeln!(text, "{upgrade}")?;
        }

        let seed = report.seed;
        let cluster = scenario.sut.hooks.describe(scenario);
        let WorkloadSettings { ref kind, clients, keys, duration, .. } = scenario.workload;
        let duration = HumanDuration(duration);
        let clients = counted(clients as usize, "client");
        let keys = counted(keys as usize, "key");

        if scenario.system().source == Source::Absent {
            write!(text, "seed {seed}. The command runs alone. ")?;
        } else if scenario.command().is_some() {
            write!(text, "seed {seed}. {cluster}, and a command. ")?;
        } else if scenario.variant().events.is_none() {
            write!(text, "seed {seed}. {cluster}. {kind}, {clients}, {duration}. ")?;
        } else {
            let variant = format!("{} {}", scenario.system().variant_field(), scenario.variant);
            writeln!(text, "seed {seed}, {variant}. {cluster}. {clients}, {keys}, {duration}.")?;
            write!(text, "Entries of a shard's log are named EPOCH.OFFSET. ")?;
        }
        writeln!(text, "Lines marked >> prove a violation.\n")
    }

    fn body(&mut self, result: &RunResult, messages: &[Message]) -> std::fmt::Result {
        // A line without an index cannot be selected, so it is shown with the operations near it.
        let times: BTreeSet<u64> = result
            .history
            .iter()
            .filter(|event| self.selection.contains(event.index.unwrap_or(0)))
            .map(|event| event.time)
            .collect();
        let shows_all = matches!(self.selection, Selection::All);
        let is_close = |time: u64| {
            times.range(time.saturating_sub(CLOSE_NS)..=time + CLOSE_NS).next().is_some()
        };

        // Messages follow each other within a millisecond.
        let decimals = if messages.is_empty() { 3 } else { 4 };

        for line in lines::of_run(result, messages, &self.evidence) {
            let Line { time, index, is_evidence, kind, actor, what } = line;
            let is_shown = match index {
                Some(index) => self.selection.contains(index),
                None => shows_all || is_evidence || is_close(time),
            };
            if !is_shown {
                self.left_out += 1;
                continue;
            }

            self.gap()?;
            let mark = if is_evidence { ">>" } else { "  " };
            let seconds = time as f64 / 1e9;
            let what = shortened(&what, TEXT_MAX);
            let text = self.text.part(if is_evidence { LineKind::Violation } else { kind });
            writeln!(text, "{mark} {seconds:>8.decimals$}s  {actor:<24} {what}")?;
        }
        self.gap()
    }

    /// Writes the number of lines that were left out.
    fn gap(&mut self) -> std::fmt::Result {
        match std::mem::take(&mut self.left_out) {
            0 => Ok(()),
            _ if self.selection.is_brief() => Ok(()),
            1 => {
                writeln!(self.text.part(LineKind::Background), "            ... one line left out")
            }
            lines => writeln!(
                self.text.part(LineKind::Background),
                "            ... {lines} lines left out"
            ),
        }
    }

    fn verdict(&mut self, scenario: &Scenario, report: &SeedReport) -> std::fmt::Result {
        let text = self.text.part(LineKind::Plain);
        let reads = counted(report.ok_reads as usize, "read");
        let writes = counted(report.ok_writes as usize, "write");
        writeln!(text)?;
        if scenario.command().is_none() {
            writeln!(text, "{reads} and {writes} of the workload succeeded.")?;
        }

        if scenario.profile().cost != Cost::Low {
            for note in &report.notes {
                writeln!(text, "Note: {note}")?;
            }
            for excused in &report.excused {
                writeln!(text, "Excused: {excused}")?;
            }
        }
        for failure in &report.failures {
            let outcome = Judge::of(scenario).failure(failure);
            writeln!(self.text.part(LineKind::Violation), "{outcome}: {failure}")?;
        }

        for (guarantee, verdict) in &report.verdicts {
            let expected = scenario.promises().expected(*guarantee);
            let text = self.text.part(match verdict {
                Verdict::Holds => LineKind::Success,
                Verdict::Unknown(_) => LineKind::Warning,
                Verdict::Violated(_) => LineKind::Violation,
            });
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
                            writeln!(self.text.part(LineKind::Plain), "    >> {witness}")?;
                        }
                    }
                }
            }
        }

        writeln!(
            self.text.part(LineKind::Plain),
            "Replay: {}",
            replay_command(scenario, report.seed)
        )
    }
}
