//! Model of resharding: a slot that moves between two shards (R23 to R31).
//!
//! Two shards of real replicas would have too many states, so the model reduces a shard to its log:
//! a committed prefix, the uncommitted entries of its writer, and the shard record as the writer
//! last read it. An election keeps the committed entries and any prefix of the others, so one
//! action covers a writer crash, a rollback and a deposed writer. Messages between shards carry
//! only committed entries, which never change. A late, lost or duplicated message is therefore
//! equivalent to reading an older committed prefix.
//!
//! The slot states and the writer's next step come from the store's own code
//! (`kv_core::migration`).

mod checks;
mod state;
mod steps;
mod violation;

use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::interned::hash_of;
pub use state::State;
pub use steps::Action;
pub use violation::Violation;

/// Limits of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Client writes. Every second one is a delete.
    pub writes: u8,
    pub migrations: u8,
    /// Elections, in both shards together.
    pub elections: u8,
    /// Restarts of an import.
    pub restarts: u8,
    /// Times that the coordination service loses all records.
    pub losses: u8,
}

/// Result of an exploration.
#[derive(Debug)]
pub struct Findings {
    pub states: usize,
    pub elapsed: Duration,
    /// The first violation, with a shortest path to it.
    pub violation: Option<(Violation, Vec<(Action, State)>)>,
}

#[derive(Clone, Debug)]
struct Resharding {
    limits: Limits,
    /// Hash of the first state with a violation.
    first: Arc<OnceLock<u64>>,
}

const CORRECT: &str = "correct";

impl Model for Resharding {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::initial()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        steps::actions(state, &self.limits, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        next.take(action);
        next.check(state);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // Stateright remembers the last state that violates a property. Only the first one counts:
        // its path is the shortest.
        vec![Property::always(CORRECT, |model: &Self, state: &State| {
            if state.violation(&model.limits).is_none() {
                return true;
            }
            let hash = hash_of(state);
            *model.first.get_or_init(|| hash) != hash
        })]
    }
}

/// Explores every state within the limits breadth-first, and stops at the first violation.
pub fn explore(limits: Limits, threads: usize) -> Findings {
    let start = Instant::now();
    let model = Resharding { limits, first: Arc::default() };
    let search = model
        .checker()
        .threads(threads)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();

    let Some(path) = search.discovery(CORRECT) else {
        return Findings {
            states: search.unique_state_count(),
            elapsed: start.elapsed(),
            violation: None,
        };
    };
    if threads > 1 {
        return explore(limits, 1); // Only one thread finds a shortest path.
    }

    let path = path.into_vec();
    let states = path.iter().skip(1).map(|(state, _)| state.clone());
    let actions = path.iter().filter_map(|(_, action)| *action);
    let steps: Vec<_> = actions.zip(states).collect();
    let last = steps.last().map(|(_, state)| state);
    let violation = last.and_then(|state| state.violation(&limits));

    Findings {
        states: search.unique_state_count(),
        elapsed: start.elapsed(),
        violation: violation.map(|violation| (violation, steps)),
    }
}

impl Findings {
    /// The findings as text for the command line.
    pub fn text(&self) -> String {
        let seconds = self.elapsed.as_secs_f64();
        let mut text = format!("{} states in {seconds:.1} s\n", self.states);
        let Some((violation, steps)) = &self.violation else {
            return text + "Every property holds within these limits.\n";
        };

        let count = crate::show::steps(steps.len());
        let _ = writeln!(text, "VIOLATED: {violation}. The shortest path has {count}:\n");
        for (number, (action, state)) in (1..).zip(steps) {
            let _ = writeln!(text, "{number:>3}  {action}\n{state}");
        }
        text
    }
}
