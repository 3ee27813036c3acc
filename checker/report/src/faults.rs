//! Faults as bands of the timeline.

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
    #[serde(skip)]
    number: Option<u64>,
}

/// Collects the injected faults. If the run does not name them, they are the changes of nodes and
/// links.
pub(crate) fn faults(run: &Run) -> Vec<Fault> {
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
    if faults.is_empty() {
        faults = links(run);
    }
    faults.extend(nemesis(run));
    faults.sort_by_key(|fault| fault.from);
    faults
}

/// The faults of Jepsen's nemesis. It records most actions twice: when they begin, and when they
/// are done. A fault lasts until an action that undoes it, if its name is one of the usual ones.
fn nemesis(run: &Run) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let mut open: Vec<(&str, usize)> = Vec::new();
    let mut begun: Option<&Nemesis> = None;
    let end = run.end();
    for event in run.history.nemesis() {
        let (at, f) = (run.clock.of(event.mark), &*event.f);
        let text = match &event.value {
            value if value.is_null() => shortened(f),
            value => text::shortened(&format!("{f} {}", value.name()), TEXT_MAX),
        };
        let is_repeated = begun.take().is_some_and(|before| before.f == f);
        begun = (!is_repeated).then_some(event);
        let is_undone = |(fault, _): &mut (&str, usize)| undoes(f, fault);
        let undone: Vec<_> = open.extract_if(.., is_undone).collect();
        undone.iter().for_each(|(_, index)| faults[*index].to = at);
        let only_heals = ["stop", "heal", "resume"].iter().any(|word| f.starts_with(word));
        if is_repeated {
            let same = faults.last_mut().filter(|it| it.text.split(' ').next() == Some(f));
            same.filter(|_| !event.value.is_null())
                .into_iter()
                .for_each(|it| it.text.clone_from(&text));
        } else if undone.is_empty() && !only_heals {
            let lasts =
                ["start", "kill", "pause", "partition"].iter().any(|word| f.starts_with(word));
            open.retain(|(fault, index)| {
                faults[*index].to = if *fault == f { at } else { end };
                *fault != f
            });
            open.extend((lasts && open.len() < OPEN_MAX).then_some((f, faults.len())));
            faults.push(Fault { from: at, to: if lasts { end } else { at }, text, number: None });
        }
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

/// Description of a fault. It names nodes instead of roles.
fn text(fields: &Map<String, Value>) -> String {
    let what = fields.get("what").or_else(|| fields.get("description"));
    let mut rest = what.and_then(Value::as_str).unwrap_or("fault");
    let roles = fields.get("roles").and_then(Value::as_object);
    // One pass: the names of nodes are not searched for roles, which could double the text each
    // time.
    let mut text = String::new();
    while let Some(next) = rest.chars().next().filter(|_| text.len() <= 4 * TEXT_MAX) {
        let here = roles
            .into_iter()
            .flatten()
            .filter(|(role, _)| !role.is_empty() && rest.starts_with(*role));
        match here.max_by_key(|(role, _)| role.len()) {
            Some((role, nodes)) => {
                let nodes = nodes.as_array().into_iter().flatten().map(|node| format!("n{node}"));
                text += &nodes.collect::<Vec<_>>().join(", ");
                rest = &rest[role.len()..];
            }
            None => {
                text.push(next);
                rest = &rest[next.len_utf8()..];
            }
        }
    }
    text::shortened(&text, TEXT_MAX)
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
