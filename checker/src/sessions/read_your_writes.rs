//! Read-your-writes: a session reads nothing older than its own writes.
//!
//! **read-your-writes.** After a session's `ok` write `w` of a key (a delete is a write), its reads
//! in scope return a version ≥ version(w). Without versions: never the value of a write `w'` with
//! `w' < w`, and no value only if a delete can explain it. Its own `info` writes bind nothing.
//!
//! Both rules are applied wherever possible:
//! - *By value*: the read returned x, and every write of x that began before the read ended had
//!   ended, `ok`, before `w` began. Failed and indeterminate writes could have taken effect late,
//!   so they explain the result. Values that no client wrote are left to other guarantees. This
//!   rule needs only the order of the lines, so it is always sound.
//! - *By version*: the read carries a version below that of `w`. A read of no value without a
//!   version is left to the rule by value: a delete that the store no longer remembers may explain
//!   it.
//!
//! The rule by version is only as good as the versions (`versions`). If they contradict each other
//! on a key, it is not applied, and the verdict is `unknown` if the values alone do not decide. By
//! value, a read is certainly in order if it returned the value of `w`. The same holds for a value
//! that was written only by writes that began after `w` had ended.
//!
//! **read-your-writes on a stable writer.** The same rules, but only for a write and a read that
//! one node answered. From the write's invocation to the read's completion, there must be no
//! `promoted`, `demoted` or `started` of any member of that shard. A single writer without fencing
//! guarantees this much. Here versions need to be consistent only within one such period at one
//! node.

use std::{cell::OnceCell, collections::BTreeMap};

use super::{Highest, in_scope, in_sequence, is_older_than, sources, undecided, why_older};
use crate::{
    history::{History, Level, Operation, Session},
    node_events::{NodeEvent, Transition},
    verdict::Verdict,
    versions::{VersionIndex, contradiction},
};

/// Checks read-your-writes.
pub(crate) fn check(history: &History, versions: &VersionIndex<'_>) -> Verdict {
    Verdict::of_all(history.key_ids().map(|key| {
        let operations: Vec<&Operation> =
            history.on_key(key).filter(|operation| operation.is_ok()).collect();
        let contradiction = || versions.contradiction(key);
        check_period(history, versions.writers(key), &operations, in_scope, contradiction)
    }))
}

/// Checks read-your-writes on a stable writer.
pub(crate) fn check_stable(
    history: &History,
    versions: &VersionIndex<'_>,
    events: &[NodeEvent],
) -> Verdict {
    let nameless = |operation: &&Operation| operation.is_ok() && operation.node().is_none();
    if let Some(operation) = history.operations().iter().find(nameless) {
        let line = operation.invoked + 1;
        return Verdict::unknown(format!("the reply to event {line} names no node"));
    }

    let changes = Changes::new(events);
    let is_at_writer = |read: &Operation| read.level() != Some(Level::Replica);
    Verdict::of_all(history.key_ids().map(|key| {
        let mut periods: BTreeMap<StablePeriod, Vec<&Operation>> = BTreeMap::new();
        for operation in history.on_key(key).filter(|operation| operation.is_ok()) {
            if let Some(period) = changes.period(operation) {
                periods.entry(period).or_default().push(operation);
            }
        }

        Verdict::of_all(periods.values().map(|operations| {
            // Versions need to be consistent only within the period.
            let found = OnceCell::new();
            let contradiction =
                || found.get_or_init(|| contradiction(history, operations)).as_deref();
            check_period(history, versions.writers(key), operations, is_at_writer, contradiction)
        }))
    }))
}

/// A period in which one node was the writer. Only operations within one period are compared.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct StablePeriod {
    node: u64,
    /// Number of changes before the period.
    changes_before: usize,
}

/// Global indexes at which the writer of a shard may have changed.
struct Changes {
    by_shard: BTreeMap<u32, Vec<u64>>,
    /// Those of all shards, for operations whose shard is unknown.
    anywhere: Vec<u64>,
}

