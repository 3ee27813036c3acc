//! Verdict of a check, and the few events that prove it.
//!
//! A violation consists of one sentence with the reason, then two to five witnesses in the order in
//! which they happened. Each is an operation of a client or an event of a node.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    history::{Event, EventKind, Function, History, Operation},
    node_events::NodeEvent,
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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Evidence {
    /// One sentence.
    pub why: String,
    /// Two to five witnesses, in the order in which they happened.
    pub events: Vec<Witness>,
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
    },
    /// An event of a node.
    Node(Box<NodeEvent>),
}

impl Evidence {
    /// The operations among the witnesses, each with its completion if there is one.
    pub(crate) fn operations(&self) -> impl Iterator<Item = (&Event, Option<&Event>)> {
        self.events.iter().filter_map(|witness| match witness {
            Witness::Operation { invoke, completion } => Some((&**invoke, completion.as_deref())),
            Witness::Node(_) => None,
        })
    }
}

impl Verdict {
    pub(crate) fn unknown(reason: impl Into<String>) -> Self {
        Self::Unknown(Reason { reason: reason.into() })
    }

    /// Whether the guarantee was shown to hold.
    pub fn holds(&self) -> bool {
        matches!(self, Self::Holds)
    }

    /// Whether the guarantee was shown to be broken.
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
        f.write_str(&self.reason)
    }
}

impl History {
    /// A violation with its witnesses, in the order in which they happened.
    pub(crate) fn violation<'a, 'b>(
        &self,
        why: String,
        events: impl IntoIterator<Item = &'a NodeEvent>,
        operations: impl IntoIterator<Item = &'b Operation>,
    ) -> Verdict {
        let mut operations: Vec<&Operation> = operations.into_iter().collect();
        operations.sort_by_key(|operation| operation.invoked);
        operations.dedup_by_key(|operation| operation.invoked);
        let of_node = |event: &NodeEvent| (event.index, Witness::Node(Box::new(event.clone())));
        let of_client = |operation: &Operation| {
            let invoke = self.invocation(operation).clone();
            let completion = self.completion(operation).cloned().map(Box::new);
            let index = invoke.index.unwrap_or(u64::MAX);
            let invoke = Box::new(invoke);
            (index, Witness::Operation { invoke, completion })
        };
        let events = events.into_iter().map(of_node);
        let mut events: Vec<(u64, Witness)> =
            events.chain(operations.into_iter().map(of_client)).collect();
        events.sort_by_key(|(index, _)| *index);
        let events = events.into_iter().map(|(_, witness)| witness).collect();
        Verdict::Violated(Evidence { why, events })
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)?;
        for witness in &self.events {
            write!(f, "\n    {witness}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operation { invoke, completion } => {
                write_operation(f, invoke, completion.as_deref())
            }
            Self::Node(event) => {
                write!(f, "{} ms", Milliseconds(event.time))?;
                if let Some(node) = event.node {
                    write!(f, "  node {}", node.0)?;
                }
                write!(f, "  {}", event.kind)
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

fn write_operation(
    f: &mut fmt::Formatter<'_>,
    invoke: &Event,
    completion: Option<&Event>,
) -> fmt::Result {
    match completion {
        Some(end) => write!(f, "{} to {} ms", Milliseconds(invoke.time), Milliseconds(end.time))?,
        None => write!(f, "{} ms", Milliseconds(invoke.time))?,
    }
    write!(f, "  process {}", invoke.process)?;
    let last = completion.unwrap_or(invoke);
    if let Some(session) = invoke.session.or(last.session) {
        write!(f, " (session {session})")?;
    }
    write!(f, "  {} {}", invoke.f, invoke.key.as_deref().unwrap_or("the register"))?;
    match (invoke.f, last.kind) {
        (Function::Write, _) => write!(f, " = {}", invoke.value)?,
        (Function::Read, EventKind::Ok) if last.value == Value::Null => {
            f.write_str(" = nothing")?
        }
        (Function::Read, EventKind::Ok) => write!(f, " = {}", last.value)?,
        _ => {}
    }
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
        Some(error) => write!(f, "  ({error})"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn witness() -> Witness {
        let mut invoke = Event::new(3, EventKind::Invoke, Function::Read, "a", Value::Null);
        invoke.time = 1_500_000;
        let mut ok = Event::new(3, EventKind::Ok, Function::Read, "a", Value::from(4));
        ok.time = 12_345_678;
        ok.node = Some(2);
        Witness::Operation { invoke: Box::new(invoke), completion: Some(Box::new(ok)) }
    }

    fn violated(events: Vec<Witness>) -> Verdict {
        let why = "because".to_owned();
        Verdict::Violated(Evidence { why, events })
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
