//! Breadth-first search: all configurations of one level, then those of the next.
//!
//! With many open calls, most configurations differ only in which of them they have used. A sweep
//! keeps only a few of those apart, and so bounds the true set from below or from above.

use super::{
    meter::{Meter, Stop},
    space::{Configuration, OVERWRITE_COST, Space},
    visited::Visited,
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

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Swept {
    /// A configuration has met all deadlines up to the end.
    Passed,
    /// There is no linearization.
    Refuted,
    /// No configuration is left, but some were dropped.
    Stuck,
}

/// The configurations of one level.
struct Level {
    visited: Visited,
    bound: Bound,
    /// The lowest cost of all.
    cost_min: u32,
    has_dropped: bool,
}

/// Sweeps over the deadlines up to `end`.
pub(super) fn sweep<M: Model>(
    space: &mut Space<'_, M>,
    bound: Bound,
    end: Position,
    meter: &mut Meter<'_>,
) -> Result<Swept, Stop> {
    let new =
        || Level { visited: Visited::default(), bound, cost_min: u32::MAX, has_dropped: false };
    let (mut this, mut next) = (new(), new());
    let start = space.start();
    if space.is_goal(&start) {
        return Ok(Swept::Passed);
    }
    this.add(start);
    loop {
        let mut index = 0;
        while let Some(from) = this.visited.all.get(index).cloned() {
            index += 1;
            let Some(from) = from.filter(|from| !this.drops(from)) else { continue };
            let moves = space.moves(&from);
            for choice in 0..moves {
                match space.apply(&from, choice) {
                    None => {}
                    Some(to) if to.level == from.level => this.add(to),
                    Some(to) if space.is_goal(&to) || space.deadline(to.level) > end => {
                        return Ok(Swept::Passed);
                    }
                    Some(to) => next.add(to),
                }
            }
            meter.tick(moves as u64 + this.visited.take_steps() + next.visited.take_steps())?;
            meter.hold(this.visited.size + next.visited.size + space.size)?;
        }
        if next.visited.all.is_empty() {
            return Ok(if this.has_dropped || next.has_dropped {
                Swept::Stuck
            } else {
                Swept::Refuted
            });
        }
        this.visited.clear();
        this.cost_min = u32::MAX;
        (this, next) = (next, this);
    }
}

impl Level {
    /// Whether a configuration is so much more expensive than the cheapest that it is dropped.
    fn drops(&mut self, configuration: &Configuration) -> bool {
        let Bound::Under(width) = self.bound else { return false };
        let slack = OVERWRITE_COST * (width.ilog2() + 1);
        let is_dropped = configuration.cost > self.cost_min.saturating_add(slack);
        self.has_dropped |= is_dropped;
        is_dropped
    }

    fn add(&mut self, mut new: Configuration) {
        if self.drops(&new) || self.visited.covers(&new) {
            return;
        }
        self.cost_min = self.cost_min.min(new.cost);
        let (Bound::Under(width) | Bound::Over(width)) = self.bound;
        let alike =
            || self.visited.rivals(&new).filter(|(_, it)| it.is_like(&new) && !new.covers(it));
        if !new.used.is_empty() && alike().nth(width - 1).is_some() {
            match self.bound {
                Bound::Under(_) => {
                    self.has_dropped = true;
                    match alike().filter(|(_, it)| it.cost > new.cost).max_by_key(|(_, it)| it.cost)
                    {
                        Some((dearest, _)) => self.visited.all[dearest] = None,
                        None => return,
                    }
                }
                Bound::Over(_) => {
                    let distance = |it: &Configuration| -> u32 {
                        it.used.iter().zip(&*new.used).map(|(a, b)| a.abs_diff(*b)).sum()
                    };
                    let nearest = alike().map(|(_, it)| it).min_by_key(|it| distance(it));
                    let nearest = nearest.expect("the width is not 0").used.clone();
                    new.used = nearest.iter().zip(&*new.used).map(|(a, b)| *a.min(b)).collect();
                }
            }
        }
        self.visited.add(new);
    }
}
