//! Breadth-first search: all configurations of one level, then those of the next.
//!
//! With many open calls, most configurations differ only in which of them they have used. A sweep
//! keeps only a few of those apart, and so bounds the true set from below or from above.

use std::mem;

use super::{
    meter::{Meter, Stop},
    space::{Configuration, OVERWRITE_COST, Space},
    visited::VisitedSet,
};
use crate::{history::Position, linearizable::model::Model};

/// How a sweep keeps at most this many configurations that differ only in the open calls.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bound {
    /// It drops the expensive ones. All that remain are real, so an order that it finds exists.
    Under(usize),
    /// It merges two into one that has used only the calls that both have. That can do whatever
    /// either can, so if it finds no order, none exists.
    Over(usize),
}

/// Result of a sweep.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum SweepResult {
    /// A configuration has met all deadlines up to the end.
    Passed,
    /// There is no linearization.
    Refuted,
    /// No configuration is left, but some were dropped.
    Stuck,
}

/// The configurations of one level.
struct Level {
    visited: VisitedSet,
    bound: Bound,
    /// The lowest cost of all.
    cost_min: u32,
    /// Whether a configuration was dropped. It stays set when the level is reused.
    has_dropped: bool,
}

/// Sweeps over the deadlines up to `end`.
pub(super) fn sweep<M: Model>(
    space: &mut Space<'_, M>,
    bound: Bound,
    end: Position,
    meter: &mut Meter<'_>,
) -> Result<SweepResult, Stop> {
    let start = space.start();
    if space.is_goal(&start) {
        return Ok(SweepResult::Passed);
    }

    let mut this = Level::new(bound);
    let mut next = Level::new(bound);
    this.add(start);

    loop {
        // A move that stays on this level adds to the list, so the loop needs an index.
        let mut index = 0;
        while let Some(from) = this.visited.all.get(index).cloned() {
            index += 1;
            // Since it was added, a better configuration may have replaced or undercut it.
            let Some(from) = from.filter(|from| !this.drops(from)) else { continue };

            let moves = space.moves(&from);
            for choice in 0..moves {
                match space.apply(&from, choice) {
                    None => {}
                    Some(to) if to.level == from.level => this.add(to),
                    Some(to) if space.is_goal(&to) || space.deadline(to.level) > end => {
                        return Ok(SweepResult::Passed);
                    }
                    Some(to) => next.add(to),
                }
            }

            meter.tick(moves as u64 + this.visited.take_steps() + next.visited.take_steps())?;
            meter.hold(this.visited.size + next.visited.size + space.size)?;
        }

        if next.visited.all.is_empty() {
            let has_dropped = this.has_dropped || next.has_dropped;
            return Ok(if has_dropped { SweepResult::Stuck } else { SweepResult::Refuted });
        }

        this.visited.clear();
        this.cost_min = u32::MAX;
        mem::swap(&mut this, &mut next);
    }
}

impl Level {
    fn new(bound: Bound) -> Self {
        Self { visited: VisitedSet::default(), bound, cost_min: u32::MAX, has_dropped: false }
    }

    /// Whether a configuration is so much more expensive than the cheapest that it is dropped.
    fn drops(&mut self, configuration: &Configuration) -> bool {
        let Bound::Under(width) = self.bound else { return false };

        let slack = OVERWRITE_COST * (width.ilog2() + 1);
        let is_dropped = configuration.cost > self.cost_min.saturating_add(slack);
        self.has_dropped |= is_dropped;
        is_dropped
    }

    /// Adds a configuration, unless a known one covers it or the bound has no room for it.
    fn add(&mut self, mut new: Configuration) {
        if self.drops(&new) || self.visited.covers(&new) {
            return;
        }
        self.cost_min = self.cost_min.min(new.cost);

        match self.bound {
            Bound::Under(width) if self.is_full(&new, width) => {
                // Either the dearest rival is dropped, or the new one.
                self.has_dropped = true;
                let dearest = self
                    .alike(&new)
                    .filter(|(_, rival)| rival.cost > new.cost)
                    .max_by_key(|(_, rival)| rival.cost);
                let Some((index, _)) = dearest else { return };
                self.visited.all[index] = None;
            }
            Bound::Over(width) if self.is_full(&new, width) => {
                // The merged configuration covers the nearest rival, and so replaces it.
                let (_, nearest) = self
                    .alike(&new)
                    .min_by_key(|(_, rival)| distance(rival, &new))
                    .expect("the width is not 0");
                new.used = nearest.used.iter().zip(&*new.used).map(|(a, b)| *a.min(b)).collect();
            }
            _ => {}
        }

        self.visited.add(new);
    }

    /// Whether there are already `width` configurations like a new one.
    fn is_full(&self, new: &Configuration, width: usize) -> bool {
        !new.used.is_empty() && self.alike(new).nth(width - 1).is_some()
    }

    /// The configurations that differ from a new one only in the open calls, and that it would not
    /// replace. Each comes with its index.
    fn alike(&self, new: &Configuration) -> impl Iterator<Item = (usize, &Configuration)> {
        self.visited.rivals(new).filter(|(_, rival)| rival.is_like(new) && !new.covers(rival))
    }
}

/// Number of open calls that only one of two configurations has used.
fn distance(one: &Configuration, other: &Configuration) -> u32 {
    one.used.iter().zip(&*other.used).map(|(a, b)| a.abs_diff(*b)).sum()
}
