//! Events recorded by the nodes, and faults injected by the nemesis: `events.jsonl`, next to the
//! history and in one global order with it.
//!
//! `FORMAT.md`, in the crate's root, describes both files field by field. In short, the events have
//! three sources:
//! - the *nodes*: `started`, `synced`, `committed`, `acknowledged`, `truncated`, `data_lost`,
//!   `promoted`, `demoted`, and `shard_record` for each configuration that they see published;
//! - the *nemesis*: `links` (the complete current state of the links between nodes: once before the
//!   first operation, and again after each change), `availability` (the maximum time that clients
//!   may wait while enough members are healthy), `fault`, and `healed` (the last fault is over, and
//!   coordination is up);
//! - the *end of the run*: `probe` (the session that shows that a shard works again), `final_state`
//!   of each member after a period without writes, and `final_log` of each shard.
//!
//! Any system may write these events; [`Transition`] defines those of its nodes.
//! Events of unknown kinds are kept unchanged, so that no information is lost between reading and
//! writing: see [`NodeEventKind::other`].
//!
//! The order of events is their index. Times are used by the checks that need a bound: those of
//! `links`, `probe`, `final_state` and `availability`. They compare times that the nemesis and the
//! clients recorded on one clock. `availability` also uses the times of `started`, `stopped`,
//! `data_lost` and `repair_finished`.

mod impossible;
mod sentence;
mod text;
mod transition;

use std::{
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser::SerializeMap};
use serde_json::{Map, Value};

use self::impossible::Validator;
pub use self::transition::{Configuration, ShardEvent, Slots, Transition};
use crate::{
    error::{Error, Problem},
    format::as_utf8,
    limits::LINK_GRACE_NS,
};

/// An event of a node, of the nemesis, or of the end of the run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeEvent {
    /// Position in the global order that the events share with the history.
    pub index: u64,
    /// Time in nanoseconds, on the clock of the program that recorded the event.
    #[serde(default)]
    pub time: u64,
    /// The node that recorded the event; `None` for events outside of all nodes.
    pub node: Option<u64>,
    /// Incarnation of the node.
    #[serde(default)]
    pub incarnation: u64,
    /// Number of the event within that incarnation.
    #[serde(default)]
    pub sequence: u64,
    /// Kind of the event, with its fields.
    #[serde(flatten)]
    pub kind: NodeEventKind,
}

/// Kind of an event, with its fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self", tag = "event", rename_all = "snake_case")]
pub enum NodeEventKind {
    /// An event that a node recorded.
    #[serde(skip)]
    Node(ShardEvent),
    /// Content of the live writer's log at the end of the run, after healing.
    FinalLog {
        /// The shard.
        shard: u32,
        /// Runs of entries of one epoch: `[epoch, first offset, last offset]`.
        runs: Vec<(u64, u64, u64)>,
        /// The last committed offset.
        committed: u64,
    },
    /// Complete state of the links between nodes from now on: all nodes and links that are not
    /// listed are up.
    Links {
        /// The nodes that are down or paused.
        down: Vec<u64>,
        /// The links that are cut, each in one direction: `[from, to]`.
        cut: Vec<(u64, u64)>,
        /// Maximum distance between this event and the real change, in either direction, in
        /// nanoseconds.
        #[serde(default = "link_grace_ns")]
        grace_ns: u64,
        /// The nodes that cannot exchange messages with the coordination service; all nodes while
        /// it is down or paused.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        without_coordination: Option<Vec<u64>>,
        /// The nodes that cannot exchange messages with the clients.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        without_clients: Option<Vec<u64>>,
        /// The nodes whose disks are so slow that they do not count as healthy.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        slow_disks: Vec<u64>,
        /// The same for links, each in one direction.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        slow_links: Vec<(u64, u64)>,
        /// The links that lose, duplicate or delay messages, each in one direction.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        lossy_links: Vec<(u64, u64)>,
        /// The nodes that may refuse values for lack of disk space, and keep their roles.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        low_space: Vec<u64>,
    },
    /// An operator has accepted the loss of data in a shard before this event.
    AcceptedLoss {
        /// The shard.
        shard: u32,
        /// Its slots.
        slots: Vec<Slots>,
    },
    /// Maximum time that clients may wait for an acknowledged write of a shard while enough of its
    /// members are healthy.
    Availability {
        /// In nanoseconds.
        timeout_ns: u64,
        /// The shorter maximum that applies while no election is needed, in nanoseconds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        steady_ns: Option<u64>,
    },
    /// A session that shows that a shard works again: after `healed` it writes this key until a
    /// write is `ok`.
    Probe {
        /// The shard.
        shard: u32,
        /// The session in the history (its process, if the history names no sessions).
        session: u64,
        /// The written key, which belongs to the shard.
        key: String,
        /// Maximum time between `healed` and an `ok` write, in nanoseconds.
        within_ns: u64,
    },
    /// Data of this member of the shard at the end of the run, after a period without writes.
    FinalState {
        /// The shard.
        shard: u32,
        /// Epoch of the last applied entry; 0 if the log does not show it.
        epoch: u64,
        /// Offset of the last entry that the member has committed and applied.
        committed: u64,
        /// Checksum of all its data.
        digest: u64,
        /// Whether the member is up and has reported its state. If not, `epoch`, `committed` and
        /// `digest` mean nothing.
        live: bool,
        /// Length of the period without writes, in nanoseconds.
        #[serde(default)]
        quiet_ns: u64,
    },
    /// Any other kind.
    #[serde(skip)]
    Other {
        /// The kind, as written in the field `event`.
        kind: String,
        /// Its fields, unchanged.
        fields: Map<String, Value>,
    },
}

