//! Reader for the event files of the nodes, which grow during a run.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

use checker::NodeEvent;
use serde_json::{Map, Value};

use crate::host::clock::RunClock;

/// JSON that is not an event which the checker reads.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidEvent {
    #[error("invalid event in {file} of {writer}: {error}; checker/FORMAT.md has the format")]
    InFile { file: PathBuf, writer: String, error: serde_json::Error },
    #[error("`{command}` prints an invalid event: {error}")]
    Printed { command: String, error: serde_json::Error },
}

/// Reads an event. Its index and its time become moments of the clock, by default the present one.
pub(super) fn parse(
    mut fields: Map<String, Value>,
    node: Option<u64>,
    clock: &dyn RunClock,
) -> serde_json::Result<NodeEvent> {
    for name in ["index", "time"] {
        if let Some(reading) = fields.get(name).and_then(Value::as_u64) {
            fields[name] = clock.moment(node, reading).into();
        }
    }

    let index = fields.entry("index").or_insert_with(|| clock.stamp().into()).clone();
    fields.entry("time").or_insert(index);
    fields.entry("node").or_insert(node.into());
    serde_json::from_value(fields.into())
}

/// The lines of a text that are JSON objects.
pub(super) fn objects(text: &[u8]) -> impl Iterator<Item = Map<String, Value>> {
    text.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok())
}

/// Event file of one node, up to the position that was read.
#[derive(Debug)]
pub(super) struct EventTail {
    path: PathBuf,
    /// The node that writes the file.
    node: Option<u64>,
    /// Number of bytes that were read.
    read: u64,
    /// Line that is not complete yet.
    rest: Vec<u8>,
}

impl EventTail {
    /// Creates a reader for the file at that path, which need not exist yet.
    pub(super) fn new(path: PathBuf, node: Option<u64>) -> Self {
        Self { path, node, read: 0, rest: Vec::new() }
    }

    /// Returns the events that were written since the last call. Skips lines that are not JSON,
    /// such as one that was cut off when a machine stopped.
    ///
    /// # Errors
    /// If a line is JSON, but not an event that the checker reads.
    pub(super) fn new_events(
        &mut self,
        clock: &dyn RunClock,
    ) -> Result<Vec<NodeEvent>, InvalidEvent> {
        if self.read_on().is_err() {
            return Ok(Vec::new()); // The file does not exist yet.
        }

        let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') else {
            return Ok(Vec::new());
        };
        let rest = self.rest.split_off(end + 1);
        let lines = std::mem::replace(&mut self.rest, rest);

        let events = objects(&lines).map(|fields| parse(fields, self.node, clock));
        events.collect::<Result<_, _>>().map_err(|error| InvalidEvent::InFile {
            file: self.path.file_name().unwrap_or_default().into(),
            writer: self.node.map_or("an observer".to_owned(), |node| format!("n{node}")),
            error,
        })
    }

    /// Appends the new bytes of the file to `rest`.
    fn read_on(&mut self) -> io::Result<()> {
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(self.read))?;
        self.read += file.read_to_end(&mut self.rest)? as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::host::clock::MachineClock;

    #[test]
    fn events_are_read_once_and_only_from_complete_lines() {
        let clock = MachineClock::start();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("events.jsonl");
        let mut tail = EventTail::new(path.clone(), None);
        assert!(tail.new_events(&clock).unwrap().is_empty(), "no file yet");

        let mut file = File::create(&path).unwrap();
        let event = |index: u64| format!("{{\"index\":{index},\"node\":1,\"event\":\"started\"}}");
        let half = event(3);
        write!(file, "{}\n{}\n{}", event(1), event(2), &half[..9]).unwrap();
        let indices = |events: Vec<NodeEvent>| -> Vec<u64> {
            events.iter().map(|event| event.index).collect()
        };
        assert_eq!(indices(tail.new_events(&clock).unwrap()), [1, 2]);

        writeln!(file, "{}", &half[9..]).unwrap();
        assert_eq!(indices(tail.new_events(&clock).unwrap()), [3]);
        assert!(tail.new_events(&clock).unwrap().is_empty());
    }

    #[test]
    fn event_without_its_fields_is_refused() {
        let clock = MachineClock::start();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("events.jsonl");
        let event = r#"{"index":1,"node":1,"event":"synced","shard":0}"#;
        std::fs::write(&path, format!("{event}\n")).unwrap();
        let error = EventTail::new(path, None).new_events(&clock).unwrap_err().to_string();
        assert!(error.contains("epoch"), "{error}");
    }
}
