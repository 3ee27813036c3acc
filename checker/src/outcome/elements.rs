//! Collections in which no write replaces another: each final read has every acknowledged element.

use std::collections::BTreeMap;

use super::losses::{Finding, Losses, Node, Scope};
use crate::{
    error::Invalid,
    history::{History, Operation},
    map::{Map, Set},
    value::Value,
};

/// What the history shows of one set or list.
#[derive(Default)]
pub(super) struct Collection<'h> {
    /// Each acknowledged element, and the first operation that added it.
    pub(super) added: Map<&'h Value, &'h Operation>,
    /// The last final read of each node, and its elements.
    pub(super) reads: BTreeMap<Node, (&'h Operation, &'h [Value])>,
}

impl<'h> Collection<'h> {
    /// Records the findings on all elements. `place` names the collection: " on key 3".
    pub(super) fn check(&self, losses: &mut Losses<'h>, place: &dyn Fn() -> String) {
        let reads: Vec<(&Operation, Set<&Value>)> = self
            .reads
            .values()
            .map(|(read, elements)| (*read, elements.iter().collect()))
            .collect();

        for (element, add) in &self.added {
            let findings = reads.iter().map(|(read, elements)| {
                (*read, if elements.contains(element) { Finding::Kept } else { Finding::Missing })
            });
            losses.record(add, findings, || format!("element {}{}", element.brief(), place()));
        }
    }
}

/// Looks for each acknowledged element of a set in the final reads.
pub(super) fn of_set(history: &History) -> Result<Losses<'_>, Invalid> {
    let mut losses = Losses::new(history, "element", Scope::EveryNode);
    for key in history.key_ids() {
        let mut set = Collection::default();
        for operation in history.on_key(key).filter(|operation| operation.is_ok()) {
            match operation.f() {
                "add" | "broadcast" => {
                    set.added.entry(operation.input()).or_insert(operation);
                }
                "read" | "final-read" if operation.is_final() => {
                    set.reads.insert(operation.node(), (operation, operation.elements()?));
                }
                "read" => {}
                _ => return Err(operation.unknown_function("add, broadcast or read")),
            }
        }
        set.check(&mut losses, &|| history.on(key));
    }
    Ok(losses)
}
