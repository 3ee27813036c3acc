//! The sends and polls of a history, in either of its two notations.
//!
//! The test bed records each request, as the table of [`super`] shows. Jepsen and Maelstrom record
//! what a consumer does:
//!
//! | operation | value | result |
//! |---|---|---|
//! | `send`, `poll`, `txn` | a list of steps | the same steps, with their results |
//! | step | `[:send key message]` | `[:send key [offset message]]` |
//! | step | `[:poll]` | `[:poll {key [[offset message] …]}]` |
//! | `assign`, `subscribe` | `[key …]` | |
//! | `crash`, `debug-topic-partitions` | ignored | |
//!
//! There a poll names no offset. It continues where the last one of its process has ended.

use super::offsets;
use crate::{
    error::Invalid,
    history::{History, Operation},
    map::Map,
    value::Value,
};

const EXPECTED_STEPS: &str = "a list of steps, each [\"send\", key, message] or [\"poll\"]";
const EXPECTED_RESULTS: &str = "the steps of the invocation, as [\"send\", key, [offset, message]] \
                                or [\"poll\", lists of [offset, message] by key]";

/// A message that a client has sent, or tried to.
pub(super) struct SentMessage<'h> {
    pub(super) operation: &'h Operation,
    pub(super) key: &'h Value,
    pub(super) message: &'h Value,
    /// `None` unless the send was acknowledged.
    pub(super) offset: Option<i64>,
}

/// The result of a poll for one key.
pub(super) struct Poll<'h> {
    pub(super) operation: &'h Operation,
    pub(super) key: &'h Value,
    /// The offset at which it begins; 0 if it may begin anywhere.
    pub(super) from: i64,
    pub(super) messages: Vec<(i64, &'h Value)>,
}

/// What an operation does with one log.
pub(super) enum Step<'h> {
    Send(SentMessage<'h>),
    Poll(Poll<'h>),
    /// An `ok` final poll has asked for the messages from an offset on.
    FinalRequest {
        operation: &'h Operation,
        key: &'h Value,
        from: i64,
    },
}

/// The state of one of Jepsen's processes.
#[derive(Default)]
struct Consumer<'h> {
    /// For each key, the offset after the last one that it has polled.
    positions: Map<&'h Value, i64>,
    /// Whether the system may move its positions between two operations.
    is_subscribed: bool,
    /// The keys that it polls from their beginning, at the end of the test.
    final_keys: Vec<&'h Value>,
}

#[derive(Default)]
struct Parser<'h> {
    steps: Vec<Step<'h>>,
    consumers: Map<u64, Consumer<'h>>,
    /// The first spelling of each key. Maelstrom has both `7` and `"7"`, and so has any history in
    /// JSON, whose maps have only strings as keys.
    keys: Map<String, &'h Value>,
}

/// Whether the value is a list of Jepsen's steps `send` and `poll`, to judge by the first.
fn has_steps(value: &Value) -> bool {
    let name = || value.as_list()?.first()?.as_list()?.first()?.as_str();
    matches!(name(), Some("send" | "poll"))
}

/// Whether a history has the notation of Jepsen and Maelstrom.
pub(crate) fn is_of_consumers(history: &History) -> bool {
    history.has("assign")
        || history.has("subscribe")
        || history.operations().iter().any(|operation| has_steps(operation.input()))
}

/// The steps of all operations, in the order of their invocations.
pub(super) fn parse(history: &History) -> Result<Vec<Step<'_>>, Invalid> {
    let mut parser = Parser::default();
    let is_of_consumers = is_of_consumers(history);
    for operation in history.operations() {
        match operation.f() {
            "send" | "poll" | "txn" if is_of_consumers => parser.transaction(operation)?,
            "assign" | "subscribe" => parser.assignment(operation)?,
            "txn" => return Err(operation.invalid_input(EXPECTED_STEPS)),
            "send" => parser.send_request(operation)?,
            "poll" | "final-poll" if operation.is_ok() => parser.poll_request(operation)?,
            _ => {}
        }
    }
    Ok(parser.steps)
}

/// Parses a list of `[offset, message]`.
fn messages(list: &Value) -> Option<Vec<(i64, &Value)>> {
    let message =
        |pair| Value::as_pair(pair).and_then(|(at, message)| Some((at.as_i64()?, message)));
    list.as_list()?.iter().map(message).collect()
}

impl<'h> Parser<'h> {
    fn send_request(&mut self, operation: &'h Operation) -> Result<(), Invalid> {
        let (key, message) =
            operation.input().as_pair().ok_or_else(|| operation.invalid_input("[key, message]"))?;

        let parse =
            |offset: &Value| offset.as_i64().ok_or_else(|| operation.invalid_output("an offset"));
        let offset = operation.output().map(parse).transpose()?;
        self.steps.push(Step::Send(SentMessage { operation, key, message, offset }));
        Ok(())
    }

