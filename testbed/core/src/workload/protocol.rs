//! Requests and replies as JSON: the message bodies and error codes of Maelstrom. Stdio nodes use
//! them, and so do the client programs of servers. `docs/testbed/workloads.md` is the reference.

use checker::maelstrom::{KEY_DOES_NOT_EXIST, PRECONDITION_FAILED};
use checker::text::shortened;
use checker::{EventKind, Refusal, Value, Version};
use serde_json::json;

use super::WorkloadKind;
use super::operation::{Completion, Function, Invocation};
use crate::problem::listed;

/// Error code: the node does not implement the request.
pub const NOT_SUPPORTED: u32 = 10;
/// Error code: the request is malformed.
pub const MALFORMED: u32 = 12;
/// Error code: the key does not exist.
pub const NO_SUCH_KEY: u32 = 20;
/// Error code: the key does not have the value that a `cas` expects.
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

/// The fields that every message has.
const ENVELOPE: [&str; 3] = ["type", "in_reply_to", "msg_id"];

/// The fields that any reply may have. `docs/testbed/systems.md` describes them.
const OPTIONAL: [&str; 7] =
    ["version", "version_shard", "token", "shard", "slot", "node", "violation"];

/// Maximum length of the text of an error in a history, in characters.
const TEXT_MAX: usize = 400;

/// The reason why a reply is invalid. Its text says what to change.
#[derive(Debug, thiserror::Error)]
pub enum ReplyError {
    /// The reply is neither an error nor the one that belongs to the request.
    #[error("its type must be {expected}, or error")]
    WrongType {
        /// The type of a successful reply.
        expected: String,
    },
    /// The field with the result is missing, or has something else.
    #[error("it needs the field `{}` with {}", .0.name, .0.content)]
    BadResult(ResultField),
    /// An error has no valid code.
    #[error("an error needs the field `code` with a number, such as 11 for \"unavailable\"")]
    NoCode,
    /// The reply has a field that is not documented.
    #[error(
        "remove the field `{}`; this reply has only {}",
        shortened(.name, 40),
        listed(.allowed)
    )]
    UnknownField {
        /// Name of the field.
        name: String,
        /// The fields of this type of reply.
        allowed: Vec<&'static str>,
    },
}

/// A request, and its reply.
#[derive(Clone, Copy, Debug)]
pub struct Message {
    /// The function. It gives the `type` of the request.
    pub function: Function,
    /// The form of the field `key`.
    pub key: Key,
    /// The fields for the value of an invocation. If there are several, the value is a list.
    pub fields: &'static [&'static str],
    /// The field of the reply that has the result, if there is one.
    pub result: Option<ResultField>,
    /// Whether the value of an invocation is the whole content of the request, and the result that
    /// of the reply.
    pub is_verbatim: bool,
}

/// The form of the key in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// The invocation has no key.
    None,
    /// A string.
    Text,
    /// An integer.
    Number,
}

/// The field of a reply that has the result.
#[derive(Clone, Copy, Debug)]
pub struct ResultField {
    /// Its name.
    pub name: &'static str,
    /// What it must have, for an error message.
    pub content: &'static str,
    /// Private, because a run calls it on a thread where no code of the user may run.
    parse: fn(&Invocation, &Value) -> Option<Value>,
    /// Whether the error `key-does-not-exist` is a result, the same as `null`.
    pub may_be_absent: bool,
}

impl ResultField {
    /// Returns the result, or `None` if the field has something else.
    #[must_use]
    pub fn parse(&self, invocation: &Invocation, field: &Value) -> Option<Value> {
        (self.parse)(invocation, field)
    }
}

