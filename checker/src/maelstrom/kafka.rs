//! `kafka`: logs with offsets, after the anomalies of Jepsen's test of Redpanda.
//!
//! | operation | value | result |
//! |---|---|---|
//! | `send` | `[key, message]` | the offset |
//! | `poll`, `final-poll` | `{key: offset}` | `{key: [[offset, message], …]}` |
//! | `commit_offsets` | `{key: offset}` | |
//! | `list_committed_offsets` | `[key, …]` | `{key: offset}` |
//!
//! The module `steps` also reads the notation of Jepsen and Maelstrom.
//!
//! Offsets may have gaps. Time and memory depend on the number of messages, not on their offsets.

mod commits;
mod steps;

use std::collections::BTreeMap;

pub(super) use self::commits::committed_offsets;
pub(crate) use self::steps::is_of_consumers;
use self::steps::{Poll, SentMessage, Step};
use super::{node, time};
use crate::{
    check::CheckResult,
    error::Invalid,
    history::{History, Operation},
    invariants::{Kind, Tally},
    map::Map,
    text::counted,
    value::Value,
    verdict::Verdict,
};

/// The anomalies, each cause before its effects. All are forbidden.
const KINDS: [&str; 9] = [
    "shared-offset",
    "duplicate",
    "invented",
    "failed-send",
    "lost",
    "poll-goes-back",
    "poll-skips",
    "send-goes-back",
    "never-polled",
];

/// What the history shows of one log.
#[derive(Default)]
struct Log<'h> {
    /// The last send of each message.
    sends: Map<&'h Value, SentMessage<'h>>,
    /// The first send of each message.
    first_sends: Map<&'h Value, &'h Operation>,
    /// The message at each offset, and the first operation that showed it.
    at: BTreeMap<i64, (&'h Value, &'h Operation)>,
    /// The reverse.
    offsets: Map<&'h Value, (i64, &'h Operation)>,
    /// The first poll that returned each offset.
    polled: BTreeMap<i64, &'h Operation>,
    /// The last `ok` final poll from each offset.
    final_polls: BTreeMap<i64, &'h Operation>,
    /// The last `ok` send of each process.
    last_sends: Map<u64, (i64, &'h Operation)>,
}

/// Parses a map from keys to offsets.
fn offsets(value: &Value) -> Option<Vec<(&Value, i64)>> {
    value.as_map()?.iter().map(|(key, offset)| Some((key, offset.as_i64()?))).collect()
}

/// How an operation showed a message, for a sentence.
fn shown(operation: &Operation) -> String {
    let how = match operation.f() {
        "send" => "acknowledged",
        "txn" => "reported",
        _ => "returned",
    };
    format!("{} {how} at {}", node(operation), time(operation))
}

impl<'h> Log<'h> {
    /// Notes that an operation has shown a message at an offset. An offset must have only one
    /// message, and a message only one offset.
    fn show(
        &mut self,
        key: &Value,
        offset: i64,
        message: &'h Value,
        by: &'h Operation,
        tally: &mut Tally<'h>,
    ) {
        let (other, first) = *self.at.entry(offset).or_insert((message, by));
        if other != message {
            tally.add("shared-offset", || {
                let why = format!(
                    "offset {offset} of key {key} has both {}, which {}, and {}, which {}",
                    other.brief(),
                    shown(first),
                    message.brief(),
                    shown(by)
                );
                (why, vec![first, by])
            });
        }

        let (other, first) = *self.offsets.entry(message).or_insert((offset, by));
        if other != offset {
            tally.add("duplicate", || {
                let why = format!(
                    "message {} of key {key} is at offset {other}, as {}, and at {offset}, as {}",
                    message.brief(),
                    shown(first),
                    shown(by)
                );
                (why, vec![first, by])
            });
        }
    }

    fn add_send(&mut self, sent: SentMessage<'h>, tally: &mut Tally<'h>) {
        let SentMessage { operation, key, message, offset } = sent;
        self.sends.insert(message, sent);
        self.first_sends.entry(message).or_insert(operation);
        let Some(offset) = offset else { return };
        self.show(key, offset, message, operation, tally);

        let before = self.last_sends.insert(operation.process(), (offset, operation));
        if let Some((earlier, send)) = before.filter(|(earlier, _)| *earlier > offset) {
            tally.add("send-goes-back", || {
                let why = format!(
                    "a client's send to key {key} got offset {earlier}, and its next one \
                     {offset}, which {}",
                    shown(operation)
                );
                (why, vec![send, operation])
            });
        }
    }

