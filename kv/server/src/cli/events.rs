//! The event file of a node, for the checker, and its message file, for the diagram of a run. Both
//! have one JSON object per line.
//!
//! Each line is handed to the operating system before the node continues, so a process that is
//! killed loses none of its events. If a file can no longer be written, the node continues without
//! it. Without events, the checker's result is unknown.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use kv::events::Events;
use kv::events::clock::monotonic;
use kv::transport::recording::Messages;
use kv_core::{Message, NodeId, RecordedEvent, RecordedMessage, Replica, ShardEvent};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tracing::{error, warn};

/// Number of bytes that are read from the end of the file to find its last line. No event is
/// longer.
const LINE_BYTES_MAX: u64 = 1024 * 1024;

/// Maximum size of a message file in bytes, about a million messages.
const MESSAGE_FILE_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// Append-only file of JSON lines.
#[derive(Debug)]
struct JsonLines {
    path: PathBuf,
    /// `None` after a line could not be written.
    file: Option<File>,
    /// Size in bytes.
    length: u64,
}

impl JsonLines {
    /// Opens or creates a file. Returns its last lines, too. An existing one must be `what`, so its
    /// first line must have `field`.
    fn open(path: &Path, what: &str, field: &str) -> io::Result<(Self, Vec<u8>)> {
        user_files::check_replaceable(path, what, |start| has_field(start, field))?;
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let length = file.metadata()?.len();

        let mut tail = Vec::new();
        if !user_files::is_stream(path) {
            file.seek(SeekFrom::Start(length.saturating_sub(LINE_BYTES_MAX)))?;
            file.read_to_end(&mut tail)?;
        }
        if tail.last().is_some_and(|last| *last != b'\n') {
            file.write_all(b"\n")?; // The machine stopped in the middle of a line.
        }

        let lines = Self { path: path.to_owned(), file: Some(file), length };
        Ok((lines, tail))
    }

    fn write(&mut self, line: &impl Serialize) {
        let line = json!(line).to_string() + "\n";
        self.length += line.len() as u64;

        if let Some(file) = &mut self.file
            && let Err(why) = file.write_all(line.as_bytes())
        {
            let path = self.path.display();
            error!(%path, %why, "cannot write to this file; recording to it has stopped");
            self.file = None;
        }
    }
}

/// Whether the first line of a file is a JSON object with a field. A power loss may have left only
/// the start of that line, or zeros.
fn has_field(start: &[u8], field: &str) -> bool {
    let line = start.split(|byte| *byte == b'\n').next().unwrap_or_default();
    match serde_json::from_slice::<Value>(line) {
        Ok(object) => object.get(field).is_some(),
        Err(_) => line.starts_with(b"{\"") || start.iter().take(16).all(|byte| *byte == 0),
    }
}

/// Event file of one incarnation of a node.
#[derive(Debug)]
pub(super) struct EventFile {
    node: NodeId,
    incarnation: u64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    lines: JsonLines,
    /// Time of the last event.
    time: u64,
    /// Number of the next event.
    sequence: u64,
}

impl EventFile {
    /// Opens or creates a file for the next incarnation of a node. The events of earlier ones stay.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub(super) fn open(path: &Path, node: NodeId) -> io::Result<Self> {
        let (lines, tail) = JsonLines::open(path, "a file of events", "incarnation")?;
        let last_incarnation = tail.rsplit(|byte| *byte == b'\n').find_map(|line| {
            let event: Value = serde_json::from_slice(line).ok()?;
            event.get("incarnation")?.as_u64()
        });

        Ok(Self {
            node,
            incarnation: last_incarnation.unwrap_or(0) + 1,
            state: Mutex::new(State { lines, time: 0, sequence: 0 }),
        })
    }
}

impl Events for EventFile {
    fn record(&self, event: ShardEvent, _replica: &Replica) {
        let mut state = self.state.lock();
        let State { lines, time, sequence } = &mut *state;

        // The time is also the index, so it must rise even if the clock has not.
        *time = monotonic().max(*time + 1);
        let event = RecordedEvent {
            index: *time, // The files of all nodes of one machine merge by it.
            time: *time,
            node: Some(self.node),
            incarnation: self.incarnation,
            sequence: *sequence,
            kind: event,
        };
        *sequence += 1;
        lines.write(&event);
    }
}

/// Message file of a node. It has a maximum size.
#[derive(Debug)]
pub(super) struct MessageFile {
    node: NodeId,
    lines: Mutex<JsonLines>,
}

