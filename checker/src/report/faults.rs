//! Faults as bands of the timeline.

use serde::Serialize;
use serde_json::{Map, Value};

use super::run::Run;
use crate::node_events::NodeEventKind;

/// Fault, from its injection until it is healed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Fault {
    pub(super) from: u64,
    /// Equal to `from` for a fault that is over at once.
    pub(super) to: u64,
    pub(super) text: String,
    #[serde(skip)]
    number: Option<u64>,
}

/// Collects the injected faults. If the run does not name them, they are the changes of nodes and
/// links.
pub(super) fn faults(run: &Run) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    for event in &run.events {
        let at = run.clock.of_node(event);
        let NodeEventKind::Other { kind, fields } = &event.kind else {
            continue;
        };
        if kind != "fault" {
            continue;
        }
        let number = fields.get("fault").and_then(Value::as_u64);
        let known = faults.iter_mut().rfind(|fault| number.is_some() && fault.number == number);
        match (fields.get("phase").and_then(Value::as_str), known) {
            (Some("begin") | None, _) | (_, None) => {
                faults.push(Fault { from: at, to: at, text: text(fields), number })
            }
            (_, Some(fault)) => fault.to = at,
        }
    }
    if faults.is_empty() { links(run) } else { faults }
}

/// Description of a fault. It names nodes in place of roles.
fn text(fields: &Map<String, Value>) -> String {
    let what = fields.get("what").or_else(|| fields.get("description"));
    let mut text = what.and_then(Value::as_str).unwrap_or("fault").to_owned();
    let roles = fields.get("roles").and_then(Value::as_object);
    for (role, nodes) in roles.into_iter().flatten() {
        let nodes: Vec<String> =
            nodes.as_array().into_iter().flatten().map(|node| format!("n{node}")).collect();
        text = text.replace(role, &nodes.join(", "));
    }
    text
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
        if let Some(fault) = faults.last_mut().filter(|_| is_open) {
            fault.to = at;
        }
        let mut parts: Vec<String> = down.iter().map(|node| format!("n{node} is down")).collect();
        parts.extend(cut.iter().map(|(from, to)| format!("n{from} cannot reach n{to}")));
        is_open = !parts.is_empty();
        if is_open {
            faults.push(Fault { from: at, to: run.end(), text: parts.join(", "), number: None });
        }
    }
    faults
}