    /// Checks that a poll returns messages that were sent, in order, and skips no known offset.
    fn check_poll(&self, history: &History, poll: &Poll<'h>, tally: &mut Tally<'h>) {
        let &Poll { operation, key, from, .. } = poll;
        let asked = || {
            let node = node(operation);
            let time = time(operation);
            format!("at {time}, {node} answered a poll of key {key} from offset {from}")
        };

        // As in Jepsen, a new consumer may begin anywhere.
        let mut last = (from > 0).then(|| from - 1);
        for &(offset, message) in &poll.messages {
            let with = |what| format!("{} with message {}, {what}", asked(), message.brief());
            match self.sends.get(message).map(|sent| sent.operation) {
                None => tally.add("invented", || (with("which no client sent"), vec![operation])),
                Some(send) if send.is_failed() => {
                    tally.add("failed-send", || (with("whose send failed"), vec![send, operation]));
                }
                Some(_) => {
                    let send = self.first_sends[message];
                    if history.source.has_invocations && operation.precedes(send) {
                        let why = with("before any client had sent it");
                        tally.add("invented", || (why, vec![operation, send]));
                    }
                }
            }

            match last.replace(offset) {
                Some(last) if offset <= last => tally.add("poll-goes-back", || {
                    let why = format!("{}, and went back to {offset} after {last}", asked());
                    (why, vec![operation])
                }),
                Some(last)
                    if let Some((skipped, (_, by))) = self.at.range(last + 1..offset).next() =>
                {
                    tally.add("poll-skips", || {
                        let why =
                            format!("{} with offset {offset}, but skipped {skipped}", asked());
                        (format!("{why}, which {}", shown(by)), vec![by, operation])
                    });
                }
                _ => {}
            }
        }
    }

    /// Finds the acknowledged messages that no poll has returned. Returns the number of those
    /// that no poll has sought.
    fn check_sends(&self, key: &Value, tally: &mut Tally<'h>) -> usize {
        let mut unsought = 0;
        for &SentMessage { operation: send, message, offset, .. } in self.sends.values() {
            let Some(offset) = offset.filter(|offset| !self.polled.contains_key(offset)) else {
                continue;
            };
            let what = || {
                format!(
                    "no poll returned message {} of key {key} at offset {offset}, which {}",
                    message.brief(),
                    shown(send)
                )
            };

            if let Some((later, poll)) = self.polled.range(offset..).next() {
                let why = || format!("{}, although one returned offset {later}", what());
                tally.add("lost", || (why(), vec![send, poll]));
            } else if let Some((_, poll)) = self.final_polls.range(..=offset).next_back() {
                let why = || format!("{}, not even at {}", what(), time(poll));
                tally.add("never-polled", || (why(), vec![send, poll]));
            } else {
                unsought += 1;
            }
        }
        unsought
    }
}

/// Checks that all sends and polls of each key agree on one log.
pub(super) fn consistent_log(history: &History) -> Result<CheckResult, Invalid> {
    let mut logs = Map::<&Value, Log<'_>>::default();
    let mut tally = Tally::default();
    let mut polls = Vec::new();
    for step in steps::parse(history)? {
        match step {
            Step::Send(sent) => logs.entry(sent.key).or_default().add_send(sent, &mut tally),
            Step::Poll(poll) => {
                let log = logs.entry(poll.key).or_default();
                for &(offset, message) in &poll.messages {
                    log.show(poll.key, offset, message, poll.operation, &mut tally);
                    log.polled.entry(offset).or_insert(poll.operation);
                }
                polls.push(poll);
            }
            Step::FinalRequest { operation, key, from } => {
                logs.entry(key).or_default().final_polls.insert(from, operation);
            }
        }
    }

    // Only the whole history shows which offsets exist, and so which ones a poll has skipped.
    for poll in &polls {
        logs[poll.key].check_poll(history, poll, &mut tally);
    }
    let unsought: usize = logs.iter().map(|(key, log)| log.check_sends(key, &mut tally)).sum();
    let mut checked =
        CheckResult::from(tally.anomalies(history, &KINDS.map(Kind::forbidden), "cases"));

    // The test bed polls every key in the end. A file of Maelstrom may lack the results of its
    // final polls, and is then judged by the others.
    let doubt = if !is_of_consumers(history) {
        (unsought > 0).then_some("no node replied to the final polls of some keys")
    } else if logs.values().all(|log| log.polled.is_empty()) {
        Some("nothing was observed: no poll returned a message")
    } else {
        if unsought > 0 {
            let unsought = counted(unsought, "message");
            checked.notes.push(format!("not checked: {unsought} after the last polled offset"));
        }
        None
    };
    if checked.verdict.holds()
        && let Some(reason) = doubt
    {
        checked.verdict = Verdict::unknown(reason);
    }

    if history.has("txn") {
        checked.notes.push("not checked: the isolation of transactions".to_owned());
    }
    Ok(checked)
}
