//! Explanation of a key without a linearization: one sentence and a few operations.

use super::register::{Conflict, Register};
use crate::{
    history::{History, KeyId},
    verdict::Verdict,
};

/// Maximum number of operations in a violation.
const WITNESSES_MAX: usize = 5;

/// Explains a conflict as a violation with evidence.
pub(super) fn violation(
    history: &History,
    key: KeyId,
    register: &Register,
    conflict: &Conflict,
) -> Verdict {
    let operation = |index: u32| {
        let invoked = register.actions[index as usize].invoked;
        let mut operations = history.on_key(key);
        let operation = operations.find(|operation| operation.invoked == invoked);
        operation.expect("an action of the register is an operation on its key")
    };
    let text = |index: u32| history.value_text(operation(index));
    let (why, mut proof) = explain(history.key_name(key), register, conflict, text);
    proof.sort_unstable(); // Actions are in the order of their invocations.
    proof.dedup();
    let skipped = proof.len().saturating_sub(WITNESSES_MAX);
    history.violation(why, [], proof[skipped..].iter().copied().map(operation))
}

/// Describes the conflict in one sentence, and returns the actions that prove it.
fn explain(
    name: &str,
    register: &Register,
    conflict: &Conflict,
    text: impl Fn(u32) -> String,
) -> (String, Vec<u32>) {
    match *conflict {
        Conflict::NeverWritten { read } => {
            let value = text(read);
            let why =
                format!("a read of {name} returned {value}, which no client had begun to write");
            let latest = latest_before(register, read);
            (why, latest.into_iter().chain([read]).collect())
        }
        Conflict::ReadBeforeWrite { read, write } => {
            let value = text(read);
            let why = format!("a read of {name} returned {value} before the write of it began");
            (why, vec![read, write])
        }
        Conflict::Stale { source, over, read } => {
            let (value, over_value) = (text(read), text(over));
            let why = format!(
                "a read of {name} returned {value}, although {name} = {over_value} had been written before it began"
            );
            (why, source.into_iter().chain([over, read]).collect())
        }
        Conflict::BothSides { around: (before, after), between: (begun, ended) } => {
            let (outer, inner) = (text(after), text(begun));
            let why = format!(
                "{name} = {outer} came both before and after {name} = {inner}, without a write in between"
            );
            let proof = before.into_iter().chain([begun, ended, after]);
            (why, proof.collect())
        }
        Conflict::Search => {
            let count = register.actions.len();
            let shown = match count {
                0..=WITNESSES_MAX => String::new(),
                _ => format!(" (the last {WITNESSES_MAX} are shown)"),
            };
            let why = format!(
                "no order of these {count} operations on {name} explains their results{shown}"
            );
            (why, (0..count as u32).collect())
        }
    }
}

/// The acknowledged write that ended last before a read began. The read might have returned its
/// value.
fn latest_before(register: &Register, read: u32) -> Option<u32> {
    let begun = register.actions[read as usize].invoked;
    let earlier = (0..register.actions.len() as u32).filter(|&index| {
        let action = &register.actions[index as usize];
        action.is_write && action.completed < begun
    });
    earlier.max_by_key(|&index| register.actions[index as usize].completed)
}
