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

use smallvec::{SmallVec, smallvec};

use super::{intervals::Intervals, meter::size};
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
    state: u32,
    /// Whether the last call could have waited, and nothing has depended on it yet (rule 2).
    is_unobserved: bool,
    /// The three sets of [`Status`], one after the other.
    bits: SmallVec<[u64; 3]>,
    /// Number of used calls in each class of open calls, by slot.
    pub(super) used: Rc<[u32]>,
    /// Weighted number of all open calls that were used.
    pub(super) cost: u32,
}

/// The part of a configuration that must be equal for one to cover another.
pub(super) type Key = (u32, u32, SmallVec<[u64; 1]>);

/// Cost of an open overwrite. It can do more than other calls, which cost one less.
pub(super) const OVERWRITE_COST: u32 = 3;

impl Configuration {
    fn place_of(&self, status: Status, slot: u32) -> (usize, u64) {
        (status as usize * (self.bits.len() / 3) + slot as usize / 64, 1 << (slot % 64))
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
        (self.level, self.state, SmallVec::from_slice(&self.bits[..self.bits.len() / 3]))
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
        size_of::<Self>() + bits + if is_shared { 0 } else { 32 + 4 * self.used.len() }
    }
}

/// A move, for those who need the order itself.
#[derive(Clone, Copy, Debug)]
pub(super) enum Placed {
    Call(Position),
    Overwrite(Position),
    /// A call that came just before the last overwrite.
    Hidden(Position),
}

/// Equal open calls, by invocation.
type Class = Vec<Entry>;

pub(super) struct Space<'p, M: Model> {
    problem: &'p Problem<M>,
    /// The closed calls, by deadline.
    closed: Vec<Entry>,
    pending: Intervals,
    classes: Vec<Class>,
    available: Intervals,
    states: Set<M::State>,
    /// Estimated memory of the states, in bytes.
    pub(super) size: usize,
    /// The highest level of any configuration.
    pub(super) deepest: u32,
    /// The moves, while they are recorded.
    pub(super) trace: Option<Vec<Placed>>,
}

