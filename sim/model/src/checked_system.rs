//! Adapter for stateright: a [`System`], the properties to check, and a stop condition.
//!
//! Stateright remembers for each property the last state that violates it. Here only the first such
//! state counts: in a breadth-first search by one thread its path is the shortest.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use stateright::Model;

use crate::action::Action;
use crate::ghost::Property;
use crate::interned::hash_of;
use crate::state::State;
use crate::system::System;

/// Condition for ending an exploration early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Stop when any of these properties is violated.
    Any(Vec<Property>),
    /// Stop when all of these properties have been violated.
    Each(Vec<Property>),
}

/// A [`System`] as a stateright model. Clones share their findings.
#[derive(Clone, Debug)]
pub struct CheckedSystem {
    pub system: System,
    checked: Vec<Property>,
    goal: Goal,
    progress: Arc<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The first state that violates each property.
    first: [OnceLock<u64>; Property::ALL.len()],
    halted: AtomicBool,
}

impl CheckedSystem {
    /// Creates a model that checks the properties `checked`, and stops at `goal`.
    pub fn new(system: System, checked: Vec<Property>, goal: Goal) -> Self {
        Self { system, checked, goal, progress: Arc::default() }
    }

    /// Stops the exploration: no new state is visited from now on.
    pub fn halt(&self) {
        self.progress.halted.store(true, Ordering::Relaxed);
    }

    /// Undoes [`Self::halt`], so that stateright can reconstruct the paths to the violations.
    pub fn resume(&self) {
        self.progress.halted.store(false, Ordering::Relaxed);
    }

    /// Whether the exploration was stopped, by a call of [`Self::halt`] or because the goal was
    /// reached.
    pub fn is_halted(&self) -> bool {
        self.progress.halted.load(Ordering::Relaxed)
    }

    fn is_broken(&self, property: Property) -> bool {
        self.progress.first[property as usize].get().is_some()
    }

    fn has_reached_goal(&self) -> bool {
        match &self.goal {
            Goal::Any(properties) => properties.iter().any(|property| self.is_broken(*property)),
            Goal::Each(properties) => properties.iter().all(|property| self.is_broken(*property)),
        }
    }

    /// Whether a property holds for stateright: in every state but the first that violates it.
    fn keeps(&self, property: Property, state: &State) -> bool {
        if !state.broken.has(property) {
            return true;
        }

        let hash = hash_of(state);
        let first = self.progress.first[property as usize].get_or_init(|| hash);
        if self.has_reached_goal() {
            self.halt();
        }
        *first != hash
    }
}

type Condition = fn(&CheckedSystem, &State) -> bool;

/// Stateright takes a function pointer for each property, which cannot capture the property.
fn keeps<const PROPERTY: usize>(checked: &CheckedSystem, state: &State) -> bool {
    checked.keeps(Property::ALL[PROPERTY], state)
}

/// One condition for each property, in order.
const KEEPS: [Condition; Property::ALL.len()] = [
    keeps::<0>,
    keeps::<1>,
    keeps::<2>,
    keeps::<3>,
    keeps::<4>,
    keeps::<5>,
    keeps::<6>,
    keeps::<7>,
    keeps::<8>,
    keeps::<9>,
    keeps::<10>,
];

impl Model for CheckedSystem {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.system.initial.clone()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if !self.is_halted() {
            self.system.actions(state, actions);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.system.next_state(state, &action)
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        self.checked
            .iter()
            .map(|property| {
                stateright::Property::always(property.name(), KEEPS[*property as usize])
            })
            .collect()
    }
}
