//! Verdict of a check, and the few events that prove it.
//!
//! A violation consists of one sentence with the reason, then its witnesses in the order in
//! which they happened. Each is an operation of a client or an event of a node.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    history::{Access, Event, EventKind, History, Operation, Session, sort_by_invocation},
    node_events::NodeEvent,
    text::{printable, shortened},
    value::Value,
};

/// The result of checking one guarantee.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict {
    /// The guarantee holds.
    Holds,
    /// The guarantee is violated, as these events prove.
    Violated(Evidence),
    /// The input shows neither, for this reason. A check without a result never counts as passed.
    Unknown(Reason),
}

/// Reason why a guarantee could not be checked.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Reason {
    /// One sentence.
    pub reason: String,
}

/// Proof that a guarantee is violated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Evidence {
    /// One sentence.
    pub why: String,
    /// Which of the ways to violate the guarantee it is, if the test bed has told them apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// All witnesses, in the order in which they happened.
    pub events: Vec<Witness>,
    /// A cycle of dependencies between the operations among the witnesses, if that is the proof.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cycle: Vec<Dependency>,
    /// Why writes are in the order that the cycle assumes, if no read shows that. One line each;
    /// the steps of a case are indented.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub premises: Vec<String>,
}

/// Reason why one transaction must come before another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Dependency {
    /// The earlier transaction, as an index of [`Evidence::events`]. Texts call index 0 `T1`.
    pub from: usize,
    /// The later transaction.
    pub to: usize,
    /// `ww`, `wr`, `rw`, `session` or `realtime`.
    pub kind: String,
    /// The reason in words.
    pub why: String,
}

/// One witness of a violation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Witness {
    /// An operation of a client, with its completion if there is one.
    Operation {
        /// The invocation.
        invoke: Box<Event>,
        /// The completion.
        completion: Option<Box<Event>>,
        /// Number of the invocation among the events of the history, counted from 0.
        position: u32,
        /// Lines of the invocation and of the last known event, counted from 1.
        lines: (u32, u32),
    },
    /// An event of a node.
    Node(Box<NodeEvent>),
}

impl Evidence {
    /// The operations among the witnesses, by the positions of their invocations.
    pub fn positions(&self) -> impl Iterator<Item = u32> {
        self.events.iter().filter_map(|witness| match witness {
            Witness::Operation { position, .. } => Some(*position),
            Witness::Node(_) => None,
        })
    }

    /// Adds node events to the witnesses, and orders all by their global index.
    fn add_node_events(&mut self, events: Vec<&NodeEvent>) {
        let witnesses = events.into_iter().map(|event| Witness::Node(Box::new(event.clone())));
        self.events.splice(..0, witnesses);

        // The sort is stable, so operations without an index keep their order.
        self.events.sort_by_key(|witness| match witness {
            Witness::Operation { invoke, .. } => invoke.index.unwrap_or(u64::MAX),
            Witness::Node(event) => event.index,
        });
    }
}

impl Verdict {
    /// Creates an `unknown` verdict with its reason.
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self::Unknown(Reason { reason: reason.into() })
    }

    /// Whether the guarantee was shown to hold.
    pub fn holds(&self) -> bool {
        matches!(self, Self::Holds)
    }

    /// Whether the guarantee was shown to be violated.
    pub fn is_violated(&self) -> bool {
        matches!(self, Self::Violated(_))
    }

    /// Whether the result is unknown.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    /// The verdict in one word, as in scenario files.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Violated(_) => "violated",
            Self::Unknown(_) => "unknown",
        }
    }

    /// The verdict on several parts together: the first violation, otherwise the first `Unknown`,
    /// otherwise `Holds`.
    pub(crate) fn of_all(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut verdict = Self::Holds;
        for part in parts {
            if part.is_violated() {
                return part;
            }
            if verdict.holds() {
                verdict = part;
            }
        }
        verdict
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holds => f.write_str("holds"),
            Self::Violated(evidence) => write!(f, "violated: {evidence}"),
            Self::Unknown(reason) => write!(f, "unknown: {reason}"),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(&self.reason))
    }
}

