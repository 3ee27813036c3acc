//! Monotonic writes and writes-follow-reads: a session's write comes after the session's earlier
//! writes and reads.
//!
//! - **Monotonic writes.** For two `ok` writes `w1 < w2` of one session and key, version(w1) <
//!   version(w2).
//! - **Writes follow reads.** For a read `r` in scope and an `ok` write `w` with `r < w`, of one
//!   session and key, version(r) < version(w). A read of no value without a version binds nothing,
//!   since the write that it saw is unknown.
//!
//! Both concern the order in which writes take effect. Only versions show it. So a completion
//! without a version makes the verdict `unknown`, as soon as there is a pair to check. A version
//! that does not rise is always a violation. But if the versions on a key contradict each other, a
//! rising one proves nothing, and the verdict is `unknown`.

use std::collections::BTreeMap;

use super::{Highest, in_scope, in_sequence, sources};
use crate::{
    history::{Access, History, KeyId, Operation, Session, ValueId, sort_by_completion},
    verdict::Verdict,
    versions::VersionIndex,
};

/// Checks monotonic writes.
pub(crate) fn monotonic_writes(history: &History, versions: &VersionIndex<'_>) -> Verdict {
    check(history, versions, Operation::is_write)
}

/// Checks writes-follow-reads.
pub(crate) fn writes_follow_reads(history: &History, versions: &VersionIndex<'_>) -> Verdict {
    check(history, versions, |operation| {
        let saw_something = operation.version().is_some() || operation.value != ValueId::INITIAL;
        match operation.access {
            // Nothing comes between a compare-and-set and what it read, so its own version counts.
            Access::Cas => true,
            Access::Read => in_scope(operation) && saw_something,
            _ => false,
        }
    })
}

/// The operations that a session's later writes must come after.
#[derive(Default)]
struct Bound<'h> {
    highest: Highest<'h>,
    /// The first of them that has no version, and so cannot be compared.
    without_version: Option<&'h Operation>,
}

/// Checks that each write comes after those earlier operations of its session that `binds` selects.
fn check(
    history: &History,
    versions: &VersionIndex<'_>,
    binds: impl Fn(&Operation) -> bool,
) -> Verdict {
    Verdict::of_all(history.key_ids().map(|key| check_key(history, versions, key, &binds)))
}

fn check_key<'h>(
    history: &'h History,
    versions: &VersionIndex<'_>,
    key: KeyId,
    binds: &impl Fn(&Operation) -> bool,
) -> Verdict {
    let answered: Vec<&Operation> =
        history.on_key(key).filter(|operation| operation.is_ok()).collect();
    let mut by_end: Vec<&Operation> =
        answered.iter().copied().filter(|operation| binds(operation)).collect();
    sort_by_completion(&mut by_end);
    let mut by_end = by_end.into_iter().peekable();

    let mut sessions: BTreeMap<Session, Bound<'h>> = BTreeMap::new();
    let mut verdict = Verdict::Holds;
    let mut has_pairs = false;
    for write in answered.iter().copied().filter(|write| write.is_write()) {
        while let Some(before) = by_end.next_if(|before| before.precedes(write)) {
            let bound = sessions.entry(before.session()).or_default();
            bound.highest.add(before);
            if before.version().is_none() {
                bound.without_version.get_or_insert(before);
            }
        }
        let Some(bound) = sessions.get(&write.session()) else {
            continue;
        };
        has_pairs = true;

        if let Some(before) = bound.highest.0
            && write.version().is_some()
            && write.version() <= before.version()
        {
            return violated(history, versions, before, write);
        }
        if verdict.holds() {
            verdict = comparable(history, bound, write);
        }
    }

    // Rising versions prove nothing if the versions contradict each other.
    if has_pairs
        && verdict.holds()
        && let Some(contradiction) = versions.contradiction(key)
    {
        return Verdict::unknown(format!("the versions contradict each other: {contradiction}"));
    }
    verdict
}

/// `holds` if a write and all operations that bind it have versions, and `unknown` otherwise.
fn comparable(history: &History, bound: &Bound<'_>, write: &Operation) -> Verdict {
    let without = match bound.without_version {
        Some(before) => before,
        None if write.version().is_none() => write,
        None => return Verdict::Holds,
    };

    Verdict::unknown(format!(
        "event {} is a {} of {}, and its reply has no version, which is needed to order the writes",
        without.invoked + 1,
        without.f,
        history.key_name(without.key)
    ))
}

fn violated(
    history: &History,
    versions: &VersionIndex<'_>,
    before: &Operation,
    write: &Operation,
) -> Verdict {
    let because = match (before.version(), write.version()) {
        (Some(before), Some(write)) => {
            format!("the new version {write} does not come after {before}")
        }
        _ => "the new version does not come after the old one".to_owned(),
    };
    let why = format!("{}: {because}", in_sequence(history, before, write));

    // After a read, the evidence also shows the write that was read.
    let source = sources(versions.writers(write.key), before.value, before).find(|source| {
        let may_be_source = source.version().is_none() || source.version() == before.version();
        !before.is_write() && source.invoked != write.invoked && may_be_source
    });
    history.violation(why, [], [before, write].into_iter().chain(source))
}
