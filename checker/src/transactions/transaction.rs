//! The steps of a transaction.

use std::ops::Index;

use crate::{
    error::Invalid,
    history::{History, KeyId, Operation},
    map::Set,
    value::Value,
};

/// A transaction, as the index of its operation in the history.
pub(crate) type TransactionId = u32;

/// What a key holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Datatype {
    List,
    Register,
}

/// A read or a write of one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step<'h> {
    pub(crate) is_write: bool,
    /// Whether it is a read that returns the state before all writes.
    pub(crate) is_initial: bool,
    /// Index in the table of keys.
    pub(crate) key: u32,
    pub(crate) value: &'h Value,
}

impl<'h> Step<'h> {
    /// The writes that a read has seen: the elements of a list, or the value of a register.
    pub(crate) fn seen(&self, datatype: Datatype) -> &'h [Value] {
        match datatype {
            _ if self.is_initial => &[],
            Datatype::List => self.value.as_list().unwrap_or_default(),
            Datatype::Register => std::slice::from_ref(self.value),
        }
    }
}

/// The steps of all transactions, indexed by transaction. One allocation for each would need twice
/// the memory.
#[derive(Clone)]
pub(crate) struct Steps<'h> {
    all: Vec<Step<'h>>,
    /// Where the steps of each transaction begin, and where those of the last one end.
    bounds: Vec<usize>,
}

impl<'h> Steps<'h> {
    /// Number of transactions.
    pub(crate) fn len(&self) -> usize {
        self.bounds.len() - 1
    }

    /// The steps of each transaction.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[Step<'h>]> {
        (0..self.len()).map(|id| &self[id])
    }
}

impl<'h> Index<usize> for Steps<'h> {
    type Output = [Step<'h>];

    fn index(&self, id: usize) -> &[Step<'h>] {
        &self.all[self.bounds[id]..self.bounds[id + 1]]
    }
}

/// The keys of all steps. Transactions on different independent keys share none.
pub(crate) type Keys<'h> = Set<(KeyId, &'h Value)>;

/// The steps of each transaction. One that is not `ok` has only its writes.
pub(crate) fn parse<'h>(
    history: &'h History,
    datatype: Datatype,
) -> Result<(Steps<'h>, Keys<'h>), Invalid> {
    let initial = &history.reading().initial;
    let mut keys = Keys::default();
    let mut parsed = Steps { all: Vec::new(), bounds: vec![0] };

    for operation in history.operations() {
        parsed.all.extend(steps(operation, datatype, initial, &mut keys)?);
        parsed.bounds.push(parsed.all.len());
    }
    Ok((parsed, keys))
}

/// Parses the steps of one transaction, and adds their keys to the table.
fn steps<'h>(
    operation: &'h Operation,
    datatype: Datatype,
    initial: &Value,
    keys: &mut Keys<'h>,
) -> Result<Vec<Step<'h>>, Invalid> {
    // Some of Jepsen's workloads name a transaction after its steps.
    if !matches!(operation.f(), "txn" | "read" | "write") {
        return Err(operation.unknown_function("txn"));
    }

    let expected = match datatype {
        Datatype::List => "a list of steps, each [\"append\", key, element] or [\"r\", key, list]",
        Datatype::Register => "a list of steps, each [\"w\", key, value] or [\"r\", key, value]",
    };
    let mut step = |step: &'h Value| {
        let [f, key, value] = step.as_list()? else { return None };
        let is_write = match (f.as_str()?, datatype) {
            ("r" | "read", Datatype::List) if value.is_null() || value.as_list().is_some() => false,
            ("r" | "read", Datatype::Register) => false,
            ("append", Datatype::List) | ("w" | "write", Datatype::Register)
                if !value.is_null() =>
            {
                true
            }
            _ => return None,
        };

        Some(Step {
            is_write,
            is_initial: value == initial,
            key: keys.insert_full((operation.key, key)).0 as u32,
            value,
        })
    };
    let mut parse =
        |value: &'h Value| value.as_list()?.iter().map(&mut step).collect::<Option<Vec<_>>>();

    let mut invoked = parse(operation.input()).ok_or_else(|| operation.invalid_input(expected))?;
    if invoked.iter().any(|step| step.is_write && step.is_initial) {
        let expected = format!("unique writes, but {} is the initial value, too", initial.brief());
        return Err(operation.invalid_input(&expected));
    }

    // The results of the reads are only in the completion.
    let Some(output) = operation.output() else {
        invoked.retain(|step| step.is_write);
        return Ok(invoked);
    };

    // The completion must repeat the invocation, except for those results.
    let completed = parse(output).ok_or_else(|| operation.invalid_output(expected))?;
    let is_same = |(before, after): (&Step<'_>, &Step<'_>)| {
        (before.is_write, before.key) == (after.is_write, after.key)
            && (!before.is_write || before.value == after.value)
    };
    if invoked.len() != completed.len() || !invoked.iter().zip(&completed).all(is_same) {
        let line = operation.invocation.line;
        return Err(
            operation.invalid_output(&format!("the steps of the invocation on line {line}"))
        );
    }
    Ok(completed)
}
