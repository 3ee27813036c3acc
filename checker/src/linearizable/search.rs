//! Search for a linearization (Wing and Gong 1993, with Lowe's cache of visited states, 2017).
//!
//! The order is built from the front. An action may come next if no other unplaced action ended
//! before it began. The state of the search consists of the placed actions and the value of the
//! register; a state that was visited before leads to nothing new. These rules keep the search
//! small, without losing a linearization:
//! - a read that may come next and matches the register comes next: it changes nothing;
//! - a write of a value that no remaining read returns is *dead*, and comes just before any other
//!   write, which hides it;
//! - of several writes of one value that may come next, the one that ends first comes first, and an
//!   acknowledged one before an open one: exchanging them in a valid order gives a valid order;
//! - open writes of one value are counted, not listed, and taken in the order of their invocation.
//!   One is placed only for a read that comes right after it, since otherwise it need not have
//!   happened;
//! - the register does not change from a value that unplaced reads return if no unplaced write can
//!   restore it.
//!
//! A stored state has four parts: the first unplaced action, a bit for each action placed after it,
//! the register, and the used open writes of values that still matter. So its size depends on the
//! width of the history, not on its length.

use std::collections::BTreeSet;

use super::register::{Action, Conflict, Decision, Register};
use crate::{history::Position, limits::Limits};

/// Value of the register after dead writes: any value that no remaining read returns.
const DEAD: u32 = u32::MAX;

/// Memory of a cached state in addition to its words, in bytes.
const MEMO_OVERHEAD_BYTES: usize = 32;

/// Tries every order within the limits. Also returns the number of states.
pub(super) fn decide(register: &Register, limits: &Limits) -> (Decision, usize) {
    explore(&mut Search::new(register), limits, |_| {})
}

/// Beginning of an order, as indexes of [`Register::actions`].
#[derive(Debug, Default)]
pub(super) struct Longest {
    /// The ordered actions.
    pub(super) placed: Vec<u32>,
    /// The first action that cannot follow: of those without a place, the one that ended first.
    pub(super) misfit: Option<u32>,
}

/// Finds the longest beginning of an order that explains all results in it, as far as the limits
/// allow.
pub(super) fn longest(register: &Register, limits: &Limits) -> Longest {
    let mut search = Search::new(register);
    search.stops_early = false;
    let mut best: Vec<Step> = Vec::new();
    let placed =
        |trail: &[Step]| trail.iter().filter(|step| !matches!(step, Step::Register { .. })).count();
    explore(&mut search, limits, |search| {
        if placed(&search.trail) > placed(&best) {
            best.clone_from(&search.trail);
        }
    });
    let all = 0..register.actions.len() as u32;
    let (mut open, closed): (Vec<u32>, Vec<u32>) =
        all.partition(|&index| register.actions[index as usize].is_open());
    let is_of = |index: &u32, value: u32| register.actions[*index as usize].value == value;
    let place = |step: &Step| match *step {
        Step::Placed { action } => Some(closed[action as usize]),
        Step::Used { value } => {
            let first = open.iter().position(|index| is_of(index, value))?;
            Some(open.remove(first))
        }
        Step::Register { .. } => None,
    };
    let placed: Vec<u32> = best.iter().filter_map(place).collect();
    let mut is_placed = vec![false; register.actions.len()];
    for index in &placed {
        is_placed[*index as usize] = true;
    }
    let unplaced = closed.into_iter().filter(|index| !is_placed[*index as usize]);
    let misfit = unplaced.min_by_key(|index| register.actions[*index as usize].completed);
    Longest { placed, misfit }
}

