//! Turns a reply into the completion of its operation.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use checker::Refusal;
use hyper::StatusCode;
use serde_json::{Map, Value};
use testbed::spec::system::Client;
use testbed::spec::system::http::{Meaning, Route, Selector, Source};
use testbed::workload::protocol::{Key, Message, without_reply};
use testbed::workload::{Completion, Function, Invocation};

use super::Mistake;
use super::connection::Reply;

/// Besides redirects, the statuses which say that the request itself is wrong. As `info`, they
/// would leave an operation untested, or make a healthy server look stuck.
const OF_WRONG_REQUESTS: [u16; 11] = [400, 401, 403, 404, 405, 406, 410, 411, 415, 422, 501];

pub(super) fn is_of_wrong_request(status: StatusCode) -> bool {
    status.is_redirection() || OF_WRONG_REQUESTS.contains(&status.as_u16())
}

/// What a reply has said.
pub(super) struct Reading {
    pub(super) completion: Completion,
    /// Whether a wrong path or pointer would have given the same reply.
    pub(super) is_blank: bool,
}

/// A reply, with all that decides its meaning.
pub(super) struct Reader<'a> {
    pub(super) client: &'a Client,
    pub(super) route: &'a Route,
    pub(super) message: &'a Message,
    pub(super) invocation: &'a Invocation,
    pub(super) reply: &'a Reply,
}

impl Reader<'_> {
    pub(super) fn read(&self) -> Result<Reading, Mistake> {
        let Self { reply, invocation, .. } = self;
        let mut is_blank = reply.status == StatusCode::NOT_FOUND;

        let mut meaning = self.meaning_of_status()?;
        if *meaning == Meaning::Ok && self.lacks_body() {
            meaning = &Meaning::Info;
            is_blank = true;
        }
        let is_expected = self.route.expect.iter().all(|pattern| pattern.matches(&reply.body));
        if *meaning == Meaning::Ok && !is_expected {
            meaning = self.route.otherwise.as_ref().unwrap_or(&Meaning::Info);
            is_blank = true;
        }

        let completion = match meaning {
            Meaning::Ok => {
                let fields = self.fields()?;
                is_blank |= self.is_filtered_out(&fields);
                self.completion(fields)?
            }
            Meaning::Fixed(fields) => self.completion(fields.clone())?,
            Meaning::Fail => Completion::fail(reply),
            Meaning::Missing => self.missing()?,
            Meaning::Mismatch if invocation.function == Function::CAS => {
                Completion::refused(Refusal::Mismatch, reply)
            }
            // A mismatch among the statuses of the whole client says nothing of other operations.
            Meaning::Mismatch | Meaning::Info => without_reply(invocation, reply.to_string()),
        };
        Ok(Reading { completion, is_blank })
    }

    fn meaning_of_status(&self) -> Result<&Meaning, Mistake> {
        let status = self.reply.status;
        let code = status.as_u16();

        if let Some(stated) = self.route.statuses.get(code).or(self.client.statuses.get(code)) {
            Ok(stated)
        } else if status.is_success() {
            Ok(&Meaning::Ok)
        } else if is_of_wrong_request(status) {
            Err(Mistake::Status(status))
        } else {
            Ok(&Meaning::Info)
        }
    }

    fn selectors(&self) -> impl Iterator<Item = &Selector> {
        self.route.reply.iter().flatten().filter_map(|(_, source)| match source {
            Source::Selected(selector) => Some(selector),
            Source::Constant(_) => None,
        })
    }

    /// Whether the body is needed, and the server may have crashed before it has sent all of it.
    fn lacks_body(&self) -> bool {
        let is_result = self.message.result.is_some() || self.invocation.function.is_read();
        let is_needed = self.route.expect.is_some()
            || (is_result && self.route.reply.is_none())
            || self.selectors().any(|selector| selector.header.is_none());

        self.reply.may_be_truncated
            && is_needed
            && serde_json::from_str::<Value>(&self.reply.body).is_err_and(|error| error.is_eof())
    }

    /// Whether the result is empty, and `optional` or `where` may be the reason.
    fn is_filtered_out(&self, fields: &Map<String, Value>) -> bool {
        let is_empty =
            |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
        fields.values().all(is_empty)
            && self.selectors().any(|selector| selector.optional || !selector.filter.is_empty())
    }

    /// The fields of the result in a successful reply.
    fn fields(&self) -> Result<Map<String, Value>, Mistake> {
        // Many applications answer any unknown path with their start page.
        let beginning = String::from_iter(self.reply.body.trim_start().chars().take(20));
        let is_page =
            ["<!doctype html", "<html"].iter().any(|tag| beginning.to_lowercase().starts_with(tag));
        if is_page && self.reply.status == StatusCode::OK && self.route.expect.is_none() {
            return Err(Mistake::Page);
        }

        let body = match self.reply.status {
            StatusCode::NO_CONTENT => Value::Null,
            _ => parse(&self.reply.body),
        };
        let Some(sources) = &self.route.reply else {
            return Ok(match (self.message.result, body) {
                (Some(result), body) => Map::from_iter([(result.name.to_owned(), body)]),
                (None, Value::Object(fields)) => fields,
                (None, body) => Map::from_iter([("value".to_owned(), body)]),
            });
        };

        let value = |source: &Source| match source {
            Source::Selected(selector) => self.select(selector, &body),
            Source::Constant(value) => Ok(value.clone()),
        };
        sources.iter().map(|(name, source)| Ok((name.clone(), value(source)?))).collect()
    }

    fn select(&self, selector: &Selector, body: &Value) -> Result<Value, Mistake> {
        let found = match &selector.header {
            Some(name) => self.reply.headers.get(name).and_then(|header| {
                find(&parse(&String::from_utf8_lossy(header.as_bytes())), &selector.at, selector)
            }),
            None => find(body, &selector.at, selector),
        };

        match found {
            Some(value) if selector.base64 => map_strings(value, &|text| {
                let bytes = BASE64_STANDARD.decode(text).map_err(|_| Mistake::Base64)?;
                Ok(String::from_utf8_lossy(&bytes).into())
            }),
            Some(value) => Ok(value),
            None if selector.optional => Ok(Value::Null),
            None => Err(Mistake::NoMatch(selector.header.as_ref().unwrap_or(&selector.at).clone())),
        }
    }

    /// The completion of an operation that has returned these fields.
    fn completion(&self, mut fields: Map<String, Value>) -> Result<Completion, Mistake> {
        if self.message.is_verbatim {
            return Ok(Completion::ok(for_history(fields.into())));
        }
        let Some(result) = self.message.result else { return Ok(Completion::ok(())) };

        // The built-in workloads store only numbers, which many servers return as strings.
        let value = map_strings(fields.remove(result.name).unwrap_or_default(), &|text| {
            let number = text.parse::<i64>().ok().filter(|number| number.to_string() == text);
            Ok(number.map_or(text.into(), Value::from))
        })?;

        // The rehearsal has shown that this read works, so other text is damaged data.
        let is_register = self.message.key != Key::None && self.message.function == Function::READ;
        if is_register && value.is_string() {
            return Ok(Completion::ok(for_history(value)));
        }

        // Maelstrom's workloads accept any value, and would blame the server for an envelope.
        let is_bare = match self.message.function.request_type() {
            "read" if is_register => value.is_null() || value.is_i64(),
            "read" => value.as_array().is_none_or(|elements| elements.iter().all(Value::is_i64)),
            "generate" | "echo" => value.is_string() || value.is_number(),
            _ => true,
        };
        let parsed = result.parse(self.invocation, &for_history(value)).filter(|_| is_bare);
        parsed.map(Completion::ok).ok_or(Mistake::Result(result))
    }

    /// The completion of an operation whose key, element or lock does not exist.
    fn missing(&self) -> Result<Completion, Mistake> {
        match self.message.function.request_type() {
            _ if self.message.is_verbatim && self.invocation.function.is_read() => {
                self.completion(Map::from_iter([("value".to_owned(), Value::Null)]))
            }
            _ if self.message.is_verbatim => Ok(Completion::fail(self.reply)),
            "cas" => Ok(Completion::refused(Refusal::Absent, self.reply)),
            "ack" => Ok(Completion::fail(self.reply)),
            "delete" | "unlock" => Ok(Completion::ok(())),
            _ if self.message.result.is_some() => {
                self.completion(Map::new()).map_err(|_| Mistake::NotMissing)
            }
            _ => Err(Mistake::NotMissing),
        }
    }
}

