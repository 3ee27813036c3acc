//! The workloads `txn-list-append` and `txn-rw-register`: short transactions on a few keys, after
//! Elle (Kingsbury and Alvaro, "Elle: inferring isolation anomalies from experimental
//! observations", VLDB 2020).

use std::ops::Range;
use std::sync::Arc;

use checker::Value;
use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::Invocation;
use crate::cluster::record::RunRecorder;
use crate::spec::scenario::{Function, Scenario, WorkloadKind};

/// Default of the maximum number of steps of a transaction.
const STEPS_MAX: i64 = 4;

/// Number of keys that one of the final transactions reads.
const FINAL_KEYS: usize = 8;

pub(super) struct Transactions {
    record: Arc<RunRecorder>,
    /// Name of a step that writes.
    write: &'static str,
    steps_max: i64,
}

/// A transaction that reads these keys.
pub(super) fn reads(keys: Range<i64>) -> Invocation {
    Invocation::new(Function::Txn, None, keys.map(read).collect::<Value>())
}

fn read(key: i64) -> Value {
    ["r".into(), key.into(), Value::Null].into()
}

impl Transactions {
    pub(super) fn new(scenario: &Scenario, record: Arc<RunRecorder>) -> Self {
        let write =
            if scenario.workload.kind == WorkloadKind::TxnListAppend { "append" } else { "w" };
        Self { record, write, steps_max: scenario.number("max_txn_length").unwrap_or(STEPS_MAX) }
    }

    fn write(&self, place: usize) -> Value {
        let (key, value) = self.record.keys().write(place);
        [Value::from(self.write), key.into(), value.into()].into()
    }
}

impl Generator for Transactions {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let steps = (0..rng.random_range(1..=self.steps_max)).map(|_| {
            let place = self.record.keys().draw(rng);
            if rng.random_bool(0.5) {
                read(self.record.keys().at(place).0)
            } else {
                self.write(place)
            }
        });
        Invocation::new(Function::Txn, None, steps.collect::<Value>())
    }

    fn probe(&mut self, _key: &str) -> Invocation {
        Invocation::new(Function::Txn, None, [self.write(0)])
    }

    fn final_reads(&mut self, _probed: &[String]) -> Vec<Invocation> {
        let firsts = (0..self.record.keys().count).step_by(FINAL_KEYS);
        firsts.map(|first| reads(first..first + FINAL_KEYS as i64)).collect()
    }
}
