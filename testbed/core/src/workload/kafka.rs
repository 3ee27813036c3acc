//! The workload `kafka`: clients send messages to logs, poll them, and commit how far they have
//! come.
//!
//! Occasionally a client takes other keys, and lists their committed offsets. As in Maelstrom, it
//! polls a new key from offset 0. In the end, each node is polled for all acknowledged messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{EventKind, ModelName, Value};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::{Message, integer, list_of};
use super::settings::{ClientCapabilities, Setting};
use super::{Completion, Definition, Function, Generator, Invocation, Shared};

/// Maximum number of keys of a poll, and of a final one.
const POLLED_MAX: usize = 4;
const FINAL_MAX: usize = 32;

/// One in this many operations takes other keys.
const REASSIGNS_ONE_IN: u32 = 16;

const SEND: Function = Function::writing("send");
const POLL: Function = Function::reading("poll");
const FINAL_POLL: Function = Function::reading("final-poll");
const COMMIT_OFFSETS: Function = Function::writing("commit_offsets");
const LIST_OFFSETS: Function = Function::reading("list_committed_offsets");

const MESSAGES: &[Message] = &[
    Message::new(SEND, &["key", "msg"]).returning("offset", "an integer", integer),
    Message::new(POLL, &["offsets"]).returning(
        "msgs",
        "an object with a list of [offset, message] for each key",
        |_, logs| map_of(logs, |log| list_of(log, is_message)),
    ),
    Message::new(COMMIT_OFFSETS, &["offsets"]),
    Message::new(LIST_OFFSETS, &["keys"]).returning(
        "offsets",
        "an object with an integer for each key",
        |_, offsets| map_of(offsets, |offset| offset.as_i64().map(Value::from)),
    ),
];

fn is_message(message: &Value) -> bool {
    message.as_pair().is_some_and(|(offset, _)| offset.as_i64().is_some())
}

/// Accepts an object whose entries are all accepted. Go writes an empty one as `null`.
fn map_of(object: &Value, parse: fn(&Value) -> Option<Value>) -> Option<Value> {
    let entries = if object.is_null() { &[] } else { object.as_map()? };
    let parsed = entries.iter().map(|(key, entry)| Some((key.clone(), parse(entry)?)));
    parsed.collect::<Option<Vec<_>>>().map(Value::map)
}

pub(super) struct Kafka;

impl Definition for Kafka {
    fn name(&self) -> &'static str {
        "kafka"
    }

    fn summary(&self) -> &'static str {
        "Send messages to logs, poll them, and commit offsets"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Keys, Setting::Readers, Setting::WritesPerKey]
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(POLL, None, offsets([(&0, &0)]))
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        Box::new(Consumer {
            shared,
            is_reader,
            positions: BTreeMap::new(),
            polled: BTreeMap::new(),
        })
    }

    fn data(&self) -> Data {
        Data::Logs
    }

    fn is_eventual(&self) -> bool {
        true
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        vec![Checker::of(Promise::ConsistentLog), Checker::of(Promise::CommittedOffsets)]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::Kafka)
    }
}

/// A client that consumes, and also sends unless it is a reader.
struct Consumer {
    shared: Arc<Shared>,
    is_reader: bool,
    /// The keys that the client polls, each with its next offset.
    positions: BTreeMap<i64, i64>,
    /// The last offsets that the last poll has returned.
    polled: BTreeMap<i64, i64>,
}

/// The offsets of some keys, as an object. Keys are strings on the wire.
fn offsets<'a>(all: impl IntoIterator<Item = (&'a i64, &'a i64)>) -> Value {
    Value::map(all.into_iter().map(|(key, offset)| (key.to_string().into(), (*offset).into())))
}

fn number(key: &Value) -> Option<i64> {
    key.as_str()?.parse().ok()
}

/// The highest offset in a list of `[offset, message]`.
fn last_offset(messages: &Value) -> Option<i64> {
    messages
        .as_list()?
        .iter()
        .filter_map(Value::as_pair)
        .filter_map(|(offset, _)| offset.as_i64())
        .max()
}

impl Consumer {
    /// Notes the offset of an acknowledged message, which the final polls must reach.
    fn note_sent(&self, request: &Value, offset: &Value) {
        let key = request.as_pair().and_then(|(key, _)| number(key));
        let (Some(key), Some(offset)) = (key, offset.as_i64()) else { return };

        let ends = &mut self.shared.keys().offsets;
        let end = ends.entry(key).or_insert(offset);
        *end = offset.max(*end);
    }

    /// Moves the position of a key past the messages of a poll.
    fn advance(&mut self, key: &Value, messages: &Value) {
        if let Some(key) = number(key)
            && let Some(last) = last_offset(messages)
            && let Some(position) = self.positions.get_mut(&key)
            && *position <= last
        {
            *position = last.saturating_add(1);
            self.polled.insert(key, last);
        }
    }
}

impl Generator for Consumer {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let mut keys = self.shared.keys();
        if self.positions.is_empty() || rng.random_ratio(1, REASSIGNS_ONE_IN) {
            let chosen = (0..POLLED_MAX).map(|_| keys.at(keys.draw(rng)));
            let position = |key| (key, self.positions.get(&key).copied().unwrap_or(0));
            self.positions = chosen.map(position).collect();

            let names = self.positions.keys().map(i64::to_string).collect::<Value>();
            Invocation::new(LIST_OFFSETS, None, names)
        } else if self.is_reader || rng.random_bool(0.5) {
            Invocation::new(POLL, None, offsets(&self.positions))
        } else {
            let place = keys.draw(rng);
            let (key, message) = keys.write(place);
            Invocation::new(SEND, None, [Value::from(key.to_string()), message.into()])
        }
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        self.polled.clear();
        if completion.kind != EventKind::Ok {
            return;
        }

        match invocation.function {
            SEND => self.note_sent(&invocation.value, &completion.value),
            POLL | FINAL_POLL => {
                for (key, messages) in completion.value.as_map().unwrap_or_default() {
                    self.advance(key, messages);
                }
                if invocation.is_final {
                    self.polled.clear(); // Nothing is committed in the end.
                }
            }
            _ => {}
        }
    }

    fn follow_up(&mut self) -> Option<Invocation> {
        let commits = !self.polled.is_empty() && !self.is_reader;
        commits.then(|| Invocation::new(COMMIT_OFFSETS, None, offsets(&self.polled)))
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        self.positions = self.shared.keys().offsets.keys().map(|key| (*key, 0)).collect();
        self.further_reads()
    }

    /// Polls the keys that are not read up to their last acknowledged message.
    fn further_reads(&mut self) -> Vec<Invocation> {
        let ends = &self.shared.keys().offsets;
        let unread: Vec<_> =
            self.positions.iter().filter(|(key, next)| **next <= ends[key]).collect();
        let poll = |keys: &[_]| Invocation::new(FINAL_POLL, None, offsets(keys.iter().copied()));
        unread.chunks(FINAL_MAX).map(poll).collect()
    }
}
