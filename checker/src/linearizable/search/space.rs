//! The configurations of the search, and the moves between them.
//!
//! The closed calls, those with a deadline, are numbered in the order of their deadlines. At
//! *level* n the first n deadlines are met, and call n is the *target*. Calls are placed as late as
//! possible: others come before the target only if they are *pending*, invoked before its deadline.
//! A configuration is the level, the state of the model, the status of each pending call, and the
//! number of open calls that were used. So its size depends on the width of the history, not on its
//! length.
//!
//! These rules keep the space small. None loses a linearization:
//! 1. A pending read that fits the state is placed at once.
//! 2. An overwrite makes each pending call that is always possible optional, since that call may
//!    have come just before. So no call is placed only to be overwritten.
//! 3. Of equal calls, the one with the first deadline is placed first, and open ones last. Equal
//!    open calls are counted, not listed.
//! 4. A call that could wait is placed only if something pending depends on the state, and if it
//!    changes the state or meets an obligation.

use std::rc::Rc;

use smallvec::SmallVec;

use super::{
    intervals::{Intervals, Span},
    meter::size,
};
use crate::{
    history::{NEVER, Position},
    linearizable::{
        model::{Effect, Model},
        problem::{Entry, Need, Problem},
    },
    map::{Map, Set},
};

/// Sets of pending calls, by slot. A call that is in none is optional, or is a placed read or a
/// placed required conditional call.
#[derive(Clone, Copy)]
enum Status {
    /// A required conditional call that is not placed. Placing it may help or harm.
    Due,
    /// Any other required call that is not placed.
    Owed,
    /// An optional call, or one that is always possible, that is placed.
    Spent,
}

/// The beginning of an order, reduced to what matters for the rest.
#[derive(Clone, Debug)]
pub(super) struct Configuration {
    pub(super) level: u32,
    /// Index in [`Space::states`].
    state: u32,
    /// Whether the last call could have waited, and nothing has depended on it yet (rule 2).
    is_unobserved: bool,
    /// The three sets of [`Status`], one after the other.
    bits: SmallVec<u64, 3>,
    /// Number of used calls in each class of open calls, by slot.
    pub(super) used: Rc<[u32]>,
    /// Weighted number of all open calls that were used.
    pub(super) cost: u32,
}

/// The part of a configuration that must be equal for one to cover another.
#[derive(Eq, Hash, PartialEq)]
pub(super) struct Key {
    level: u32,
    state: u32,
    /// The set [`Status::Due`].
    due: SmallVec<u64, 1>,
}

/// Cost of an open overwrite. It can do more than other calls, which cost one less.
pub(super) const OVERWRITE_COST: u32 = 3;

impl Configuration {
    /// Number of words in each of the three sets.
    fn words_per_set(&self) -> usize {
        self.bits.len() / 3
    }

    /// The index of the word that holds a slot's status, and the mask of its bit.
    fn place_of(&self, status: Status, slot: u32) -> (usize, u64) {
        let word = status as usize * self.words_per_set() + slot as usize / 64;
        (word, 1 << (slot % 64))
    }

    fn has(&self, status: Status, slot: u32) -> bool {
        let (word, bit) = self.place_of(status, slot);
        self.bits[word] & bit != 0
    }

    fn set(&mut self, status: Status, slot: u32, is_member: bool) {
        let (word, bit) = self.place_of(status, slot);
        if is_member { self.bits[word] |= bit } else { self.bits[word] &= !bit }
    }

    fn must_place(&self, slot: u32) -> bool {
        self.has(Status::Due, slot) || self.has(Status::Owed, slot)
    }

    pub(super) fn key(&self) -> Key {
        let due = SmallVec::from(&self.bits[..self.words_per_set()]);
        Key { level: self.level, state: self.state, due }
    }

    /// Whether this can continue in every way that another with the same key can: it owes no more,
    /// and has used up no more.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.is_unobserved <= other.is_unobserved
            && self.bits.iter().zip(&other.bits).all(|(own, other)| own & !other == 0)
            && (Rc::ptr_eq(&self.used, &other.used)
                || self.used.iter().zip(&*other.used).all(|(own, other)| own <= other))
    }

    /// Whether it differs from another with the same key only in the open calls.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.is_unobserved == other.is_unobserved && self.bits == other.bits
    }

    /// Estimated memory in bytes.
    pub(super) fn size(&self) -> usize {
        let bits = if self.bits.spilled() { 12 * self.bits.len() } else { 0 };
        let is_shared = Rc::strong_count(&self.used) > 1;
        let used = if is_shared { 0 } else { 32 + 4 * self.used.len() };
        size_of::<Self>() + bits + used
    }
}

