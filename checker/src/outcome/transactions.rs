//! Lists and registers that transactions write.
//!
//! Serializability and the weaker levels do not promise the order of real time. So a register has
//! lost a write only if the data proves it: the register is empty, or it has a value that an
//! acknowledged transaction has read or written, and then replaced.

use std::collections::BTreeMap;

use super::{
    elements::Collection,
    losses::{Finding, Losses, Node, Scope},
};
use crate::{
    error::Invalid,
    history::{History, Operation},
    map::{Map, Set},
    transactions::transaction::{self, Datatype, Step},
    value::Value,
};

/// Whether any transaction appends to a list.
pub(super) fn has_appends(history: &History) -> bool {
    history
        .operations()
        .iter()
        .filter_map(|operation| operation.input().as_list())
        .flatten()
        .filter_map(|step| step.as_list()?.first()?.as_str())
        .any(|function| function == "append")
}

/// Looks for each acknowledged append in the final reads.
pub(super) fn of_lists(history: &History, scope: Scope) -> Result<Losses<'_>, Invalid> {
    let (transactions, keys) = transaction::parse(history, Datatype::List)?;
    let mut lists: Vec<Collection<'_>> = keys.iter().map(|_| Collection::default()).collect();
    for (operation, steps) in history.operations().iter().zip(transactions.iter()) {
        if !operation.is_ok() {
            continue;
        }
        for step in steps {
            let list = &mut lists[step.key as usize];
            if step.is_write {
                list.added.entry(step.value).or_insert(operation);
            } else if operation.is_final() {
                list.reads.insert(operation.node(), (operation, step.seen(Datatype::List)));
            }
        }
    }

    let mut losses = Losses::new(history, "append", scope);
    for (list, (_, key)) in lists.iter().zip(&keys) {
        list.check(&mut losses, &|| format!(" on key {}", key.brief()));
    }
    Ok(losses)
}

/// What the history shows of one register.
#[derive(Default)]
struct Register<'h> {
    /// The values of all writes that have not failed.
    written: Set<&'h Value>,
    /// The last write of each acknowledged transaction.
    acknowledged: Vec<(&'h Operation, &'h Value)>,
    /// The acknowledged values that have replaced each value.
    successors: Map<&'h Value, Vec<&'h Value>>,
    /// The last final read of each node, and its value.
    reads: BTreeMap<Node, (&'h Operation, &'h Value)>,
}

impl<'h> Register<'h> {
    /// Adds the last write of a transaction to this register. `earlier` are the steps before it.
    fn acknowledge(&mut self, operation: &'h Operation, write: &Step<'h>, earlier: &[Step<'h>]) {
        self.acknowledged.push((operation, write.value));
        for step in earlier.iter().filter(|step| step.key == write.key) {
            self.successors.entry(step.value).or_default().push(write.value);
        }
    }

    /// The values that are known to be newer than `value`.
    fn newer_than(&self, value: &'h Value) -> Set<&'h Value> {
        let mut newer = Set::default();
        let mut pending = vec![value];
        while let Some(older) = pending.pop() {
            let successors = self.successors.get(older).into_iter().flatten().copied();
            pending.extend(successors.filter(|successor| newer.insert(*successor)));
        }

        // A cycle is an anomaly of isolation, and proves no order.
        if newer.contains(value) { Set::default() } else { newer }
    }

    fn check(&self, key: &Value, scope: Scope, losses: &mut Losses<'h>) {
        let mut reads = Vec::new();
        for &(read, value) in self.reads.values() {
            // A node may apply the writes of others in any order, and has still kept its own.
            let newer = match scope {
                Scope::EveryNode => self.newer_than(value),
                Scope::OwnNode => Set::default(),
            };
            reads.push((read, value, newer));

            if !value.is_null() && !self.written.contains(value) && !self.acknowledged.is_empty() {
                losses.doubt(|| {
                    format!(
                        "the final read of key {} shows {}, which no write explains",
                        key.brief(),
                        value.brief()
                    )
                });
            }
        }

        for &(write, written) in &self.acknowledged {
            let findings = reads.iter().map(|(read, value, newer)| {
                let is_missing = value.is_null() || newer.contains(written);
                (*read, if is_missing { Finding::Missing } else { Finding::Kept })
            });
            losses.record(write, findings, || {
                format!("the write of {} to key {}", written.brief(), key.brief())
            });
        }
    }
}

/// Compares the last writes of each acknowledged transaction with the final reads.
pub(super) fn of_registers(history: &History, scope: Scope) -> Result<Losses<'_>, Invalid> {
    let (transactions, keys) = transaction::parse(history, Datatype::Register)?;
    let mut registers: Vec<Register<'_>> = keys.iter().map(|_| Register::default()).collect();
    for (operation, steps) in history.operations().iter().zip(transactions.iter()) {
        if operation.is_failed() {
            continue;
        }
        for (index, step) in steps.iter().enumerate() {
            let register = &mut registers[step.key as usize];
            if !step.is_write {
                if operation.is_final() {
                    register.reads.insert(operation.node(), (operation, step.value));
                }
                continue;
            }

            register.written.insert(step.value);
            let overwrites = |later: &Step<'_>| later.is_write && later.key == step.key;
            if operation.is_ok() && !steps[index + 1..].iter().any(overwrites) {
                register.acknowledge(operation, step, &steps[..index]);
            }
        }
    }

    let mut losses = Losses::new(history, "write", scope);
    for (register, (_, key)) in registers.iter().zip(&keys) {
        register.check(key, scope, &mut losses);
    }
    Ok(losses)
}
