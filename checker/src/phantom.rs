//! No phantom: an operation that ended `fail` is never read or committed.
//!
//! `fail` means that an operation never happened and never will. The guarantee is violated if an
//! `ok` read of any level, at any time, returned the value of a failed write and no other write
//! explains it: every other write of that value that began before the read ended has failed, too. A
//! failed delete can be seen only by a read of no value that carries a version, which is that of a
//! delete. That is a violation if every delete that began before the read ended has failed. A read
//! of no value without a version may also be lost data, which other guarantees check.
//!
//! Only reads can show that a failed write was committed, since the nodes' own events contain no
//! values. So the verdict is `unknown` if a key has a failed write and no `ok` read since that
//! write began.
//!
//! The meaning of `fail` is Jepsen's. The forbidden anomaly is the aborted read, G1a, of Adya,
//! Liskov and O'Neil, *Generalized isolation level definitions* (ICDE 2000).

use crate::{
    history::{EventKind, Function, History, KeyId, Operation, ValueId},
    verdict::Verdict,
};

/// Checks no phantom.
pub(crate) fn check(history: &History) -> Verdict {
    Verdict::of_all(history.key_ids().map(|key| check_key(history, key)))
}

fn check_key(history: &History, key: KeyId) -> Verdict {
    let writes = history.on_key(key).filter(|operation| operation.is_write());
    let (mut failed, mut others): (Vec<&Operation>, Vec<&Operation>) =
        writes.partition(|write| write.outcome == EventKind::Fail);
    let Some(last_failed) = failed.last().copied() else {
        return Verdict::Holds;
    };
    failed.sort_by_key(|write| (write.value, write.invoked));
    others.sort_by_key(|write| (write.value, write.invoked));
    let mut seen_until = None;
    for read in history
        .on_key(key)
        .filter(|operation| operation.function == Function::Read && operation.is_ok())
    {
        seen_until = seen_until.max(Some(read.completed));
        if read.value == ValueId::ABSENT && read.version.is_none() {
            continue;
        }
        let Some(phantom) = first_of(&failed, read) else {
            continue;
        };
        if first_of(&others, read).is_none() {
            return violated(history, phantom, read);
        }
    }
    if seen_until > Some(last_failed.invoked) {
        return Verdict::Holds;
    }
    Verdict::unknown(format!(
        "the {} of {} in event {} failed, and no later read of the key shows whether it took effect",
        last_failed.function,
        history.key_name(key),
        last_failed.invoked + 1
    ))
}

/// The first of these writes, sorted by value, that may explain the result of a read.
fn first_of<'h>(writes: &[&'h Operation], read: &Operation) -> Option<&'h Operation> {
    let start = writes.partition_point(|write| write.value < read.value);
    let first = writes.get(start).copied()?;
    (first.value == read.value && first.invoked < read.completed).then_some(first)
}

fn violated(history: &History, phantom: &Operation, read: &Operation) -> Verdict {
    let key = history.key_name(read.key);
    let saw = history.value_text(read);
    let what = match phantom.function {
        Function::Delete => format!("every delete of {key} before had failed"),
        _ => format!("every write of {saw} before had failed"),
    };
    let why = format!("a read of {key} returned {saw}, but {what}");
    history.violation(why, [], [phantom, read])
}
