//! Intervals of levels, and a cursor that knows which of them contain its level.

use std::{cmp::Reverse, collections::BinaryHeap};

/// An interval of levels. Both ends belong to it.
pub(super) struct Span {
    pub(super) first: u32,
    pub(super) last: u32,
}

/// Intervals by their index. Each has a slot that no overlapping one has, so a configuration needs
/// only as many bits as there are concurrent operations.
pub(super) struct Intervals {
    by_first: Endpoints,
    by_last: Endpoints,
    /// The slot of each interval.
    pub(super) slot: Vec<u32>,
    /// Number of different slots.
    pub(super) slots: usize,
    /// The level of the cursor.
    level: u32,
    /// The intervals that contain the level of the cursor, sorted.
    pub(super) active: Vec<u32>,
}

impl Intervals {
    /// Indexes intervals that all lie below `levels`, and puts the cursor at level 0.
    pub(super) fn new(spans: &[Span], levels: u32) -> Self {
        let by_first = Endpoints::new(spans, levels, |span| span.first);
        let by_last = Endpoints::new(spans, levels, |span| span.last);

        // Each interval takes the lowest slot that is free at its first level.
        let mut slot = vec![0; spans.len()];
        let mut slots = 0;
        let mut free = BinaryHeap::new();
        let mut ends = by_last.sorted.iter().peekable();
        for start in &by_first.sorted {
            while let Some(end) = ends.next_if(|end| end.level < start.level) {
                free.push(Reverse(slot[end.interval as usize]));
            }

            let lowest = free.pop().map_or(slots as u32, |Reverse(slot)| slot);
            slot[start.interval as usize] = lowest;
            slots = slots.max(lowest as usize + 1);
        }

        let active = by_first.at(0).collect();
        Self { by_first, by_last, slot, slots, level: 0, active }
    }

    /// The intervals whose first level this is.
    pub(super) fn beginning(&self, level: u32) -> impl Iterator<Item = u32> {
        self.by_first.at(level)
    }

    /// The intervals whose last level this is.
    pub(super) fn ending(&self, level: u32) -> impl Iterator<Item = u32> {
        self.by_last.at(level)
    }

    /// Moves the cursor. The cost is proportional to the distance.
    pub(super) fn seek(&mut self, level: u32) {
        while self.level != level {
            let is_forward = self.level < level;
            let lower = if is_forward { self.level } else { self.level - 1 };

            // These intervals contain exactly one of the two levels, so a step in either direction
            // toggles them.
            for interval in self.by_last.at(lower).chain(self.by_first.at(lower + 1)) {
                match self.active.binary_search(&interval) {
                    Ok(place) => drop(self.active.remove(place)),
                    Err(place) => self.active.insert(place, interval),
                }
            }
            self.level = if is_forward { lower + 1 } else { lower };
        }
    }
}

/// The first or the last level of an interval.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Endpoint {
    level: u32,
    interval: u32,
}

/// One endpoint of each interval, indexed by level.
struct Endpoints {
    sorted: Vec<Endpoint>,
    /// For each level, the number of endpoints below it.
    below: Vec<u32>,
}

impl Endpoints {
    fn new(spans: &[Span], levels: u32, level_of: fn(&Span) -> u32) -> Self {
        let mut sorted: Vec<Endpoint> = (0..)
            .zip(spans)
            .map(|(interval, span)| Endpoint { level: level_of(span), interval })
            .collect();
        sorted.sort_unstable();

        // The search also looks up the level of its goal, which is `levels` itself.
        let mut below = vec![0; levels as usize + 2];
        for endpoint in &sorted {
            below[endpoint.level as usize + 1] += 1;
        }
        for level in 1..below.len() {
            below[level] += below[level - 1];
        }

        Self { sorted, below }
    }

    /// The intervals whose endpoint is at this level, sorted.
    fn at(&self, level: u32) -> impl Iterator<Item = u32> {
        let from = self.below[level as usize] as usize;
        let to = self.below[level as usize + 1] as usize;
        self.sorted[from..to].iter().map(|endpoint| endpoint.interval)
    }
}