/// Kinds that the test records, and that the checks use.
const TEST_KINDS: [&str; 6] =
    ["accepted_loss", "final_log", "links", "availability", "probe", "final_state"];

fn link_grace_ns() -> u64 {
    LINK_GRACE_NS
}

impl NodeEventKind {
    /// Creates an event whose details the checks do not use, such as `fault`.
    pub fn other(kind: &str, fields: impl IntoIterator<Item = (&'static str, Value)>) -> Self {
        let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self::Other { kind: kind.to_owned(), fields }
    }

    /// Reads an event. Unlike the generic `serde_json::from_value`, this large function is not
    /// compiled again in the caller's crate.
    ///
    /// # Errors
    /// If the value is not an event.
    pub fn from_json(json: Value) -> serde_json::Result<Self> {
        serde_json::from_value(json)
    }

    /// The event, if a node recorded it.
    pub fn node_event(&self) -> Option<&Transition> {
        match self {
            Self::Node(recorded) => Some(&recorded.event),
            _ => None,
        }
    }

    /// Shard of the event, if it has one.
    pub fn shard(&self) -> Option<u32> {
        match self {
            Self::Node(recorded) => recorded.shard,
            Self::FinalLog { shard, .. }
            | Self::Probe { shard, .. }
            | Self::AcceptedLoss { shard, .. }
            | Self::FinalState { shard, .. } => Some(*shard),
            Self::Links { .. } | Self::Availability { .. } => None,
            Self::Other { fields, .. } => fields.get("shard")?.as_u64()?.try_into().ok(),
        }
    }
}

/// The file of node events that belongs to a history, if it exists: `NAME.events.jsonl` for
/// `NAME.jsonl`, or else `events.jsonl` in the same directory.
pub fn beside(history: &Path) -> Option<PathBuf> {
    let candidates =
        [history.with_extension("events.jsonl"), history.with_file_name("events.jsonl")];
    candidates.into_iter().find(|path| history.is_file() && path.is_file() && path != history)
}

/// Reads node events from a JSON Lines file.
///
/// # Errors
/// If the file cannot be read, or at the first event that is invalid or impossible.
pub fn read(path: &Path) -> Result<Vec<NodeEvent>, Error> {
    let unreadable = |reason| Error::Unreadable { path: path.to_owned(), reason };
    let bytes = fs::read(path).map_err(unreadable)?;
    parse(&bytes, &path.display().to_string())
}

/// Parses node events from JSON Lines. `file` is the name that errors show.
///
/// # Errors
/// At the first event that is invalid or impossible.
pub fn parse(bytes: &[u8], file: &str) -> Result<Vec<NodeEvent>, Error> {
    let mut utf8 = Vec::with_capacity(bytes.len());
    let unreadable = |reason| Error::Unreadable { path: file.into(), reason };
    as_utf8(bytes).read_to_end(&mut utf8).map_err(unreadable)?;

    let mut events: Vec<NodeEvent> = Vec::new();
    let mut validator = Validator::default();
    for (line, text) in (1..).zip(utf8.split_inclusive(|&byte| byte == b'\n')) {
        if text.trim_ascii().is_empty() {
            continue;
        }

        let in_file = |problem| Error::in_line(file, line, &problem);
        let event: NodeEvent = serde_json::from_slice(text).map_err(|error| {
            // A recorder that was killed leaves an incomplete last line.
            let is_cut = error.is_eof() && !text.ends_with(b"\n");
            in_file(if is_cut { Problem::Cut } else { Problem::of_json(&error) })
        })?;

        if let Some(last) = events.last()
            && last.index >= event.index
        {
            return Err(in_file(Problem::IndexNotIncreasing {
                index: event.index,
                previous: last.index,
            }));
        }
        validator.check(&event, line).map_err(in_file)?;
        events.push(event);
    }

    let in_file = |(line, problem)| Error::in_line(file, line, &problem);
    validator.finish().map_err(in_file)?;
    Ok(events)
}

// `remote = "Self"` derives the code for `TEST_KINDS` as functions of the type; these two add all
// the others.
impl Serialize for NodeEventKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (kind, fields) = match self {
            Self::Node(recorded) => return recorded.serialize(serializer),
            Self::Other { kind, fields } => (kind, fields),
            _ => return Self::serialize(self, serializer),
        };

