//! Infers the model of a history from its operations, if the user names none.

use super::{ModelName, ambiguous};
use crate::{
    error::Error,
    history::{History, Operation},
    maelstrom::{FINAL_READ, is_of_consumers},
    value::Value,
};

/// Infers the model from the first operation that only some models have.
///
/// # Errors
/// If no model has that operation, or if the history fits both a set and a counter.
pub(super) fn model(history: &History) -> Result<ModelName, Error> {
    let is_specific =
        |operation: &&Operation| !matches!(operation.f(), "read" | "scan") || has_steps(operation);
    let Some(first) = history.operations().iter().find(is_specific) else {
        return Ok(match first_result(history) {
            Some(Value::Map(_)) => ModelName::Bank,
            _ => ModelName::Register,
        });
    };

    // A transaction may also be named `read` or `write`.
    if has_steps(first) {
        return Ok(of_transactions(history));
    }

    let has = |f| history.has(f);
    Ok(match first.f() {
        "write" | "cas" if has(FINAL_READ) => ModelName::LinKv,
        "write" | "delete" | "cas" | "get" | "put" if has("cas") => ModelName::CasRegister,
        "write" | "delete" | "get" | "put" | "append" if has("append") || has("get") => {
            ModelName::Kv
        }
        "write" | "delete" | "put" => ModelName::Register,
        "acquire" | "release" => ModelName::Mutex,
        "transfer" => ModelName::Bank,
        "echo" => ModelName::Echo,
        "generate" => ModelName::UniqueIds,
        "broadcast" => ModelName::Broadcast,
        "enqueue" | "dequeue" | "drain" => ModelName::Queue,
        "send" | "poll" | "list_committed_offsets" | "assign" | "subscribe" => ModelName::Kafka,
        "txn" | "crash" if is_of_consumers(history) => ModelName::Kafka,
        "txn" => of_transactions(history),
        "add" => of_additions(history, first.input())?,
        _ => {
            let known = "read, write, delete, cas, get, put, append, acquire, release, \
                         add, transfer, enqueue, dequeue, txn, or an operation of Maelstrom";
            return Err(first.unknown_function(known).in_file(history.file()));
        }
    })
}

/// The other model that a history may have been meant for, besides the inferred one.
///
/// Jepsen's sets and counters have the same operations as Maelstrom's, but other promises. With
/// final reads, the history may be of either.
pub(super) fn rival(history: &History, inferred: ModelName) -> Option<ModelName> {
    let rival = match inferred {
        ModelName::Set => ModelName::Broadcast,
        ModelName::Counter => ModelName::PnCounter,
        ModelName::PnCounter if history.source.has_jepsen_finals => ModelName::Counter,
        _ => return None,
    };
    if history.has_final_field() {
        return None;
    }

    let has_final_reads =
        history.has_final_reads() || history.with_inferred_final_reads().is_some();
    has_final_reads.then_some(rival)
}

/// Tells sets from counters: by what the reads return, or else by what is added.
fn of_additions(history: &History, first_added: &Value) -> Result<ModelName, Error> {
    let adds_number = first_added.as_i64().is_some();
    let equal_adds = history
        .operations()
        .iter()
        .filter(|operation| operation.f() == "add" && operation.input() == first_added);

    Ok(match first_result(history) {
        Some(Value::List(_)) if history.has(FINAL_READ) => ModelName::Broadcast,
        Some(_) if history.has(FINAL_READ) => ModelName::PnCounter,
        Some(Value::List(_)) => ModelName::Set,
        // Of the workloads with a counter, only Maelstrom's mark their final reads.
        _ if history.source.has_jepsen_finals && adds_number => ModelName::PnCounter,
        Some(_) => ModelName::Counter,
        None if !adds_number => ModelName::Set,
        // Nobody tests a set with one element.
        None if equal_adds.count() > 1 => ModelName::Counter,
        None => return Err(ambiguous(history, ModelName::Set, ModelName::Counter)),
    })
}

/// Tells lists from registers: by the first step that writes, or else by what the reads return.
fn of_transactions(history: &History) -> ModelName {
    let steps = history
        .operations()
        .iter()
        .filter_map(|operation| operation.output().unwrap_or(operation.input()).as_list())
        .flatten()
        .filter_map(Value::as_list);

    let mut reads_scalar = false;
    for step in steps {
        match step.first().and_then(Value::as_str) {
            Some("append") => return ModelName::ListAppend,
            Some("w" | "write") => return ModelName::RwRegister,
            _ => {}
        }
        if let [_, _, value] = step {
            reads_scalar |= !value.is_null() && value.as_list().is_none();
        }
    }

    if reads_scalar { ModelName::RwRegister } else { ModelName::ListAppend }
}

/// The first result of a read that is not nil.
fn first_result(history: &History) -> Option<&Value> {
    history
        .operations()
        .iter()
        .filter(|operation| matches!(operation.f(), "read" | FINAL_READ))
        .filter_map(Operation::output)
        .find(|result| !result.is_null())
}

/// Whether an operation is a transaction with at least one step.
fn has_steps(operation: &Operation) -> bool {
    operation.input().is_transaction() && operation.input().as_list() != Some(&[])
}
