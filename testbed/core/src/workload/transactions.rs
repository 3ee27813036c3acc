//! The workloads `txn-list-append` and `txn-rw-register`: short transactions on a few keys, after
//! Elle (Kingsbury and Alvaro, "Elle: inferring isolation anomalies from experimental
//! observations", VLDB 2020).

use std::ops::Range;
use std::sync::Arc;

use checker::maelstrom::Promise;
use checker::outcome::{self, Data};
use checker::transactions::{ListAppend, RwRegister};
use checker::{ModelName, Value};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::{Message, elements};
use super::settings::{ClientCapabilities, Setting, Values};
use super::{Definition, Function, Generator, Invocation, Shared};

/// Number of keys that one of the final transactions reads.
const FINAL_KEYS: usize = 8;

const OF_REGISTERS: &[Message] = &[Message::new(Function::TXN, &["txn"]).returning(
    "txn",
    "the steps of the request, with the results of the reads",
    |request, reply| has_steps(request, reply, |_| true).then(|| reply.clone()),
)];

const OF_LISTS: &[Message] = &[Message::new(Function::TXN, &["txn"]).returning(
    "txn",
    "the steps of the request; the result of a read must be a list, or null",
    |request, reply| {
        has_steps(request, reply, |result| elements(result).is_some()).then(|| reply.clone())
    },
)];

/// Whether a reply repeats the steps of the request, with a valid result for each read.
fn has_steps(request: &Invocation, reply: &Value, is_result: fn(&Value) -> bool) -> bool {
    let (Some(sent), Some(returned)) = (request.value.as_list(), reply.as_list()) else {
        return false;
    };

    let is_same = |(sent, returned): (&Value, &Value)| match (sent.as_list(), returned.as_list()) {
        // A step without a value is a read, which the reply fills in.
        (Some([function, key, Value::Null]), Some([same_function, same_key, result])) => {
            function == same_function && key == same_key && is_result(result)
        }
        _ => sent == returned,
    };
    sent.len() == returned.len() && sent.iter().zip(returned).all(is_same)
}

pub(super) enum Transactions {
    ListAppend,
    RwRegister,
}

impl Definition for Transactions {
    fn name(&self) -> &'static str {
        match self {
            Self::ListAppend => "txn-list-append",
            Self::RwRegister => "txn-rw-register",
        }
    }

    fn summary(&self) -> &'static str {
        match self {
            Self::ListAppend => "Run transactions that append to lists and read them",
            Self::RwRegister => "Run transactions that write registers and read them",
        }
    }

    fn messages(&self) -> &'static [Message] {
        match self {
            Self::ListAppend => OF_LISTS,
            Self::RwRegister => OF_REGISTERS,
        }
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[
            Setting::Keys,
            Setting::Readers,
            Setting::TxnLength,
            Setting::WritesPerKey,
            Setting::Values(Values::Edge),
        ]
    }

    fn needs_overlap(&self) -> bool {
        true
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        reads(0..1)
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        let write = match self {
            Self::ListAppend => "append",
            Self::RwRegister => "w",
        };
        Box::new(Steps { shared, write, is_reader })
    }

    fn data(&self) -> Data {
        match self {
            Self::ListAppend => Data::Lists,
            Self::RwRegister => Data::TxnRegisters,
        }
    }

    fn checks(&self, claims: &Claims) -> Vec<Checker> {
        let isolation = match self {
            Self::ListAppend => Checker::of(ListAppend(claims.level)),
            Self::RwRegister => Checker::of(RwRegister(claims.level)),
        };
        vec![isolation, Checker::of(Promise::ReadsOwnWrites), keeps_writes(self.data())]
    }

    fn model(&self) -> Option<ModelName> {
        Some(match self {
            Self::ListAppend => ModelName::ListAppend,
            Self::RwRegister => ModelName::RwRegister,
        })
    }
}

/// The check `keeps_writes`. A node that need not serve in the end, such as a former leader, is
/// never asked. Its writes are kept if all nodes that do serve have them.
fn keeps_writes(data: Data) -> Checker {
    Checker::new(Promise::KeepsWrites, move |recorded| {
        let at_own_node = recorded.check(&Promise::KeepsWrites)?;
        if !at_own_node.is_unknown() {
            return Ok(at_own_node);
        }

        let at_the_others = outcome::no_lost_write(data, recorded.history, recorded.events)?;
        Ok(if at_the_others.holds() { at_the_others } else { at_own_node })
    })
}

/// Draws transactions, each of whose steps reads or writes one key.
struct Steps {
    shared: Arc<Shared>,
    /// Name of a step that writes.
    write: &'static str,
    is_reader: bool,
}

/// A transaction that reads these keys.
fn reads(keys: Range<i64>) -> Invocation {
    Invocation::new(Function::TXN, None, keys.map(read).collect::<Value>())
}

fn read(key: i64) -> Value {
    ["r".into(), key.into(), Value::Null].into()
}

impl Steps {
    fn write(&self, key: i64, value: i64) -> Value {
        [Value::from(self.write), key.into(), value.into()].into()
    }
}

impl Generator for Steps {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let mut keys = self.shared.keys();
        let length = rng.random_range(1..=i64::from(self.shared.settings.max_txn_length));

        let steps = (0..length).map(|_| {
            let place = keys.draw(rng);
            if self.is_reader || rng.random_bool(0.5) {
                read(keys.at(place))
            } else {
                let (key, number) = keys.write(place);
                self.write(key, self.shared.value_of_write(number))
            }
        });
        Invocation::new(Function::TXN, None, steps.collect::<Value>())
    }

    /// A new key, so that the probe hides no loss by replacing a value.
    fn probe(&mut self, _: &str) -> Option<Invocation> {
        let key = self.shared.keys().unused();
        Some(Invocation::new(Function::TXN, None, [self.write(key, 1)]))
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        let count = self.shared.keys().count;
        let firsts = (0..count).step_by(FINAL_KEYS);
        firsts.map(|first| reads(first..count.min(first + FINAL_KEYS as i64))).collect()
    }
}
