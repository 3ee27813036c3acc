//! Intervals of levels, and a cursor that knows which of them contain its level.

use std::{cmp::Reverse, collections::BinaryHeap};

/// Intervals by their index. Each has a slot that no overlapping one has, so a configuration needs
/// only as many bits as there are concurrent operations.
pub(super) struct Intervals {
    /// The intervals by their first level, each as (level, index).
    by_first: Vec<(u32, u32)>,
    by_last: Vec<(u32, u32)>,
    /// For each level, the number of intervals that begin before it.
    begun: Vec<u32>,
    ended: Vec<u32>,
    pub(super) slot: Vec<u32>,
    pub(super) slots: usize,
    level: u32,
    /// The intervals that contain the level of the cursor, sorted.
    pub(super) active: Vec<u32>,
}

impl Intervals {
    /// `spans` are the first and the last level of each interval, all below `levels`.
    pub(super) fn new(spans: &[(u32, u32)], levels: u32) -> Self {
        let sorted = |level: fn(&(u32, u32)) -> u32| {
            let mut sorted: Vec<(u32, u32)> = spans.iter().map(level).zip(0..).collect();
            sorted.sort_unstable();
            let mut before = vec![0; levels as usize + 2];
            sorted.iter().for_each(|(level, _)| before[*level as usize + 1] += 1);
            (1..before.len()).for_each(|level| before[level] += before[level - 1]);
            (sorted, before)
        };
        let ((by_first, begun), (by_last, ended)) = (sorted(|it| it.0), sorted(|it| it.1));
        let (mut slot, mut slots) = (vec![0; spans.len()], 0);
        let mut free = BinaryHeap::new();
        let mut ending = by_last.iter().peekable();
        for &(first, index) in &by_first {
            while let Some(&(_, over)) = ending.next_if(|(last, _)| *last < first) {
                free.push(Reverse(slot[over as usize]));
            }
            slot[index as usize] = free.pop().map_or(slots as u32, |Reverse(slot)| slot);
            slots = slots.max(slot[index as usize] as usize + 1);
        }
        let mut intervals =
            Self { by_first, by_last, begun, ended, slot, slots, level: 0, active: Vec::new() };
        intervals.active = intervals.beginning(0).collect();
        intervals
    }

    /// The intervals whose first level this is.
    pub(super) fn beginning(&self, level: u32) -> impl Iterator<Item = u32> {
        at(&self.by_first, &self.begun, level)
    }

    /// The intervals whose last level this is.
    pub(super) fn ending(&self, level: u32) -> impl Iterator<Item = u32> {
        at(&self.by_last, &self.ended, level)
    }

    /// Moves the cursor. The cost is proportional to the distance.
    pub(super) fn seek(&mut self, level: u32) {
        while self.level != level {
            let is_forward = self.level < level;
            let lower = if is_forward { self.level } else { self.level - 1 };
            let ending = at(&self.by_last, &self.ended, lower);
            let beginning = at(&self.by_first, &self.begun, lower + 1);
            for index in ending.chain(beginning) {
                match self.active.binary_search(&index) {
                    Ok(place) => drop(self.active.remove(place)),
                    Err(place) => self.active.insert(place, index),
                }
            }
            self.level = lower + u32::from(is_forward);
        }
    }
}

fn at<'a>(
    sorted: &'a [(u32, u32)],
    before: &[u32],
    level: u32,
) -> impl Iterator<Item = u32> + use<'a> {
    let (from, to) = (before[level as usize], before[level as usize + 1]);
    sorted[from as usize..to as usize].iter().map(|(_, index)| *index)
}
