//! The text formats of Plume, PolySI and AWDIT: transactions on registers, one step a line.
//!
//! In Plume's format a step is `w(key,value,session,transaction)` or `r(…)`. The transaction -1
//! stands for any aborted one, and every key starts at 0. In the format of AWDIT's tests a step is
//! `w key value`; a line of `-` ends a transaction, and a line of `=` a session.
//!
//! Each transaction becomes one completion, with its session as the process. Without invocations,
//! the history has no real-time order.

use super::{Format, Place, Sink, record::Record};
use crate::{
    error::Problem,
    history::Name,
    map::{Map, Set},
    value::Value,
};

/// The number of every aborted transaction.
const ABORTED: i64 = -1;

/// The value of a key before its first write, in Plume's format.
const INITIAL: u64 = 0;

/// A read or a write.
#[derive(Clone, Copy)]
struct Step {
    is_write: bool,
    key: u64,
    value: u64,
}

/// The transaction that a step belongs to.
#[derive(Clone, Copy, Default, Eq, Hash, PartialEq)]
struct Owner {
    session: u64,
    transaction: i64,
}

struct Transaction {
    owner: Owner,
    /// The line of its first step.
    line: usize,
    steps: Vec<Step>,
}

/// Passes on the transactions in the order of their first lines. Returns the initial value of the
/// keys.
pub(super) fn read(text: &str, format: Format, sink: &mut Sink<'_>) -> Value {
    let Some(transactions) = transactions(text, format, sink) else { return Value::Null };

    // A file may write the initial values itself. Then 0 is an ordinary value of these keys, and
    // the initial state of the others becomes nil.
    let initialised: Set<u64> = transactions
        .iter()
        .filter(|transaction| transaction.owner.transaction != ABORTED)
        .flat_map(|transaction| &transaction.steps)
        .filter(|step| step.is_write && step.value == INITIAL)
        .map(|step| step.key)
        .collect();
    let is_plume = format == Format::Plume;
    let reads_nil = |step: &Step| {
        let is_initial = !step.is_write && step.value == INITIAL;
        is_plume && is_initial && !initialised.is_empty() && !initialised.contains(&step.key)
    };

    let read = Value::Keyword("r".into());
    let write = Value::Keyword("w".into());
    for Transaction { owner, line, steps } in transactions {
        let steps = steps.iter().map(|step| {
            let f = if step.is_write { write.clone() } else { read.clone() };
            let value = if reads_nil(step) { Value::Null } else { step.value.into() };
            Value::from([f, step.key.into(), value])
        });

        let kind = if owner.transaction == ABORTED { "fail" } else { "ok" };
        let mut record = Record {
            process: owner.session.into(),
            kind: Name::Text(kind.into()),
            f: Name::Text("txn".into()),
            value: Some(steps.collect()),
            ..Record::default()
        };
        if !sink(Place::line(line), Ok(&mut record)) {
            break;
        }
    }

    if is_plume && initialised.is_empty() { INITIAL.into() } else { Value::Null }
}

/// Groups the steps, which may be interleaved. Returns `None` if an error has ended the reading.
fn transactions(text: &str, format: Format, sink: &mut Sink<'_>) -> Option<Vec<Transaction>> {
    let mut transactions = Vec::new();
    let mut indexes: Map<Owner, usize> = Map::default();
    let mut current = Owner::default();

    for (line, content) in (1..).zip(text.split_inclusive('\n')) {
        let parsed = match content.trim_ascii() {
            "" => Ok(None),
            step if format == Format::Plume => plume_line(step).map(Some),
            step => awdit_line(step, &mut current),
        };
        let (owner, step) = match parsed {
            Ok(Some(owned)) => owned,
            Ok(None) => continue,
            Err(problem) => {
                let is_cut = format == Format::Plume && !content.contains([')', '\n']);
                let problem = if is_cut { Problem::Cut } else { problem };
                if sink(Place::line(line), Err(problem)) {
                    continue;
                }
                return None;
            }
        };

        // Nothing tells which aborted writes belong together, and aborted reads promise nothing.
        let index = match owner.transaction {
            ABORTED if step.is_write => transactions.len(),
            ABORTED => continue,
            _ => *indexes.entry(owner).or_insert(transactions.len()),
        };
        if index == transactions.len() {
            transactions.push(Transaction { owner, line, steps: Vec::new() });
        }
        transactions[index].steps.push(step);
    }
    Some(transactions)
}

/// Parses `w(key,value,session,transaction)`.
fn plume_line(line: &str) -> Result<(Owner, Step), Problem> {
    let malformed = || Problem::Syntax {
        format: "a line of Plume's format",
        detail: "expected r or w, and then (key,value,session,transaction)".to_owned(),
    };
    let (f, rest) = line.split_once('(').ok_or_else(malformed)?;
    let fields = rest.strip_suffix(')').ok_or_else(malformed)?;
    let fields: Vec<&str> = fields.split(',').map(str::trim_ascii).collect();
    let [key, value, session, transaction] = fields[..] else { return Err(malformed()) };

    let step = step(f.trim_ascii(), key, value)?;
    let session = number("session", session)?;
    let Ok(transaction @ ABORTED..) = transaction.parse::<i64>() else {
        return Err(expected("transaction", transaction, "a non-negative integer, or -1"));
    };
    Ok((Owner { session, transaction }, step))
}

/// Parses `w key value`, or a line that ends the `current` transaction.
fn awdit_line(line: &str, current: &mut Owner) -> Result<Option<(Owner, Step)>, Problem> {
    if line.bytes().all(|byte| byte == b'=') {
        current.session += 1;
        return Ok(None);
    }
    if line.bytes().all(|byte| byte == b'-') {
        current.transaction += 1;
        return Ok(None);
    }

    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let [f, key, value] = fields[..] else {
        return Err(Problem::Syntax {
            format: "a line of AWDIT's format",
            detail: "expected r or w, a key and a value; or a line of - or of =".to_owned(),
        });
    };
    Ok(Some((*current, step(f, key, value)?)))
}

fn step(f: &str, key: &str, value: &str) -> Result<Step, Problem> {
    let is_write = match f {
        "r" => false,
        "w" => true,
        _ => return Err(expected("f", f, "r or w")),
    };
    Ok(Step { is_write, key: number("key", key)?, value: number("value", value)? })
}

fn number(field: &'static str, text: &str) -> Result<u64, Problem> {
    text.parse().map_err(|_| expected(field, text, "a non-negative integer"))
}

fn expected(field: &'static str, found: &str, expected: &str) -> Problem {
    Problem::Expected { field, found: Value::from(found).brief(), expected: expected.to_owned() }
}