impl MessageFile {
    /// Opens or creates a file. The messages of earlier incarnations stay.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub(super) fn open(path: &Path, node: NodeId) -> io::Result<Self> {
        let (lines, _) = JsonLines::open(path, "a file of messages", "epoch")?;
        Ok(Self { node, lines: Mutex::new(lines) })
    }

    fn write(&self, message: Option<RecordedMessage>) {
        let Some(message) = message else {
            return;
        };

        let mut lines = self.lines.lock();
        lines.write(&message);

        if lines.file.is_some() && lines.length >= MESSAGE_FILE_BYTES_MAX {
            let path = lines.path.display();
            warn!(%path, "the message file is full; further messages are not recorded");
            lines.file = None;
        }
    }
}

impl Messages for MessageFile {
    fn sent(&self, to: NodeId, message: &Message) {
        let recorded = RecordedMessage::new(self.node, to, message);
        self.write(
            recorded.map(|recorded| RecordedMessage { sent: Some(monotonic()), ..recorded }),
        );
    }

    fn received(&self, from: NodeId, message: &Message) {
        let recorded = RecordedMessage::new(from, self.node, message);
        self.write(
            recorded.map(|recorded| RecordedMessage { received: Some(monotonic()), ..recorded }),
        );
    }
}

#[cfg(test)]
mod tests {
    use kv_core::{Body, Epoch, Event, Fencing, Recovered};

    use super::*;

    fn stop(events: &EventFile, why: &str) {
        let why = why.to_owned();
        let event = Event::Stopped { why };
        let replica = Replica::new(Recovered::empty(NodeId(1), Fencing::Epoch));
        events.record(ShardEvent { shard: None, event }, &replica);
    }

    fn written(path: &Path) -> Vec<Value> {
        std::fs::read_to_string(path)
            .unwrap()
            .lines()
            .filter(|line| !line.is_empty())
            .map(|line| serde_json::from_str(line).unwrap_or_default())
            .collect()
    }

    #[test]
    fn each_incarnation_appends_and_restarts_its_sequence() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("events.jsonl");
        for _ in 0..2 {
            let events = EventFile::open(&path, NodeId(3)).unwrap();
            stop(&events, "one");
            stop(&events, "two");
        }

        let place = |event: &Value| {
            let number = |name: &str| event[name].as_u64().unwrap();
            (number("incarnation"), number("sequence"))
        };
        let lines = written(&path);
        let places: Vec<_> = lines.iter().map(place).collect();
        assert_eq!(places, [(1, 0), (1, 1), (2, 0), (2, 1)]);
        let times: Vec<_> = lines.iter().map(|line| line["index"].as_u64()).collect();
        assert!(times.is_sorted(), "{times:?}");
    }

    #[test]
    fn messages_are_recorded_by_both_ends() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("messages.jsonl");
        let (sender, receiver) = (NodeId(1), NodeId(2));
        let seal = Message { epoch: Epoch(3), body: Body::Seal };

        let record = |node| MessageFile::open(&path, node).unwrap();
        record(sender).sent(receiver, &seal);
        record(receiver).received(sender, &seal);
        let confirm = Message { epoch: Epoch(3), body: Body::Confirm { round: 1 } };
        record(sender).sent(receiver, &confirm);

        let lines: Vec<RecordedMessage> =
            written(&path).into_iter().map(|line| serde_json::from_value(line).unwrap()).collect();
        let [sent, received] = &lines[..] else {
            panic!("{lines:?}");
        };
        assert!(sent.is_same(received) && sent.sent < received.received);
        assert_eq!((sent.received, received.sent), (None, None));
    }

    #[test]
    fn partial_line_does_not_corrupt_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("events.jsonl");

        stop(&EventFile::open(&path, NodeId(3)).unwrap(), "one");
        OpenOptions::new().append(true).open(&path).unwrap().write_all(b"{\"index\":7").unwrap();
        stop(&EventFile::open(&path, NodeId(3)).unwrap(), "two");

        let lines = written(&path);
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert_eq!(lines[2]["incarnation"], 2);
    }

    #[test]
    fn events_are_not_appended_to_another_kind_of_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for content in ["mine", "{\"name\":\"mine\"}\n", "{\n  \"name\": \"mine\"\n}"] {
            std::fs::write(&file, content).unwrap();
            assert!(EventFile::open(file.path(), NodeId(1)).is_err());
            assert!(MessageFile::open(file.path(), NodeId(1)).is_err());
            assert_eq!(std::fs::read_to_string(&file).unwrap(), content);
        }
    }
}
