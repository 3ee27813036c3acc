//! Selection of the events around a focus in a run: the verdict, a key, a time, or a single event.
//!
//! The selection has the focus, the operations with its keys shortly before and after it, the role
//! changes of its shards, every fault, and all events that prove a violation.

use std::collections::BTreeSet;
use std::str::FromStr;

use checker::node_events::Transition;
use checker::{NodeEvent, NodeEventKind};

use crate::run::result::RunResult;
use crate::units::HumanDuration;

/// Time in nanoseconds before and after the focus in which operations are included.
const WINDOW_NS: u64 = 2_000_000_000;
/// Time in nanoseconds before and after the focus in which all events of its shards are included.
const CLOSE_NS: u64 = 20_000_000;

/// Focus of a timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Events that prove the violations.
    Verdict,
    /// Event with that index in `history.jsonl` or `events.jsonl`.
    Index(u64),
    /// Event that is nearest to that time.
    Time(HumanDuration),
    /// All operations with that key.
    Key(String),
}

impl FromStr for Focus {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, !> {
        Ok(if text == "verdict" {
            Self::Verdict
        } else if let Ok(index) = text.parse() {
            Self::Index(index)
        } else if let Ok(time) = text.parse() {
            Self::Time(time)
        } else {
            Self::Key(text.to_owned())
        })
    }
}

impl std::fmt::Display for Focus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Verdict => f.write_str("verdict"),
            Self::Index(index) => write!(f, "{index}"),
            Self::Time(time) => write!(f, "{time}"),
            Self::Key(key) => f.write_str(key),
        }
    }
}

/// Returns the indexes of the events to include, or `None` if the run does not contain the focus.
pub(super) fn cut(
    around: &Focus,
    result: &RunResult,
    evidence: &BTreeSet<u64>,
) -> Option<BTreeSet<u64>> {
    let focus = focus(around, result, evidence);
    let is_in_focus = |index: Option<u64>| index.is_some_and(|index| focus.contains(&index));
    let of_clients = result.history.iter().filter(|event| is_in_focus(event.index));
    let of_nodes = result.events.iter().filter(|event| is_in_focus(Some(event.index)));

    // The times, keys and shards of the focus decide which other events matter.
    let mut times = BTreeSet::new();
    let mut keys = BTreeSet::new();
    let mut shards = BTreeSet::new();
    for event in of_clients {
        times.insert(event.time);
        keys.extend(event.key.as_ref());
    }
    for event in of_nodes {
        times.insert(event.time);
        shards.extend(event.kind.shard());
    }
    shards.extend(keys.iter().filter_map(|key: &&String| result.shard_of(key)));

    let window = times.first()?.saturating_sub(WINDOW_NS)..=times.last()?.saturating_add(WINDOW_NS);
    let operations = result.history.iter().filter(|event| {
        let is_ours = event.key.as_ref().is_some_and(|key| keys.contains(key));
        is_ours && window.contains(&event.time)
    });

    let is_close = |time: u64| {
        let close = time.saturating_sub(CLOSE_NS)..=time.saturating_add(CLOSE_NS);
        times.range(close).next().is_some()
    };
    let turns = result.events.iter().filter(|event| {
        let shard = event.kind.shard();
        let is_ours = shard.is_none_or(|shard| shards.is_empty() || shards.contains(&shard));
        is_ours && (is_turn(event) || is_close(event.time))
    });

    let mut kept: BTreeSet<u64> = operations.filter_map(|event| event.index).collect();
    kept.extend(turns.map(|event| event.index));
    kept.extend(focus);
    kept.extend(evidence);
    Some(kept)
}

/// Returns the evidence and the events that are nearest to it, at most `events_max` in all.
pub(super) fn nearest(
    kept: &BTreeSet<u64>,
    evidence: &BTreeSet<u64>,
    events_max: usize,
) -> BTreeSet<u64> {
    let distance = |index: &u64| {
        let before = evidence.range(..=index).next_back();
        let after = evidence.range(index..).next();
        before.into_iter().chain(after).map(|known| known.abs_diff(*index)).min()
    };

    let mut by_distance: Vec<u64> = kept.iter().copied().collect();
    by_distance.sort_by_key(distance);
    by_distance.into_iter().take(events_max).collect()
}

/// The indexes of the events that `around` names.
fn focus(around: &Focus, result: &RunResult, evidence: &BTreeSet<u64>) -> BTreeSet<u64> {
    let of_clients = result.history.iter().filter_map(|event| Some((event.time, event.index?)));
    let of_nodes = result.events.iter().map(|event| (event.time, event.index));
    let placed = of_clients.chain(of_nodes);

    match around {
        Focus::Verdict => evidence.clone(),
        Focus::Index(index) => {
            placed.map(|(_, known)| known).filter(|known| known == index).collect()
        }
        Focus::Time(HumanDuration(time)) => {
            let time = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
            let nearest = placed.min_by_key(|(at, _)| at.abs_diff(time));
            nearest.map(|(_, index)| index).into_iter().collect()
        }
        Focus::Key(key) => result
            .history
            .iter()
            .filter(|event| event.key.as_ref() == Some(key))
            .filter_map(|event| event.index)
            .collect(),
    }
}

/// Whether an event is a fault, or changes the roles or the log of a member.
fn is_turn(event: &NodeEvent) -> bool {
    match &event.kind {
        NodeEventKind::Node(recorded) => !matches!(
            recorded.event,
            Transition::Synced(_)
                | Transition::Committed { .. }
                | Transition::Acknowledged { .. }
                | Transition::RefusedStale { .. }
        ),
        NodeEventKind::FinalLog { .. } | NodeEventKind::Other { .. } => true,
        _ => false,
    }
}
