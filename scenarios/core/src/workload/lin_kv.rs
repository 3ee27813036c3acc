//! The workload `lin-kv`: reads, writes and compare-and-sets of numbered keys.
//!
//! Maelstrom draws values from 0 to 4. Here each value is written to a key once, so that a read
//! shows which write it saw.
//!
//! After faults, the nodes share out the keys and read each once more, so that a lost write shows.

use std::sync::Arc;

use checker::Value;
use checker::maelstrom::KEY_DOES_NOT_EXIST;
use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::record::RunRecorder;
use crate::cluster::{Completion, Invocation};
use crate::spec::scenario::{Function, Scenario};

/// Maximum number of final reads at one node. Of more keys, a sample is read.
const FINAL_MAX: i64 = 64;

pub(super) struct LinKv {
    record: Arc<RunRecorder>,
    is_reader: bool,
    /// The key of the next final read, and the number of nodes.
    next_final: i64,
    nodes: i64,
}

impl LinKv {
    pub(super) fn new(scenario: &Scenario, record: Arc<RunRecorder>, session: u64) -> Self {
        let (is_reader, nodes) =
            (scenario.workload.is_reader(session), i64::from(scenario.cluster.nodes));
        Self { record, is_reader, next_final: session.cast_signed() % nodes, nodes }
    }
}

impl Generator for LinKv {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let mut keys = self.record.keys();
        let place = keys.draw(rng);
        let (function, key, value) =
            match rng.random_range(if self.is_reader { 0..10 } else { 0..20 }) {
                // A key that is no longer in use shows whether its last write has lasted.
                0 => (Function::Read, rng.random_range(0..keys.count), Value::Null),
                1..10 => (Function::Read, keys.at(place).0, Value::Null),
                choice => match keys.write(place) {
                    // Most expect the newest value. The others must be refused, unless that write
                    // failed.
                    (key, to @ 2..) if choice >= 15 => {
                        let from =
                            if rng.random_ratio(2, 3) { to - 1 } else { rng.random_range(0..to) };
                        (Function::Cas, key, [from, to].into())
                    }
                    (key, value) => (Function::Write, key, value.into()),
                },
            };
        Invocation::new(function, Some(&key.to_string()), value)
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        let is_answered =
            completion.error.as_ref().is_none_or(|it| it.starts_with(KEY_DOES_NOT_EXIST));
        if invocation.function == Function::FinalRead && is_answered {
            self.next_final += self.nodes.max(self.record.keys().count / FINAL_MAX);
        }
    }

    fn final_operation(&mut self, _ok: u64) -> Option<Invocation> {
        let key = Some(self.next_final).filter(|it| *it < self.record.keys().count)?;
        Some(Invocation::new(Function::FinalRead, Some(&key.to_string()), ()))
    }
}
