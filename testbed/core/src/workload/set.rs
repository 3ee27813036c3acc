//! The workload `set`: clients add unique elements to one set. No write overwrites another, so the
//! final read shows every loss.

use std::sync::Arc;

use async_trait::async_trait;
use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{Check as _, EventKind, Invalid, ModelName, Value, Verdict, invariants};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims, RunRecord, with_kind};
use super::protocol::{Message, list_of};
use super::settings::{ClientCapabilities, Setting, WorkloadSettings};
use super::{Client, Completion, Definition, Function, Generator, Invocation, Shared, register};

/// At most one operation in this many is a read.
const READS_ONE_IN: f64 = 20.0;

/// Number of elements that the reads of a run may return together. Each read returns the whole set,
/// so a long run must have fewer of them.
const ELEMENTS_READ_MAX: f64 = 4e6;

const READ: Message = Message::new(Function::READ, &[])
    .returning("value", "the list of the integers in the set", |_, value| {
        list_of(value, |element| element.as_i64().is_some())
    })
    .or_absent();
const ADD: Message = Message::new(Function::ADD, &["element"]);

pub(super) struct Set;

/// Whether the set is kept in registers, because the client has no sets.
fn is_in_registers(client: &ClientCapabilities) -> bool {
    !client.has(Function::ADD) && client.has(Function::WRITE)
}

/// The share of reads among the operations of a session that also adds.
fn share_of_reads(settings: &WorkloadSettings) -> f64 {
    (ELEMENTS_READ_MAX / elements_if_all_read(settings)).min(1.0 / READS_ONE_IN)
}

/// On average, a read returns half of the elements.
fn elements_if_all_read(settings: &WorkloadSettings) -> f64 {
    settings.operations().powi(2) / 2.0
}

impl Definition for Set {
    fn name(&self) -> &'static str {
        "set"
    }

    fn summary(&self) -> &'static str {
        "Add elements to one set, and read it"
    }

    fn messages(&self) -> &'static [Message] {
        &[READ, ADD, register::READ, register::WRITE]
    }

    fn required(&self, client: &ClientCapabilities) -> &'static [Message] {
        if is_in_registers(client) { &[register::READ, register::WRITE] } else { &[READ, ADD] }
    }

    fn settings(&self, client: &ClientCapabilities) -> &'static [Setting] {
        if is_in_registers(client) { &[] } else { &[Setting::Readers] }
    }

    fn readiness(&self, client: &ClientCapabilities) -> Invocation {
        if client.has(Function::WRITE) { register::readiness() } else { read() }
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        let share_of_reads = if is_reader {
            1.0
        } else if is_in_registers(&shared.client) {
            0.0
        } else {
            share_of_reads(&shared.settings)
        };
        Box::new(Adder { shared, share_of_reads })
    }

    fn adapt(&self, client: Box<dyn Client>, shared: &Arc<Shared>) -> Box<dyn Client> {
        if !is_in_registers(&shared.client) {
            return client;
        }
        Box::new(InRegisters { client, shared: shared.clone(), found: Vec::new() })
    }

    fn data(&self) -> Data {
        Data::Set
    }

    fn checks(&self, claims: &Claims) -> Vec<Checker> {
        let set = invariants::Set { forbids_stale: claims.forbids_stale_reads };
        let name = Checker::of(set).check;
        let complete = Checker::new(name, move |recorded| check_set(set, recorded));
        vec![complete, Checker::of(Promise::NoInventedElement)]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::Set)
    }

    fn elements_read(&self, settings: &WorkloadSettings, client: &ClientCapabilities) -> f64 {
        if is_in_registers(client) {
            return 0.0;
        }

        let readers =
            f64::from(settings.readers.min(settings.clients - 1)) / f64::from(settings.clients);
        (readers + share_of_reads(settings)) * elements_if_all_read(settings)
    }
}

/// If reads may be stale, only a final one shows that an element is lost.
fn check_set(set: invariants::Set, recorded: &RunRecord<'_>) -> Result<Verdict, Invalid> {
    let mut checked = set.check_within(recorded.history, &recorded.limits)?;
    let mut operations = recorded.history.operations().iter();
    let has_final_read = operations.any(|read| read.is_final() && read.is_ok());
    if has_final_read || set.forbids_stale {
        return Ok(with_kind(checked));
    }

    checked.anomalies.retain(|anomaly| anomaly.forbidden && anomaly.name != "lost");
    if checked.anomalies.is_empty() {
        return Ok(Verdict::unknown("no final read shows whether the added elements are there"));
    }
    Ok(with_kind(checked.anomalies.into()))
}

fn read() -> Invocation {
    Invocation::new(Function::READ, None, ())
}

/// Adds unique elements, and sometimes reads the set.
struct Adder {
    shared: Arc<Shared>,
    share_of_reads: f64,
}

impl Adder {
    fn add(&self) -> Invocation {
        Invocation::new(Function::ADD, None, self.shared.next_value())
    }
}

impl Generator for Adder {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if self.share_of_reads > 0.0 && rng.random_bool(self.share_of_reads) {
            read()
        } else {
            self.add()
        }
    }

    fn probe(&mut self, _: &str) -> Option<Invocation> {
        Some(self.add())
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        vec![read()]
    }
}

/// A set for a client that has only registers: each element is a key. The set is read only at the
/// end, key by key.
struct InRegisters {
    client: Box<dyn Client>,
    shared: Arc<Shared>,
    /// The values of the first keys. If a read of the set fails, the next one continues after them.
    found: Vec<Value>,
}

#[async_trait]
impl Client for InRegisters {
    async fn prepare(&mut self) {
        self.client.prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        if invocation.function == Function::ADD {
            let key = format!("e{}", invocation.value);
            let write = Invocation::new(Function::WRITE, Some(&key), invocation.value.clone());
            return self.client.invoke(&write).await;
        }

        // The elements count from 1, so these are all keys that may have been written.
        let first_unread = self.found.len() as i64 + 1;
        let mut node = None;
        for element in first_unread..=self.shared.last_value() {
            let read = Invocation {
                level: self.shared.client.strong_level(),
                is_final: invocation.is_final,
                ..Invocation::new(Function::READ, Some(&format!("e{element}")), ())
            };
            let completion = self.client.invoke(&read).await;
            if completion.kind != EventKind::Ok {
                return completion;
            }
            node = completion.node;
            self.found.push(completion.value);
        }

        let elements: Value = self.found.drain(..).filter(|value| !value.is_null()).collect();
        Completion { node, ..Completion::ok(elements) }
    }
}
