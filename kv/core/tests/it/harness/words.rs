//! Inputs and messages in readable form, for transcripts.

use kv_core::{Entry, Event, Input, NodeId, ObservedRecord, Outcome, RequestId};

use super::ledger::Answer;

/// A shard record.
pub(crate) fn record(seen: &ObservedRecord) -> String {
    let writer = seen
        .record
        .writer
        .map_or("none".to_owned(), |writer| format!("{} in {}", writer.node, writer.session));
    let lives = match (seen.record.writer, seen.writer_session) {
        (Some(writer), Some(session)) if writer.session == session => "",
        (Some(_), _) => " (gone)",
        (None, _) => "",
    };
    format!("record {}: {}, writer {writer}{lives}", seen.revision, seen.record.epoch)
}

/// An input.
pub(crate) fn input(to: NodeId, input: &Input) -> String {
    match input {
        Input::Message { from, message } => {
            format!("{from} -> {to} {} {}", message.epoch, message.body)
        }
        Input::Synced(count) => format!("{to} synced {count}"),
        Input::Write(writes) => {
            let ids: Vec<_> = writes.iter().map(|(id, _)| id.to_string()).collect();
            format!("{to} write {}", ids.join(" "))
        }
        Input::Read { request, level, .. } => format!("{to} {level:?} read {request}"),
        Input::Record(seen) => format!("{to} sees {}", record(seen)),
        Input::Session(Some(session)) => format!("{to} has session {session}"),
        Input::Session(None) => format!("{to} learns that its session is over"),
        other => format!("{to} {other:?}"),
    }
}

/// A protocol event of a node.
pub(crate) fn event(of: NodeId, event: &Event) -> String {
    match event {
        Event::Promoted(epoch) => format!("{of} is the writer of {epoch}"),
        Event::Demoted(epoch) => format!("{of} is no longer the writer of {epoch}"),
        Event::Promised(epoch) => format!("{of} promises {epoch}"),
        Event::Elected { epoch, writer } => {
            format!("{of} has chosen {writer} for the writer of {epoch}")
        }
        Event::RolledBack { epoch, after } => {
            format!("{of} gives up what stands above {} in {epoch}", after.0)
        }
        Event::Released(epoch) => format!("{of} has released the role in {epoch}"),
        Event::Truncated { after } => format!("{of} removes what stands above {}", after.0),
        Event::Acknowledged { version, members } => {
            let members: Vec<_> = members.iter().map(NodeId::to_string).collect();
            let members = members.join(" ");
            format!("{of} counts {members} for {version}")
        }
        other => format!("{of} {other:?}"),
    }
}

/// The outcome of a client's request.
pub(crate) fn answer(of: NodeId, request: RequestId, answer: &Answer) -> String {
    match answer {
        Answer::Reply(Outcome::Ok(version)) => format!("{of}: {request} ok {version}"),
        Answer::Reply(Outcome::Info(())) => format!("{of}: {request} info"),
        Answer::Reply(Outcome::Fail(why)) => format!("{of}: {request} fail {why:?}"),
        Answer::Served { level, applied, .. } => {
            format!("{of}: {request} read {level:?} at {applied}")
        }
    }
}

/// A log, with a bar after its committed part.
pub(crate) fn log(entries: &[Entry], committed: usize) -> String {
    let all: Vec<_> = entries.iter().map(Entry::to_string).collect();
    let (committed, rest) = all.split_at(committed);
    format!("{} | {}", committed.join(", "), rest.join(", ")).trim().to_owned()
}
