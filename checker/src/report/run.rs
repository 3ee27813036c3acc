//! Reads a run: the history, and the files beside it, as far as they exist and are valid.

use std::{collections::BTreeMap, fs, path::Path};

use kv_core::RecordedMessage;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::{clock::Clock, shortened};
use crate::{
    Error, Guarantee, Limits, NodeEvent, Verdict, check_all,
    history::{Event, EventKind, Function, History, parse::for_each_line},
    linearizable::longest_order,
    node_events,
};

/// Recorded run with its verdicts.
pub struct Run {
    pub(super) operations: Vec<Recorded>,
    pub(super) events: Vec<NodeEvent>,
    pub(super) clock: Clock,
    /// Empty if the input is invalid.
    pub(super) verdicts: Vec<(Guarantee, Verdict)>,
    /// Longest order of a key that is not linearizable.
    pub(super) order: Option<Order>,
    /// Messages between the nodes, if they were recorded.
    pub(super) messages: Option<Vec<RecordedMessage>>,
    pub(super) about: About,
    /// The scenario file.
    pub(super) scenario: Option<String>,
    /// Path of the history, as the user gave it.
    pub(super) path: String,
    /// Reasons why the run cannot be checked.
    pub(super) errors: Vec<String>,
}

/// Operation with its events as they were recorded.
pub(super) struct Recorded {
    /// Name of the operation. It may be one that the checker does not support.
    pub(super) function: String,
    pub(super) invoke: Event,
    pub(super) completion: Option<Event>,
    pub(super) start: u64,
    /// End of the operation; without a completion, its start.
    pub(super) end: u64,
}

/// Longest order that explains the results of a key. Operations are given by their index.
pub(super) struct Order {
    pub(super) key: String,
    pub(super) placed: Vec<u32>,
    pub(super) misfit: Option<u32>,
}

/// Description of a run: what the report uses of `verdict.json`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct About {
    pub(super) scenario: Option<String>,
    pub(super) title: Option<String>,
    pub(super) fencing: Option<String>,
    pub(super) seed: Option<u64>,
    pub(super) failures: Vec<String>,
    pub(super) replay: Option<String>,
    pub(super) shrink: Option<String>,
}

impl Run {
    /// Reads a history and the files beside it, and checks the run. `events` replaces
    /// `events.jsonl`.
    ///
    /// Invalid lines are left out and reported on the page.
    ///
    /// # Errors
    /// If the history or the given file of events cannot be read.
    pub fn read(path: &Path, events: Option<&Path>) -> Result<Self, Error> {
        let bytes = read(path)?;
        let beside = path.with_file_name("events.jsonl");
        let events_path = events.or_else(|| beside.exists().then_some(&*beside));
        let events = match events_path {
            Some(path) => Some((read(path)?, path.display().to_string())),
            None => None,
        };
        let events = events.as_ref().map(|(bytes, name)| (&**bytes, &**name));
        let mut run = Self::parse(&bytes, &path.display().to_string(), events);
        let verdict = fs::read(path.with_file_name("verdict.json")).unwrap_or_default();
        run.about = serde_json::from_slice(&verdict).unwrap_or_default();
        run.messages = match fs::read(path.with_file_name("messages.jsonl")) {
            Ok(messages) => Some(valid_lines(&messages)),
            Err(_) => None,
        };
        run.scenario = fs::read_to_string(path.with_file_name("scenario.toml")).ok();
        Ok(run)
    }

    /// Parses and checks a history, and the events of the nodes if there are any. Both come with
    /// their names for errors.
    pub fn parse(history: &[u8], file: &str, events: Option<(&[u8], &str)>) -> Self {
        let mut errors = Vec::new();
        let (bytes, name) = events.unwrap_or_default();
        let node_events = node_events::parse(bytes, name).unwrap_or_else(|error| {
            errors.push(error.to_string());
            valid_lines(bytes)
        });
        let (lines, verdicts, order) = match History::parse(history, file) {
            Ok(history) => {
                let guarantees = Guarantee::for_input(&history, events.is_some());
                let verdicts = if errors.is_empty() {
                    check_all(&history, &node_events, &guarantees, &Limits::default())
                } else {
                    Vec::new()
                };
                let order = order(&history, &verdicts);
                let lines: Vec<_> = history
                    .events()
                    .iter()
                    .cloned()
                    .map(|event| (event.f.to_string(), event))
                    .collect();
                (lines, verdicts, order)
            }
            Err(error) => {
                errors.insert(0, error.to_string());
                (lenient_lines(history), Vec::new(), None)
            }
        };
        let clock = Clock::new(lines.iter().map(|(_, event)| event));
        Self {
            operations: pair(lines, clock),
            events: node_events,
            clock,
            verdicts,
            order,
            messages: None,
            about: About::default(),
            scenario: None,
            path: file.to_owned(),
            errors,
        }
    }

    /// Reasons why the run cannot be checked, each as one line.
    pub fn errors(&self) -> &[String] {
        &self.errors
    }