/// The JSON in a text, or else the text itself.
fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|_| text.trim().into())
}

fn for_history(value: Value) -> checker::Value {
    serde_json::from_value(value).expect("a history can hold any JSON")
}

/// Follows a pointer in which `*` stands for each row.
fn find(document: &Value, pointer: &str, selector: &Selector) -> Option<Value> {
    let Some((list, within_row)) = pointer.split_once("/*") else {
        let found = document.pointer(pointer)?;
        if selector.columns.is_empty() {
            return Some(found.clone());
        }
        return selector.columns.iter().map(|column| found.pointer(column).cloned()).collect();
    };

    let rows = match document.pointer(list)? {
        Value::Array(rows) => rows.iter().collect(),
        Value::Object(rows) => rows.values().collect(),
        Value::Null => Vec::new(), // As Go writes an empty list.
        _ => return None,
    };
    let counts =
        |row: &&Value| selector.filter.iter().all(|(at, wanted)| row.pointer(at) == Some(wanted));
    rows.into_iter().filter(counts).map(|row| find(row, within_row, selector)).collect()
}

/// Converts each string in a value, apart from the names of fields.
fn map_strings(
    value: Value,
    convert: &dyn Fn(String) -> Result<Value, Mistake>,
) -> Result<Value, Mistake> {
    match value {
        Value::String(text) => convert(text),
        Value::Array(items) => items.into_iter().map(|item| map_strings(item, convert)).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, value)| Ok((name, map_strings(value, convert)?)))
            .collect(),
        other => Ok(other),
    }
}
