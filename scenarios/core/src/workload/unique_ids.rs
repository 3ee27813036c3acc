//! The workload `unique-ids`: a node returns an id that no node has returned before.

use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::Invocation;
use crate::spec::scenario::Function;

pub(super) struct UniqueIds;

impl Generator for UniqueIds {
    fn next(&mut self, _rng: &mut StdRng) -> Invocation {
        Invocation::new(Function::Generate, None, ())
    }
}