impl History {
    /// Creates evidence from an explanation and the operations that prove it.
    pub fn evidence<'o>(
        &self,
        why: String,
        operations: impl IntoIterator<Item = &'o Operation>,
    ) -> Evidence {
        self.evidence_of(why, operations.into_iter().collect())
    }

    /// The part of [`Self::evidence`] that is compiled only once.
    fn evidence_of(&self, why: String, mut operations: Vec<&Operation>) -> Evidence {
        // An operation may have several roles in a proof, but is shown once.
        sort_by_invocation(&mut operations);
        operations.dedup_by_key(|operation| operation.invoked);

        let witness = |operation: &Operation| {
            let (invoke, completion) = self.events(operation);
            let last = operation.completion.unwrap_or(operation.invocation);
            Witness::Operation {
                invoke: Box::new(invoke),
                completion: completion.map(Box::new),
                position: operation.invocation.position,
                lines: (operation.invocation.line, last.line),
            }
        };
        Evidence {
            why,
            events: operations.into_iter().map(witness).collect(),
            ..Evidence::default()
        }
    }

    /// A violation with its witnesses, in the order in which they happened.
    pub(crate) fn violation<'a, 'b>(
        &self,
        why: String,
        events: impl IntoIterator<Item = &'a NodeEvent>,
        operations: impl IntoIterator<Item = &'b Operation>,
    ) -> Verdict {
        let mut evidence = self.evidence(why, operations);
        evidence.add_node_events(events.into_iter().collect());
        Verdict::Violated(evidence)
    }

    /// The `unknown` that replaces a verdict, other than a violation, if no operation has
    /// completed.
    pub(crate) fn overrule(&self, verdict: &Verdict) -> Option<Verdict> {
        if verdict.is_violated() {
            return None;
        }
        self.emptiness().map(Verdict::unknown)
    }

    /// An operation with its argument and its result, as text for messages.
    pub fn describe(&self, operation: &Operation) -> String {
        let (invoke, completion) = self.events(operation);
        describe(&invoke, completion.as_ref())
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(&self.why))?;

        // Only a cycle refers to the witnesses by name.
        for (number, witness) in (1..).zip(&self.events) {
            let name = if self.cycle.is_empty() { String::new() } else { format!("T{number}  ") };
            write!(f, "\n    {name}{witness}")?;
        }

        for premise in &self.premises {
            write!(f, "\n    {}", printable(premise))?;
        }
        for Dependency { from, to, kind, why } in &self.cycle {
            write!(f, "\n    T{} before T{} ({kind}): {}", from + 1, to + 1, printable(why))?;
        }
        Ok(())
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operation { invoke, completion, position, lines: (first, last) } => {
                // The time 0 stands for none. The place in the file is shown instead.
                let start = Milliseconds(invoke.time);
                match completion.as_ref().map(|completion| completion.time) {
                    Some(end @ 1..) => write!(f, "{start} to {} ms", Milliseconds(end))?,
                    None if invoke.time > 0 => write!(f, "{start} ms")?,
                    _ if first < last => write!(f, "lines {first} to {last}")?,
                    // All events may be on one line.
                    _ if completion.is_none() && first > position => write!(f, "line {first}")?,
                    _ => write!(f, "event {}", position + 1)?,
                }
                write_operation(f, invoke, completion.as_deref())
            }
            Self::Node(event) => {
                write!(f, "{} ms", Milliseconds(event.time))?;
                if let Some(node) = event.node {
                    write!(f, "  node {node}")?;
                }
                write!(f, "  {}", printable(&event.kind.to_string()))
            }
        }
    }
}

/// Formats nanoseconds as milliseconds, with three decimals.
pub(crate) struct Milliseconds(pub(crate) u64);

impl fmt::Display for Milliseconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}", self.0 / 1_000_000, self.0 / 1_000 % 1_000)
    }
}

/// Maximum number of characters of a key, a value or an error in a line of the evidence.
const TEXT_MAX: usize = 400;

/// An operation with its key, its argument and its result: `read a = 1`, `cas [1,2]`.
fn describe(invoke: &Event, completion: Option<&Event>) -> String {
    let is_number = invoke.key.as_ref().is_some_and(|key| key.parse::<i64>().is_ok());
    let mut text = shortened(&invoke.f, TEXT_MAX);

    // Without the words "key" and "with", a key that is a number would look like a value.
    if let Some(key) = &invoke.key {
        text += if is_number { " key " } else { " " };
        text += &shortened(key, TEXT_MAX);
    }

    if let Some(values) = describe_values(invoke, completion) {
        text += match Access::of(&invoke.f) {
            Access::Read | Access::Write if invoke.key.is_some() => " = ",
            _ if is_number => " with ",
            _ => " ",
        };
        text += &values;
    }
    text
}

