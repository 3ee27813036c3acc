//! The workload `counter`: clients increment one key by a read and a compare-and-set. Its value
//! must lie between the acknowledged increments, and those plus the indeterminate ones.

use async_trait::async_trait;
use checker::{EventKind, Level};
use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::{Client, Completion, Invocation};
use crate::spec::scenario::{Function, Scenario};

const KEY: &str = "counter";

/// One operation in this many is a read.
const READS_ONE_IN: u32 = 5;

pub(super) struct Counter;

impl Generator for Counter {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if rng.random_ratio(1, READS_ONE_IN) { read() } else { self.probe(KEY) }
    }

    fn probe(&mut self, _key: &str) -> Invocation {
        Invocation::new(Function::Add, Some(KEY), 1)
    }

    fn final_reads(&mut self, _probed: &[String]) -> Vec<Invocation> {
        vec![read()]
    }
}

fn read() -> Invocation {
    Invocation::new(Function::Read, Some(KEY), ())
}

/// A counter for a client that has registers. An increment fails if another one comes between its
/// two steps.
pub(super) struct InRegister {
    client: Box<dyn Client>,
    level: Option<Level>,
}

impl InRegister {
    pub(super) fn new(client: Box<dyn Client>, scenario: &Scenario) -> Self {
        Self { client, level: scenario.description().client().levels.map(|_| Level::Lease) }
    }
}

#[async_trait]
impl Client for InRegister {
    async fn prepare(&mut self) {
        self.client.prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let found = self.client.invoke(&Invocation { level: self.level, ..read() }).await;
        if invocation.function == Function::Read {
            return found;
        }
        if found.kind != EventKind::Ok {
            return Completion { kind: EventKind::Fail, ..found };
        }
        let next = found.value.as_i64().unwrap_or(0) + 1;
        self.client
            .invoke(&Invocation::new(Function::Cas, Some(KEY), [found.value, next.into()]))
            .await
    }
}
