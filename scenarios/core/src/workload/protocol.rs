//! The requests, replies and error codes of Maelstrom's workloads. Nodes use them, and so do the
//! client programs of real servers. `docs/nodes.md` is the reference.

use checker::maelstrom::{KEY_DOES_NOT_EXIST, PRECONDITION_FAILED};
use checker::text::shortened;
use checker::{EventKind, Value};
use serde_json::json;

use crate::cluster::{Completion, Invocation};
use crate::problem::listed;
use crate::spec::scenario::{Function, WorkloadKind};

pub const NOT_SUPPORTED: u32 = 10;
pub const MALFORMED: u32 = 12;
pub const NO_SUCH_KEY: u32 = 20;
pub const MISMATCH: u32 = 22;

/// The errors after which an operation has certainly not happened. After any other it may have.
const DEFINITE: [(u32, &str); 9] = [
    (1, "node-not-found"),
    (NOT_SUPPORTED, "not-supported"),
    (11, "temporarily-unavailable"),
    (MALFORMED, "malformed-request"),
    (14, "abort"),
    (NO_SUCH_KEY, KEY_DOES_NOT_EXIST),
    (21, "key-already-exists"),
    (MISMATCH, PRECONDITION_FAILED),
    (30, "txn-conflict"),
];

/// The name of an error, if it is definite.
pub fn definite(code: u32) -> Option<&'static str> {
    DEFINITE.iter().find(|(known, _)| *known == code).map(|(_, name)| *name)
}

/// The body of a request, without its `msg_id`.
pub fn request(workload: WorkloadKind, invocation: &Invocation) -> serde_json::Value {
    let Invocation { function, key, value, level, token } = invocation;
    let kind = function.name().trim_start_matches("final-");
    let key = match key.as_ref().and_then(|it| it.parse::<i64>().ok()) {
        Some(number) if workload == WorkloadKind::LinKv => json!(number),
        _ => json!(key),
    };
    let mut request = json!({ "type": kind, "key": key, "level": level, "token": token });
    request.as_object_mut().into_iter().for_each(|it| it.retain(|_, field| !field.is_null()));
    let fields: &[&str] = match function {
        Function::Read
        | Function::FinalRead
        | Function::Delete
        | Function::Scan
        | Function::Generate => &[],
        Function::Write => &["value"],
        Function::Cas => &["from", "to"],
        Function::Add if is_counter(workload) => &["delta"],
        Function::Add => &["element"],
        Function::Txn => &["txn"],
        Function::Echo => &["echo"],
        Function::Broadcast => &["message"],
        Function::Send => &["key", "msg"],
        Function::Poll | Function::FinalPoll | Function::CommitOffsets => &["offsets"],
        Function::ListCommittedOffsets => &["keys"],
    };
    let values =
        value.as_list().filter(|_| fields.len() > 1).unwrap_or(std::slice::from_ref(value));
    fields.iter().zip(values).for_each(|(field, value)| request[field] = json!(value));
    request
}

fn is_counter(workload: WorkloadKind) -> bool {
    matches!(workload, WorkloadKind::GCounter | WorkloadKind::PnCounter)
}

/// The field of a reply that has the result, what it must be, and whether a value is that.
type ResultField = (&'static str, &'static str, fn(&Invocation, &Value) -> bool);

fn result_field(workload: WorkloadKind, function: Function) -> Option<ResultField> {
    fn is_number(value: &Value) -> bool {
        value.as_i64().is_some()
    }
    fn is_map_of(value: &Value, is_entry: fn(&Value) -> bool) -> bool {
        value.as_map().is_some_and(|all| all.iter().all(|(_, entry)| is_entry(entry)))
    }
    fn is_log(value: &Value) -> bool {
        let is_message = |it: &Value| it.as_pair().is_some_and(|(offset, _)| is_number(offset));
        value.as_list().is_some_and(|all| all.iter().all(is_message))
    }
    Some(match function {
        Function::Echo => ("echo", "the payload", |_, _| true),
        Function::Generate => ("id", "the id", |_, _| true),
        Function::Read | Function::FinalRead => match workload {
            WorkloadKind::Broadcast => {
                ("messages", "a list, [] if it is empty", |_, it| it.as_list().is_some())
            }
            WorkloadKind::GSet => {
                ("value", "a list, [] if it is empty", |_, it| it.as_list().is_some())
            }
            _ if is_counter(workload) => ("value", "an integer", |_, it| is_number(it)),
            _ => ("value", "the value of the key", |_, _| true),
        },
        Function::Txn => {
            ("txn", "the steps of the request, with the results of the reads", |requested, it| {
                matches_request(&requested.value, it)
            })
        }
        Function::Send => ("offset", "an integer", |_, it| is_number(it)),
        Function::Poll | Function::FinalPoll => {
            ("msgs", "an object with a list of [offset, message] for each key", |_, it| {
                is_map_of(it, is_log)
            })
        }
        Function::ListCommittedOffsets => {
            ("offsets", "an object with an integer for each key", |_, it| is_map_of(it, is_number))
        }
        _ => return None,
    })
}