impl<'p, M: Model> Space<'p, M> {
    pub(super) fn new(problem: &'p Problem<M>, entries: &[Entry]) -> Self {
        let (open, mut closed): (Vec<Entry>, Vec<Entry>) =
            entries.iter().partition(|entry| entry.need == Need::Open);
        closed.sort_by_key(|entry| entry.deadline);
        let levels = closed.len() as u32;
        let level_at = |position| closed.partition_point(|it| it.deadline < position) as u32;
        let spans: Vec<_> = closed.iter().map(|entry| level_at(entry.invoked)).zip(0..).collect();
        let pending = Intervals::new(&spans, levels);

        let mut by_call: Map<u32, Class> = Map::default();
        for entry in open.into_iter().filter(|entry| level_at(entry.invoked) < levels) {
            by_call.entry(entry.call).or_default().push(entry);
        }
        let mut classes: Vec<Class> = by_call.into_values().collect();
        classes.sort_by_key(|class| class[0].effect == Effect::Overwrite); // The cheap ones first.
        let span = |class: &Class| {
            (level_at(class[0].invoked), level_at(class[0].deadline).min(levels - 1))
        };
        let available = Intervals::new(&classes.iter().map(span).collect::<Vec<_>>(), levels);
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

    pub(super) fn deadline(&self, level: u32) -> Position {
        self.closed.get(level as usize).map_or(NEVER, |entry| entry.deadline)
    }

    pub(super) fn is_goal(&self, configuration: &Configuration) -> bool {
        configuration.level as usize == self.closed.len()
    }

    pub(super) fn start(&mut self) -> Configuration {
        let mut start = Configuration {
            level: 0,
            state: 0,
            is_unobserved: false,
            bits: smallvec![0; 3 * self.pending.slots.div_ceil(64).max(1)],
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
        let target = self.slot(from.level);
        let Some(choice) = choice.checked_sub(1) else {
            if from.must_place(target) || from.is_unobserved {
                return None;
            }
            let Entry { need, effect, invoked, .. } = self.closed[from.level as usize];
            if need == Need::Required
                && effect.is_always_possible()
                && !from.has(Status::Spent, target)
            {
                record(&mut self.trace, Placed::Hidden(invoked));
            }
            return Some(self.advanced(from.clone()));
        };
        let mut next = match self.pending.active.get(choice) {
            Some(_) => self.place_closed(from, choice)?,
            None => {
                self.place_open(from, self.available.active[choice - self.pending.active.len()])?
            }
        };
        if !self.may_place(&next, next.level) {
            next.is_unobserved = false;
            next = self.advanced(next);
        }
        Some(next)
    }

    fn slot(&self, call: u32) -> u32 {
        self.pending.slot[call as usize]
    }

    /// Whether a pending call can still be placed.
    fn may_place(&self, at: &Configuration, call: u32) -> bool {
        let (entry, slot) = (&self.closed[call as usize], self.slot(call));
        match (entry.effect, entry.need) {
            (Effect::Read, _) | (Effect::Conditional, Need::Required) => at.must_place(slot),
            _ => !at.has(Status::Spent, slot),
        }
    }

    /// Places the pending call with this index among the pending ones.
    fn place_closed(&mut self, from: &Configuration, place: usize) -> Option<Configuration> {
        let call = self.pending.active[place];
        let (entry, slot) = (self.closed[call as usize], self.slot(call));
        if entry.effect == Effect::Read || !self.may_place(from, call) {
            return None;
        }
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
        let mut next =
            self.placed(from, entry, !is_due && call != from.level, from.must_place(slot))?;
        next.set(Status::Due, slot, false);
        next.set(Status::Owed, slot, false);
        // An update without an effect here may also come later, so it only becomes optional.
        let is_idle =
            entry.effect == Effect::Update && next.state == from.state && call != from.level;
        next.set(Status::Spent, slot, !is_due && !is_idle);
        next.is_unobserved = if is_idle { from.is_unobserved } else { next.is_unobserved };
        Some(next)
    }

    fn place_open(&mut self, from: &Configuration, class: u32) -> Option<Configuration> {
        let slot = self.available.slot[class as usize] as usize;
        let entry = *self.classes[class as usize].get(from.used[slot] as usize)?;
        let is_twin = |&call: &u32| {
            self.closed[call as usize].call == entry.call && self.may_place(from, call)
        };
        if entry.invoked > self.deadline(from.level) || self.pending.active.iter().any(is_twin) {
            return None;
        }
        let mut next = self.placed(from, entry, true, false)?;
        Rc::make_mut(&mut next.used)[slot] += 1;
        next.cost += OVERWRITE_COST - u32::from(entry.effect != Effect::Overwrite);
        Some(next)
    }

    /// The configuration after a call, except for the status of the call itself.
    fn placed(
        &mut self,
        from: &Configuration,
        entry: Entry,
        can_wait: bool,
        is_owed: bool,
    ) -> Option<Configuration> {
        let overwrites = entry.effect == Effect::Overwrite;
        if overwrites && from.is_unobserved {
            return None;
        }
        let (state, is_new) = self.states.insert_full(self.step(from.state, &entry)?);
        if is_new {
            self.size += size(&self.states[state]) + 32;
        }
        let is_hidden = |&call: &u32| {
            self.closed[call as usize].effect.is_always_possible()
                && from.must_place(self.slot(call))
        };
        let hides = || overwrites && self.pending.active.iter().any(is_hidden);
        if can_wait && state == from.state as usize && !is_owed && !hides() {
            return None;
        }
        let placed = if overwrites { Placed::Overwrite } else { Placed::Call };
        record(&mut self.trace, placed(entry.invoked));
        let mut next =
            Configuration { state: state as u32, is_unobserved: can_wait, ..from.clone() };
        for &call in &self.pending.active {
            let (other, slot) = (&self.closed[call as usize], self.slot(call));
            if overwrites && other.effect.is_always_possible() {
                next.set(Status::Owed, slot, false);
            } else if other.effect == Effect::Read
                && next.has(Status::Owed, slot)
                && self.step(next.state, other).is_some()
            {
                next.set(Status::Owed, slot, false);
                next.is_unobserved = false;
                record(&mut self.trace, Placed::Call(other.invoked));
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
            let (entry, slot) = (&self.closed[call as usize], self.slot(call));
            match entry.effect {
                _ if entry.need == Need::Optional => {}
                Effect::Conditional => next.set(Status::Due, slot, true),
                Effect::Read if self.step(next.state, entry).is_some() => {
                    record(&mut self.trace, Placed::Call(entry.invoked));
                }
                _ => next.set(Status::Owed, slot, true),
            }
        }
    }
}

fn record(trace: &mut Option<Vec<Placed>>, placed: Placed) {
    if let Some(trace) = trace {
        trace.push(placed);
    }
}
