//! Suggestion: a short path from a state to a violation that a client can observe.
//!
//! The search is breadth-first, so its depth depends on how many more events it allows. It starts
//! with one write and one lost session, and allows more if that is not enough. Unlike a play, it
//! uses the model's reductions, so under the fenced protocol its path omits the events that the
//! reductions perform implicitly. A second search, limited to the events and links of that path,
//! adds them.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use kv_core::Fencing;
use serde::Serialize;

use crate::action::Action;
use crate::bounds::{BOUND_MAX, Bounds, Budget};
use crate::checked_system::Goal;
use crate::error::Error;
use crate::exploration::{Ending, Findings, Order, Plan, explore_from};
use crate::ghost::Property;
use crate::interned::hash_of;
use crate::state::State;
use crate::system::System;
use crate::trace::Trace;

/// Time limit of a search.
const SEARCH_TIME: Duration = Duration::from_secs(5);

/// Violations that a client can observe.
const VISIBLE: [Property; 3] = [Property::NoLostWrite, Property::NoPhantom, Property::Linearizable];

/// Limits of one search, counted from the state of the play.
struct Allowance {
    epochs: u8,
    events: Budget,
    description: &'static str,
}

/// The limits of the searches, which run one after the other.
const ALLOWANCES: [Allowance; 3] = [
    Allowance {
        epochs: 1,
        events: Budget { writes: 1, lost_sessions: 1, ..NOTHING },
        description: "one more write and one more lost session",
    },
    Allowance {
        epochs: 1,
        events: Budget { writes: 1, lost_sessions: 1, crashes: 1, ..NOTHING },
        description: "one more write, one more lost session and one more crash",
    },
    Allowance {
        epochs: 2,
        events: Budget { writes: 2, lost_sessions: 2, crashes: 1, rollbacks: 1, ..NOTHING },
        description: "two more writes, two lost sessions, a crash and a rollback",
    },
];

const NOTHING: Budget = Budget {
    writes: 0,
    crashes: 0,
    replaced_disks: 0,
    lost_sessions: 0,
    rollbacks: 0,
    releases: 0,
    retries: 0,
    slow_syncs: 0,
    reads: 0,
    conditions: 0,
};

#[derive(Debug, Serialize)]
pub(super) struct Suggestion {
    /// The actions that lead to the violation; empty if none was found.
    steps: Vec<String>,
    /// The reason why there are no steps.
    message: String,
}

/// Searches for a violation that has not happened yet.
pub(super) fn suggest(system: &System, state: &State) -> Result<Suggestion, Error> {
    let properties: Vec<_> =
        VISIBLE.into_iter().filter(|property| !state.broken.has(*property)).collect();
    if properties.is_empty() {
        return Ok(Suggestion {
            steps: Vec::new(),
            message: "Every violation that a client can observe has already happened.".to_owned(),
        });
    }

    let start = Instant::now();
    let mut searched = "The search timed out before it covered all states.".to_owned();
    for allowance in &ALLOWANCES {
        let timeout = SEARCH_TIME.saturating_sub(start.elapsed());
        let findings = search(system, state, &properties, allowance, timeout)?;
        if let Some((property, trace)) = findings.violated().next() {
            let steps = match system.bounds.fencing {
                Fencing::None => trace.steps.iter().map(|step| step.action).collect(),
                Fencing::Epoch => with_all_events(system, state, trace, property)?,
            };
            let name = property.name();
            return Ok(Suggestion {
                steps: steps.iter().map(Action::to_string).collect(),
                message: format!(
                    "A violation of `{name}` is possible, but the search for its steps timed out."
                ),
            });
        }

        if findings.ending != Ending::Complete {
            break;
        }
        searched = format!("All states with {} were searched.", allowance.description);
    }
    Ok(Suggestion { steps: Vec::new(), message: format!("No violation was found. {searched}") })
}

