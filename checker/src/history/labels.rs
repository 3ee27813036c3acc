//! Unknown fields of a file that may tell objects apart, as the field `key` does.

use super::{History, KeyTable, Name, Operation, names};
use crate::{
    map::{Map, Set},
    value::Value,
};

/// An unknown field of the invocations.
#[derive(Clone, Debug)]
pub(crate) struct Label {
    pub(crate) name: String,
    /// The first line that has it.
    pub(crate) line: u32,
    /// Whether its name suggests an object.
    pub(crate) is_like_key: bool,
    values: Set<Value>,
    /// The index of its value, by the number of the operation.
    indexes: Vec<Option<u32>>,
}

impl Label {
    pub(crate) fn new(name: &str, line: u32, is_like_key: bool) -> Self {
        Self { name: name.to_owned(), line, is_like_key, values: Set::default(), indexes: vec![] }
    }

    /// Records its value for the latest operation.
    pub(crate) fn set(&mut self, number: usize, value: &Value) {
        let (index, _) = self.values.insert_full(value.clone());
        self.indexes.resize(number, None);
        self.indexes.push(Some(index as u32));
    }

    /// The number of its different values.
    pub(crate) fn value_count(&self) -> usize {
        self.values.len()
    }

    fn of(&self, operation: &Operation) -> Option<u32> {
        self.indexes.get(operation.number as usize).copied().flatten()
    }

    /// Whether it is used as keys are: every operation has one, a process changes between them, and
    /// different functions share one. A name of the client, of the request or of its method is not.
    pub(crate) fn is_used_as_key(&self, history: &History) -> bool {
        let mut of_process = Map::default();
        let mut functions = Map::default();
        let mut is_changed = false;
        let mut is_shared = false;

        for operation in history.operations() {
            let Some(value) = self.of(operation) else { return false };
            is_changed |= *of_process.entry(operation.process).or_insert(value) != value;
            is_shared |= *functions.entry(value).or_insert(operation.f()) != operation.f();
        }
        is_changed && is_shared
    }
}

impl History {
    /// The history in which the label is a part of each key.
    pub(crate) fn split_by(&self, label: &Label) -> Self {
        let mut history = self.clone();
        let mut table = KeyTable::default();
        for operation in &mut history.operations {
            let key = Value::from([self.key(operation).clone(), label.of(operation).into()]);
            operation.key = table.id(&Name::Other(key));
        }

        history.keys = names(table);
        history.index();
        history
    }
}
