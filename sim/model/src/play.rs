//! Playground: the user steps through the model by hand, in a browser (`cargo model play`).
//!
//! A [`Play`] is a list of moves. A move is an action of the model, which [`System`] carries out on
//! the real replicas, or the loss of a message. The server (`server.rs`) keeps one play for each
//! browser tab. The page (`page/`) draws what `view.rs` describes.

mod challenges;
mod explain;
mod rules;
mod server;
mod suggest;
mod view;

use std::fmt;

use kv_core::Fencing;
use serde_json::{Value, json};

pub use self::server::{Server, open_browser};

use crate::action::{Action, Event};
use crate::bounds::{BOUND_MAX, Bounds, Budget};
use crate::error::Error;
use crate::ghost::Property;
use crate::interned::Interned;
use crate::network::Envelope;
use crate::scenario_export;
use crate::show;
use crate::state::State;
use crate::system::System;
use crate::trace::{Step, Trace};
use crate::trace_file::{self, TraceFile};

/// Maximum number of moves of a play.
const MOVES_MAX: usize = 500;

/// An event that the user can choose.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Move {
    Action(Action),
    /// The network loses a message. The model has no action for it: a lost message is one that
    /// never arrives.
    Loss(Interned<Envelope>),
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Action(action) => action.fmt(f),
            Self::Loss(envelope) => write!(f, "the network loses {}", show::envelope(envelope)),
        }
    }
}

/// A move that was made, with its result.
#[derive(Clone, Debug)]
enum MoveResult {
    Step(Box<Step>),
    Loss(Interned<Envelope>),
}

/// What has happened so far to a message that may still arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    InFlight,
    /// It may arrive a second time.
    Arrived,
    /// It may still arrive: the sender may send it again.
    Lost,
}

/// A run in the playground: the moves so far, with undo and redo.
#[derive(Clone, Debug)]
pub struct Play {
    system: System,
    results: Vec<MoveResult>,
    /// Number of moves that are in effect. The later ones were undone.
    position: usize,
    /// Number of changes so far. Each request carries the revision that the browser has seen, so
    /// that a stale request has no effect.
    revision: u64,
}

impl Play {
    /// Starts a play in which each kind of event may happen up to [`BOUND_MAX`] times.
    ///
    /// # Errors
    /// If the bounds are invalid.
    pub fn new(bounds: Bounds) -> Result<Self, Error> {
        let budget = Budget {
            writes: BOUND_MAX,
            crashes: BOUND_MAX,
            replaced_disks: bounds.budget.replaced_disks,
            lost_sessions: BOUND_MAX,
            rollbacks: BOUND_MAX,
            releases: BOUND_MAX,
            retries: BOUND_MAX,
            slow_syncs: BOUND_MAX,
            reads: BOUND_MAX,
            conditions: bounds.budget.conditions,
        };

        let bounds = Bounds { epochs: BOUND_MAX, symmetric: false, ..bounds.with(budget) };
        bounds.check()?;
        Ok(Self { system: System::new(bounds)?, results: Vec::new(), position: 0, revision: 0 })
    }

    /// Replays the steps of a trace file.
    ///
    /// # Errors
    /// If its bounds are invalid, a step is not possible, or it has more than 500 steps.
    pub fn open(file: &TraceFile) -> Result<Self, Error> {
        let mut play = Self::new(file.bounds)?;
        for (number, step) in (1..).zip(&file.steps) {
            let moves = play.moves();
            let chosen = moves
                .iter()
                .find(|known| known.to_string() == step.action)
                .ok_or_else(|| Error::OtherTrace { step: number, action: step.action.clone() })?;
            play.play(*chosen)?;
        }
        Ok(play)
    }

    /// The moves in effect.
    fn in_effect(&self) -> &[MoveResult] {
        &self.results[..self.position]
    }

    fn steps(&self) -> impl DoubleEndedIterator<Item = &Step> {
        self.in_effect().iter().filter_map(MoveResult::step)
    }

    fn state(&self) -> &State {
        let last = self.steps().next_back();
        last.map_or(&self.system.initial, |step| &step.after)
    }

