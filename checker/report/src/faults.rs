//! Faults as bands of the timeline.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value};

use crate::{run::Run, shortened};
use checker::{history::Nemesis, node_events::NodeEventKind, text};

/// Maximum number of characters of the description of a fault.
const TEXT_MAX: usize = 300;

/// Maximum number of faults of the nemesis that wait for their end at once.
const OPEN_MAX: usize = 16;

/// Fault, from its injection until it is healed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Fault {
    pub(crate) from: u64,
    /// Equal to `from` for a fault that is instantaneous.
    pub(crate) to: u64,
    pub(crate) text: String,
    /// What the event of its end calls it, such as "the pause of n1".
    #[serde(skip)]
    name: Option<String>,
}

impl Fault {
    /// The sentence for its end.
    pub(crate) fn ending(&self) -> String {
        match &self.name {
            Some(name) if *name != self.text => format!("{name} is over"),
            _ => format!("this is over: {}", self.text),
        }
    }
}

/// Collects the injected faults. If the run does not name them, they are the changes of nodes and
/// links.
pub(crate) fn faults(run: &Run) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let mut positions: BTreeMap<u64, usize> = BTreeMap::new(); // By the number of the fault.
    for event in &run.events {
        let at = run.clock.of_node(event);
        let NodeEventKind::Other { kind, fields } = &event.kind else {
            continue;
        };
        // A service has no lane that could show its losses.
        if kind == "disk_loss" && event.node.is_none() {
            let text = text::shortened(&event.kind.sentence(false).unwrap_or_default(), TEXT_MAX);
            faults.push(Fault { from: at, to: at, text, name: None });
        }
        if kind != "fault" {
            continue;
        }

        let number = fields.get("fault").and_then(Value::as_u64);
        let known = number.and_then(|number| positions.get(&number).copied());
        match (fields.get("phase").and_then(Value::as_str), known) {
            (Some("begin") | None, _) | (_, None) => {
                positions.extend(number.map(|number| (number, faults.len())));
                faults.push(Fault { from: at, to: at, text: text(fields), name: None })
            }
            (phase, Some(position)) => {
                let fault = &mut faults[position];
                fault.to = at;
                fault.name = (phase == Some("end")).then(|| text(fields));
            }
        }
    }

    if faults.is_empty() {
        faults = links(run);
    }
    faults.extend(nemesis(run));
    faults.sort_by_key(|fault| fault.from);
    faults
}

/// A fault of Jepsen's nemesis that no action has undone yet.
struct OpenFault<'r> {
    action: &'r str,
    /// Its index among the faults.
    index: usize,
}

/// The faults of Jepsen's nemesis. It records most actions twice: when they begin, and when they
/// are done. A fault lasts until an action that undoes it, if its name is one of the usual ones.
fn nemesis(run: &Run) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let mut open: Vec<OpenFault<'_>> = Vec::new();
    let mut begun: Option<&Nemesis> = None;
    let end = run.end();

    for event in run.history.nemesis() {
        let at = run.clock.of(event.mark);
        let action = &*event.f;
        let text = if event.value.is_null() {
            shortened(action)
        } else {
            text::shortened(&format!("{action} {}", event.value.name()), TEXT_MAX)
        };

        let mut heals = ["stop", "heal", "resume"].iter().any(|word| action.starts_with(word));
        for undone in open.extract_if(.., |fault| undoes(action, fault.action)) {
            faults[undone.index].to = at;
            heals = true;
        }

        // The second record of an action is no new fault, but its value may describe the first.
        if begun.take().is_some_and(|before| before.f == action) {
            if !event.value.is_null()
                && let Some(last) = faults.last_mut()
                && last.text.split(' ').next() == Some(action)
            {
                last.text = text;
            }
            continue;
        }
        begun = Some(event);
        if heals {
            continue;
        }

        // A fault replaces an earlier one of the same name.
        for replaced in open.extract_if(.., |fault| fault.action == action) {
            faults[replaced.index].to = at;
        }
        let lasts =
            ["start", "kill", "pause", "partition"].iter().any(|word| action.starts_with(word));
        if lasts && open.len() < OPEN_MAX {
            open.push(OpenFault { action, index: faults.len() });
        }
        faults.push(Fault { from: at, to: if lasts { end } else { at }, text, name: None });
    }
    faults
}

/// Whether an action of the nemesis ends a fault.
fn undoes(action: &str, fault: &str) -> bool {
    match action {
        "heal" | "stop" => true,
        "resume" => fault == "pause",
        "start" | "restart" => fault == "kill",
        _ => action
            .strip_prefix("stop")
            .is_some_and(|what| fault.strip_prefix("start") == Some(what)),
    }
}

/// Description of a fault.
fn text(fields: &Map<String, Value>) -> String {
    let what = fields.get("what").or_else(|| fields.get("description"));
    text::shortened(what.and_then(Value::as_str).unwrap_or("fault"), TEXT_MAX)
}

/// Times in which nodes are down or links are cut.
fn links(run: &Run) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let mut is_open = false;
    for event in &run.events {
        let NodeEventKind::Links { down, cut, .. } = &event.kind else {
            continue;
        };
        let at = run.clock.of_node(event);
        if is_open && let Some(fault) = faults.last_mut() {
            fault.to = at;
        }

        let mut parts: Vec<String> = down.iter().map(|node| format!("n{node} is down")).collect();
        parts.extend(cut.iter().map(|(from, to)| format!("n{from} cannot reach n{to}")));
        is_open = !parts.is_empty();
        if is_open {
            faults.push(Fault { from: at, to: run.end(), text: parts.join(", "), name: None });
        }
    }
    faults
}
