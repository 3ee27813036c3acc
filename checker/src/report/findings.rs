//! Violations as a person would tell them: one sentence, then the steps that led to it.

use serde::Serialize;

use super::{
    faults::Fault,
    nodes::{NodeLane, WriterSpan, calm, newest_writer, writers},
    run::{Recorded, Run},
};
use crate::{
    Evidence, Guarantee, Level, Verdict, Witness,
    history::{Event, EventKind},
    node_events::NodeEventKind,
};

/// Violated guarantee.
#[derive(Serialize)]
pub(super) struct Finding {
    #[serde(skip)]
    pub(super) guarantee: Guarantee,
    #[serde(skip)]
    pub(super) sentence: String,
    /// Shard of the evidence.
    #[serde(skip)]
    pub(super) shard: Option<u32>,
    /// The evidence, and the faults and elections around it.
    pub(super) steps: Vec<Step>,
}

/// Step towards a violation, with its place in the timeline.
#[derive(Serialize)]
pub(super) struct Step {
    pub(super) from: u64,
    pub(super) to: u64,
    /// Index of the operation, if the step is one.
    operation: Option<u32>,
    /// The node, if the step is its event.
    node: Option<u64>,
    /// Whether the step proves the violation. Otherwise it is part of the circumstances.
    pub(super) is_evidence: bool,
    #[serde(skip)]
    pub(super) actor: String,
    #[serde(skip)]
    pub(super) text: String,
    /// Reason why the step should not have happened.
    #[serde(skip)]
    pub(super) remark: Option<String>,
}

impl Finding {
    /// The operations among the steps.
    pub(super) fn operations<'r>(&self, run: &'r Run) -> impl Iterator<Item = &'r Recorded> {
        let indexes = self.steps.iter().filter_map(|step| step.operation);
        indexes.map(|index| &run.operations[index as usize])
    }
}

/// Maximum numbers of faults and of elections among the steps of a finding.
const FAULTS_MAX: usize = 2;
const ELECTIONS_MAX: usize = 2;

/// Order of the violations: first those that users of a store notice most.
fn rank(guarantee: Guarantee) -> usize {
    let first = [Guarantee::NoLostWrite, Guarantee::Linearizable];
    let place = first.iter().position(|known| *known == guarantee);
    place.unwrap_or(first.len())
}

/// Describes all violations.
pub(super) fn findings(run: &Run, lanes: &[NodeLane], faults: &[Fault]) -> Vec<Finding> {
    let violated = run.verdicts.iter().filter_map(|(guarantee, verdict)| match verdict {
        Verdict::Violated(evidence) => Some((*guarantee, evidence)),
        _ => None,
    });
    let finding = |(guarantee, evidence): (Guarantee, &Evidence)| {
        let sentence = stale_read(run, evidence).or_else(|| lost_write(run, evidence));
        let (shard, steps) = steps(run, lanes, faults, evidence);
        Finding {
            guarantee,
            sentence: sentence.unwrap_or_else(|| evidence.why.clone()),
            shard,
            steps,
        }
    };
    let mut findings: Vec<Finding> = violated.map(finding).collect();
    findings.sort_by_key(|finding| rank(finding.guarantee));
    findings
}

/// Describes a read of a value that had been overwritten, if the evidence is one.
fn stale_read(run: &Run, evidence: &Evidence) -> Option<String> {
    let operations = evidence.operations().filter_map(|it| find(run, it));
    let operations: Vec<&Recorded> = operations.map(|(_, operation)| operation).collect();
    let is_ok = |operation: &&&Recorded| operation.outcome() == EventKind::Ok;
    let reads = operations.iter().filter(|it| it.function == "read");
    let read = reads.filter(is_ok).max_by_key(|read| read.start)?;
    let value = read.value();
    let writes = || operations.iter().filter(|it| it.function != "read");
    let others = writes().filter(is_ok);
    let over = others.filter(|write| write.value() != value && write.end < read.start);
    let over = over.max_by_key(|write| write.end)?;
    let mut sources = writes().filter(|write| write.value() == value);
    if sources.any(|source| source.end >= over.start) {
        return None; // The value may have been written again.
    }
    let (client, at) = (read.client(), run.clock.text(read.end));
    let (writer, written) = (over.client(), run.clock.text(over.end));
    Some(format!(
        "{client} {} at {at}, after {} had been acknowledged to {writer} at {written}",
        past(read),
        assignment(over)
    ))
}