    fn poll_request(&mut self, operation: &'h Operation) -> Result<(), Invalid> {
        let invalid =
            || operation.invalid_output("lists of [offset, message] by key, for offsets by key");
        let asked = offsets(operation.input()).ok_or_else(invalid)?;
        let asked: Map<&Value, i64> = asked.into_iter().collect();

        for (key, list) in operation.output.as_map().ok_or_else(invalid)? {
            let from = asked.get(key).copied().unwrap_or(0);
            let messages = messages(list).ok_or_else(invalid)?;
            self.steps.push(Step::Poll(Poll { operation, key, from, messages }));
        }

        if operation.is_final() {
            let request = |(key, from)| Step::FinalRequest { operation, key, from };
            self.steps.extend(asked.into_iter().map(request));
        }
        Ok(())
    }

    fn key(&mut self, key: &'h Value) -> &'h Value {
        self.keys.entry(key.name()).or_insert(key)
    }

    fn consumer(&mut self, operation: &Operation) -> &mut Consumer<'h> {
        self.consumers.entry(operation.process()).or_default()
    }

    fn assignment(&mut self, operation: &'h Operation) -> Result<(), Invalid> {
        let keys =
            operation.input().as_list().ok_or_else(|| operation.invalid_input("a list of keys"))?;
        let keys: Vec<&Value> = keys.iter().map(|key| self.key(key)).collect();

        let consumer = self.consumer(operation);
        consumer.is_subscribed = operation.f() == "subscribe";
        consumer.final_keys.clear();
        if !operation.is_ok() {
            consumer.positions.clear();
        } else if operation.is_final() {
            consumer.positions.clear();
            consumer.final_keys = keys;
        } else {
            // A consumer keeps its place in the logs that it already had.
            consumer.positions.retain(|key, _| keys.contains(key));
        }
        Ok(())
    }

    fn transaction(&mut self, operation: &'h Operation) -> Result<(), Invalid> {
        let invalid_steps = || operation.invalid_input(EXPECTED_STEPS);
        let invalid_results = || operation.invalid_output(EXPECTED_RESULTS);
        let steps = operation.input().as_list().ok_or_else(invalid_steps)?;
        let results = match operation.output().map(Value::as_list) {
            None => None,
            Some(Some(results)) if results.len() == steps.len() => Some(results),
            Some(_) => return Err(invalid_results()),
        };

        // Nothing shows how far an operation that is not `ok` has moved the consumer.
        let consumer = self.consumer(operation);
        if consumer.is_subscribed || !operation.is_ok() {
            consumer.positions.clear();
        }

        for (index, step) in steps.iter().enumerate() {
            let result = results.map(|results| &results[index]);
            let parsed = match step.as_list() {
                Some([f, key, message]) if f.as_str() == Some("send") => {
                    self.send_step(operation, key, message, result)
                }
                Some([f] | [f, _]) if f.as_str() == Some("poll") => {
                    result.map_or(Some(()), |result| self.poll_step(operation, result))
                }
                _ => return Err(invalid_steps()),
            };
            parsed.ok_or_else(invalid_results)?;
        }
        Ok(())
    }

    /// Adds the step `send`. Returns `None` if its result is malformed.
    fn send_step(
        &mut self,
        operation: &'h Operation,
        key: &'h Value,
        message: &'h Value,
        result: Option<&'h Value>,
    ) -> Option<()> {
        let offset = match result.map(Value::as_list) {
            None => None,
            Some(Some([_, same_key, placed])) if same_key == key => {
                let (offset, _) = placed.as_pair().filter(|(_, same)| *same == message)?;
                // Kafka may acknowledge a message without its offset.
                if offset.is_null() { None } else { Some(offset.as_i64()?) }
            }
            Some(_) => return None,
        };

        let key = self.key(key);
        self.steps.push(Step::Send(SentMessage { operation, key, message, offset }));
        Some(())
    }

    /// Adds the step `poll`, and moves its consumer. Returns `None` if the result is malformed.
    fn poll_step(&mut self, operation: &'h Operation, result: &'h Value) -> Option<()> {
        let lists = match result.as_list()? {
            [f, lists] if f.as_str() == Some("poll") && !lists.is_null() => lists.as_map()?,
            // Maelstrom 0.2.3 does not record what its final polls return.
            [f] | [f, _] if f.as_str() == Some("poll") => {
                self.consumer(operation).positions.clear();
                return Some(());
            }
            _ => return None,
        };

        let consumer = self.consumers.entry(operation.process()).or_default();
        for &key in &consumer.final_keys {
            let from = consumer.positions.get(key).copied().unwrap_or(0);
            self.steps.push(Step::FinalRequest { operation, key, from });
        }

        for (key, list) in lists.iter().filter(|(_, list)| !list.is_null()) {
            let key = self.key(key);
            let messages = messages(list)?;

            let position = self.consumer(operation).positions.entry(key).or_insert(0);
            let from = *position;
            if let Some((last, _)) = messages.last() {
                *position = last.saturating_add(1);
            }
            self.steps.push(Step::Poll(Poll { operation, key, from, messages }));
        }
        Some(())
    }
}