/// A placed call in the trace of an order, given by its invocation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Placement {
    Call(Position),
    Overwrite(Position),
    /// A call that came just before the last overwrite.
    Hidden(Position),
}

/// Equal open calls, by invocation.
type Class = Vec<Entry>;

/// The configurations of one problem, which are generated move by move.
pub(super) struct Space<'p, M: Model> {
    problem: &'p Problem<M>,
    /// The closed calls, by deadline.
    closed: Vec<Entry>,
    /// The levels at which each closed call is pending.
    pending: Intervals,
    classes: Vec<Class>,
    /// The levels at which each class of open calls can be used.
    available: Intervals,
    /// The states of the model so far. The first is the initial one.
    states: Set<M::State>,
    /// Estimated memory of the states, in bytes.
    pub(super) size: usize,
    /// The highest level of any configuration.
    pub(super) deepest: u32,
    /// The moves, while they are recorded.
    pub(super) trace: Option<Vec<Placement>>,
}

impl<'p, M: Model> Space<'p, M> {
    pub(super) fn new(problem: &'p Problem<M>, entries: &[Entry]) -> Self {
        let closed = closed_calls(entries);
        let levels = closed.len() as u32;
        let spans: Vec<Span> = (0..)
            .zip(&closed)
            .map(|(level, entry)| Span { first: level_at(&closed, entry.invoked), last: level })
            .collect();
        let pending = Intervals::new(&spans, levels);

        // Equal open calls have the same deadline, so the first of a class spans all of it.
        let classes = open_classes(entries, &closed);
        let spans: Vec<Span> = classes
            .iter()
            .map(|class| Span {
                first: level_at(&closed, class[0].invoked),
                last: level_at(&closed, class[0].deadline).min(levels - 1),
            })
            .collect();
        let available = Intervals::new(&spans, levels);

        let states = Set::from_iter([problem.model.init()]);
        Self {
            problem,
            closed,
            pending,
            classes,
            available,
            states,
            size: 0,
            deepest: 0,
            trace: None,
        }
    }

    /// The first deadline that no configuration has met; [`NEVER`] if one has met them all.
    pub(super) fn reached(&self) -> Position {
        self.deadline(self.deepest)
    }

    /// The deadline of a level's target; [`NEVER`] after the last level.
    pub(super) fn deadline(&self, level: u32) -> Position {
        self.closed.get(level as usize).map_or(NEVER, |entry| entry.deadline)
    }

    pub(super) fn is_goal(&self, configuration: &Configuration) -> bool {
        configuration.level as usize == self.closed.len()
    }

    /// The configuration of the empty order.
    pub(super) fn start(&mut self) -> Configuration {
        let mut start = Configuration {
            level: 0,
            state: 0,
            is_unobserved: false,
            bits: std::iter::repeat_n(0, 3 * self.pending.slots.div_ceil(64).max(1)).collect(),
            used: vec![0; self.available.slots].into(),
            cost: 0,
        };
        self.admit(&mut start);
        start
    }

    /// Number of moves to try from a configuration, the most promising first. Move 0 leaves the
    /// level without placing anything.
    pub(super) fn moves(&mut self, from: &Configuration) -> usize {
        self.pending.seek(from.level);
        self.available.seek(from.level);
        if !self.may_place(from, from.level) {
            return 1;
        }

        // Unless something depends on the state, only the target is worth placing (rule 4). It
        // has the first deadline, so that is move 1.
        let depends_on_state = |&call: &u32| match self.closed[call as usize].effect {
            Effect::Read | Effect::Conditional if from.must_place(self.slot(call)) => true,
            effect => call == from.level && effect != Effect::Overwrite,
        };
        if !self.pending.active.iter().any(depends_on_state) {
            return 2;
        }

        1 + self.pending.active.len() + self.available.active.len()
    }

