//! The workload `set`: clients add unique elements to one set. No write overwrites another, so the
//! final read shows every loss.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use checker::{EventKind, Level, Value};
use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::record::RunRecorder;
use crate::cluster::{Client, Completion, Invocation};
use crate::spec::scenario::{Function, Scenario};

/// One operation in this many is a read. Each returns the whole set.
const READS_ONE_IN: u32 = 20;

pub(super) struct Set {
    pub(super) record: Arc<RunRecorder>,
    /// Whether the set is read before the end, too.
    pub(super) reads: bool,
}

impl Generator for Set {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if self.reads && rng.random_ratio(1, READS_ONE_IN) {
            Invocation::new(Function::Read, None, ())
        } else {
            self.probe("")
        }
    }

    fn probe(&mut self, _key: &str) -> Invocation {
        Invocation::new(Function::Add, None, self.record.next_value())
    }

    fn final_reads(&mut self, _probed: &[String]) -> Vec<Invocation> {
        vec![Invocation::new(Function::Read, None, ())]
    }
}

/// A set for a client that has only registers: each element is a key. The set is read only at the
/// end, key by key.
pub(super) struct InRegisters {
    client: Box<dyn Client>,
    record: Arc<RunRecorder>,
    level: Option<Level>,
    /// The keys that were read. A read of the set that is repeated continues after them.
    found: BTreeMap<i64, Value>,
}

impl InRegisters {
    pub(super) fn new(
        client: Box<dyn Client>,
        scenario: &Scenario,
        record: Arc<RunRecorder>,
    ) -> Self {
        let level = scenario.description().client().levels.map(|_| Level::Lease);
        Self { client, record, level, found: BTreeMap::new() }
    }
}

#[async_trait]
impl Client for InRegisters {
    async fn prepare(&mut self) {
        self.client.prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        if invocation.function == Function::Add {
            let (key, element) = (format!("e{}", invocation.value), invocation.value.clone());
            return self
                .client
                .invoke(&Invocation::new(Function::Write, Some(&key), element))
                .await;
        }
        let first = self.found.last_key_value().map_or(1, |(element, _)| element + 1);
        for element in first..=self.record.last_value() {
            let read = Invocation::new(Function::Read, Some(&format!("e{element}")), ());
            let completion = self.client.invoke(&Invocation { level: self.level, ..read }).await;
            if completion.kind != EventKind::Ok {
                return completion;
            }
            self.found.insert(element, completion.value);
        }
        Completion::ok(self.found.values().filter(|it| !it.is_null()).cloned().collect::<Value>())
    }
}