    fn trace(&self) -> Trace {
        Trace { first: self.system.initial.clone(), steps: self.steps().cloned().collect() }
    }

    /// The possible moves. Actions that change nothing are left out, and so are losses that make no
    /// difference.
    fn moves(&self) -> Vec<Move> {
        let state = self.state();
        let mut actions = Vec::new();
        self.system.actions(state, &mut actions);
        actions.retain(|action| self.system.next_state(state, action).is_some());

        let matters = |envelope: &Interned<Envelope>| {
            actions.iter().any(|action| match &action.event {
                Event::Deliver(arriving, _) => arriving == envelope,
                _ => false,
            })
        };
        let losses = state
            .network
            .envelopes()
            .iter()
            .filter(|envelope| matters(envelope) && self.fate(envelope) == Fate::InFlight)
            .copied()
            .map(Move::Loss);

        actions.iter().copied().map(Move::Action).chain(losses).collect()
    }

    /// Makes a move. Moves that were undone are removed.
    fn play(&mut self, chosen: Move) -> Result<(), Error> {
        if self.position >= MOVES_MAX {
            return Err(Error::PlayTooLong { most: MOVES_MAX });
        }

        let result = match chosen {
            Move::Action(action) => {
                let step = Step::new(&self.system, self.state(), &action);
                MoveResult::Step(Box::new(step.ok_or(Error::LateMove)?))
            }
            Move::Loss(envelope) => MoveResult::Loss(envelope),
        };

        self.results.truncate(self.position);
        self.results.push(result);
        self.go_to(self.position + 1);
        Ok(())
    }

    /// Undoes or redoes moves until `position` of them are in effect.
    fn go_to(&mut self, position: usize) {
        self.position = position.min(self.results.len());
        self.revision += 1;
    }

    fn check_revision(&self, revision: u64) -> Result<(), Error> {
        if revision == self.revision { Ok(()) } else { Err(Error::LateMove) }
    }

    /// The violation that a saved scenario should reproduce, preferably one that clients can
    /// observe.
    fn violation(&self) -> Option<Property> {
        let broken: Vec<_> =
            self.steps().flat_map(|step| &step.broken).map(|(property, _)| *property).collect();

        let is_visible = |property: &&Property| scenario_export::guarantee(**property).is_some();
        let lost = broken.iter().find(|property| **property == Property::NoLostWrite);
        lost.or_else(|| broken.iter().find(is_visible)).or(broken.first()).copied()
    }

    fn fate(&self, envelope: &Interned<Envelope>) -> Fate {
        let fate_in = |result: &MoveResult| match result {
            MoveResult::Loss(lost) => (lost == envelope).then_some(Fate::Lost),
            MoveResult::Step(step) => {
                let mut events =
                    step.followed.iter().chain([&step.action]).map(|action| &action.event);
                let arrives = events.any(|event| {
                    matches!(event, Event::Deliver(arriving, _) if arriving == envelope)
                        && !event.is_partial()
                });
                arrives.then_some(Fate::Arrived)
            }
        };
        self.in_effect().iter().rev().find_map(fate_in).unwrap_or(Fate::InFlight)
    }

    fn as_file(&self) -> String {
        let mut number = 0;
        let steps = self.in_effect().iter().map(|result| match result {
            MoveResult::Step(step) => {
                number += 1;
                step.as_json(number)
            }
            MoveResult::Loss(envelope) => json!({ "action": Move::Loss(*envelope).to_string() }),
        });
        let steps: Value = steps.collect();
        trace_file::text(&self.system.bounds, &steps)
    }
}

impl MoveResult {
    fn step(&self) -> Option<&Step> {
        match self {
            Self::Step(step) => Some(step),
            Self::Loss(_) => None,
        }
    }
}

/// The bounds of a play. Reductions are off, so that the user chooses every event.
#[must_use]
pub fn bounds(fencing: Fencing, voters: u8, quorum: u8) -> Bounds {
    Bounds { voters, quorum, fencing, reduces: false, ..Bounds::QUICK }
}