/// Tries every order within the limits, and calls `dead_end` wherever an order cannot be continued.
fn explore(
    search: &mut Search,
    limits: &Limits,
    mut dead_end: impl FnMut(&Search),
) -> (Decision, usize) {
    let mut memo: BTreeSet<Box<[u32]>> = BTreeSet::new();
    let mut memo_bytes = 0;
    let mut branches: Vec<Branch> = Vec::new();
    loop {
        let choices = match search.settle() {
            Settled::Done => return (Decision::Linearizable, memo.len()),
            Settled::DeadEnd => Vec::new(),
            Settled::Choices(choices) => choices,
        };
        if !choices.is_empty() {
            let state = search.state();
            let state_bytes = state.len() * 4 + MEMO_OVERHEAD_BYTES;
            if memo.insert(state) {
                memo_bytes += state_bytes;
                branches.push(Branch { trail_length: search.trail.len(), choices });
            }
        } else {
            dead_end(search);
        }
        if memo.len() > limits.states_max || memo_bytes > limits.memo_bytes_max {
            return (Decision::Unknown, memo.len());
        }
        let choice = loop {
            let Some(branch) = branches.last_mut() else {
                return (Decision::Refuted(Conflict::Search), memo.len());
            };
            search.undo(branch.trail_length);
            match branch.choices.pop() {
                Some(choice) => break choice,
                None => branches.pop(),
            };
        };
        search.choose(choice);
    }
}

/// A state with choices that have not been tried.
struct Branch {
    trail_length: usize,
    /// Choices left, the most promising last.
    choices: Vec<Choice>,
}

/// A possible next action.
#[derive(Clone, Copy, Debug)]
enum Choice {
    Closed { action: u32 },
    Open { value: u32 },
}

/// One step of the search, recorded so that it can be undone.
#[derive(Clone, Copy, Debug)]
enum Step {
    Placed { action: u32 },
    Used { value: u32 },
    Register { before: u32 },
}

enum Settled {
    Done,
    DeadEnd,
    Choices(Vec<Choice>),
}

struct Search {
    /// Whether to leave an order as soon as a later read can no longer be explained.
    stops_early: bool,
    /// The actions that have ended, by invocation.
    closed: Vec<Action>,
    is_placed: Vec<bool>,
    /// The first of `closed` that is not placed.
    first: usize,
    /// Positions at which the open writes of each value began.
    open: Vec<Vec<Position>>,
    used: Vec<u32>,
    register: u32,
    /// Number of unplaced reads of each value.
    reads_left: Vec<u32>,
    /// Maximum number of unplaced writes of each value.
    writes_left: Vec<u32>,
    trail: Vec<Step>,
    /// The actions that may come next.
    window: Vec<u32>,
    /// Index after all actions that are placed or may come next.
    window_end: usize,
}

impl Search {
    fn new(register: &Register) -> Self {
        let mut search = Self {
            stops_early: true,
            closed: Vec::with_capacity(register.actions.len()),
            is_placed: Vec::new(),
            first: 0,
            open: vec![Vec::new(); register.value_count],
            used: vec![0; register.value_count],
            register: 0,
            reads_left: vec![0; register.value_count],
            writes_left: vec![0; register.value_count],
            trail: Vec::new(),
            window: Vec::new(),
            window_end: 0,
        };
        for action in &register.actions {
            let value = action.value as usize;
            if action.is_write {
                search.writes_left[value] += 1
            } else {
                search.reads_left[value] += 1
            }
            if action.is_open() {
                search.open[value].push(action.invoked)
            } else {
                search.closed.push(*action)
            }
        }
        search.is_placed = vec![false; search.closed.len()];
        search
    }

    /// Places all actions that need no choice, and returns the remaining choices.
    fn settle(&mut self) -> Settled {
        loop {
            let bound = self.look();
            if self.first == self.closed.len() {
                return Settled::Done;
            }
            if self
                .place_window(|search, action| !action.is_write && action.value == search.register)
            {
                continue;
            }
            // From here on, the next action is a write.
            if self.is_left_for_good(self.register) {
                return Settled::DeadEnd;
            }
            let is_dead = |search: &Self, action: &Action| {
                action.is_write && search.reads_left[action.value as usize] == 0
            };
            if self.place_window(is_dead) {
                self.set_register(DEAD);
                continue;
            }
            return Settled::Choices(self.choices(bound));
        }
    }