fn search(
    system: &System,
    state: &State,
    properties: &[Property],
    allowance: &Allowance,
    timeout: Duration,
) -> Result<Findings, Error> {
    let allowed = allowance.events;
    let left = Budget {
        writes: allowed.writes.min(state.left.writes),
        lost_sessions: allowed.lost_sessions.min(state.left.lost_sessions),
        crashes: allowed.crashes.min(state.left.crashes),
        rollbacks: allowed.rollbacks.min(state.left.rollbacks),
        ..NOTHING
    };
    let epochs = state.service.record.epoch.0 + u64::from(allowance.epochs);
    let (bounds, first) = limited(system, state, left, epochs);

    let plan = Plan {
        bounds: Bounds { reduces: true, ..bounds },
        properties: properties.to_vec(),
        goal: Goal::Any(properties.to_vec()),
        order: Order::BreadthFirst,
        threads: 1,
        timeout: Some(timeout),
    };
    explore_from(&plan, first)
}

/// The bounds and the first state of a search that allows only these further events, and no higher
/// epoch.
fn limited(system: &System, state: &State, left: Budget, epochs: u64) -> (Bounds, State) {
    let budget = Budget {
        // The value of the next write follows from both numbers.
        writes: system.bounds.budget.writes - state.left.writes + left.writes,
        ..system.bounds.budget
    };
    let bounds = Bounds {
        epochs: u8::try_from(epochs).map_or(BOUND_MAX, |epochs| epochs.min(BOUND_MAX)),
        ..system.bounds.with(budget)
    };
    let first = State { left, ..state.clone() };
    (bounds, first)
}

/// The shortest path to a violation that uses only the kinds of events and the links of a reduced
/// trace, each kind as often as the trace does. Empty if the search times out.
fn with_all_events(
    system: &System,
    state: &State,
    trace: &Trace,
    property: Property,
) -> Result<Vec<Action>, Error> {
    let last = trace.steps.last().map_or(&trace.first, |step| &step.after);
    let before = &trace.first.left;
    let after = &last.left;
    let used = Budget {
        writes: before.writes - after.writes,
        lost_sessions: before.lost_sessions - after.lost_sessions,
        crashes: before.crashes - after.crashes,
        rollbacks: before.rollbacks - after.rollbacks,
        ..NOTHING
    };
    let (bounds, first) = limited(system, state, used, last.service.record.epoch.0);
    let system = System::new(bounds)?;

    let kind = |action: &Action| {
        let link = action.event.arriving().map(|envelope| envelope.link());
        (action.node, discriminant(&action.event), link, action.sync)
    };
    let events = trace.steps.iter().flat_map(|step| step.followed.iter().chain([&step.action]));
    let allowed: Vec<_> = events.map(kind).collect();
    let is_allowed =
        |action: &Action| allowed.contains(&kind(action)) && !action.event.is_partial();
    Ok(shortest_path(&system, first, property, is_allowed))
}

/// A state of a breadth-first search.
struct SearchNode {
    state: State,
    /// The index of the state before, and the action between them. `None` for the first state.
    parent: Option<(usize, Action)>,
}

/// Searches breadth-first for a violation of `property`. Empty if none is found in time.
fn shortest_path(
    system: &System,
    first: State,
    property: Property,
    is_allowed: impl Fn(&Action) -> bool,
) -> Vec<Action> {
    let start = Instant::now();
    let mut known = BTreeSet::from([hash_of(&first)]);
    let mut found = vec![SearchNode { state: first, parent: None }];
    let mut next = 0;

    while next < found.len() && start.elapsed() < SEARCH_TIME {
        let before = found[next].state.clone();
        let mut actions = Vec::new();
        system.actions(&before, &mut actions);
        actions.retain(&is_allowed);

        for action in actions {
            let Some(after) = system.next_state(&before, &action) else {
                continue;
            };
            if known.insert(hash_of(&after)) {
                let is_last = after.broken.has(property);
                found.push(SearchNode { state: after, parent: Some((next, action)) });
                if is_last {
                    return path_to_last(&found);
                }
            }
        }
        next += 1;
    }
    Vec::new()
}

/// The actions that lead from the first state to the last one.
fn path_to_last(found: &[SearchNode]) -> Vec<Action> {
    let last = found.last().and_then(|node| node.parent);
    let mut actions: Vec<_> = std::iter::successors(last, |(parent, _)| found[*parent].parent)
        .map(|(_, action)| action)
        .collect();
    actions.reverse();
    actions
}
