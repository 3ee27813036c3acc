//! Lets the equal parts of transactions share their memory. No value changes.
//!
//! A completion repeats the steps of its invocation, and each read of a list repeats the reads
//! before it. Without sharing, these copies are two thirds of a history. They are close to each
//! other, so the operations are handled in batches while the history is read: the tables stay
//! small, and the next batch reuses the memory that was freed.

use super::Operation;
use crate::{
    map::{Map, Set},
    value::{List, Value},
};

/// Number of operations in a batch.
pub(super) const BATCH: usize = 1024;

/// The values of a batch that others can share.
#[derive(Default)]
struct Shared {
    /// The longest list that was read from each key.
    longest: Map<Value, List<Value>>,
    /// The names of steps, and their keys.
    names: Set<Value>,
    steps: Set<Value>,
}

/// Replaces the steps of the transactions among these operations by shared ones.
pub(super) fn share_steps(operations: &mut [Operation]) {
    let mut shared = Shared::default();

    // The latest read of a key is its longest, as a rule.
    for operation in operations.iter_mut().rev() {
        if !operation.input.is_transaction() {
            continue;
        }
        for transaction in [&mut operation.output, &mut operation.input] {
            for step in elements_mut(transaction).into_iter().flatten() {
                shared.share_step(step);
            }
        }
        if operation.output == operation.input {
            operation.output = operation.input.clone();
        }
    }
}

fn elements_mut(value: &mut Value) -> Option<&mut [Value]> {
    match value {
        Value::List(list) => list.get_mut(),
        _ => None,
    }
}

impl Shared {
    fn share_step(&mut self, step: &mut Value) {
        if let Some(known) = self.steps.get(step) {
            *step = known.clone();
            return;
        }

        if let Some([f, key, value]) = elements_mut(step) {
            self.share_name(f);
            self.share_name(key);
            if let Value::List(read) = value {
                self.share_read(key, read);
            }
        }
        self.steps.insert(step.clone());
    }

    fn share_name(&mut self, name: &mut Value) {
        if name.as_str().is_some() {
            let (index, _) = self.names.insert_full(name.clone());
            *name = self.names[index].clone();
        }
    }

    fn share_read(&mut self, key: &Value, read: &mut List<Value>) {
        let longest = self.longest.entry(key.clone()).or_insert_with(|| read.clone());
        match longest.prefix(read.len()) {
            Some(prefix) if prefix == *read => *read = prefix,
            Some(_) => {}
            None => *longest = read.clone(),
        }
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
