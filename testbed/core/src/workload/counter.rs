//! The workload `counter`: clients increment one key by a read and a compare-and-set. Its value
//! must lie between the acknowledged increments, and those plus the indeterminate ones.

use std::sync::Arc;

use async_trait::async_trait;
use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{EventKind, Level, ModelName, invariants};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::Message;
use super::settings::{ClientCapabilities, Setting};
use super::{Client, Completion, Definition, Function, Generator, Invocation, Shared, register};

const KEY: &str = "counter";

/// One operation in this many is a read.
const READS_ONE_IN: u32 = 5;

pub(super) struct Counter;

impl Definition for Counter {
    fn name(&self) -> &'static str {
        "counter"
    }

    fn summary(&self) -> &'static str {
        "Increment one key by compare-and-set, and read it"
    }

    fn messages(&self) -> &'static [Message] {
        &[register::READ, register::CAS, register::WRITE]
    }

    fn required(&self, _: &ClientCapabilities) -> &'static [Message] {
        &[register::READ, register::CAS]
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Readers]
    }

    fn readiness(&self, client: &ClientCapabilities) -> Invocation {
        if client.has(Function::WRITE) { register::readiness() } else { read() }
    }

    fn generator(&self, _: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        Box::new(Increments { is_reader })
    }

    fn adapt(&self, client: Box<dyn Client>, shared: &Arc<Shared>) -> Box<dyn Client> {
        Box::new(InRegister { client, level: shared.client.strong_level() })
    }

    fn data(&self) -> Data {
        Data::Counter
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        vec![Checker::of(invariants::Counter), Checker::of(Promise::PossibleCounts)]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::Counter)
    }
}

fn read() -> Invocation {
    Invocation::new(Function::READ, Some(KEY), ())
}

fn increment() -> Invocation {
    Invocation::new(Function::ADD, Some(KEY), 1)
}

struct Increments {
    is_reader: bool,
}

impl Generator for Increments {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if self.is_reader || rng.random_ratio(1, READS_ONE_IN) { read() } else { increment() }
    }

    fn probe(&mut self, _: &str) -> Option<Invocation> {
        Some(increment())
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        vec![read()]
    }
}

/// A counter for a client that has registers. An increment fails if another one comes between its
/// two steps.
struct InRegister {
    client: Box<dyn Client>,
    level: Option<Level>,
}

#[async_trait]
impl Client for InRegister {
    async fn prepare(&mut self) {
        self.client.prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let read = Invocation { level: self.level, is_final: invocation.is_final, ..read() };
        let found = self.client.invoke(&read).await;
        if found.kind != EventKind::Ok {
            // Nothing was written yet, so even a timeout is a definite failure.
            return Completion { kind: EventKind::Fail, ..found };
        }

        // A key without a value counts as 0.
        let count = found.value.as_i64().unwrap_or(0);
        if invocation.function == Function::READ {
            return Completion { value: count.into(), ..found };
        }

        let next = count.saturating_add(1);
        let cas = Invocation::new(Function::CAS, Some(KEY), [found.value, next.into()]);
        self.client.invoke(&cas).await
    }
}