impl Message {
    /// A request without a key, whose reply has no result.
    #[must_use]
    pub const fn new(function: Function, fields: &'static [&'static str]) -> Self {
        Self { function, key: Key::None, fields, result: None, is_verbatim: false }
    }

    /// A request with any fields, whose reply may have any.
    #[must_use]
    pub const fn verbatim(function: Function) -> Self {
        Self { is_verbatim: true, ..Self::new(function, &[]) }
    }

    pub(crate) fn has_result(&self) -> bool {
        self.result.is_some() || self.is_verbatim
    }

    /// The same request with a key.
    #[must_use]
    pub const fn with_key(self, key: Key) -> Self {
        Self { key, ..self }
    }

    /// The same request, whose result is this field of the reply.
    #[must_use]
    pub const fn with_result(self, name: &'static str) -> Self {
        self.returning(name, "the result", anything)
    }

    /// The same request with a result of a certain form.
    pub(super) const fn returning(
        self,
        name: &'static str,
        content: &'static str,
        parse: fn(&Invocation, &Value) -> Option<Value>,
    ) -> Self {
        Self { result: Some(ResultField { name, content, parse, may_be_absent: false }), ..self }
    }

    /// The same request, where the error `key-does-not-exist` stands for the result `null`.
    #[must_use]
    pub const fn or_absent(mut self) -> Self {
        if let Some(result) = &mut self.result {
            result.may_be_absent = true;
        }
        self
    }

    /// The message of an invocation, unless the workload turns it into other requests.
    #[must_use]
    pub fn of<'w>(workload: &'w WorkloadKind, invocation: &Invocation) -> Option<&'w Self> {
        workload.messages().iter().find(|message| {
            message.function.request_type() == invocation.function.request_type()
                && (message.key == Key::None) == invocation.key.is_none()
        })
    }

    fn sent_for<'w>(workload: &'w WorkloadKind, invocation: &Invocation) -> &'w Self {
        Self::of(workload, invocation).expect("a workload lists every request that it sends")
    }
}

/// Accepts any result.
#[must_use]
pub fn anything(_: &Invocation, value: &Value) -> Option<Value> {
    Some(value.clone())
}

/// Accepts an integer.
#[must_use]
pub fn integer(_: &Invocation, value: &Value) -> Option<Value> {
    value.as_i64().map(Value::from)
}

/// The elements of a list. Go and other languages write an empty one as `null`.
#[must_use]
pub fn elements(value: &Value) -> Option<&[Value]> {
    if value.is_null() { Some(&[]) } else { value.as_list() }
}

/// Accepts a list in which every element passes a test.
pub fn list_of(value: &Value, is_element: impl Fn(&Value) -> bool) -> Option<Value> {
    let elements = elements(value).filter(|elements| elements.iter().all(is_element))?;
    Some(elements.iter().cloned().collect())
}

/// A field of a body.
#[must_use]
pub fn field<'b>(body: &'b Value, name: &str) -> Option<&'b Value> {
    body.as_map()?.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value)
}

/// A body without the fields that every message has.
pub(super) fn content(body: &Value) -> Value {
    let is_content = |name: &Value| name.as_str().is_none_or(|name| !ENVELOPE.contains(&name));
    Value::map(body.as_map().into_iter().flatten().filter(|(name, _)| is_content(name)).cloned())
}

/// The code of a reply that is an error.
#[must_use]
pub fn error_code(body: &Value) -> Option<u32> {
    if field(body, "type")?.as_str()? != "error" {
        return None;
    }
    field(body, "code")?.as_u64()?.try_into().ok()
}

/// The body of a request, without its `msg_id`.
#[must_use]
pub fn request(workload: &WorkloadKind, invocation: &Invocation) -> serde_json::Value {
    let message = Message::sent_for(workload, invocation);
    let mut request = json!({ "type": invocation.function.request_type() });

    if let Some(key) = &invocation.key {
        request["key"] = match key.parse::<i64>() {
            Ok(number) if message.key == Key::Number => json!(number),
            _ => json!(key),
        };
    }
    if let Some(level) = invocation.level {
        request["level"] = json!(level);
    }
    if let Some(token) = invocation.token {
        request["token"] = json!(token);
    }

    if message.is_verbatim {
        for (name, value) in invocation.value.as_map().unwrap_or_default() {
            request[name.name()] = json!(value);
        }
    }

    // A single field takes the whole value, even if that is a list.
    let values = match invocation.value.as_list() {
        Some(values) if message.fields.len() > 1 => values,
        _ => std::slice::from_ref(&invocation.value),
    };
    for (name, value) in message.fields.iter().zip(values) {
        request[name] = json!(value);
    }
    request
}

