//! Explanation of a conflict that a fast path found: one sentence and a few operations.

use super::actions::{Conflict, Register};
use crate::{
    history::{Access, History, KeyId, Operation, ValueId},
    verdict::Evidence,
};

/// Explains a conflict. `history` has the operations as reads and writes.
pub(super) fn evidence(
    history: &History,
    key: KeyId,
    register: &Register,
    conflict: &Conflict,
) -> Evidence {
    let operation = |index: u32| {
        let action = &register.actions[index as usize];
        let is_it =
            |it: &&Operation| it.invoked == action.invoked && it.is_write() == action.is_write;
        history
            .on_key(key)
            .find(is_it)
            .expect("an action of the register is an operation on its key")
    };
    // All attempts to write what an operation read or wrote.
    let writes = |value: ValueId| {
        let is_attempt = |it: &Operation| it.is_write() || it.access == Access::FailedCas;
        history.on_key(key).filter(move |it| is_attempt(it) && it.value == value)
    };
    let (why, proof) = match *conflict {
        Conflict::NeverWritten { read } | Conflict::ReadBeforeWrite { read } => {
            let read = operation(read);
            let seen = history.observation(read);
            let failed = writes(read.value).rfind(|it| it.invoked < read.completed);
            match (failed, writes(read.value).next()) {
                (Some(failed), _) => (
                    format!("{seen}, but every earlier write of that value had failed"),
                    vec![failed, read],
                ),
                (_, Some(write)) => {
                    (format!("{seen} before the write of that value began"), vec![read, write])
                }
                _ => (format!("{seen}, which no client wrote"), vec![read]),
            }
        }
        Conflict::Stale { source, over, read } => {
            let (over, read) = (operation(over), operation(read));
            let (seen, written) = (history.observation(read), history.text(over));
            let why = format!("{seen}, although {written} had been written before it began");
            (why, source.map(operation).into_iter().chain([over, read]).collect())
        }
        Conflict::BothSides { around: (before, after), between: (begun, ended) } => {
            // One operation may lie between by itself.
            let lies_between = |index: &u32| {
                let it = operation(*index);
                before.is_none_or(|before| operation(before).precedes(it))
                    && it.precedes(operation(after))
            };
            let alone = [ended, begun]
                .into_iter()
                .filter(lies_between)
                .max_by_key(|it| operation(*it).is_write());
            let (begun, ended) = alone.map_or((begun, ended), |it| (it, it));
            let (outer, inner) = (operation(after), operation(begun));
            let why = format!(
                "{} came both before and after {}, and nothing can have written it a second time",
                history.text(outer),
                history.text(inner),
            );
            let mut proof: Vec<&Operation> =
                before.into_iter().chain([begun, ended, after]).map(operation).collect();
            for value in [outer.value, inner.value] {
                let is_shown = proof.iter().any(|it| it.is_write() && it.value == value);
                proof.extend(writes(value).find(|it| !is_shown && !it.is_failed()));
            }
            (why, proof)
        }
    };
    history.evidence(why, proof)
}