    /// Collects the actions that may come next, and returns the position by which one of them must
    /// be placed.
    fn look(&mut self) -> Position {
        while self.is_placed.get(self.first) == Some(&true) {
            self.first += 1;
        }
        self.window.clear();
        self.window_end = self.closed.len();
        let mut bound = Position::MAX;
        for index in self.first..self.closed.len() {
            let action = &self.closed[index];
            if action.invoked > bound {
                self.window_end = index;
                break;
            }
            if !self.is_placed[index] {
                bound = bound.min(action.completed);
                self.window.push(index as u32);
            }
        }
        bound
    }

    /// Places the actions of the window that fit. Returns whether there were any.
    fn place_window(&mut self, fits: impl Fn(&Self, &Action) -> bool) -> bool {
        let before = self.trail.len();
        for at in 0..self.window.len() {
            let index = self.window[at];
            if fits(self, &self.closed[index as usize]) {
                self.place(index);
            }
        }
        self.trail.len() > before
    }

    fn is_left_for_good(&self, value: u32) -> bool {
        self.stops_early
            && value != DEAD
            && self.reads_left[value as usize] > 0
            && self.writes_left[value as usize] == 0
    }

    /// The writes worth trying next, the one with the nearest deadline last.
    fn choices(&self, bound: Position) -> Vec<Choice> {
        let mut by_value: Vec<(u32, bool, Position, u32)> = Vec::with_capacity(self.window.len());
        for &index in &self.window {
            let action = &self.closed[index as usize];
            if action.is_write {
                by_value.push((action.value, false, action.completed, index));
            } else if let Some(&invoked) =
                self.open[action.value as usize].get(self.used[action.value as usize] as usize)
                && invoked < bound
            {
                by_value.push((action.value, true, action.completed, index));
            }
        }
        by_value.sort_unstable();
        by_value.dedup_by_key(|(value, ..)| *value);
        by_value.sort_unstable_by_key(|&(_, _, deadline, _)| std::cmp::Reverse(deadline));
        let choice = |(value, is_open, _, action)| {
            if is_open { Choice::Open { value } } else { Choice::Closed { action } }
        };
        by_value.into_iter().map(choice).collect()
    }

    fn choose(&mut self, choice: Choice) {
        let value = match choice {
            Choice::Closed { action } => {
                self.place(action);
                self.closed[action as usize].value
            }
            Choice::Open { value } => {
                self.used[value as usize] += 1;
                self.writes_left[value as usize] -= 1;
                self.trail.push(Step::Used { value });
                value
            }
        };
        self.set_register(value);
    }

    fn place(&mut self, index: u32) {
        *self.left(index) -= 1;
        self.is_placed[index as usize] = true;
        self.trail.push(Step::Placed { action: index });
    }

    /// Number of unplaced actions of the same kind and value.
    fn left(&mut self, index: u32) -> &mut u32 {
        let action = &self.closed[index as usize];
        let left = if action.is_write { &mut self.writes_left } else { &mut self.reads_left };
        &mut left[action.value as usize]
    }

    fn set_register(&mut self, value: u32) {
        self.trail.push(Step::Register { before: self.register });
        self.register = value;
    }

    fn undo(&mut self, trail_length: usize) {
        while self.trail.len() > trail_length {
            match self.trail.pop() {
                Some(Step::Placed { action: index }) => {
                    *self.left(index) += 1;
                    self.is_placed[index as usize] = false;
                    self.first = self.first.min(index as usize);
                }
                Some(Step::Used { value }) => {
                    self.used[value as usize] -= 1;
                    self.writes_left[value as usize] += 1;
                }
                Some(Step::Register { before }) => self.register = before,
                None => return,
            }
        }
    }

    /// Encodes the state: first unplaced action, register, used open writes, and the bits of the
    /// actions placed after the first unplaced one.
    fn state(&self) -> Box<[u32]> {
        let mut words = vec![self.first as u32, self.window_end as u32, self.register];
        for word in self.is_placed[self.first..self.window_end].chunks(32) {
            words.push(
                word.iter().rev().fold(0, |bits, &is_placed| bits << 1 | u32::from(is_placed)),
            );
        }
        for (value, used) in self.used.iter().enumerate() {
            if *used > 0 && self.reads_left[value] > 0 {
                words.extend([value as u32, *used]);
            }
        }
        words.into()
    }
}
