//! Describes a period of a run by the faults around it.

use serde_json::{Map, Value};

use crate::{
    node_events::{NodeEvent, NodeEventKind},
    text::{listed, seconds, shortened},
};

/// Maximum time between a period and a fault that it is said to come before, in nanoseconds.
const BEFORE_MAX: u64 = 1_000_000_000;

/// Precision of the times in a sentence, in nanoseconds.
const TENTH: u64 = 100_000_000;

/// Maximum number of periods that a sentence names.
const GROUPS_MAX: usize = 2;

/// Maximum number of characters of the kind of a fault.
const KIND_MAX: usize = 40;

/// One fault, from its injection until its last event.
struct Episode {
    number: Option<u64>,
    /// What a sentence calls it, without an article: "kill of n1".
    name: String,
    is_crash: bool,
    from: u64,
    to: u64,
}

/// Describes some times in nanoseconds, as the end of a sentence: " during the partition". Returns
/// `None` if the history has no times.
///
/// Each crash loses what came just before it. So times on both sides of one are counted apart, or
/// the sentence would claim that the whole period between them was lost.
pub(super) fn periods(mut times: Vec<u64>, events: &[NodeEvent]) -> Option<String> {
    times.sort_unstable();
    let first = *times.first()?;
    let last = *times.last().filter(|last| **last > 0)?;

    let episodes = episodes(events);
    let is_within_one = episodes.iter().any(|fault| fault.from <= first && last <= fault.to);
    let has_crash_between = |earlier: u64, later: u64| {
        episodes.iter().any(|fault| fault.is_crash && (earlier..later).contains(&fault.from))
    };
    let groups =
        times.chunk_by(|earlier, later| is_within_one || !has_crash_between(*earlier, *later));
    let groups = Vec::from_iter(groups);
    if groups.len() == 1 {
        return Some(format!(" {}", period(first, last, &episodes)));
    }

    let (named, others) = groups.split_at(GROUPS_MAX.min(groups.len()));
    let describe = |group: &&[u64]| {
        format!("{} {}", group.len(), period(group[0], group[group.len() - 1], &episodes))
    };
    let later = (!others.is_empty()).then(|| format!("{} later", others.concat().len()));
    Some(format!(": {}", listed(named.iter().map(describe).chain(later))))
}

/// Describes the period from `first` to `last`: "during the partition".
fn period(first: u64, last: u64, episodes: &[Episode]) -> String {
    let name = |episode: &Episode| {
        if episodes.iter().filter(|other| other.name == episode.name).count() > 1 {
            format!("the {} that began at {}", episode.name, tenths(episode.from))
        } else {
            format!("the {}", episode.name)
        }
    };

    let mut following =
        episodes.iter().filter(|fault| last <= fault.from && fault.from - last <= BEFORE_MAX);
    let before = |next: &Episode| {
        // Rounded up, so that the stated time includes the whole period.
        let length = (next.from - first).max(1).saturating_add(TENTH - 1);
        format!("in the {} before {}", tenths(length), name(next))
    };

    if let Some(around) = episodes.iter().rfind(|fault| fault.from <= first && last <= fault.to) {
        // A slow disk loses nothing by itself, so the reader needs to know of the crash.
        return match following.find(|next| next.is_crash && next.from > around.from) {
            Some(crash) => format!("during {}, {}", name(around), before(crash)),
            None => format!("during {}", name(around)),
        };
    }
    if let Some(next) = following.next() {
        return before(next);
    }

    let times = if first == last {
        format!("at {}", seconds(first))
    } else {
        format!("between {} and {}", tenths(first), tenths(last.saturating_add(TENTH - 1)))
    };
    let mut overlapping = episodes.iter().filter(|fault| fault.from <= last && first <= fault.to);
    match (overlapping.next(), overlapping.next()) {
        (Some(only), None) => format!("{times}, around {}", name(only)),
        _ => times,
    }
}

/// Formats nanoseconds as seconds with one decimal, rounded down.
fn tenths(nanoseconds: u64) -> String {
    let tenths = nanoseconds / TENTH;
    format!("{}.{} s", tenths / 10, tenths % 10)
}

fn episodes(events: &[NodeEvent]) -> Vec<Episode> {
    let mut episodes: Vec<Episode> = Vec::new();
    for event in events {
        let NodeEventKind::Other { kind, fields } = &event.kind else { continue };
        if kind != "fault" {
            continue;
        }

        let number = fields.get("fault").and_then(Value::as_u64);
        let phase = fields.get("phase").and_then(Value::as_str);
        if matches!(phase, Some("begin") | None) {
            let kind = fields.get("kind").and_then(Value::as_str);
            let is_crash = matches!(kind, Some("kill" | "restart" | "power_loss"));
            episodes.push(Episode {
                number,
                name: name(fields),
                is_crash,
                from: event.time,
                to: event.time,
            });
        } else if let Some(begun) = episodes.iter_mut().rfind(|fault| fault.number == number) {
            begun.to = event.time;
        }
    }
    episodes
}

fn name(fields: &Map<String, Value>) -> String {
    let Some(kind) = fields.get("kind").and_then(Value::as_str) else { return "fault".to_owned() };
    let kind = shortened(&kind.replace('_', " "), KIND_MAX);
    match &*kind {
        "partition" => kind,
        "network" | "disk" | "clock" => format!("{kind} fault"),
        "kill" | "restart" | "stop" | "pause" | "power loss" => match targets(fields) {
            Some(nodes) => format!("{kind} of {nodes}"),
            None => kind,
        },
        _ => format!("fault \"{kind}\""),
    }
}

/// The nodes that a fault has hit, if it names exactly one role.
fn targets(fields: &Map<String, Value>) -> Option<String> {
    let roles = fields.get("roles")?.as_object().filter(|roles| roles.len() == 1)?;
    let nodes = roles.values().next()?.as_array().filter(|nodes| !nodes.is_empty())?;
    let names: Option<Vec<_>> =
        nodes.iter().map(|node| Some(format!("n{}", node.as_u64()?))).collect();
    names.map(listed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn power_loss(number: u64, time: u64) -> NodeEvent {
        let fields = [("fault", json!(number)), ("kind", json!("power_loss"))];
        let kind = NodeEventKind::other("fault", fields);
        NodeEvent { index: number, time, node: None, incarnation: 0, sequence: 0, kind }
    }

    /// Regression: two brief losses were described as one of 12.8 s.
    #[test]
    fn losses_of_two_crashes_are_counted_apart() {
        let events = [power_loss(1, 4 * SECOND), power_loss(2, 17 * SECOND)];
        let times = vec![4 * SECOND - 3 * TENTH, 17 * SECOND - 8 * TENTH, 17 * SECOND - TENTH];
        assert_eq!(
            periods(times, &events).unwrap(),
            ": 1 in the 0.3 s before the power loss that began at 4.0 s and 2 in the 0.8 s before \
             the power loss that began at 17.0 s"
        );
    }
}