/// Converts the body of a reply.
///
/// # Errors
/// If the reply has the wrong type, or lacks its result or its error code.
pub fn completion(
    workload: &WorkloadKind,
    invocation: &Invocation,
    body: &Value,
) -> Result<Completion, ReplyError> {
    let &Message { result, is_verbatim, .. } = Message::sent_for(workload, invocation);
    let kind = field(body, "type").and_then(Value::as_str);
    if kind == Some("error") {
        return Ok(with_optional_fields(error(invocation, result, body)?, body));
    }

    let expected = format!("{}_ok", invocation.function.request_type());
    if kind != Some(&expected) {
        return Err(ReplyError::WrongType { expected });
    }

    // All fields of such a reply are the user's, even those that are named like optional ones.
    if is_verbatim {
        return Ok(Completion::ok(content(body)));
    }

    let completion = match result {
        Some(result) => {
            let value = field(body, result.name).and_then(|value| result.parse(invocation, value));
            Completion::ok(value.ok_or(ReplyError::BadResult(result))?)
        }
        None => Completion::ok(()),
    };
    Ok(with_optional_fields(completion, body))
}

/// Refuses a reply with a field that is not documented, as Maelstrom does.
///
/// # Errors
/// The field, and those that the reply may have.
pub fn check_fields(
    workload: &WorkloadKind,
    invocation: &Invocation,
    body: &Value,
) -> Result<(), ReplyError> {
    if error_code(body).is_some() || Message::sent_for(workload, invocation).is_verbatim {
        return Ok(());
    }

    let mut allowed = Vec::from(ENVELOPE);
    allowed.extend(Message::sent_for(workload, invocation).result.map(|result| result.name));

    let mut names = body.as_map().into_iter().flatten().filter_map(|(name, _)| name.as_str());
    match names.find(|name| !allowed.contains(name) && !OPTIONAL.contains(name)) {
        Some(name) => Err(ReplyError::UnknownField { name: name.to_owned(), allowed }),
        None => Ok(()),
    }
}

/// The completion of an operation without a definite answer. A read then simply shows nothing.
#[must_use]
pub fn without_reply(invocation: &Invocation, why: String) -> Completion {
    let kind = if invocation.function.is_read() { EventKind::Fail } else { EventKind::Info };
    Completion { kind, ..Completion::info(why) }
}

/// Converts a reply of the type `error`.
fn error(
    invocation: &Invocation,
    result: Option<ResultField>,
    body: &Value,
) -> Result<Completion, ReplyError> {
    let code = error_code(body).ok_or(ReplyError::NoCode)?;

    // A read that finds nothing is an answer. As a failure, it would hide a lost write.
    if code == NO_SUCH_KEY
        && let Some(ResultField { may_be_absent: true, parse, .. }) = result
        && let Some(nothing) = parse(invocation, &Value::Null)
    {
        return Ok(Completion::ok(nothing));
    }

    let definite = DEFINITE.iter().find(|(known, _)| *known == code);
    let mut why = definite.map_or_else(|| format!("error {code}"), |(_, name)| (*name).to_owned());
    if let Some(text) = field(body, "text").and_then(Value::as_str).filter(|text| !text.is_empty())
    {
        why += &format!(": {}", shortened(text, TEXT_MAX));
    }

    Ok(match (invocation.function, code) {
        (Function::CAS, MISMATCH) => Completion::refused(Refusal::Mismatch, why),
        (Function::CAS, NO_SUCH_KEY) => Completion::refused(Refusal::Absent, why),
        _ if definite.is_some() => Completion::fail(why),
        _ => without_reply(invocation, why),
    })
}

/// Adds the optional fields of a reply. A value of another form, such as a revision that is one
/// number, means something that the checks do not know, and is left out.
fn with_optional_fields(completion: Completion, body: &Value) -> Completion {
    let number = |name| field(body, name)?.as_u64();
    let small_number = |name| u32::try_from(number(name)?).ok();
    let version = |name| {
        let (epoch, offset) = field(body, name)?.as_pair()?;
        Some(Version { epoch: epoch.as_u64()?, offset: offset.as_u64()? })
    };

    Completion {
        version: version("version"),
        version_shard: small_number("version_shard"),
        token: version("token"),
        shard: small_number("shard"),
        slot: small_number("slot"),
        node: number("node"),
        violation: field(body, "violation").and_then(Value::as_str).map(str::to_owned),
        ..completion
    }
}
