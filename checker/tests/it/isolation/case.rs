//! A small history of transactions, in the form that the oracle and the simulated stores share.

use splitbrain_checker::{Event, EventKind, Value};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Datatype {
    List,
    Register,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// The result of a register has at most one element.
    Read { key: usize, result: Vec<i64> },
    /// A write to a register, or an append to a list. No value occurs twice in a history.
    Write { key: usize, value: i64 },
}

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub(super) process: u64,
    pub(super) outcome: EventKind,
    /// The moments of the two events. No two events of a history have the same moment.
    pub(super) invoked: usize,
    pub(super) completed: usize,
    pub(super) steps: Vec<Step>,
}

impl Transaction {
    pub(super) fn is_ok(&self) -> bool {
        self.outcome == EventKind::Ok
    }

    /// The values that it writes to a key, in their order.
    pub(super) fn writes(&self, key: usize) -> impl Iterator<Item = i64> {
        writes(&self.steps, key)
    }

    pub(super) fn writes_to(&self, key: usize) -> bool {
        self.writes(key).next().is_some()
    }

    /// The reads whose results the client has received.
    pub(super) fn reads(&self) -> impl Iterator<Item = Read<'_>> {
        let steps = if self.is_ok() { &self.steps[..] } else { &[] };
        steps.iter().enumerate().filter_map(|(at, step)| match step {
            Step::Read { key, result } => {
                Some(Read { key: *key, result, before: &steps[..at], after: &steps[at + 1..] })
            }
            Step::Write { .. } => None,
        })
    }
}

/// A read, and the other steps of its transaction.
pub(super) struct Read<'a> {
    pub(super) key: usize,
    pub(super) result: &'a [i64],
    pub(super) before: &'a [Step],
    pub(super) after: &'a [Step],
}

/// The values that some steps write to a key, in their order.
pub(super) fn writes(steps: &[Step], wanted: usize) -> impl Iterator<Item = i64> {
    steps.iter().filter_map(move |step| match *step {
        Step::Write { key, value } if key == wanted => Some(value),
        _ => None,
    })
}

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) datatype: Datatype,
    pub(super) keys: usize,
    pub(super) transactions: Vec<Transaction>,
}

impl Case {
    pub(super) fn reads(&self) -> impl Iterator<Item = Read<'_>> {
        self.transactions.iter().flat_map(Transaction::reads)
    }

    /// What a read returns after these writes to its key.
    pub(super) fn result_of<'a>(&self, writes: &'a [i64]) -> &'a [i64] {
        match self.datatype {
            Datatype::List => writes,
            Datatype::Register => &writes[writes.len().saturating_sub(1)..],
        }
    }

    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for transaction in &self.transactions {
            let event = |kind| {
                let steps = transaction.steps.iter().map(|step| self.value_of(step, kind));
                Event::new(transaction.process, kind, "txn", "", steps.collect())
            };
            events.push((transaction.invoked, event(EventKind::Invoke)));
            events.push((transaction.completed, event(transaction.outcome)));
        }

        events.sort_by_key(|(moment, _)| *moment);
        events.into_iter().map(|(_, event)| event).collect()
    }

    /// The history as a file for `splitbrain check`.
    pub(super) fn json_lines(&self) -> String {
        self.events().iter().map(|event| serde_json::to_string(event).unwrap() + "\n").collect()
    }

    fn value_of(&self, step: &Step, kind: EventKind) -> Value {
        let is_list = self.datatype == Datatype::List;
        let (f, key, value) = match step {
            Step::Write { key, value } if is_list => ("append", key, Value::from(*value)),
            Step::Write { key, value } => ("w", key, Value::from(*value)),
            Step::Read { key, .. } if kind != EventKind::Ok => ("r", key, Value::Null),
            Step::Read { key, result } if is_list => {
                ("r", key, result.iter().copied().map(Value::from).collect())
            }
            Step::Read { key, result } => ("r", key, result.first().copied().into()),
        };
        [f.into(), (*key as u64).into(), value].into()
    }
}