/// Describes an acknowledged write that the final log lacks, if the evidence is one.
fn lost_write(run: &Run, evidence: &Evidence) -> Option<String> {
    let is_final_log = |witness: &Witness| match witness {
        Witness::Node(event) => matches!(event.kind, NodeEventKind::FinalLog { .. }),
        Witness::Operation { .. } => false,
    };
    if !evidence.events.iter().any(is_final_log) {
        return None;
    }
    let operations = evidence.operations().filter_map(|it| find(run, it));
    let mut lost = operations.filter(|(_, operation)| operation.outcome() == EventKind::Ok);
    let (_, write) = lost.next()?;
    let node = write.last().node.map_or(String::new(), |node| format!(" by n{node}"));
    Some(format!(
        "{} was acknowledged to {}{node} at {}, but is missing in the final log",
        assignment(write),
        write.client(),
        run.clock.text(write.end),
    ))
}

/// Finds an operation of the evidence in the run.
fn find<'r>(
    run: &'r Run,
    (invoke, completion): (&Event, Option<&Event>),
) -> Option<(u32, &'r Recorded)> {
    let is_it = |operation: &&Recorded| {
        operation.invoke == *invoke && operation.completion.as_ref() == completion
    };
    let index = run.operations.iter().position(|operation| is_it(&operation))?;
    Some((index as u32, &run.operations[index]))
}

/// Collects the steps of a violation, in the order in which they happened, and its shard.
fn steps(
    run: &Run,
    lanes: &[NodeLane],
    faults: &[Fault],
    evidence: &Evidence,
) -> (Option<u32>, Vec<Step>) {
    let mut steps: Vec<Step> = Vec::new();
    let mut shard = None;
    for witness in &evidence.events {
        match witness {
            Witness::Operation { invoke, completion } => {
                if let Some((index, operation)) = find(run, (invoke, completion.as_deref())) {
                    shard = operation.last().shard.or(shard);
                    steps.push(operation_step(run, lanes, index, operation));
                }
            }
            Witness::Node(event) => {
                let at = run.clock.of_node(event);
                let text = event.kind.sentence(true);
                let node = event.node.map(|node| node.0);
                shard = event.kind.shard().or(shard);
                steps.push(Step {
                    from: at,
                    to: at,
                    operation: None,
                    node,
                    is_evidence: true,
                    actor: node.map_or("test".to_owned(), |node| format!("n{node}")),
                    text: calm(&text.unwrap_or_else(|| event.kind.to_string())),
                    remark: None,
                });
            }
        }
    }
    let first = steps.iter().map(|step| step.from).min().unwrap_or(0);
    // Logs and states at the end of the run show the violation, but nothing after the last
    // operation has caused it.
    let operations = steps.iter().filter(|step| step.operation.is_some());
    let last = operations.map(|step| step.to).max();
    let last = last.or(steps.iter().map(|step| step.to).max()).unwrap_or(0);
    let circumstance = |at: u64, node: Option<u64>, actor: String, text: String| Step {
        from: at,
        to: at,
        operation: None,
        node,
        is_evidence: false,
        actor,
        text,
        remark: None,
    };
    // The faults that may be the cause: those that were active meanwhile, or the last one before.
    let mut before = faults.iter().filter(|fault| fault.from <= last);
    let mut causes: Vec<&Fault> = before.clone().filter(|fault| fault.to >= first).collect();
    if causes.is_empty() {
        causes.extend(before.next_back());
    }
    let causes = &causes[..causes.len().min(FAULTS_MAX)];
    let since = causes.iter().map(|fault| fault.from).min().unwrap_or(first);
    for fault in causes {
        let nemesis = || "fault".to_owned();
        steps.push(circumstance(fault.from, None, nemesis(), fault.text.clone()));
        if fault.from < fault.to && fault.to <= last {
            let text = format!("ends: {}", fault.text);
            steps.push(circumstance(fault.to, None, nemesis(), text));
        }
    }
    let is_between = |(_, span): &(u64, WriterSpan)| {
        Some(span.shard) == shard && since < span.from && span.from <= last
    };
    let mut elections: Vec<_> = writers(lanes).filter(is_between).collect();
    elections.sort_by_key(|(_, span)| span.from);
    for (node, span) in elections.into_iter().take(ELECTIONS_MAX) {
        let text = format!("becomes the writer of shard {} in epoch {}", span.shard, span.epoch);
        steps.push(circumstance(span.from, Some(node), format!("n{node}"), text));
    }
    steps.sort_by_key(|step| (step.to, step.is_evidence));
    (shard, steps)
}