impl Changes {
    fn new(events: &[NodeEvent]) -> Self {
        // A restart concerns every shard in which the node is a voter.
        let mut homes: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        let mut by_shard: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        for event in events {
            if let (Some(Transition::ShardRecord(published)), Some(shard)) =
                (event.kind.node_event(), event.kind.shard())
            {
                by_shard.entry(shard).or_default();
                for voter in &published.voters {
                    homes.entry(*voter).or_default().push(shard);
                }
            }
        }

        let mut anywhere = Vec::new();
        for event in events {
            let is_role = match event.kind.node_event() {
                Some(Transition::Started) => false,
                Some(Transition::Promoted { .. } | Transition::Demoted { .. }) => true,
                _ => continue,
            };
            anywhere.push(event.index);

            let home = event.node.and_then(|node| homes.get(&node));
            match (event.kind.shard(), home) {
                (Some(shard), _) if is_role => by_shard.entry(shard).or_default().push(event.index),
                (_, Some(home)) => {
                    for shard in home {
                        by_shard.entry(*shard).or_default().push(event.index);
                    }
                }
                // The event names no shard, so it may concern any.
                (_, None) => {
                    for changes in by_shard.values_mut() {
                        changes.push(event.index);
                    }
                }
            }
        }

        for changes in by_shard.values_mut().chain([&mut anywhere]) {
            changes.sort_unstable();
            changes.dedup();
        }
        Self { by_shard, anywhere }
    }

    /// The stable period that contains an operation; `None` if the writer changed while it ran, or
    /// if it has no completion.
    fn period(&self, operation: &Operation) -> Option<StablePeriod> {
        let by_shard = operation.shard().and_then(|shard| self.by_shard.get(&shard));
        let changes = by_shard.unwrap_or(&self.anywhere);
        let before = |index: u64| changes.partition_point(|&change| change < index);

        let changes_before = before(operation.invocation.index?);
        if before(operation.completion?.index?) != changes_before {
            return None;
        }
        Some(StablePeriod { node: operation.node()?, changes_before })
    }
}

/// State of a session on one key during the check of its reads.
#[derive(Default)]
struct OwnWrites<'h> {
    /// Of the ended writes, the one that began last.
    latest: Option<&'h Operation>,
    highest: Highest<'h>,
}

impl<'h> OwnWrites<'h> {
    fn add(&mut self, write: &'h Operation) {
        if self.latest.is_none_or(|latest| latest.invoked < write.invoked) {
            self.latest = Some(write);
        }
        self.highest.add(write);
    }
}

/// Checks the operations on one key within a period, given in the order of their invocations.
/// `contradiction` explains why their versions cannot be used, if that is so.
fn check_period<'c>(
    history: &History,
    writers: &[&Operation],
    operations: &[&Operation],
    in_scope: impl Fn(&Operation) -> bool,
    contradiction: impl Fn() -> Option<&'c str>,
) -> Verdict {
    let (mut writes, reads): (Vec<&Operation>, Vec<&Operation>) =
        operations.iter().partition(|operation| operation.is_write());
    writes.sort_by_key(|write| write.completed);
    let mut writes = writes.into_iter().peekable();

    let mut sessions: BTreeMap<Session, OwnWrites<'_>> = BTreeMap::new();
    let mut verdict = Verdict::Holds;
    for read in reads.into_iter().filter(|read| in_scope(read)) {
        // Only the writes that had ended before the read began bind it.
        while let Some(write) = writes.next_if(|write| write.precedes(read)) {
            sessions.entry(write.session()).or_default().add(write);
        }
        let Some(own) = sessions.get(&read.session()) else {
            continue;
        };
        let Some(latest) = own.latest else { continue };

        // The rule by value is always sound, so it comes first.
        if is_older_than(latest.invoked, writers, read) {
            return violated(history, writers, latest, read);
        }

        // An undecided read does not end the check: a later one may show a violation.
        if let Some(contradiction) = contradiction() {
            if verdict.holds() && !certainly_newer(writers, latest, read) {
                verdict = undecided(contradiction);
            }
            continue;
        }

        if let Some(write) = own.highest.0
            && read.version().is_some()
            && read.version() < write.version()
        {
            return violated(history, writers, write, read);
        }
    }
    verdict
}

/// Whether the values alone show that a read saw the session's own write, or a later one.
fn certainly_newer(writers: &[&Operation], own: &Operation, read: &Operation) -> bool {
    let mut sources = sources(writers, read.value, read).peekable();
    sources.peek().is_some()
        && sources.all(|write| write.invoked == own.invoked || own.precedes(write))
}

/// The violation that a read is older than the session's own write.
fn violated(
    history: &History,
    writers: &[&Operation],
    own: &Operation,
    read: &Operation,
) -> Verdict {
    let why = format!("{}: {}", in_sequence(history, own, read), why_older(own, read));

    let source = sources(writers, read.value, read).find(|source| source.invoked != own.invoked);
    history.violation(why, [], [own, read].into_iter().chain(source))
}
