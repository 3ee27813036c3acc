//! The workloads `g-counter` and `pn-counter`: clients add amounts to one counter, and read it.

use std::ops::RangeInclusive;

use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::Invocation;
use crate::spec::scenario::Function;

/// Has the range of the amounts.
pub(super) struct Counter(pub(super) RangeInclusive<i64>);

impl Generator for Counter {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if rng.random_bool(0.5) {
            Invocation::new(Function::Add, None, rng.random_range(self.0.clone()))
        } else {
            Invocation::new(Function::Read, None, ())
        }
    }
}
