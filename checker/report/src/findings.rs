//! Violations as the report presents them: one sentence, then the steps that led to the violation.

use serde::Serialize;

use crate::{
    faults::Fault,
    leaders::overlaps,
    nodes::{NodeLane, WriterSpan, newest_writer, without_emphasis, writers},
    run::{RecordedOperation, Run},
};
use checker::{
    Evidence, Level, Value, Verdict, Witness,
    history::{Access, EventKind},
    node_events::{NodeEvent, NodeEventKind},
    text::{counted, printable},
};

/// Violated guarantee.
#[derive(Serialize)]
pub(crate) struct Finding {
    #[serde(skip)]
    pub(crate) guarantee: String,
    /// Whether it violates the guarantee. Otherwise it is an anomaly that the guarantee allows.
    pub(crate) is_violation: bool,
    /// Whether the sentence begins with the name of an anomaly.
    #[serde(skip)]
    is_anomaly: bool,
    #[serde(skip)]
    pub(crate) evidence: Evidence,
    #[serde(skip)]
    pub(crate) sentence: String,
    /// Shard of the evidence.
    #[serde(skip)]
    pub(crate) shard: Option<u32>,
    /// The evidence, and the faults and elections around it.
    pub(crate) steps: Vec<Step>,
}

/// Step towards a violation, with its place in the timeline.
#[derive(Serialize)]
pub(crate) struct Step {
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// Index of the operation, if the step is one.
    operation: Option<u32>,
    /// The node, if the step is its event.
    node: Option<u64>,
    /// Whether the step proves the violation. Otherwise it is part of the circumstances.
    pub(crate) is_evidence: bool,
    #[serde(skip)]
    pub(crate) actor: String,
    #[serde(skip)]
    pub(crate) text: String,
    /// Reason why the step should not have happened.
    #[serde(skip)]
    pub(crate) remark: Option<String>,
}

impl Step {
    /// An event that is not part of the evidence.
    fn circumstance(at: u64, node: Option<u64>, actor: String, text: String) -> Self {
        Self {
            from: at,
            to: at,
            operation: None,
            node,
            is_evidence: false,
            actor,
            text,
            remark: None,
        }
    }
}

impl Finding {
    /// The name of the anomaly, or else of the guarantee, and the rest of the sentence.
    pub(crate) fn heading(&self) -> (&str, &str) {
        match self.sentence.split_once(": ") {
            Some(named) if self.is_anomaly => named,
            _ => (&self.guarantee, &self.sentence),
        }
    }

    /// Whether it violates a check that the system must pass.
    pub(crate) fn breaks_promise(&self, run: &Run) -> bool {
        self.is_violation && !run.about.not_promised.contains(&self.guarantee)
    }

    /// The operations among the steps.
    pub(crate) fn operations<'r>(
        &self,
        run: &'r Run,
    ) -> impl Iterator<Item = &'r RecordedOperation> {
        self.steps
            .iter()
            .filter_map(|step| step.operation)
            .map(|index| &run.operations[index as usize])
    }
}

/// Maximum numbers of faults and of elections among the steps of a finding.
const FAULTS_MAX: usize = 2;
const ELECTIONS_MAX: usize = 2;

/// Order of the violations: first those that users of a store notice most.
fn rank(guarantee: &str) -> usize {
    let first = ["no_lost_write", "linearizable"];
    first.iter().position(|known| *known == guarantee).unwrap_or(first.len())
}

/// Describes all violations and anomalies.
pub(crate) fn findings(run: &Run, lanes: &[NodeLane], faults: &[Fault]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for named in run.verdicts() {
        let first = match &named.checked.verdict {
            Verdict::Violated(evidence) => Some((true, evidence)),
            _ => None,
        };
        let others = named
            .checked
            .other_anomalies()
            .iter()
            .map(|anomaly| (anomaly.forbidden, &anomaly.evidence));

        for (is_violation, evidence) in first.into_iter().chain(others) {
            // The evidence of a loss looks like that of a stale read, but has its own sentence.
            let is_loss = named.guarantee == "no_lost_write";
            let sentence = if is_loss { None } else { stale_read(run, evidence) };
            let sentence = sentence.or_else(|| lost_write(run, evidence));
            let (shard, steps) = steps(run, lanes, faults, evidence);
            findings.push(Finding {
                guarantee: named.guarantee.clone(),
                is_violation,
                evidence: evidence.clone(),
                is_anomaly: !named.checked.anomalies.is_empty(),
                sentence: sentence.unwrap_or_else(|| printable(&evidence.why).into_owned()),
                shard,
                steps,
            });
        }
    }

    findings.sort_by_key(|finding| {
        (!finding.is_violation, !finding.breaks_promise(run), rank(&finding.guarantee))
    });
    findings
}