/// Whether the steps of a reply are those of the request.
pub fn matches_request(requested: &Value, returned: &Value) -> bool {
    let is_same =
        |(requested, returned): (&Value, &Value)| match (requested.as_list(), returned.as_list()) {
            (Some([f, key, Value::Null]), Some([g, other, _])) => (f, key) == (g, other),
            _ => requested == returned,
        };
    let steps = requested.as_list().zip(returned.as_list());
    steps.is_some_and(|(a, b)| a.len() == b.len() && a.iter().zip(b).all(is_same))
}

/// A field of a body.
pub fn field<'b>(body: &'b Value, name: &str) -> Option<&'b Value> {
    body.as_map()?.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value)
}

/// Converts the reply of a node. As in Maelstrom, it must have exactly the documented fields.
///
/// # Errors
/// What is wrong with the reply, and what to do.
pub fn completion(
    workload: WorkloadKind,
    invocation: &Invocation,
    body: &Value,
) -> Result<Completion, String> {
    let expected = format!("{}_ok", invocation.function.name().trim_start_matches("final-"));
    match field(body, "type").and_then(Value::as_str) {
        Some("error") => return error(invocation, body),
        Some(kind) if kind == expected => {}
        _ => return Err(format!("its type must be {expected}, or error")),
    }
    let result_field = result_field(workload, invocation.function);
    let result = match result_field {
        Some((name, what, fits)) => {
            let result = field(body, name).filter(|it| fits(invocation, it));
            result.ok_or_else(|| format!("it needs the field `{name}` with {what}"))?.clone()
        }
        None => Value::Null,
    };
    let reads = result.as_list().into_iter().flatten().filter_map(Value::as_list);
    let mut reads =
        reads.filter(|it| workload == WorkloadKind::TxnListAppend && it[0].as_str() == Some("r"));
    if reads.any(|it| !it[2].is_null() && it[2].as_list().is_none()) {
        return Err("the result of a read must be a list, or null".to_owned());
    }
    let allowed = ["type", "in_reply_to", "msg_id"].into_iter().chain(result_field.map(|it| it.0));
    let mut names = body.as_map().into_iter().flatten().filter_map(|(name, _)| name.as_str());
    match names.find(|name| !allowed.clone().any(|it| it == *name)) {
        Some(other) => Err(format!(
            "remove the field `{}`; this reply has only {}",
            shortened(other, 40),
            listed(allowed)
        )),
        None => Ok(Completion::ok(result)),
    }
}

fn error(invocation: &Invocation, body: &Value) -> Result<Completion, String> {
    let code = field(body, "code").and_then(Value::as_u64).and_then(|it| u32::try_from(it).ok());
    let code = code
        .ok_or("an error needs the field `code` with a number, such as 11 for \"unavailable\"")?;
    let name = definite(code).map_or_else(|| format!("error {code}"), str::to_owned);
    let text = field(body, "text").and_then(Value::as_str).filter(|it| !it.is_empty());
    let why = name + &text.map_or(String::new(), |text| format!(": {}", shortened(text, 200)));
    Ok(if definite(code).is_some() {
        Completion::fail(why)
    } else {
        without_reply(invocation, why)
    })
}

/// The completion of an operation without a definite answer. A read then simply shows nothing.
pub fn without_reply(invocation: &Invocation, why: String) -> Completion {
    let kind = if invocation.function.is_read() { EventKind::Fail } else { EventKind::Info };
    Completion { kind, ..Completion::info(why) }
}
