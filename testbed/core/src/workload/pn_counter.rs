//! The workloads `g-counter` and `pn-counter`: clients add amounts to one counter, and read it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use checker::ModelName;
use checker::maelstrom::Promise;
use checker::outcome::Data;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::{Message, integer};
use super::settings::{ClientCapabilities, Setting};
use super::{Definition, Function, Generator, Invocation, Shared};

const MESSAGES: &[Message] = &[
    Message::new(Function::READ, &[]).returning("value", "an integer", integer),
    Message::new(Function::ADD, &["delta"]),
];

/// The two workloads, which differ in whether an amount may be negative.
pub(super) enum Counter {
    GrowOnly,
    UpAndDown,
}

impl Definition for Counter {
    fn name(&self) -> &'static str {
        match self {
            Self::GrowOnly => "g-counter",
            Self::UpAndDown => "pn-counter",
        }
    }

    fn summary(&self) -> &'static str {
        match self {
            Self::GrowOnly => "Add to a counter that converges on all nodes",
            Self::UpAndDown => "Add to a counter that converges on all nodes, and subtract from it",
        }
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Readers]
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(Function::READ, None, ())
    }

    fn generator(&self, _: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        let amounts = match self {
            Self::GrowOnly => 0..=4,
            Self::UpAndDown => -5..=4,
        };
        Box::new(Adder { amounts, is_reader })
    }

    fn data(&self) -> Data {
        Data::Counter
    }

    fn is_eventual(&self) -> bool {
        true
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        vec![Checker::of(Promise::FinalCount), Checker::of(Promise::PossibleCounts)]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::PnCounter)
    }
}

struct Adder {
    amounts: RangeInclusive<i64>,
    is_reader: bool,
}

impl Generator for Adder {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if !self.is_reader && rng.random_bool(0.5) {
            Invocation::new(Function::ADD, None, rng.random_range(self.amounts.clone()))
        } else {
            Invocation::new(Function::READ, None, ())
        }
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        vec![Invocation::new(Function::FINAL_READ, None, ())]
    }
}