    /// Makes a move, if it is possible and useful. [`Self::moves`] must have been called last for a
    /// configuration of this level.
    pub(super) fn apply(&mut self, from: &Configuration, choice: usize) -> Option<Configuration> {
        let Some(choice) = choice.checked_sub(1) else { return self.skip_target(from) };

        let pending_count = self.pending.active.len();
        let mut next = if choice < pending_count {
            self.place_closed(from, choice)?
        } else {
            self.place_open(from, self.available.active[choice - pending_count])?
        };

        // Once the target is placed, all other calls can wait for the next level.
        if !self.may_place(&next, next.level) {
            next.is_unobserved = false;
            next = self.advanced(next);
        }
        Some(next)
    }

    /// Leaves the level without placing its target, if that is placed already or is optional.
    fn skip_target(&mut self, from: &Configuration) -> Option<Configuration> {
        let target = self.slot(from.level);
        if from.must_place(target) || from.is_unobserved {
            return None;
        }

        // A required call that was never placed has become optional by rule 2.
        let Entry { need, effect, invoked, .. } = self.closed[from.level as usize];
        if need == Need::Required && effect.is_always_possible() && !from.has(Status::Spent, target)
        {
            record(&mut self.trace, Placement::Hidden(invoked));
        }
        Some(self.advanced(from.clone()))
    }

    fn slot(&self, call: u32) -> u32 {
        self.pending.slot[call as usize]
    }

    /// Whether a pending call can still be placed.
    fn may_place(&self, at: &Configuration, call: u32) -> bool {
        let entry = &self.closed[call as usize];
        let slot = self.slot(call);
        match (entry.effect, entry.need) {
            (Effect::Read, _) | (Effect::Conditional, Need::Required) => at.must_place(slot),
            _ => !at.has(Status::Spent, slot),
        }
    }

    /// Places the pending call with this index among the pending ones.
    fn place_closed(&mut self, from: &Configuration, place: usize) -> Option<Configuration> {
        let call = self.pending.active[place];
        let entry = self.closed[call as usize];
        let slot = self.slot(call);

        // A read needs no move of its own (rule 1).
        if entry.effect == Effect::Read || !self.may_place(from, call) {
            return None;
        }

        // An equal call with an earlier deadline goes first (rule 3).
        let is_twin = |&other: &u32| {
            self.closed[other as usize].call == entry.call
                && self.may_place(from, other)
                && (entry.effect == Effect::Overwrite
                    || from.must_place(self.slot(other)) == from.must_place(slot))
        };
        if self.pending.active[..place].iter().any(is_twin) {
            return None;
        }

        let is_due = from.has(Status::Due, slot);
        let can_wait = !is_due && call != from.level;
        let mut next = self.placed(from, entry, can_wait, from.must_place(slot))?;
        next.set(Status::Due, slot, false);
        next.set(Status::Owed, slot, false);

        // An update without an effect here may also come later, so it only becomes optional.
        let is_idle =
            entry.effect == Effect::Update && next.state == from.state && call != from.level;
        next.set(Status::Spent, slot, !is_due && !is_idle);
        if is_idle {
            next.is_unobserved = from.is_unobserved;
        }
        Some(next)
    }

    /// Places the first unused call of a class, if it has been invoked.
    fn place_open(&mut self, from: &Configuration, class: u32) -> Option<Configuration> {
        let slot = self.available.slot[class as usize] as usize;
        let entry = *self.classes[class as usize].get(from.used[slot] as usize)?;

        // An equal closed call goes first (rule 3).
        let is_twin = |&call: &u32| {
            self.closed[call as usize].call == entry.call && self.may_place(from, call)
        };
        if entry.invoked > self.deadline(from.level) || self.pending.active.iter().any(is_twin) {
            return None;
        }

        // An open call can always wait, and is never owed.
        let mut next = self.placed(from, entry, true, false)?;
        Rc::make_mut(&mut next.used)[slot] += 1;
        next.cost += OVERWRITE_COST - u32::from(entry.effect != Effect::Overwrite);
        Some(next)
    }

