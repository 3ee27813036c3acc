//! Verdict of a check, and the few events that prove it.
//!
//! A violation consists of one sentence with the reason, then its witnesses in the order in
//! which they happened. Each is an operation of a client or an event of a node.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    history::{Access, Event, EventKind, History, Operation, Session},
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
        let mut operations: Vec<&Operation> = operations.into_iter().collect();
        operations.sort_by_key(|operation| operation.invoked);
        operations.dedup_by_key(|operation| operation.invoked);
        let witness = |operation: &Operation| {
            let (invoke, completion) = self.events(operation);
            let last = operation.completion.unwrap_or(operation.invocation);
            Witness::Operation {
                invoke: Box::new(invoke),
                completion: completion.map(Box::new),
                position: operation.invoked,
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
        let events = events.into_iter().map(|event| Witness::Node(Box::new(event.clone())));
        evidence.events.splice(..0, events);
        evidence.events.sort_by_key(|witness| match witness {
            Witness::Operation { invoke, .. } => invoke.index.unwrap_or(u64::MAX),
            Witness::Node(event) => event.index,
        });
        Verdict::Violated(evidence)
    }

    /// The `unknown` that replaces a verdict, other than a violation, if no operation has
    /// completed.
    pub(crate) fn overrule(&self, verdict: &Verdict) -> Option<Verdict> {
        self.emptiness().filter(|_| !verdict.is_violated()).map(Verdict::unknown)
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
    let output = completion.filter(|it| it.kind == EventKind::Ok).map(|it| &it.value);
    let text = |value: &Value| match value {
        Value::Null => "nothing".to_owned(),
        value => shortened(&value.to_string(), TEXT_MAX),
    };
    let (input, changed) =
        (&invoke.value, output.filter(|it| !it.is_null() && **it != invoke.value));
    let (sign, value) = match (Access::of(&invoke.f), changed) {
        (Access::Read, _) => (invoke.key.is_some(), output.map(text)),
        (Access::Write, _) => (invoke.key.is_some(), Some(text(input))),
        (Access::Delete, _) => (false, None),
        (_, Some(output)) if input.is_null() || &*invoke.f == "txn" => (false, Some(text(output))),
        (_, Some(output)) => (false, Some(format!("{} -> {}", text(input), text(output)))),
        (_, None) if !input.is_null() => (false, Some(text(input))),
        (_, None) => {
            (false, output.filter(|_| !matches!(&*invoke.f, "acquire" | "release")).map(text))
        }
    };
    let mut words = vec![shortened(&invoke.f, TEXT_MAX)];
    let is_number = invoke.key.as_ref().is_some_and(|key| key.parse::<i64>().is_ok());
    words.extend(is_number.then(|| "key".to_owned()));
    words.extend(invoke.key.as_deref().map(|key| shortened(key, TEXT_MAX)));
    words.extend(value.map(|value| match (sign, is_number) {
        (true, _) => format!("= {value}"),
        (false, true) => format!("with {value}"),
        (false, false) => value,
    }));
    words.join(" ")
}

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
        let (invoke, completion) = (Box::new(invoke), Some(Box::new(ok)));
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
        let (violated, unknown) = (violated(vec![]), Verdict::unknown("no events"));
        let of = |parts: [&Verdict; 2]| Verdict::of_all(parts.into_iter().cloned());
        assert_eq!(of([&unknown, &violated]), violated);
        assert_eq!(of([&violated, &unknown]), violated);
        assert_eq!(of([&Verdict::Holds, &unknown]), unknown);
        assert_eq!(of([&unknown, &Verdict::Holds]), unknown);
    }
}
