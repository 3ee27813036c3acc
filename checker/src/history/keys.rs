//! Jepsen's independent keys: each value is `[key, value]`.
//!
//! Only invocations show whether a history has them, since a completion that is not `ok` may hold
//! anything. A read that is invoked with `[key, nil]` proves it, and so does any other pair that
//! makes no sense as an argument. Writes of pairs prove nothing: a register may hold pairs.

use super::{Access, KeyTable, Name, Operation};
use crate::{error::Invalid, value::Value};

/// Whether a history has independent keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Independent {
    Yes,
    No,
    /// All arguments and results are pairs, but no read names a key when it is invoked.
    Ambiguous,
}

/// The key and the rest of a value.
fn keyed(value: &Value) -> Option<(&Value, &Value)> {
    value.as_pair().filter(|(key, _)| !matches!(key, Value::Null | Value::List(_) | Value::Map(_)))
}

/// Infers from the operations whether their values contain keys.
pub(super) fn detect(operations: &[Operation]) -> Independent {
    if !operations.iter().any(|operation| operation.input.as_pair().is_some()) {
        return Independent::No;
    }

    if operations.iter().any(proves_keys) {
        return Independent::Yes;
    }
    let are_all_keyed = operations.iter().all(|operation| keyed(&operation.input).is_some());
    if are_all_keyed && operations.iter().any(is_keyed_cas) {
        return Independent::Yes;
    }

    let has_only_reads = operations.iter().all(|operation| operation.access == Access::Read);
    if !has_only_reads && operations.iter().all(may_be_keyed) {
        Independent::Ambiguous
    } else {
        Independent::No
    }
}

/// Whether the argument of an operation is a pair that makes sense only as `[key, value]`.
fn proves_keys(operation: &Operation) -> bool {
    let Some((_, rest)) = keyed(&operation.input) else { return false };
    match operation.f() {
        "txn" | "transfer" => true,
        "read" | "get" | "delete" | "acquire" | "release" | "dequeue" => rest.is_null(),
        _ => false,
    }
}

/// Whether an operation is a compare-and-set of `[key, [from, to]]`.
fn is_keyed_cas(operation: &Operation) -> bool {
    operation.access == Access::Cas
        && keyed(&operation.input).is_some_and(|(_, rest)| rest.as_pair().is_some())
}

/// Whether an operation would be valid with independent keys.
fn may_be_keyed(operation: &Operation) -> bool {
    match operation.access {
        Access::Read => operation.output().is_none_or(|output| keyed(output).is_some()),
        Access::Cas => is_keyed_cas(operation),
        _ => keyed(&operation.input).is_some(),
    }
}

/// Moves the keys out of the values. A read whose invocation has no key takes that of its result.
pub(super) fn split(operations: &mut [Operation]) -> Result<KeyTable, Invalid> {
    const EXPECTED: &str = "[key, value], since the history has independent keys";

    let mut table = KeyTable::default();
    for operation in operations {
        let is_bare_read = operation.access == Access::Read && operation.input.is_null();
        let (key, input) = match (keyed(&operation.input), keyed(&operation.output)) {
            (Some((key, input)), _) => (key.clone(), input.clone()),
            (None, Some((key, _))) if is_bare_read => (key.clone(), Value::Null),
            (None, None) if is_bare_read && !operation.is_ok() => (Value::Null, Value::Null),
            (None, _) => return Err(operation.invalid_input(EXPECTED)),
        };

        match keyed(&operation.output) {
            Some((same, output)) if *same == key => operation.output = output.clone(),
            // A completion that is not `ok` may hold anything.
            _ if !operation.is_ok() || operation.output.is_null() => {}
            Some(_) => {
                let expected = format!("the key {} of its invocation", key.brief());
                return Err(operation.invalid_output(&expected));
            }
            None => return Err(operation.invalid_output(EXPECTED)),
        }

        operation.input = input;
        operation.key = table.id(&Name::Other(key));
    }
    Ok(table)
}