    /// The configuration after a call, except for the status of the call itself. `None` if the
    /// model forbids the call, or if a rule prunes it.
    fn placed(
        &mut self,
        from: &Configuration,
        entry: Entry,
        can_wait: bool,
        is_owed: bool,
    ) -> Option<Configuration> {
        // The previous call would have been placed only to be overwritten (rule 2).
        let overwrites = entry.effect == Effect::Overwrite;
        if overwrites && from.is_unobserved {
            return None;
        }

        let (state, is_new) = self.states.insert_full(self.step(from.state, &entry)?);
        if is_new {
            self.size += size(&self.states[state]) + 32;
        }

        // A call that can wait must change the state or meet an obligation (rule 4).
        let is_hidden = |&call: &u32| {
            self.closed[call as usize].effect.is_always_possible()
                && from.must_place(self.slot(call))
        };
        let hides = || overwrites && self.pending.active.iter().any(is_hidden);
        if can_wait && state == from.state as usize && !is_owed && !hides() {
            return None;
        }

        let placed = if overwrites { Placement::Overwrite } else { Placement::Call };
        record(&mut self.trace, placed(entry.invoked));
        let mut next =
            Configuration { state: state as u32, is_unobserved: can_wait, ..from.clone() };

        // The calls that this one hides (rule 2) and the reads that now fit (rule 1) are settled.
        for &call in &self.pending.active {
            let other = &self.closed[call as usize];
            let slot = self.slot(call);
            if overwrites && other.effect.is_always_possible() {
                next.set(Status::Owed, slot, false);
            } else if other.effect == Effect::Read
                && next.has(Status::Owed, slot)
                && self.step(next.state, other).is_some()
            {
                next.set(Status::Owed, slot, false);
                next.is_unobserved = false;
                record(&mut self.trace, Placement::Call(other.invoked));
            }
        }
        Some(next)
    }

    fn step(&self, state: u32, entry: &Entry) -> Option<M::State> {
        self.problem
            .model
            .step(&self.states[state as usize], &self.problem.calls[entry.call as usize])
    }

    /// Goes to the next level.
    fn advanced(&mut self, mut next: Configuration) -> Configuration {
        // Later calls reuse the slots of those that end here.
        next.set(Status::Spent, self.slot(next.level), false);
        for class in self.available.ending(next.level) {
            let slot = self.available.slot[class as usize] as usize;
            if next.used[slot] > 0 {
                Rc::make_mut(&mut next.used)[slot] = 0;
            }
        }

        next.level += 1;
        self.deepest = self.deepest.max(next.level);
        self.admit(&mut next);
        next
    }

    /// Adds the calls that become pending at the level of a configuration.
    fn admit(&mut self, next: &mut Configuration) {
        for call in self.pending.beginning(next.level) {
            let entry = &self.closed[call as usize];
            let slot = self.slot(call);
            match entry.effect {
                _ if entry.need == Need::Optional => {}
                Effect::Conditional => next.set(Status::Due, slot, true),
                Effect::Read if self.step(next.state, entry).is_some() => {
                    record(&mut self.trace, Placement::Call(entry.invoked));
                }
                _ => next.set(Status::Owed, slot, true),
            }
        }
    }
}

/// The closed calls, by deadline.
fn closed_calls(entries: &[Entry]) -> Vec<Entry> {
    let mut closed: Vec<Entry> =
        entries.iter().filter(|entry| entry.need != Need::Open).copied().collect();
    closed.sort_by_key(|entry| entry.deadline);
    closed
}

/// The classes of the open calls that begin before the last deadline, the cheap ones first.
fn open_classes(entries: &[Entry], closed: &[Entry]) -> Vec<Class> {
    let mut by_call: Map<u32, Class> = Map::default();
    for entry in entries.iter().filter(|entry| entry.need == Need::Open) {
        if closed.last().is_some_and(|last| entry.invoked <= last.deadline) {
            by_call.entry(entry.call).or_default().push(*entry);
        }
    }

    let mut classes: Vec<Class> = by_call.into_values().collect();
    classes.sort_by_key(|class| class[0].effect == Effect::Overwrite);
    classes
}

/// The first level whose deadline is not before a position.
fn level_at(closed: &[Entry], position: Position) -> u32 {
    closed.partition_point(|entry| entry.deadline < position) as u32
}

fn record(trace: &mut Option<Vec<Placement>>, placed: Placement) {
    if let Some(trace) = trace {
        trace.push(placed);
    }
}
