//! The workload `lin-kv`: reads, writes and compare-and-sets of numbered keys.
//!
//! Maelstrom draws values from 0 to 4. Here each value is written to a key once, so that a read
//! shows which write it saw, unless the scenario asks for repeated values.

use std::sync::Arc;

use checker::linearizable::Registers;
use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{ModelName, Value};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::{Key, Message, anything};
use super::settings::{ClientCapabilities, Setting, Values};
use super::{Definition, Function, Generator, Invocation, Shared, register};

const MESSAGES: &[Message] = &[
    Message::new(Function::READ, &[])
        .with_key(Key::Number)
        .returning("value", "the value of the key", anything)
        .or_absent(),
    Message::new(Function::WRITE, &["value"]).with_key(Key::Number),
    Message::new(Function::CAS, &["from", "to"]).with_key(Key::Number),
];

pub(super) struct LinKv;

impl Definition for LinKv {
    fn name(&self) -> &'static str {
        "lin-kv"
    }

    fn summary(&self) -> &'static str {
        "Read, write and compare-and-set numbered keys"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[
            Setting::Keys,
            Setting::Readers,
            Setting::WritesPerKey,
            Setting::Values(Values::Edge),
            Setting::Values(Values::Repeated),
        ]
    }

    /// With few keys, more operations meet.
    fn default_keys(&self) -> u32 {
        3
    }

    /// The keys of the workload count from 0.
    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(Function::WRITE, Some("-1"), 0)
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        Box::new(Operations { shared, is_reader })
    }

    fn data(&self) -> Data {
        Data::Registers
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        vec![
            Checker::of(Registers),
            Checker::of(Promise::TruthfulErrors),
            register::no_invented_value(),
        ]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::LinKv)
    }
}

struct Operations {
    shared: Arc<Shared>,
    is_reader: bool,
}

fn on_key(function: Function, key: i64, value: impl Into<Value>) -> Invocation {
    Invocation::new(function, Some(&key.to_string()), value)
}

impl Generator for Operations {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let mut keys = self.shared.keys();
        let place = keys.draw(rng);

        // Half of the choices are reads, a quarter writes, and a quarter compare-and-sets.
        let choice = rng.random_range(if self.is_reader { 0..10 } else { 0..20 });
        match choice {
            // A key that is no longer in use shows whether its last write has lasted.
            0 => return on_key(Function::READ, rng.random_range(0..keys.count), ()),
            1..10 => return on_key(Function::READ, keys.at(place), ()),
            _ => {}
        }

        // A new key has no value that a `cas` could expect, so it begins with a write.
        let (key, to) = keys.write(place);
        let value = |number| self.shared.value_of_write(number);
        if choice < 15 || to == 1 {
            return on_key(Function::WRITE, key, value(to));
        }

        // Most expect the newest value. The others must be refused, unless that write failed.
        let from = if rng.random_ratio(2, 3) { to - 1 } else { rng.random_range(0..to) };
        on_key(Function::CAS, key, [value(from).max(0), value(to)])
    }

    /// A new key, so that the probe hides no loss by replacing a value.
    fn probe(&mut self, _: &str) -> Option<Invocation> {
        Some(on_key(Function::WRITE, self.shared.keys().unused(), 1))
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        (0..self.shared.keys().count).map(|key| on_key(Function::FINAL_READ, key, ())).collect()
    }
}
