//! Lets the equal parts of transactions share their memory. No value changes.
//!
//! A completion repeats the steps of its invocation, and each read of a list repeats the reads
//! before it. Without sharing, these copies are two thirds of a history. They are dropped while the
//! history is read, so that the next events reuse their memory.

use super::Operation;
use crate::{
    map::{Map, Set},
    value::{List, Value},
};

/// Number of operations that share with each other. Equal parts are mostly close together, and
/// small tables are fast.
pub(super) const BATCH: usize = 1024;

/// The parts of the invocations in the present batch.
#[derive(Default)]
pub(super) struct Sharing {
    /// The names of steps, and the keys that are text.
    names: Set<Value>,
    /// The step that asks for the value of each key.
    requests: Map<Value, Value>,
}

/// What the rest of a batch has read from a list.
struct LaterReads {
    longest: List<Value>,
    next_step: Value,
}

impl Sharing {
    /// Lets an invocation share with the earlier ones.
    pub(super) fn share_input(&mut self, input: &mut Value) {
        if !input.is_transaction() {
            return;
        }

        for step in elements_mut(input) {
            let [f, key, value] = elements_mut(step) else { continue };
            self.share_name(f);
            self.share_name(key);

            if value.is_null() {
                let known = self.requests.entry(key.clone()).or_insert_with(|| step.clone());
                share(step, known);
            }
        }
    }

    fn share_name(&mut self, name: &mut Value) {
        if name.as_str().is_none() {
            return;
        }

        match self.names.get(name) {
            Some(known) => *name = known.clone(),
            None => drop(self.names.insert(name.clone())),
        }
    }

    /// Lets the reads of each list use the memory of the longest, and begins the next batch.
    pub(super) fn end_batch(&mut self, batch: &mut [Operation]) {
        self.names.clear();
        self.requests.clear();

        // Later reads are longer as a rule, so the batch is gone through from its end.
        let mut later_reads: Map<Value, LaterReads> = Map::default();
        let transactions = batch.iter_mut().rev().filter(|operation| operation.f() == "txn");
        for step in transactions.flat_map(|operation| elements_mut(&mut operation.output)) {
            let [_, key, Value::List(read)] = elements_mut(step) else { continue };
            let later = later_reads
                .entry(key.clone())
                .or_insert_with(|| LaterReads { longest: read.clone(), next_step: Value::Null });
            match later.longest.prefix(read.len()) {
                Some(prefix) if prefix == *read => *read = prefix,
                Some(_) => {}
                None => later.longest = read.clone(),
            }

            share(step, &later.next_step);
            later.next_step = step.clone();
        }
    }
}

/// Lets a completion share with its invocation: as a whole, or else element by element.
pub(super) fn share_output(output: &mut Value, input: &Value) {
    if share(output, input) {
        return;
    }

    for (element, known) in elements_mut(output).iter_mut().zip(input.as_list().unwrap_or(&[])) {
        share_output(element, known);
    }
}

/// Replaces a value by a known one if they are equal, and returns whether they are.
fn share(value: &mut Value, known: &Value) -> bool {
    let is_equal = value == known;
    if is_equal {
        *value = known.clone();
    }
    is_equal
}

/// The elements of a list that is not shared yet; none for any other value.
fn elements_mut(value: &mut Value) -> &mut [Value] {
    match value {
        Value::List(list) => list.get_mut().unwrap_or_default(),
        _ => &mut [],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::history::{History, Reading};

    /// The history of transactions that each read one of the lists, and then append to it.
    fn history(reads: &[Vec<usize>]) -> History {
        let mut lines = String::new();
        for (number, read) in reads.iter().enumerate() {
            for (kind, read) in [("invoke", json!(null)), ("ok", json!(read))] {
                let value = json!([["r", "x", read], ["append", "x", number]]);
                let event = json!({"process": 0, "type": kind, "f": "txn", "value": value});
                lines += &format!("{event}\n");
            }
        }
        History::parse(lines.as_bytes(), "history", &Reading::default()).unwrap()
    }

    fn read(operation: &Operation) -> &[Value] {
        let step = &operation.output.as_list().unwrap()[0];
        step.as_list().unwrap()[2].as_list().unwrap()
    }

    #[test]
    fn reads_keep_their_elements_whether_or_not_they_are_prefixes() {
        let list = |number: usize| (0..number % 7).map(|place| place * (number % 3)).collect();
        let reads: Vec<Vec<usize>> = (0..2 * BATCH + 1).map(list).collect();

        for (operation, expected) in history(&reads).operations().iter().zip(&reads) {
            let expected: Vec<Value> = expected.iter().map(|&element| element.into()).collect();
            assert_eq!(read(operation), expected);
        }
    }

    #[test]
    fn reads_of_a_growing_list_share_their_memory() {
        let reads: Vec<Vec<usize>> = (0..=BATCH).map(|count| (0..count / 100).collect()).collect();
        let history = history(&reads);

        let [early, late] = [100, BATCH - 1].map(|index| read(&history.operations()[index]));
        assert!(early.len() < late.len() && early.as_ptr() == late.as_ptr());
    }
}
