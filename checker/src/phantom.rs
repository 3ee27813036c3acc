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
//! write began. A failed compare-and-set needs no such read: a mismatch is its usual result. It is
//! a phantom only if its new value is read, and nothing else wrote that.
//!
//! The meaning of `fail` is Jepsen's. The forbidden anomaly is the aborted read, G1a, of Adya,
//! Liskov and O'Neil, *Generalized isolation level definitions* (ICDE 2000).

use crate::{
    history::{Access, History, KeyId, Operation, ValueId, sort_by_value},
    verdict::Verdict,
};

/// Checks no phantom.
pub(crate) fn check(history: &History) -> Verdict {
    Verdict::of_all(history.key_ids().map(|key| check_key(history, key)))
}

fn check_key(history: &History, key: KeyId) -> Verdict {
    let (mut failed, mut others): (Vec<&Operation>, Vec<&Operation>) = history
        .on_key(key)
        .filter(|operation| operation.is_write() || operation.access == Access::FailedCas)
        .partition(|write| write.is_failed());
    if failed.is_empty() {
        return Verdict::Holds;
    }

    // A failed compare-and-set needs no later read, and is no write here.
    let last_failed = failed.iter().copied().rfind(|write| write.is_write());
    sort_by_value(&mut failed);
    sort_by_value(&mut others);

    let mut seen_until = None;
    for read in history.on_key(key).filter(|operation| !operation.is_write() && operation.is_ok()) {
        seen_until = seen_until.max(Some(read.completed));

        // This may be the initial state or lost data, so it does not show a failed delete.
        if read.value == ValueId::INITIAL && read.version().is_none() {
            continue;
        }
        if let Some(phantom) = first_of(&failed, read)
            && first_of(&others, read).is_none()
        {
            return violated(history, phantom, read);
        }
    }

    let Some(last_failed) = last_failed.filter(|write| seen_until <= Some(write.invoked)) else {
        return Verdict::Holds;
    };
    Verdict::unknown(format!(
        "the {} of {} in event {} failed, and no later read of the key shows whether it took \
         effect",
        last_failed.f,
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
    let seen = history.observation(read);
    let why = format!("{seen}, but every earlier {} had failed", phantom.source_text());
    history.violation(why, [], [phantom, read])
}