        let mut map = serializer.serialize_map(Some(fields.len() + 1))?;
        map.serialize_entry("event", kind)?;
        for (name, value) in fields {
            map.serialize_entry(name, value)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for NodeEventKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = Map::deserialize(deserializer)?;
        let Some(kind) = fields.get("event").and_then(Value::as_str).map(str::to_owned) else {
            return Err(de::Error::custom("the field event is missing or not a string"));
        };

        if TEST_KINDS.contains(&kind.as_str()) {
            return Self::deserialize(Value::Object(fields)).map_err(de::Error::custom);
        }

        let event = Transition::deserialize(&fields).map_err(de::Error::custom)?;
        if event == Transition::Unknown {
            fields.shift_remove("event");
            return Ok(Self::Other { kind, fields });
        }

        let shard = fields.get("shard").and_then(|shard| u32::try_from(shard.as_u64()?).ok());
        ShardEvent::new(shard, event)
            .map(Self::Node)
            .ok_or_else(|| de::Error::custom("the field shard is missing or not a number"))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const HEADER: &str = r#"{"index":3,"time":5,"node":1,"incarnation":2,"sequence":9"#;

    #[test]
    fn every_kind_keeps_its_bytes_through_a_round_trip() {
        for rest in [
            r#""event":"shard_record","shard":0,"epoch":2,"voters":[1,2,3],"write_quorum":2,"writer":null}"#,
            r#""event":"synced","shard":0,"epoch":2,"offset":7}"#,
            r#""event":"committed","shard":0,"epoch":2,"offset":7,"chain":77}"#,
            r#""event":"acknowledged","shard":0,"epoch":2,"offset":7,"members":[1,2]}"#,
            r#""event":"truncated","shard":0,"after":7}"#,
            r#""event":"started"}"#,
            r#""event":"data_lost","shard":0,"after":7}"#,
            r#""event":"repair_finished","shard":0}"#,
            r#""event":"promoted","shard":0,"epoch":2}"#,
            r#""event":"demoted","shard":0,"epoch":2}"#,
            r#""event":"promised","shard":0,"epoch":2}"#,
            r#""event":"elected","shard":0,"epoch":2,"writer":1}"#,
            r#""event":"rolled_back","shard":0,"epoch":2,"after":7}"#,
            r#""event":"released","shard":0,"epoch":2}"#,
            r#""event":"refused_stale","shard":0,"epoch":2,"from":1}"#,
            r#""event":"commit_conflict","shard":0,"offset":7,"from":1}"#,
            r#""event":"committed_truncated","shard":0,"after":7}"#,
            r#""event":"installed","shard":0,"epoch":2,"offset":7,"chain":77}"#,
            r#""event":"loss_accepted"}"#,
            r#""event":"snapshot_refused","why":"torn"}"#,
            r#""event":"checkpoint","epoch":2,"offset":7}"#,
            r#""event":"stopped","why":"full"}"#,
            r#""event":"final_log","shard":0,"runs":[[1,1,4],[2,5,9]],"committed":9}"#,
            r#""event":"links","down":[3],"cut":[[1,2],[2,1]],"grace_ns":5}"#,
            r#""event":"links","down":[],"cut":[],"grace_ns":5,"without_coordination":[1],"without_clients":[]}"#,
            r#""event":"availability","timeout_ns":5}"#,
            r#""event":"probe","shard":0,"session":8,"key":"a","within_ns":5}"#,
            r#""event":"final_state","shard":0,"epoch":2,"committed":7,"digest":77,"live":true,"quiet_ns":5}"#,
            r#""event":"healed"}"#,
            r#""event":"fault","description":"writer cut off","nodes":[1]}"#,
        ] {
            let line = format!("{HEADER},{rest}");
            let event: NodeEvent = serde_json::from_str(&line).unwrap();
            assert_eq!(serde_json::to_string(&event).unwrap(), line);
            assert_eq!(
                matches!(event.kind, NodeEventKind::Other { .. }),
                rest.contains("fault") || rest.contains("healed"),
            );
        }
    }

    #[test]
    fn known_kinds_are_strict_and_unknown_fields_tolerated() {
        let parse = |line: String| parse(line.as_bytes(), "events.jsonl");
        let more = parse(format!("{HEADER},\"event\":\"started\",\"mood\":1}}\n")).unwrap();
        assert_matches!(more[0].kind.node_event(), Some(Transition::Started));
        let error = parse(format!("{HEADER},\"event\":\"synced\",\"shard\":0}}\n"))
            .unwrap_err()
            .to_string();
        assert!(error.contains("events.jsonl, line 1") && error.contains("epoch"), "{error}");
    }

    #[test]
    fn the_shard_of_any_event_is_found() {
        assert_eq!(NodeEventKind::other("sealed", [("shard", Value::from(4))]).shard(), Some(4));
        let of_node = |event| NodeEventKind::Node(ShardEvent::new(Some(4), event).unwrap());
        assert_eq!(of_node(Transition::RepairFinished).shard(), Some(4));
        assert_eq!(of_node(Transition::LossAccepted).shard(), None);
    }

    #[test]
    fn an_index_that_does_not_rise_is_refused() {
        let line = format!("{HEADER},\"event\":\"started\"}}\n");
        let error = parse(line.repeat(2).as_bytes(), "events.jsonl").unwrap_err();
        assert!(error.to_string().contains("line 2: the index 3 does not come after 3"), "{error}");
    }
}
