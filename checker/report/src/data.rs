//! Data of the page's script, as compact JSON. Operations are columns, since there can be very
//! many.

use std::collections::BTreeMap;

use maud::Html;
use serde::Serialize;

use crate::{
    clients::Lanes,
    clock::Clock,
    faults::Fault,
    findings::Finding,
    leaders::{Overlap, overlaps},
    nodes::NodeLane,
    run::RecordedOperation,
    run::Run,
    shortened,
};
use checker::history::EventKind;

/// Everything that the timeline and the charts show.
#[derive(Serialize)]
pub(crate) struct PageData<'a> {
    clock: Clock,
    end: u64,
    /// The end of the workload and of its faults. A long wait for the system may follow.
    healed: Option<u64>,
    clients: Vec<String>,
    nodes: &'a [NodeLane],
    overlaps: Vec<Overlap>,
    faults: &'a [Fault],
    findings: &'a [Finding],
    /// Keys, functions and details, to which the operations refer by index.
    texts: Vec<String>,
    operations: Columns,
}

/// One column for each field of the operations.
#[derive(Default, Serialize)]
struct Columns {
    start: Vec<u64>,
    length: Vec<u64>,
    /// Lane of the client.
    client: Vec<u32>,
    /// The node that has served it; 0 if that is unknown.
    node: Vec<u64>,
    /// 0 `ok`, 1 `fail`, 2 `info`.
    outcome: Vec<u8>,
    function: Vec<u32>,
    key: Vec<u32>,
    value: Vec<String>,
    /// The node that replied, the level of a read, and the error.
    detail: Vec<u32>,
    /// The log entry, as EPOCH.OFFSET; empty if it is unknown.
    entry: Vec<String>,
}

/// Texts, each stored once.
#[derive(Default)]
struct Texts {
    all: Vec<String>,
    known: BTreeMap<String, u32>,
}

impl Texts {
    /// The index of a text, which is added if it is new. `name` distinguishes keys that look the
    /// same once they are shortened.
    fn index(&mut self, name: &str, shown: impl FnOnce() -> String) -> u32 {
        if let Some(index) = self.known.get(name) {
            return *index;
        }

        let index = self.all.len() as u32;
        self.all.push(shown());
        self.known.insert(name.to_owned(), index);
        index
    }
}

impl Columns {
    fn push(&mut self, operation: &RecordedOperation, lane: u32, end: u64, texts: &mut Texts) {
        self.start.push(operation.start);
        self.length.push(end - operation.start);
        self.client.push(lane);
        self.node.push(operation.last().node.unwrap_or(0));
        self.outcome.push(match operation.outcome() {
            EventKind::Ok => 0,
            EventKind::Fail => 1,
            _ => 2,
        });
        self.value.push(operation.value());

        // These three columns share one table, and a prefix keeps their names apart.
        let function = &operation.invoke.f;
        let key = operation.invoke.key.as_deref().unwrap_or_default();
        let detail = detail(operation);
        self.function.push(texts.index(&format!("f {function}"), || shortened(function)));
        self.key.push(texts.index(&format!("k {key}"), || operation.key()));
        self.detail.push(texts.index(&format!("d {detail}"), || detail.clone()));

        self.entry.push(match operation.last().version {
            Some(version) => format!("{}.{}", version.epoch, version.offset),
            None => String::new(),
        });
    }
}

impl<'a> PageData<'a> {
    pub(crate) fn new(
        run: &Run,
        nodes: &'a [NodeLane],
        faults: &'a [Fault],
        findings: &'a [Finding],
    ) -> Self {
        let lanes = Lanes::new(&run.operations);
        let end = run.end();
        let healed = run.events.iter().find(|event| event.kind.has_name("healed"));

        let mut texts = Texts::default();
        let mut operations = Columns::default();
        let ends = ends(&run.operations, &lanes, end);
        for ((operation, lane), end) in run.operations.iter().zip(&lanes.of).zip(ends) {
            operations.push(operation, *lane, end, &mut texts);
        }

        Self {
            clock: run.clock,
            end,
            healed: healed.map(|event| run.clock.of_node(event)),
            clients: lanes.names,
            nodes,
            overlaps: overlaps(run, nodes),
            faults,
            findings,
            texts: texts.all,
            operations,
        }
    }
}

/// Data as JSON that can be part of an HTML page: no text in it can end the element.
pub(crate) fn embedded(data: &impl Serialize) -> Html {
    let json = serde_json::to_string(data).expect("every field has a text form");
    Html::from_already_escaped(json.replace('<', "\\u003c"))
}

/// End of each operation. One without a completion lasts until its client begins the next, or until
/// the end.
fn ends(operations: &[RecordedOperation], lanes: &Lanes, end: u64) -> Vec<u64> {
    let mut next = vec![end; lanes.names.len()];
    let mut ends = vec![0; operations.len()];
    for (index, operation) in operations.iter().enumerate().rev() {
        let next = &mut next[lanes.of[index] as usize];
        ends[index] = match operation.completion {
            Some(_) => operation.end,
            None => (*next).max(operation.start),
        };
        *next = operation.start;
    }
    ends
}

fn detail(operation: &RecordedOperation) -> String {
    let last = operation.last();
    let mut parts = Vec::new();
    parts.extend(last.node.map(|node| format!("n{node}")));
    parts.extend(last.shard.map(|shard| format!("shard {shard}")));
    parts.extend(last.level.map(|level| format!("level {level}")));
    parts.extend(last.error.as_deref().map(shortened));
    if operation.completion.is_none() {
        parts.push("no reply".to_owned());
    }
    parts.join(", ")
}
