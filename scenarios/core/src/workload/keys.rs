//! The numbered keys of transactions, `lin-kv` and `kafka`, as in Elle: a few are in use, some of
//! them much more than others. A key is replaced after a number of writes, so its history stays
//! short.

use std::collections::BTreeMap;

use rand::Rng as _;
use rand::rngs::StdRng;

use crate::spec::scenario::Scenario;

/// Default of the number of writes of a key.
const WRITES_MAX: i64 = 16;

/// The keys of a run.
pub(crate) struct Keys {
    /// The keys in use, each with the number of its writes so far.
    active: Vec<(i64, i64)>,
    /// Number of keys so far. They count from 0.
    pub(super) count: i64,
    writes_max: i64,
    /// The highest offset that was acknowledged, by key.
    pub(super) offsets: BTreeMap<i64, i64>,
}

impl Keys {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let count = i64::from(scenario.workload.keys);
        let writes_max = scenario.number("max_writes_per_key").unwrap_or(WRITES_MAX);
        let active = (0..count).map(|key| (key, 0)).collect();
        Self { active, count, writes_max, offsets: BTreeMap::new() }
    }

    /// Draws a place among the keys in use. Each is half as likely as the one before.
    pub(super) fn draw(&self, rng: &mut StdRng) -> usize {
        rng.random::<u64>().trailing_ones() as usize % self.active.len()
    }

    /// The key in a place, and its last value. That is 0 if it has none.
    pub(super) fn at(&self, place: usize) -> (i64, i64) {
        self.active[place]
    }

    /// The key in a place, and a new value for it. The values of each key count from 1.
    pub(super) fn write(&mut self, place: usize) -> (i64, i64) {
        if self.active[place].1 >= self.writes_max {
            self.active[place] = (self.count, 0);
            self.count += 1;
        }
        self.active[place].1 += 1;
        self.active[place]
    }
}
