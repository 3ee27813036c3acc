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

mod steps;

use std::collections::BTreeMap;

pub(crate) use self::steps::is_of_consumers;
use self::steps::{Poll, Sent, Step};
use super::{node, time};
use crate::{
    check::Checked,
    error::Invalid,
    history::{History, Operation},
    invariants::Tally,
    map::Map,
    text::counted,
    value::Value,
    verdict::Verdict,
};

/// The anomalies, each cause before its effects.
const KINDS: [(&str, bool); 9] = [
    ("shared-offset", true),
    ("duplicate", true),
    ("invented", true),
    ("failed-send", true),
    ("lost", true),
    ("poll-goes-back", true),
    ("poll-skips", true),
    ("send-goes-back", true),
    ("never-polled", true),
];

/// What the history shows of one log.
#[derive(Default)]
struct Log<'h> {
    sends: Map<&'h Value, Sent<'h>>,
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
    fn show(
        &mut self,
        (key, offset, message): (&Value, i64, &'h Value),
        by: &'h Operation,
        tally: &mut Tally<'h>,
    ) {
        let (other, first) = *self.at.entry(offset).or_insert((message, by));
        if other != message {
            tally.add("shared-offset", || {
                let (a, b, one, two) = (other.brief(), message.brief(), shown(first), shown(by));
                let why = format!(
                    "offset {offset} of key {key} has both {a}, which {one}, and {b}, which {two}"
                );
                (why, vec![first, by])
            });
        }
        let (other, first) = *self.offsets.entry(message).or_insert((offset, by));
        if other != offset {
            tally.add("duplicate", || {
                let (message, one, two) = (message.brief(), shown(first), shown(by));
                let why = format!(
                    "message {message} of key {key} is at offset {other}, as {one}, and at {offset}, as {two}"
                );
                (why, vec![first, by])
            });
        }
    }

    fn add_send(&mut self, sent: Sent<'h>, tally: &mut Tally<'h>) {
        let Sent { operation, key, message, offset } = sent;
        self.sends.insert(message, sent);
        self.first_sends.entry(message).or_insert(operation);
        let Some(offset) = offset else { return };
        self.show((key, offset, message), operation, tally);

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

    fn check_poll(&self, history: &History, poll: &Poll<'h>, tally: &mut Tally<'h>) {
        let &Poll { operation, key, from, .. } = poll;
        let asked = || {
            let (node, time) = (node(operation), time(operation));
            format!("at {time}, {node} answered a poll of key {key} from offset {from}")
        };
        // As in Jepsen, a new consumer may begin anywhere.
        let mut last = (from > 0).then(|| from - 1);
        for &(offset, message) in &poll.messages {
            let with = |what| format!("{} with {}, {what}", asked(), message.brief());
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
                        let why = format!("{} with {offset}, but not {skipped}", asked());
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
        for &Sent { operation: send, message, offset, .. } in self.sends.values() {
            let Some(offset) = offset.filter(|it| !self.polled.contains_key(it)) else { continue };
            let what = || {
                let (message, how) = (message.brief(), shown(send));
                format!(
                    "no poll returned message {message} of key {key} at offset {offset}, which {how}"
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

pub(super) fn consistent_log(history: &History) -> Result<Checked, Invalid> {
    let mut logs = Map::<&Value, Log<'_>>::default();
    let mut tally = Tally::default();
    let mut polls = Vec::new();
    for step in steps::parse(history)? {
        match step {
            Step::Send(sent) => logs.entry(sent.key).or_default().add_send(sent, &mut tally),
            Step::Poll(poll) => {
                let log = logs.entry(poll.key).or_default();
                for &(offset, message) in &poll.messages {
                    log.show((poll.key, offset, message), poll.operation, &mut tally);
                    log.polled.entry(offset).or_insert(poll.operation);
                }
                polls.push(poll);
            }
            Step::FinalRequest { operation, key, from } => {
                logs.entry(key).or_default().final_polls.insert(from, operation);
            }
        }
    }

    polls.iter().for_each(|poll| logs[poll.key].check_poll(history, poll, &mut tally));
    let unsought: usize = logs.iter().map(|(key, log)| log.check_sends(key, &mut tally)).sum();
    let mut checked = Checked::from(tally.anomalies(history, &KINDS, "cases"));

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
    if let Some(reason) = doubt.filter(|_| checked.verdict.holds()) {
        checked.verdict = Verdict::unknown(reason);
    }

    if history.has("txn") {
        checked.notes.push("not checked: the isolation of transactions".to_owned());
    }
    Ok(checked)
}

/// A node may list a committed offset or the one after it. It may keep the highest commit or the
/// last, and may learn of commits at other nodes late.
pub(super) fn committed_offsets(history: &History) -> Result<Verdict, Invalid> {
    let called = |f| history.operations().iter().filter(move |it| it.f() == f && !it.is_failed());
    let mut commits = Map::<&Value, Vec<(i64, &Operation)>>::default();
    for it in called("commit_offsets") {
        for (key, offset) in
            offsets(it.input()).ok_or_else(|| it.invalid_input("offsets by key"))?
        {
            commits.entry(key).or_default().push((offset, it));
        }
    }
    for list in called("list_committed_offsets").filter(|it| it.is_ok()) {
        let listed = offsets(&list.output).ok_or_else(|| list.invalid_output("offsets by key"))?;
        for key in list.input().as_list().ok_or_else(|| list.invalid_input("a list of keys"))? {
            let offset = listed.iter().find(|it| it.0 == key).map(|it| it.1);
            let begun = commits.get(key).into_iter().flatten().filter(|it| !list.precedes(it.1));
            let violated = |but: String, proof: Option<&Operation>| {
                let offset = offset.map_or("no offset".to_owned(), |it| format!("offset {it}"));
                let why = format!("{} listed {offset} for key {key} at {}", node(list), time(list));
                let proof = proof.into_iter().chain([list]);
                Ok(Verdict::Violated(history.evidence(format!("{why}, but {but}"), proof)))
            };
            match (offset, begun.clone().max_by_key(|it| it.0)) {
                (Some(1..), None) => return violated("no client had committed one".into(), None),
                (Some(offset), Some(&(most, by))) if offset > most.saturating_add(1) => {
                    return violated(format!("no client had committed more than {most}"), Some(by));
                }
                _ => {}
            }
            let is_before =
                |a: &Operation, b: &Operation| a.is_ok() && a.node() == b.node() && a.precedes(b);
            if let Some(&(own, by)) = begun.clone().rfind(|it| is_before(it.1, list)) {
                let least = begun.filter(|it| !is_before(it.1, by)).map(|it| it.0).min();
                if offset.unwrap_or(0) < least.unwrap_or(own) {
                    let but = format!("it had acknowledged a commit of {own} at {}", time(by));
                    return violated(but, Some(by));
                }
            }
        }
    }
    Ok(Verdict::Holds)
}
