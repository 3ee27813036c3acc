//! The workload `echo`: a node returns what it is sent.

use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::Invocation;
use crate::spec::scenario::Function;

pub(super) struct Echo;

impl Generator for Echo {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        Invocation::new(Function::Echo, None, format!("Please echo {}", rng.random_range(0..128)))
    }
}
