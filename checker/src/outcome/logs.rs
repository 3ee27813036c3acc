//! Logs, which a node returns piece by piece.
//!
//! A poll covers the offsets from the one that it asks for to the last one that it returns. A poll
//! that returns nothing for a key has reached the end of the log, and covers all later offsets. A
//! later final poll replaces what earlier ones at that node have shown from its offset on.

use std::collections::BTreeMap;

use super::losses::{Finding, Losses, Node, Scope};
use crate::{
    error::Invalid,
    history::{History, Operation},
    map::{Map, Set},
    value::Value,
};

/// The part of a log that one final poll covers.
struct Piece<'h> {
    poll: &'h Operation,
    from: i64,
    to: i64,
    messages: Set<&'h Value>,
}

/// An acknowledged message.
struct SentMessage<'h> {
    send: &'h Operation,
    offset: i64,
    message: &'h Value,
}

/// What the history shows of one log.
#[derive(Default)]
struct Log<'h> {
    sent: Vec<SentMessage<'h>>,
    /// The pieces that each node has returned, by ascending offset.
    pieces: BTreeMap<Node, Vec<Piece<'h>>>,
}

/// Looks for each acknowledged message in the final polls.
pub(super) fn check(history: &History) -> Result<Losses<'_>, Invalid> {
    let mut logs: Map<&Value, Log<'_>> = Map::default();
    for operation in history.operations().iter().filter(|operation| operation.is_ok()) {
        if operation.f() == "send" {
            let (key, message) = operation
                .input()
                .as_pair()
                .ok_or_else(|| operation.invalid_input("[key, message]"))?;
            let offset =
                operation.output.as_i64().ok_or_else(|| operation.invalid_output("an offset"))?;
            logs.entry(key).or_default().sent.push(SentMessage {
                send: operation,
                offset,
                message,
            });
        } else if operation.is_final() && matches!(operation.f(), "poll" | "final-poll") {
            let asked = operation.input().as_map();
            for (key, from) in asked.ok_or_else(|| operation.invalid_input("offsets by key"))? {
                let piece = Piece::new(operation, key, from)?;
                let log = logs.entry(key).or_default();
                let pieces = log.pieces.entry(operation.node()).or_default();
                pieces.truncate(pieces.partition_point(|earlier| earlier.from < piece.from));
                pieces.push(piece);
            }
        }
    }

    let mut losses = Losses::new(history, "message", Scope::EveryNode);
    for (key, log) in &logs {
        for sent in &log.sent {
            let findings = log.pieces.values().filter_map(|pieces| sent.find_in(pieces));
            losses.record(sent.send, findings, || {
                format!(
                    "message {} at offset {} of key {}",
                    sent.message.brief(),
                    sent.offset,
                    key.brief()
                )
            });
        }
    }
    Ok(losses)
}

impl<'h> Piece<'h> {
    fn new(poll: &'h Operation, key: &Value, from: &Value) -> Result<Self, Invalid> {
        let invalid = || poll.invalid_output("lists of [offset, message] by key");
        let from = from.as_i64().ok_or_else(|| poll.invalid_input("offsets by key"))?;
        let returned = match &poll.output {
            Value::Null => &[],
            output => output.as_map().ok_or_else(invalid)?,
        };
        let entries = match returned.iter().find(|(returned, _)| returned == key) {
            None | Some((_, Value::Null)) => &[],
            Some((_, entries)) => entries.as_list().ok_or_else(invalid)?,
        };

        let mut messages = Set::default();
        let mut last = None;
        for entry in entries {
            let (offset, message) = entry.as_pair().ok_or_else(invalid)?;
            last = last.max(Some(offset.as_i64().ok_or_else(invalid)?));
            messages.insert(message);
        }

        // A poll without entries has reached the end of the log.
        Ok(Self { poll, from, to: last.unwrap_or(i64::MAX), messages })
    }
}

impl<'h> SentMessage<'h> {
    /// What the pieces of one node show of the message; `None` if they do not cover its offset.
    fn find_in(&self, pieces: &[Piece<'h>]) -> Option<(&'h Operation, Finding)> {
        let piece = pieces[..pieces.partition_point(|piece| piece.from <= self.offset)].last()?;
        if piece.messages.contains(self.message) {
            Some((piece.poll, Finding::Kept))
        } else {
            (self.offset <= piece.to).then_some((piece.poll, Finding::Missing))
        }
    }
}