    /// Time of the last event.
    pub(super) fn end(&self) -> u64 {
        let operations = self.operations.iter().map(|operation| operation.end);
        let events = self.events.iter().map(|event| self.clock.of_node(event));
        operations.chain(events).max().unwrap_or(0)
    }
}

impl Recorded {
    pub(super) fn outcome(&self) -> EventKind {
        match self.completion.as_ref().map(|completion| completion.kind) {
            None | Some(EventKind::Invoke) => EventKind::Info,
            Some(kind) => kind,
        }
    }

    /// The last event that is known of the operation.
    pub(super) fn last(&self) -> &Event {
        self.completion.as_ref().unwrap_or(&self.invoke)
    }

    /// Name of the client: its session, or else its process.
    pub(super) fn client(&self) -> String {
        match self.invoke.session.or(self.last().session) {
            Some(session) => format!("client {session}"),
            None => format!("process {}", self.invoke.process),
        }
    }

    pub(super) fn key(&self) -> String {
        shortened(self.invoke.key.as_deref().unwrap_or("the register"))
    }

    /// The written or returned value; empty if there is none.
    pub(super) fn value(&self) -> String {
        let text = |value: &Value| match value {
            Value::Null => "nothing".to_owned(),
            Value::String(text) => shortened(text),
            value => shortened(&value.to_string()),
        };
        match (&*self.function, self.outcome()) {
            ("delete", _) => String::new(),
            ("read", EventKind::Ok) => text(&self.last().value),
            ("read", _) => String::new(),
            (_, EventKind::Ok) => text(&self.last().value),
            _ => text(&self.invoke.value),
        }
    }
}

impl Guarantee {
    /// Guarantees that are checked unless the user selects some: those that the input can show.
    pub fn for_input(history: &History, has_events: bool) -> Vec<Self> {
        if has_events { Self::ALL.to_vec() } else { Self::shown_by(history) }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|reason| Error::Unreadable { path: path.to_owned(), reason })
}

/// Finds the longest order of the key whose operations prove that the history is not linearizable.
fn order(history: &History, verdicts: &[(Guarantee, Verdict)]) -> Option<Order> {
    let evidence = verdicts.iter().find_map(|(guarantee, verdict)| match verdict {
        Verdict::Violated(evidence) if *guarantee == Guarantee::Linearizable => Some(evidence),
        _ => None,
    })?;
    let key = evidence.operations().next()?.0.key.as_deref();
    let longest = longest_order(history, history.key_id(key)?);
    let index = |invoked| {
        let all = history.operations();
        all.partition_point(|operation| operation.invoked < invoked) as u32
    };
    let placed = longest.placed.iter();
    Some(Order {
        key: shortened(key.unwrap_or("the register")),
        placed: placed.map(|operation| index(operation.invoked)).collect(),
        misfit: longest.misfit.map(|operation| index(operation.invoked)),
    })
}

/// Content of the valid lines of a file.
fn valid_lines<T: DeserializeOwned>(bytes: &[u8]) -> Vec<T> {
    let mut events = Vec::new();
    let all = for_each_line(bytes, "", |_, text| {
        events.extend(serde_json::from_slice::<T>(text));
        Ok(())
    });
    debug_assert!(all.is_ok(), "no line is refused");
    events
}

/// Events of the lines that describe any operation, with its name. Unsupported operations count as
/// writes.
fn lenient_lines(bytes: &[u8]) -> Vec<(String, Event)> {
    let event = |text: &[u8]| {
        let mut fields: Map<String, Value> = serde_json::from_slice(text).ok()?;
        let function = fields.get("f")?.as_str()?.to_owned();
        let is_supported = serde_json::from_value::<Function>(fields["f"].clone()).is_ok();
        if !is_supported {
            fields.insert("f".to_owned(), Value::from("write"));
        }
        fields.entry("value").or_insert(Value::Null);
        let event = serde_json::from_value(Value::Object(fields)).ok()?;
        Some((function, event))
    };
    let mut events = Vec::new();
    let all = for_each_line(bytes, "", |_, text| {
        events.extend(event(text));
        Ok(())
    });
    debug_assert!(all.is_ok(), "no line is refused");
    events
}

/// Pairs invocations and completions. A completion without an invocation becomes an operation
/// without a duration.
fn pair(lines: Vec<(String, Event)>, clock: Clock) -> Vec<Recorded> {
    let mut operations: Vec<Recorded> = Vec::new();
    let mut open: BTreeMap<u64, usize> = BTreeMap::new();
    for (line, (function, event)) in lines.into_iter().enumerate() {
        let at = clock.of(&event, line);
        let is_invocation = event.kind == EventKind::Invoke;
        match open.remove(&event.process).filter(|_| !is_invocation) {
            Some(index) => {
                let operation = &mut operations[index];
                operation.end = at.max(operation.start);
                operation.completion = Some(event);
            }
            None => {
                if is_invocation {
                    open.insert(event.process, operations.len());
                }
                operations.push(Recorded {
                    function,
                    completion: (!is_invocation).then(|| event.clone()),
                    invoke: event,
                    start: at,
                    end: at,
                });
            }
        }
    }
    operations
}
