//! Reader for the event files of the nodes, which grow during a run.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

use checker::NodeEvent;
use serde_json::Value;

/// Event file of one node, up to the position that was read.
#[derive(Debug)]
pub struct EventTail {
    path: PathBuf,
    read: u64,
    /// Line that is not complete yet.
    rest: Vec<u8>,
}

impl EventTail {
    /// Creates a reader for the file at that path, which need not exist yet.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, read: 0, rest: Vec::new() }
    }

    /// Returns the events that were written since the last call. Skips lines that are not JSON,
    /// such as one that was cut off when a machine stopped.
    ///
    /// # Panics
    /// If a line is JSON, but not an event that the checker reads. The node's program is then of
    /// another version.
    pub fn new_events(&mut self) -> Vec<NodeEvent> {
        let grown = self.read_on();
        if grown.is_none() {
            return Vec::new(); // The file does not exist yet.
        }
        let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') else {
            return Vec::new();
        };
        let rest = self.rest.split_off(end + 1);
        let lines = std::mem::replace(&mut self.rest, rest);
        let lines = lines.split(|byte| *byte == b'\n');
        lines
            .filter_map(|line| serde_json::from_slice(line).ok())
            .map(|line: Value| match serde_json::from_value(line) {
                Ok(event) => event,
                Err(why) => panic!(
                    "invalid event in {}: {why}; build the node's program or image again",
                    self.path.display()
                ),
            })
            .collect()
    }

    fn read_on(&mut self) -> Option<()> {
        let mut file = File::open(&self.path).ok()?;
        file.seek(SeekFrom::Start(self.read)).ok()?;
        let count = file.read_to_end(&mut self.rest).ok()?;
        self.read += count as u64;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn events_are_read_once_and_only_when_their_line_is_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("events.jsonl");
        let mut tail = EventTail::new(path.clone());
        assert!(tail.new_events().is_empty(), "no file yet");
        let mut file = File::create(&path).unwrap();
        let event = |index: u64| format!("{{\"index\":{index},\"node\":1,\"event\":\"started\"}}");
        let half = event(3);
        write!(file, "{}\n{}\n{}", event(1), event(2), &half[..9]).unwrap();
        let indices = |events: Vec<NodeEvent>| -> Vec<u64> {
            events.iter().map(|event| event.index).collect()
        };
        assert_eq!(indices(tail.new_events()), [1, 2]);
        writeln!(file, "{}", &half[9..]).unwrap();
        assert_eq!(indices(tail.new_events()), [3]);
        assert!(tail.new_events().is_empty());
    }

    #[test]
    #[should_panic(expected = "the event \"lost\" is now called \"data_lost\"")]
    fn event_of_an_older_node_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("events.jsonl");
        let event = r#"{"index":1,"node":1,"event":"lost","shard":0,"after":2}"#;
        std::fs::write(&path, format!("{event}\n")).unwrap();
        EventTail::new(path).new_events();
    }
}