fn operation_step(run: &Run, lanes: &[NodeLane], index: u32, operation: &Recorded) -> Step {
    let last = operation.last();
    let mut text = past(operation);
    if let (Some(node), EventKind::Ok) = (last.node, operation.outcome()) {
        text += &if operation.function == "read" {
            format!(" from n{node}")
        } else {
            format!(", acknowledged by n{node}")
        };
    }
    Step {
        from: operation.start,
        to: operation.end,
        operation: Some(index),
        node: None,
        is_evidence: true,
        actor: operation.client(),
        text,
        remark: replaced_writer(run, lanes, operation),
    }
}

/// Describes that the node that replied had been replaced as the writer.
fn replaced_writer(run: &Run, lanes: &[NodeLane], operation: &Recorded) -> Option<String> {
    let last = operation.last();
    let (node, shard) = (last.node?, last.shard?);
    if operation.outcome() != EventKind::Ok || last.level == Some(Level::Replica) {
        return None;
    }
    let (writer, span) = newest_writer(lanes, shard, operation.end)?;
    let since = run.clock.text(span.from);
    (writer != node)
        .then(|| format!("n{node} had been replaced: n{writer} was the writer since {since}"))
}

/// The operation in the past tense, with its outcome.
fn past(operation: &Recorded) -> String {
    let what = assignment(operation);
    match (&*operation.function, operation.outcome()) {
        ("read", EventKind::Ok) if operation.last().value.is_null() => {
            format!("found no value for {}", operation.key())
        }
        ("read", EventKind::Ok) => format!("read {what}"),
        ("write", EventKind::Ok) => format!("wrote {what}"),
        ("delete", EventKind::Ok) => format!("deleted {}", operation.key()),
        (function, EventKind::Fail) => format!("{function} of {what}, which failed"),
        (function, _) => format!("{function} of {what}, with an unknown outcome"),
    }
}

fn assignment(operation: &Recorded) -> String {
    match (&*operation.function, &*operation.value()) {
        ("delete", _) => format!("the delete of {}", operation.key()),
        (_, "") => operation.key(),
        (_, value) => format!("{} = {value}", operation.key()),
    }
}

/// Writers that replied to clients after another node had replaced them, each as a sentence.
pub(super) fn replaced_writers(run: &Run, lanes: &[NodeLane]) -> Vec<String> {
    let mut sentences = Vec::new();
    for (old, span) in writers(lanes) {
        let successors = writers(lanes).filter(|(node, new)| {
            *node != old
                && new.shard == span.shard
                && new.epoch >= span.epoch
                && new.from > span.from
        });
        let Some((new, successor)) = successors.min_by_key(|(_, new)| new.from) else {
            continue;
        };
        let since = successor.from;
        let is_late = |operation: &&Recorded| {
            let last = operation.last();
            operation.outcome() == EventKind::Ok
                && (since..=span.to).contains(&operation.end)
                && last.node == Some(old)
                && last.shard == Some(span.shard)
                && last.level != Some(Level::Replica)
        };
        let late: Vec<&Recorded> = run.operations.iter().filter(is_late).collect();
        let Some(until) = late.iter().map(|operation| operation.end).max() else {
            continue;
        };
        let writes = late.iter().filter(|operation| operation.function != "read").count();
        sentences.push(format!(
            "n{new} replaced n{old} as the writer of shard {} at {}. But n{old} continued as the writer of epoch {}: \
             until {} it acknowledged {} and answered {}.",
            span.shard,
            run.clock.text(since),
            span.epoch,
            run.clock.text(until),
            counted(writes, "write"),
            counted(late.len() - writes, "read"),
        ));
    }
    sentences
}

pub(super) fn counted(count: usize, what: &str) -> String {
    match count {
        1 => format!("1 {what}"),
        _ => format!("{count} {what}s"),
    }
}