/// The argument of an operation, its result, or both; `None` if neither says anything.
fn describe_values(invoke: &Event, completion: Option<&Event>) -> Option<String> {
    let text = |value: &Value| match value {
        Value::Null => "nothing".to_owned(),
        value => shortened(&value.to_string(), TEXT_MAX),
    };

    let input = &invoke.value;
    let output = completion.filter(|event| event.kind == EventKind::Ok).map(|ok| &ok.value);
    let new_output = output.filter(|output| !output.is_null() && *output != input);

    match (Access::of(&invoke.f), new_output) {
        (Access::Read, _) => output.map(text),
        (Access::Write, _) => Some(text(input)),
        (Access::Delete, _) => None,
        // The result of a transaction repeats its steps.
        (_, Some(output)) if input.is_null() || &*invoke.f == "txn" => Some(text(output)),
        (_, Some(output)) => Some(format!("{} -> {}", text(input), text(output))),
        (_, None) if !input.is_null() => Some(text(input)),
        (_, None) if matches!(&*invoke.f, "acquire" | "release") => None,
        (_, None) => output.map(text),
    }
}

/// Writes the line of an operation after its time: the client, the call, and the reply.
fn write_operation(
    f: &mut fmt::Formatter<'_>,
    invoke: &Event,
    completion: Option<&Event>,
) -> fmt::Result {
    let last = completion.unwrap_or(invoke);
    let client =
        invoke.session.or(last.session).map_or(Session::Process(invoke.process), Session::Named);
    write!(f, "  {client}  {}", describe(invoke, completion))?;

    if let Some(level) = last.level.or(invoke.level) {
        write!(f, "  level {level}")?;
    }
    if let Some(node) = last.node {
        write!(f, "  node {node}")?;
    }

    match last.kind {
        EventKind::Invoke => f.write_str("  no reply")?,
        kind => write!(f, "  {kind}")?,
    }
    if let Some(version) = last.version {
        write!(f, "  version {version}")?;
    }
    match &last.error {
        Some(error) => write!(f, "  ({})", shortened(error, TEXT_MAX)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn witness() -> Witness {
        let mut invoke = Event::new(3, EventKind::Invoke, "read", "a", Value::Null);
        invoke.time = 1_500_000;
        let mut ok = Event::new(3, EventKind::Ok, "read", "a", Value::from(4));
        ok.time = 12_345_678;
        ok.node = Some(2);

        let invoke = Box::new(invoke);
        let completion = Some(Box::new(ok));
        Witness::Operation { invoke, completion, position: 0, lines: (1, 2) }
    }

    fn violated(events: Vec<Witness>) -> Verdict {
        let why = "because".to_owned();
        Verdict::Violated(Evidence { why, events, ..Evidence::default() })
    }

    #[test]
    fn a_witness_reads_like_a_sentence() {
        assert_eq!(witness().to_string(), "1.500 to 12.345 ms  process 3  read a = 4  node 2  ok");
    }

    #[test]
    fn a_verdict_survives_json() {
        for verdict in [Verdict::Holds, Verdict::unknown("no events"), violated(vec![witness()])] {
            let text = serde_json::to_string(&verdict).unwrap();
            assert_eq!(serde_json::from_str::<Verdict>(&text).unwrap(), verdict, "{text}");
        }
    }

    #[test]
    fn a_violation_beats_an_unknown_which_beats_holding() {
        let violated = violated(vec![]);
        let unknown = Verdict::unknown("no events");
        let of = |parts: [&Verdict; 2]| Verdict::of_all(parts.into_iter().cloned());

        assert_eq!(of([&unknown, &violated]), violated);
        assert_eq!(of([&violated, &unknown]), violated);
        assert_eq!(of([&Verdict::Holds, &unknown]), unknown);
        assert_eq!(of([&unknown, &Verdict::Holds]), unknown);
    }
}
