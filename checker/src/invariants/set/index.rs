//! What the reads of one set show of each element, as in Jepsen's `set-full`.

use crate::{
    error::Invalid,
    history::{NEVER, Operation},
    map::Map,
    value::Value,
};

/// What the history shows of an element.
#[derive(Default)]
pub(crate) struct Element<'h> {
    /// The first add that did not fail, or else the first one.
    pub(crate) add: Option<&'h Operation>,
    /// The operation that first showed that the element is in the set.
    pub(crate) known: Option<&'h Operation>,
    /// Number of the last read that returned it, counted from 1 by invocation.
    pub(crate) last_present: usize,
    /// Number of the last read before that which did not.
    pub(crate) last_absent: usize,
    pub(crate) is_unexpected: bool,
    is_duplicated: bool,
}

/// Reason why a read must not have returned an element.
#[derive(Clone, Copy)]
pub(crate) enum Flaw {
    Duplicated,
    NeverAdded,
    AddFailed,
    AddedLater,
}

/// An `ok` read with its result.
#[derive(Clone, Copy)]
pub(crate) struct Read<'h> {
    pub(crate) operation: &'h Operation,
    pub(crate) values: &'h [Value],
}

/// A read with a wrong element.
pub(crate) struct WrongRead<'h> {
    pub(crate) read: &'h Operation,
    pub(crate) value: &'h Value,
    pub(crate) add: Option<&'h Operation>,
    pub(crate) flaw: Flaw,
}

/// The elements and the reads of one set.
#[derive(Default)]
pub(crate) struct Index<'h> {
    pub(crate) elements: Map<&'h Value, Element<'h>>,
    /// By invocation.
    pub(crate) reads: Vec<Read<'h>>,
    /// For each element, the first read that has it twice, and the first that no add explains.
    pub(crate) wrong: Vec<WrongRead<'h>>,
}

impl<'h> Element<'h> {
    /// Notes an operation that shows the element. The first to complete makes it known.
    fn show(&mut self, operation: &'h Operation) {
        if operation.completed < self.known.map_or(NEVER, |known| known.completed) {
            self.known = Some(operation);
        }
    }

    /// Reason why no add explains that the read has this element.
    fn unexplained(&self, read: &Operation) -> Option<Flaw> {
        match self.add {
            None => Some(Flaw::NeverAdded),
            Some(add) if add.is_failed() => Some(Flaw::AddFailed),
            Some(add) => read.precedes(add).then_some(Flaw::AddedLater),
        }
    }
}

impl<'h> Index<'h> {
    pub(crate) fn new(operations: impl Iterator<Item = &'h Operation>) -> Result<Self, Invalid> {
        let mut index = Self::default();
        for operation in operations {
            match operation.f() {
                "add" | "broadcast" => index.add(operation),
                "read" | "final-read" if operation.is_ok() => {
                    index.reads.push(Read { operation, values: operation.elements()? });
                }
                "read" | "final-read" => {}
                _ => return Err(operation.unknown_function("add or read")),
            }
        }

        // A read may return an element whose add was invoked after it, so all adds come first.
        for number in 1..=index.reads.len() {
            index.apply_read(number);
        }
        Ok(index)
    }

    fn add(&mut self, add: &'h Operation) {
        let element = self.elements.entry(add.input()).or_default();
        if element.add.is_none_or(|first| first.is_failed() && !add.is_failed()) {
            element.add = Some(add);
        }
        if add.is_ok() {
            element.show(add);
        }
    }

    fn apply_read(&mut self, number: usize) {
        let Read { operation: read, values } = self.reads[number - 1];
        for value in values {
            let element = self.elements.entry(value).or_default();
            let add = element.add;
            if element.last_present == number && !element.is_duplicated {
                element.is_duplicated = true;
                self.wrong.push(WrongRead { read, value, add, flaw: Flaw::Duplicated });
            }
            if !element.is_unexpected
                && let Some(flaw) = element.unexplained(read)
            {
                element.is_unexpected = true;
                self.wrong.push(WrongRead { read, value, add, flaw });
            }

            // A gap in the numbers shows an absence, so no read visits the elements that it lacks.
            if element.last_present + 1 < number {
                element.last_absent = number - 1;
            }
            element.last_present = number;
            element.show(read);
        }
    }
}
