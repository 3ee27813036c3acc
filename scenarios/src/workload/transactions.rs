//! The workloads `txn-list-append` and `txn-rw-register`: short transactions on a few keys, after
//! Elle (Kingsbury and Alvaro, "Elle: inferring isolation anomalies from experimental
//! observations", VLDB 2020).
//!
//! Keys are numbers. The keys in use move on as values are written, so that lists stay short.

use std::ops::Range;
use std::sync::Arc;

use checker::Value;
use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::Invocation;
use crate::record::RunRecorder;
use crate::scenario::{Function, Workload, WorkloadKind};

/// Maximum number of steps of a transaction.
const STEPS_MAX: usize = 4;
/// Mean number of writes of a key.
const WRITES_PER_KEY: i64 = 16;
/// Number of keys that one of the final transactions reads.
const FINAL_KEYS: usize = 8;

pub(super) struct Transactions {
    record: Arc<RunRecorder>,
    /// Name of a step that writes.
    write: &'static str,
    keys: i64,
}

/// A transaction that reads these keys.
pub(super) fn reads(keys: Range<i64>) -> Invocation {
    Invocation::new(Function::Txn, None, keys.map(read).collect::<Value>())
}

fn read(key: i64) -> Value {
    ["r".into(), key.into(), Value::Null].into()
}

impl Transactions {
    pub(super) fn new(workload: &Workload, record: Arc<RunRecorder>) -> Self {
        let write = if workload.kind == WorkloadKind::TxnListAppend { "append" } else { "w" };
        Self { record, write, keys: workload.keys.into() }
    }

    fn keys_in_use(&self) -> Range<i64> {
        let first = self.record.last_value() / WRITES_PER_KEY;
        first..first + self.keys
    }

    fn write(&self, key: i64) -> Value {
        [Value::from(self.write), key.into(), self.record.next_value().into()].into()
    }
}

impl Generator for Transactions {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let steps = (0..rng.random_range(1..=STEPS_MAX)).map(|_| {
            let key = rng.random_range(self.keys_in_use());
            if rng.random_bool(0.5) { read(key) } else { self.write(key) }
        });
        Invocation::new(Function::Txn, None, steps.collect::<Value>())
    }

    fn probe(&mut self, _key: &str) -> Invocation {
        Invocation::new(Function::Txn, None, [self.write(self.keys_in_use().start)])
    }

    fn final_reads(&mut self, _probed: &[String]) -> Vec<Invocation> {
        let firsts = (0..self.keys_in_use().end).step_by(FINAL_KEYS);
        firsts.map(|first| reads(first..first + FINAL_KEYS as i64)).collect()
    }
}
