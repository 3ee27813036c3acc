//! Monotonic reads: from read to read, a session never goes back.
//!
//! For two reads `r1 < r2` in scope, of one session and key, version(r2) ≥ version(r1). Both rules
//! are applied wherever possible:
//! - *By value*: r1 returned x and r2 returned y, and every write of y that began before r2 ended
//!   had ended, `ok`, before any write of x began. Failed and indeterminate writes could have taken
//!   effect late, so they explain the result. Values that no client wrote are left to other
//!   guarantees. If y is no value, the deletes may explain it; the initial state may not, since x
//!   had been seen. If x is no value, it may be the initial state, and nothing is older than that.
//!   This rule needs only the order of the lines, so it is always sound.
//! - *By version*: r2 carries a version below that of r1.
//!
//! As for read-your-writes, versions that contradict each other on a key are not used. Then the
//! verdict is `unknown` if the values alone do not decide.

use std::collections::BTreeMap;

use super::{Highest, in_scope, in_sequence, is_older_than, sources, undecided, why_older};
use crate::{
    history::{History, KeyId, Operation, Position, Session, ValueId, sort_by_completion},
    verdict::Verdict,
    versions::VersionIndex,
};

/// Checks monotonic reads.
pub(crate) fn check<'h>(history: &'h History, versions: &VersionIndex<'h>) -> Verdict {
    Verdict::of_all(history.key_ids().map(|key| {
        let on_key = OnKey { history, versions, writers: versions.writers(key), key };
        let reads = history
            .on_key(key)
            .filter(|operation| operation.is_ok() && !operation.is_write() && in_scope(operation));
        on_key.check(reads.collect())
    }))
}

/// The check of one key.
struct OnKey<'a, 'h> {
    history: &'h History,
    versions: &'a VersionIndex<'h>,
    /// The writes of the key, by value.
    writers: &'a [&'h Operation],
    key: KeyId,
}

/// The session's reads of a key so far.
#[derive(Default)]
struct ReadHistory<'h> {
    /// The reads that have ended, in that order.
    ended: Vec<&'h Operation>,
    highest: Highest<'h>,
    newest: Option<Newest<'h>>,
}

/// The read that saw the newest write, as far as the values show.
#[derive(Clone, Copy)]
struct Newest<'h> {
    read: &'h Operation,
    /// The earliest position at which that write may have begun.
    write_begun: Position,
}

impl<'h> OnKey<'_, 'h> {
    /// Checks the reads of the key, given in the order of their invocations.
    fn check(&self, reads: Vec<&'h Operation>) -> Verdict {
        let mut by_end = reads.clone();
        sort_by_completion(&mut by_end);
        let mut by_end = by_end.into_iter().peekable();

        let mut sessions: BTreeMap<Session, ReadHistory<'h>> = BTreeMap::new();
        let mut verdict = Verdict::Holds;
        for read in reads {
            while let Some(before) = by_end.next_if(|before| before.precedes(read)) {
                self.add(sessions.entry(before.session()).or_default(), before);
            }
            let Some(seen) = sessions.get(&read.session()) else {
                continue;
            };

            // The rule by value is always sound, so it comes first.
            if let Some(newest) = seen.newest
                && is_older_than(newest.write_begun, self.writers, read)
            {
                return self.violated(newest.read, read);
            }

            // An undecided read does not end the check: a later one may show a violation.
            if let Some(contradiction) = self.versions.contradiction(self.key) {
                if verdict.holds() && !self.certainly_in_order(seen, read) {
                    verdict = undecided(contradiction);
                }
                continue;
            }

            if let Some(before) = seen.highest.0
                && read.version().is_some()
                && read.version() < before.version()
            {
                return self.violated(before, read);
            }
        }
        verdict
    }

    /// Adds a read that has ended to what its session has seen.
    fn add(&self, seen: &mut ReadHistory<'h>, read: &'h Operation) {
        seen.ended.push(read);
        seen.highest.add(read);

        // This may be the initial state, and nothing is older than that.
        if read.value == ValueId::INITIAL {
            return;
        }
        if let Some(write) = sources(self.writers, read.value, read).next()
            && seen.newest.is_none_or(|newest| newest.write_begun < write.invoked)
        {
            seen.newest = Some(Newest { read, write_begun: write.invoked });
        }
    }

    /// Whether the values alone show that a read is not older than those before it. It is enough to
    /// compare it with the reads that have no other read between: the order of the writes that they
    /// saw is transitive.
    fn certainly_in_order(&self, seen: &ReadHistory<'h>, read: &Operation) -> bool {
        let begun = seen.ended.iter().map(|before| before.invoked).max();
        seen.ended
            .iter()
            .rev()
            .take_while(|before| Some(before.completed) >= begun)
            .all(|before| self.is_newer_than(before, read))
    }

    /// Whether `read` saw the same write as `before` or a later one, whichever writes they saw.
    fn is_newer_than(&self, before: &Operation, read: &Operation) -> bool {
        let mut later = sources(self.writers, read.value, read).peekable();
        if later.peek().is_none() {
            // The read can only have returned the initial state, and so did the earlier one.
            let mut earlier = sources(self.writers, before.value, before);
            return read.value == before.value
                && read.value == ValueId::INITIAL
                && earlier.next().is_none();
        }

        later.all(|later| {
            sources(self.writers, before.value, before)
                .all(|earlier| earlier.invoked == later.invoked || earlier.precedes(later))
        })
    }

    fn violated(&self, before: &'h Operation, read: &'h Operation) -> Verdict {
        let because = why_older(before, read);
        let why = format!("{}: {because}", in_sequence(self.history, before, read));

        let source = |of: &'h Operation| sources(self.writers, of.value, of).next();
        let proof = [source(before), source(read), Some(before), Some(read)];
        self.history.violation(why, [], proof.into_iter().flatten())
    }
}