/// Describes a read of a value that had been overwritten, if the evidence is one.
fn stale_read(run: &Run, evidence: &Evidence) -> Option<String> {
    let operations: Vec<(u32, &RecordedOperation)> =
        evidence.positions().filter_map(|position| run.invoked_at(position)).collect();
    if !run.is_of_registers()
        || operations.len() > 3
        || operations.iter().any(|(_, operation)| operation.access == Access::Cas)
    {
        return None;
    }

    let is_ok = |operation: &RecordedOperation| operation.outcome() == EventKind::Ok;
    let &(index, read) = operations
        .iter()
        .filter(|(_, operation)| operation.access == Access::Read && is_ok(operation))
        .max_by_key(|(_, read)| read.start)?;
    let value = read.value();

    let writes =
        || operations.iter().map(|(_, write)| *write).filter(|write| write.access != Access::Read);
    let overwrite = writes()
        .filter(|write| is_ok(write) && write.value() != value && write.end < read.start)
        .max_by_key(|write| write.end)?;
    if writes().any(|write| write.value() == value && write.end >= overwrite.start) {
        return None; // The value may have been written again.
    }

    let client = read.client();
    let at = run.clock.text(read.end);
    let writer = overwrite.client();
    let written = run.clock.text(overwrite.end);
    Some(format!(
        "{client} {} at {at}, after {} had been acknowledged to {writer} at {written}",
        past(run, index),
        assignment(overwrite)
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

    let (_, write) = evidence
        .positions()
        .filter_map(|position| run.invoked_at(position))
        .find(|(_, operation)| operation.outcome() == EventKind::Ok)?;
    let node = write.last().node.map_or(String::new(), |node| format!(" by n{node}"));
    Some(format!(
        "{} was acknowledged to {}{node} at {}, but is missing from the final log",
        assignment(write),
        write.client(),
        run.clock.text(write.end),
    ))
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
    for (number, witness) in (1..).zip(&evidence.events) {
        match witness {
            Witness::Operation { position, .. } => {
                if let Some((index, operation)) = run.invoked_at(*position) {
                    shard = operation.last().shard.or(shard);
                    let mut step = operation_step(run, lanes, index, operation);
                    if !evidence.cycle.is_empty() {
                        step.text = format!("T{number}: {}", step.text);
                    }
                    steps.push(step);
                }
            }
            Witness::Node(event) => {
                shard = event.kind.shard().or(shard);
                steps.push(event_step(run, event));
            }
        }
    }

    let first = steps.iter().map(|step| step.from).min().unwrap_or(0);
    // Logs and states at the end of the run show the violation, but nothing after the last
    // operation has caused it.
    let last = steps
        .iter()
        .filter(|step| step.operation.is_some())
        .map(|step| step.to)
        .max()
        .or(steps.iter().map(|step| step.to).max())
        .unwrap_or(0);

    let causes = fault_steps(faults, first, last);
    let since = causes.iter().map(|step| step.from).min().unwrap_or(first);
    steps.extend(causes);
    steps.extend(election_steps(run, lanes, shard, since, last));

    steps.sort_by_key(|step| (step.to, step.is_evidence));
    (shard, steps)
}

/// The faults that may be the cause: those that were active from `first` to `last`, or else the
/// last one before.
fn fault_steps(faults: &[Fault], first: u64, last: u64) -> Vec<Step> {
    let mut before = faults.iter().filter(|fault| fault.from <= last);
    let mut causes: Vec<&Fault> = before.clone().filter(|fault| fault.to >= first).collect();
    if causes.is_empty() {
        causes.extend(before.next_back());
    }

    // A fault that begins within the evidence explains more than one that was there all along.
    causes.sort_by_key(|fault| fault.from < first);

    let step = |at, text| Step::circumstance(at, None, "fault".to_owned(), text);
    let mut steps = Vec::new();
    for fault in causes.into_iter().take(FAULTS_MAX) {
        steps.push(step(fault.from, fault.text.clone()));
        if fault.from < fault.to && fault.to <= last {
            steps.push(step(fault.to, fault.ending()));
        }
    }
    steps
}

/// The first elections of a shard after `since`, up to `last`.
fn election_steps(
    run: &Run,
    lanes: &[NodeLane],
    shard: Option<u32>,
    since: u64,
    last: u64,
) -> Vec<Step> {
    let is_between = |(_, span): &(u64, WriterSpan)| {
        (Some(span.shard) == shard || run.has_unknown_protocol)
            && since < span.from
            && span.from <= last
    };
    let mut elections: Vec<_> = writers(lanes).filter(is_between).collect();
    elections.sort_by_key(|(_, span)| span.from);

    let mut steps = Vec::new();
    for (node, span) in elections.into_iter().take(ELECTIONS_MAX) {
        let text = if run.claims.iter().any(|claim| claim.source.is_answer()) {
            "is asked, and claims to lead".to_owned()
        } else if run.has_unknown_protocol {
            "reports that it leads".to_owned()
        } else {
            format!("becomes the writer of shard {} in epoch {}", span.shard, span.epoch)
        };
        steps.push(Step::circumstance(span.from, Some(node), format!("n{node}"), text));
    }
    steps
}

fn event_step(run: &Run, event: &NodeEvent) -> Step {
    let at = run.clock.of_node(event);
    let actor = event.node.map_or("test".to_owned(), |node| format!("n{node}"));
    let text = event.kind.sentence(true).unwrap_or_else(|| event.kind.to_string());
    Step { is_evidence: true, ..Step::circumstance(at, event.node, actor, without_emphasis(&text)) }
}

fn operation_step(
    run: &Run,
    lanes: &[NodeLane],
    index: u32,
    operation: &RecordedOperation,
) -> Step {
    let last = operation.last();
    let mut text = past(run, index);
    if let Some(node) = last.node {
        let is_read = operation.access == Access::Read || last.is_final || last.f.ends_with("poll");
        text += &match operation.outcome() {
            EventKind::Ok if is_read => format!(", answered by n{node}"),
            EventKind::Ok => format!(", acknowledged by n{node}"),
            _ => format!(", at n{node}"),
        };

        // The sentence of a check names the node in the history.
        let bound = run.history.operations()[index as usize].node();
        text.extend(
            bound.filter(|bound| *bound != node).map(|bound| format!(" (as a client of n{bound})")),
        );
    }

    Step {
        from: operation.start,
        to: operation.end,
        operation: Some(index),
        node: None,
        is_evidence: true,
        actor: operation.client(),
        text,
        remark: replaced_writer(run, lanes, operation).or_else(|| rival(run, lanes, operation)),
    }
}

/// Describes that the node that replied was one of two leaders.
fn rival(run: &Run, lanes: &[NodeLane], operation: &RecordedOperation) -> Option<String> {
    let node = operation.last().node.filter(|_| operation.outcome() == EventKind::Ok)?;
    let rival =
        overlaps(run, lanes).iter().find_map(|overlap| overlap.rival_of(node, operation.end))?;
    Some(format!("n{node} and n{rival} both claimed to lead"))
}

/// Describes that the node that replied had been replaced as the writer.
fn replaced_writer(run: &Run, lanes: &[NodeLane], operation: &RecordedOperation) -> Option<String> {
    let last = operation.last();
    let node = last.node?;
    let shard = last.shard?;
    // Any member may answer a replica read.
    if operation.outcome() != EventKind::Ok || last.level == Some(Level::Replica) {
        return None;
    }

    let (writer, span) = newest_writer(lanes, shard, operation.end)?;
    if writer == node {
        return None;
    }
    let since = run.clock.text(span.from);
    Some(format!("n{node} had been replaced: n{writer} had been the writer since {since}"))
}

/// An operation in the past tense, with its outcome.
fn past(run: &Run, index: u32) -> String {
    let operation = &run.operations[index as usize];
    let value = operation.value();
    let key = key_name(operation);
    let call = || run.history.describe(&run.history.operations()[index as usize]);

    match (operation.access, operation.outcome()) {
        (_, EventKind::Fail) => format!("{}, which failed", call()),
        (_, EventKind::Info) => format!("{}, with an unknown outcome", call()),
        _ if !run.is_of_registers() => call(),
        (Access::Read, _) if operation.last().value.is_null() => {
            format!("found no value for {key}")
        }
        (Access::Read, _) => format!("read {value} from {key}"),
        (Access::Write, _) => format!("wrote {value} to {key}"),
        (Access::Delete, _) => format!("deleted {key}"),
        _ => {
            if let Value::List(pair) = &operation.last().value
                && let [Value::Int(old), Value::Int(new)] = pair[..]
                && &*operation.last().f == "cas"
            {
                return format!("changed {key} from {old} to {new}");
            }
            call()
        }
    }
}

fn key_name(operation: &RecordedOperation) -> String {
    let key = operation.key();
    if key.is_empty() { "the register".to_owned() } else { checker::text::key_name(&key) }
}

/// A write or a delete, for a sentence: "the write of 1 to key x".
fn assignment(operation: &RecordedOperation) -> String {
    let key = key_name(operation);
    match operation.access {
        Access::Delete => format!("the delete of {key}"),
        _ => format!("the write of {} to {key}", operation.value()),
    }
}

/// Writers that replied to clients after another node had replaced them, each as a sentence.
pub(crate) fn replaced_writers(run: &Run, lanes: &[NodeLane]) -> Vec<String> {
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
        let is_late = |operation: &&RecordedOperation| {
            let last = operation.last();
            operation.outcome() == EventKind::Ok
                && (since..=span.to).contains(&operation.end)
                && last.node == Some(old)
                && last.shard == Some(span.shard)
                && last.level != Some(Level::Replica)
        };
        let late: Vec<&RecordedOperation> = run.operations.iter().filter(is_late).collect();
        let Some(until) = late.iter().map(|operation| operation.end).max() else {
            continue;
        };

        let writes = late.iter().filter(|operation| operation.access != Access::Read).count();
        let reads = late.len() - writes;
        let deeds = [
            (writes > 0).then(|| format!("acknowledged {}", counted(writes, "write"))),
            (reads > 0).then(|| format!("answered {}", counted(reads, "read"))),
        ];
        sentences.push(format!(
            "n{new} replaced n{old} as the writer of shard {} at {}. But n{old} continued as the \
             writer of epoch {}: until {} it {}.",
            span.shard,
            run.clock.text(since),
            span.epoch,
            run.clock.text(until),
            Vec::from_iter(deeds.into_iter().flatten()).join(" and "),
        ));
    }
    sentences
}
