//! Counts the steps of a search, and stops it at its limits.

use std::{
    hash::{Hash, Hasher},
    time::Instant,
};

/// Number of steps between two readings of the clock.
const STEPS_PER_READING: u64 = 1 << 12;

/// Reason why a search ends without a result.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::linearizable) enum Stop {
    Steps,
    Time,
    Memory,
    /// Another key has given the verdict, or the check as a whole has reached a limit.
    Cancelled,
}

/// The steps that a search has taken, and its limits.
pub(in crate::linearizable) struct Meter<'a> {
    steps: u64,
    steps_max: u64,
    /// The number of steps at which the clock is read next.
    next_reading: u64,
    deadline: Option<Instant>,
    /// In bytes.
    memory_max: usize,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a> Meter<'a> {
    pub(in crate::linearizable) fn new(
        deadline: Option<Instant>,
        memory_max: usize,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> Self {
        Self { steps: 0, steps_max: u64::MAX, next_reading: 0, deadline, memory_max, is_cancelled }
    }

    /// Counts steps. Fails if the budget or the time is used up, or if the search is cancelled.
    pub(in crate::linearizable) fn tick(&mut self, steps: u64) -> Result<(), Stop> {
        self.steps += steps;
        if self.steps > self.steps_max {
            return Err(Stop::Steps);
        }

        if self.steps >= self.next_reading {
            if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(Stop::Time);
            }
            if (self.is_cancelled)() {
                return Err(Stop::Cancelled);
            }
            self.next_reading = self.steps + STEPS_PER_READING;
        }
        Ok(())
    }

    /// Checks the size of a search's tables, in bytes.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Stop> {
        if bytes > self.memory_max { Err(Stop::Memory) } else { Ok(()) }
    }

    /// Runs a part of the search with a budget of its own. Returns `None` if it exceeds that.
    pub(in crate::linearizable) fn limited<T>(
        &mut self,
        steps: u64,
        part: impl FnOnce(&mut Self) -> Result<T, Stop>,
    ) -> Result<Option<T>, Stop> {
        let outer = self.steps_max;
        self.steps_max = outer.min(self.steps.saturating_add(steps));
        let result = part(self);
        self.steps_max = outer;

        match result {
            // If the outer budget is used up too, the caller must stop as well.
            Err(Stop::Steps) if self.steps <= outer => Ok(None),
            result => result.map(Some),
        }
    }
}

/// Estimates the memory of a value of any type by the number of bytes that it hashes.
pub(super) fn size<T: Hash>(value: &T) -> usize {
    struct Counter(usize);

    impl Hasher for Counter {
        fn finish(&self) -> u64 {
            0
        }

        fn write(&mut self, bytes: &[u8]) {
            self.0 += bytes.len();
        }
    }

    let mut counter = Counter(0);
    value.hash(&mut counter);
    2 * (size_of::<T>() + counter.0)
}
