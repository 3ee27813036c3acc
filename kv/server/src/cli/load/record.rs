//! History of the clients' operations for the checker (`checker/FORMAT.md`).
//!
//! Lines have the order of the events: an invocation is written before its request is sent, a
//! completion after its reply has arrived. So an operation that ended before another one began
//! comes first. The checker needs no other order.

use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::time::Instant;

use kv::error::{ClientError, Outcome, reason};
use kv::request::Reply;
use kv_core::Version;
use parking_lot::Mutex;
use serde::Serialize;
use user_files::Draft;

use super::plan::{Kind, Operation, number_in};
use crate::cli::arguments::Level;

/// History file that is being written.
pub(super) struct HistoryWriter {
    state: Mutex<State>,
    origin: Instant,
}

struct State {
    out: BufWriter<Draft>,
    next_index: u64,
    next_process: u64,
    /// First error. Nothing is written after it.
    failed: Option<io::Error>,
}

/// Identity of a client in the history. After an operation with the outcome `info`, the session
/// continues as another process.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientId {
    session: u64,
    process: u64,
}

/// One line. Its fields have the same order as in the files that the checker writes.
#[derive(Serialize)]
struct Line<'a> {
    index: u64,
    process: u64,
    session: u64,
    #[serde(rename = "type")]
    kind: &'static str,
    f: &'static str,
    key: &'a str,
    value: Option<Value>,
    time: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<(u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_shard: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<(u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'static str>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Value {
    Number(u64),
    /// Value that no generator of this run has written.
    Text(String),
    /// The values from and to which a `cas` changes a key.
    Change(Option<Box<Self>>, u64),
}

impl Value {
    fn of(value: &[u8]) -> Self {
        number_in(value).map_or_else(|| Self::Text(value.escape_ascii().to_string()), Self::Number)
    }
}

/// Whether a file begins as a history of this command does: with the deletion of a key.
pub(super) fn is_history(start: &[u8]) -> bool {
    let first = serde_json::Deserializer::from_slice(start).into_iter::<serde_json::Value>().next();
    first
        .and_then(Result::ok)
        .is_some_and(|line| line["index"] == 0 && line["session"].is_u64() && line["f"] == "delete")
}

impl HistoryWriter {
    /// Begins a history. An earlier one stays until this one is [published](Self::publish).
    pub(super) fn begin(path: &Path) -> io::Result<Self> {
        let state = State {
            out: BufWriter::new(Draft::create(path)?),
            next_index: 0,
            next_process: 0,
            failed: None,
        };
        Ok(Self { state: Mutex::new(state), origin: Instant::now() })
    }

    /// Gives the file its name. If the load is killed later, it has the history so far.
    pub(super) fn publish(&self) -> io::Result<()> {
        self.finish()?;
        self.state.lock().out.get_mut().publish()
    }

    /// Starts a new session.
    pub(super) fn session(&self) -> ClientId {
        let process = self.next_process();
        ClientId { session: process, process }
    }

    /// Records an invocation.
    pub(super) fn invoke(
        &self,
        client_id: ClientId,
        operation: &Operation,
        level: Level,
        token: Option<Version>,
    ) {
        let mut line = self.line(client_id, "invoke", operation, level);
        line.token = token.map(pair);
        self.write(line);
    }

    /// Records a completion. Returns the identity for the session's next operation.
    pub(super) fn complete(
        &self,
        mut client_id: ClientId,
        operation: &Operation,
        level: Level,
        outcome: &Outcome<Reply>,
    ) -> ClientId {
        let mut line = self.line(client_id, outcome.name(), operation, level);
        line.error = reason(outcome);

        let reply = match outcome {
            Outcome::Ok(reply) => Some(reply),
            Outcome::Fail(ClientError::Mismatch(present)) => Some(&**present),
            Outcome::Fail(_) | Outcome::Info(_) => None,
        };
        if let Some(reply) = reply {
            if operation.kind == Kind::Get {
                line.value = reply.value.as_deref().map(Value::of);
            }
            line.version = reply.version.map(pair);
            line.token = Some(pair(reply.token));
            line.shard = Some(reply.shard.0);
            line.version_shard =
                (reply.version_shard != reply.shard).then_some(reply.version_shard.0);
            line.node = Some(reply.node.0);
        }

        self.write(line);

        // The operation may still take effect, and a process has only one operation in flight.
        if matches!(outcome, Outcome::Info(_)) {
            client_id.process = self.next_process();
        }
        client_id
    }

    /// Writes the buffered lines to the file. Returns the first error of the history, if there was
    /// one.
    pub(super) fn finish(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        match state.failed.take() {
            Some(error) => Err(error),
            None => state.out.flush(),
        }
    }

    fn line<'a>(
        &self,
        client_id: ClientId,
        kind: &'static str,
        operation: &'a Operation,
        level: Level,
    ) -> Line<'a> {
        let is_read = operation.kind == Kind::Get;
        let expected = operation.expected.as_deref().map(|value| Box::new(Value::of(value)));
        let time = self.origin.elapsed().as_nanos();

        Line {
            index: 0, // `write` sets it, under the lock.
            process: client_id.process,
            session: client_id.session,
            kind,
            f: match operation.kind {
                Kind::Get => "read",
                Kind::Set => "write",
                Kind::Delete => "delete",
                Kind::Cas => "cas",
            },
            key: std::str::from_utf8(&operation.key).unwrap_or("not text"),
            value: match operation.kind {
                Kind::Set => Some(Value::Number(operation.number)),
                Kind::Cas => Some(Value::Change(expected, operation.number)),
                Kind::Get | Kind::Delete => None,
            },
            time: u64::try_from(time).unwrap_or(u64::MAX),
            shard: None,
            node: None,
            level: is_read.then_some(level),
            version: None,
            version_shard: None,
            token: None,
            error: None,
        }
    }

    fn write(&self, mut line: Line<'_>) {
        let mut state = self.state.lock();
        if state.failed.is_some() {
            return;
        }

        line.index = state.next_index;
        state.next_index += 1;
        state.failed = serde_json::to_writer(&mut state.out, &line)
            .map_err(io::Error::from)
            .and_then(|()| state.out.write_all(b"\n"))
            .err();
    }

    fn next_process(&self) -> u64 {
        let mut state = self.state.lock();
        state.next_process += 1;
        state.next_process - 1
    }
}

fn pair(version: Version) -> (u64, u64) {
    (version.epoch.0, version.offset.0)
}
