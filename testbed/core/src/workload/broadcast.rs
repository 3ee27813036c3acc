//! The workloads `broadcast` and `g-set`: a client gives a new number to one node, and in the end
//! every node has it. Both differ only in their messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{ModelName, Value};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::{Message, list_of};
use super::settings::{ClientCapabilities, Setting, WorkloadSettings};
use super::{Definition, Function, Generator, Invocation, Shared};

/// In `g-set`, one add in this many repeats an element.
const AGAIN_ONE_IN: u32 = 10;

const BROADCAST: Function = Function::writing("broadcast");

const OF_BROADCAST: &[Message] = &[
    Message::new(Function::READ, &[]).returning("messages", "a list", list),
    Message::new(BROADCAST, &["message"]),
];

const OF_G_SET: &[Message] = &[
    Message::new(Function::READ, &[]).returning("value", "a list", list),
    Message::new(Function::ADD, &["element"]),
];

fn list(_: &Invocation, value: &Value) -> Option<Value> {
    list_of(value, |_| true)
}

/// The two workloads that spread numbers to all nodes.
pub(super) enum Spread {
    Broadcast,
    GSet,
}

impl Definition for Spread {
    fn name(&self) -> &'static str {
        match self {
            Self::Broadcast => "broadcast",
            Self::GSet => "g-set",
        }
    }

    fn summary(&self) -> &'static str {
        match self {
            Self::Broadcast => "Send each value to one node, and read it from every node",
            Self::GSet => "Add elements to a set that converges on all nodes",
        }
    }

    fn messages(&self) -> &'static [Message] {
        match self {
            Self::Broadcast => OF_BROADCAST,
            Self::GSet => OF_G_SET,
        }
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Readers]
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(Function::READ, None, ())
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        let add = match self {
            Self::Broadcast => BROADCAST,
            Self::GSet => Function::ADD,
        };
        Box::new(Sender { shared, add, is_reader, last: None })
    }

    fn data(&self) -> Data {
        Data::Set
    }

    fn is_eventual(&self) -> bool {
        true
    }

    fn needs_topology(&self) -> bool {
        matches!(self, Self::Broadcast)
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        [Promise::NoLostElement, Promise::AllNodesConverge, Promise::NoInventedElement]
            .map(Checker::of)
            .into()
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::Broadcast)
    }

    /// Half of the operations are reads, and on average each returns half of the values.
    fn elements_read(&self, settings: &WorkloadSettings, _: &ClientCapabilities) -> f64 {
        settings.operations().powi(2) / 8.0
    }
}

/// Adds numbers, and reads the set.
struct Sender {
    shared: Arc<Shared>,
    /// The function that adds a number.
    add: Function,
    is_reader: bool,
    /// The value that this session has sent last.
    last: Option<i64>,
}

impl Generator for Sender {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if self.is_reader || !rng.random_bool(0.5) {
            return Invocation::new(Function::READ, None, ());
        }

        // Only an element that is added twice shows whether the nodes keep a set, or a list.
        let value = match self.last {
            Some(last) if self.add == Function::ADD && rng.random_ratio(1, AGAIN_ONE_IN) => last,
            // As in Maelstrom, the values count from 0.
            _ => self.shared.next_value() - 1,
        };
        self.last = Some(value);
        Invocation::new(self.add, None, value)
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        vec![Invocation::new(Function::FINAL_READ, None, ())]
    }
}

/// The neighbours that `broadcast` proposes to each node, in the shape of that name: `line`,
/// `total`, `tree` to `tree4`, or else a grid.
#[must_use]
pub fn topology<'n>(shape: &str, nodes: &'n [String]) -> BTreeMap<&'n str, Vec<&'n str>> {
    let side = (nodes.len() as f64).sqrt().ceil() as usize;
    let are_linked = |low: usize, high: usize| match shape.strip_prefix("tree") {
        Some(children) => (high - 1) / children.parse().unwrap_or(2) == low,
        None if shape == "total" => true,
        None if shape == "line" => high == low + 1,
        None => high == low + side || (high == low + 1 && !high.is_multiple_of(side)),
    };

    let neighbours = |one: usize| {
        (0..nodes.len())
            .filter(|&other| other != one && are_linked(one.min(other), one.max(other)))
            .map(|other| nodes[other].as_str())
            .collect()
    };
    nodes.iter().enumerate().map(|(index, node)| (&**node, neighbours(index))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_are_those_of_maelstrom() {
        let nodes = ["a", "b", "c", "d", "e"].map(str::to_owned);
        let text =
            |shape| Vec::from_iter(topology(shape, &nodes).values().map(|names| names.concat()));
        assert_eq!(text("grid"), ["bd", "ace", "b", "ae", "bd"]);
        assert_eq!(text("line"), ["b", "ac", "bd", "ce", "d"]);
        assert_eq!(text("tree"), ["bc", "ade", "a", "b", "b"]);
        assert_eq!(text("tree3"), ["bcd", "ae", "a", "a", "b"]);
        assert_eq!(text("total")[2], "abde");
    }
}
