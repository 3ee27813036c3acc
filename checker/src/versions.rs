//! Consistency of versions: one version belongs to one write, and later writes of a key have higher
//! versions.
//!
//! The version in a completion is only the node's claim. Before a check relies on versions, it asks
//! this module whether they contradict each other:
//! 1. two `ok` writes of a shard never carry the same version;
//! 2. all operations with one version have one key and one value;
//! 3. `w1 < w2` on a key implies `version(w1) < version(w2)`.
//!
//! A contradiction does not by itself violate a guarantee: a split brain can give two entries one
//! version, while every session still reads its own writes. So each check treats it in its own way.
//! [`crate::sessions`] uses the values instead, and returns `unknown` if those do not decide.
//! [`crate::quorum`] needs rule 1, since one entry cannot be two writes, and reports a breach as a
//! violation. [`crate::linearizable`] uses versions only as a hint that it verifies, and needs none
//! of the rules.
//!
//! A key may move from one shard to another. It keeps its version then, and later writes have
//! higher ones. So the versions of one key are comparable, and those of different keys only within
//! a shard. Without the field `shard`, only operations on the same key are assumed to be of the
//! same shard.

use std::{cell::OnceCell, collections::BTreeMap};

use crate::{
    history::{History, KeyId, Operation, sort_by_completion, sort_by_invocation, sort_by_value},
    verdict::Verdict,
};

/// Index of the versions in a history. It is computed once for all checks, on first use.
/// Contradictions are sentences.
pub(crate) struct VersionIndex<'h> {
    history: &'h History,
    duplicate_versions: OnceCell<Option<Verdict>>,
    /// The keys that share a version with another key, each with that contradiction.
    shared: OnceCell<BTreeMap<KeyId, String>>,
    keys: Vec<OnKey<'h>>,
}

#[derive(Default)]
struct OnKey<'h> {
    contradiction: OnceCell<Option<String>>,
    writers: OnceCell<Vec<&'h Operation>>,
}

impl<'h> VersionIndex<'h> {
    pub(crate) fn new(history: &'h History) -> Self {
        Self {
            history,
            duplicate_versions: OnceCell::new(),
            shared: OnceCell::new(),
            keys: history.key_ids().map(|_| OnKey::default()).collect(),
        }
    }

    /// The violation that two acknowledged writes have one version, anywhere in the history.
    pub(crate) fn duplicate_versions(&self) -> Option<Verdict> {
        self.duplicate_versions.get_or_init(|| duplicate_versions(self.history)).clone()
    }

    /// Contradiction between the versions on a key, if there is one.
    pub(crate) fn contradiction(&self, key: KeyId) -> Option<&str> {
        let within = self.keys[key.0 as usize].contradiction.get_or_init(|| {
            let operations: Vec<&Operation> = self.history.on_key(key).collect();
            contradiction(self.history, &operations)
        });
        let shared = self.shared.get_or_init(|| shared(self.history));
        within.as_ref().or(shared.get(&key)).map(String::as_str)
    }

    /// The writes of a key by value, and then in the order of their invocations.
    pub(crate) fn writers(&self, key: KeyId) -> &[&'h Operation] {
        self.keys[key.0 as usize].writers.get_or_init(|| {
            let mut writers: Vec<&Operation> =
                self.history.on_key(key).filter(|operation| operation.is_write()).collect();
            sort_by_value(&mut writers);
            writers
        })
    }
}

/// Finds two `ok` writes of one shard with one version (rule 1), anywhere in the history.
fn duplicate_versions(history: &History) -> Option<Verdict> {
    let entry = |write: &Operation| {
        // Without a shard, only the writes of one key are known to be in one log.
        let key = write.shard().is_none().then_some(write.key);
        (write.version_shard(), key, write.version())
    };
    let mut writes: Vec<&Operation> =
        history.acknowledged_writes().filter(|write| write.version().is_some()).collect();
    writes.sort_by_key(|write| (entry(write), write.invoked));

    let pair = writes.windows(2).find(|pair| entry(pair[0]) == entry(pair[1]))?;
    let why = format!(
        "two acknowledged writes have the same version {}: {} and {}",
        pair[0].version()?,
        history.write_text(pair[0]),
        history.write_text(pair[1]),
    );
    Some(history.violation(why, [], pair.iter().copied()))
}

/// Finds the keys that share a version with another key of their shard (rule 2 across keys), each
/// with the proof.
fn shared(history: &History) -> BTreeMap<KeyId, String> {
    let entry = |operation: &Operation| Some((operation.version_shard()?, operation.version()?));
    let mut versioned: Vec<&Operation> = history
        .operations()
        .iter()
        .filter(|operation| operation.is_ok() && entry(operation).is_some())
        .collect();
    versioned.sort_by_key(|operation| (entry(operation), operation.invoked));

    let mut found = BTreeMap::new();
    for (first, second) in versioned.iter().zip(versioned.iter().skip(1)) {
        if first.key != second.key
            && entry(first) == entry(second)
            && let Some(version) = first.version()
        {
            let one = history.key_name(first.key);
            let other = history.key_name(second.key);
            let why = format!("version {version} is claimed for {one} and for {other}");
            for key in [first.key, second.key] {
                found.entry(key).or_insert_with(|| why.clone());
            }
        }
    }
    found
}

/// Finds a contradiction among operations on one key.
pub(crate) fn contradiction(history: &History, operations: &[&Operation]) -> Option<String> {
    let mut versioned: Vec<&Operation> = operations
        .iter()
        .copied()
        .filter(|operation| operation.is_ok() && operation.version().is_some())
        .collect();
    versioned.sort_by_key(|operation| {
        (operation.version_shard(), operation.version(), operation.invoked)
    });

    two_meanings(history, &versioned).or_else(|| wrong_order(history, &mut versioned))
}

/// Rules 1 and 2 within a key, whose operations are sorted by shard and version.
fn two_meanings(history: &History, versioned: &[&Operation]) -> Option<String> {
    let entry = |operation: &Operation| (operation.version_shard(), operation.version());
    versioned.chunk_by(|a, b| entry(a) == entry(b)).find_map(|run| {
        // A second write is a contradiction even if it has the same value.
        let mut writes = run.iter().filter(|operation| operation.is_write());
        let first = writes.next().unwrap_or(&run[0]);
        let other = writes.next().or_else(|| run.iter().find(|read| read.value != first.value))?;

        Some(format!(
            "version {} of {} appears with {} and with {}",
            first.version()?,
            history.key_name(first.key),
            first.value_text(),
            other.value_text(),
        ))
    })
}

/// Rule 3: sweeps over the writes in the order of their invocations, with the highest version that
/// has ended before.
fn wrong_order(history: &History, versioned: &mut Vec<&Operation>) -> Option<String> {
    versioned.retain(|operation| operation.is_write());
    sort_by_invocation(versioned);
    let mut ended = versioned.clone();
    sort_by_completion(&mut ended);
    let mut ended = ended.into_iter().peekable();

    let mut highest: Option<&Operation> = None;
    for &write in versioned.iter() {
        while let Some(before) = ended.next_if(|before| before.precedes(write)) {
            if highest.is_none_or(|highest| highest.version() <= before.version()) {
                highest = Some(before);
            }
        }

        let Some(before) = highest.filter(|before| before.version() >= write.version()) else {
            continue;
        };
        return Some(format!(
            "a write to {} with version {} had ended before the one with version {} began",
            history.key_name(write.key),
            before.version()?,
            write.version()?,
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Event, EventKind};

    /// The `ok` of an operation with the version (1, 1), and without a shard.
    fn ok(f: &str, key: &str, value: i64) -> Event {
        with_version(1, 1, Event::new(0, EventKind::Ok, f, key, value.into()))
    }

    fn with_version(epoch: u64, offset: u64, ok: Event) -> Event {
        Event { version: Some((epoch, offset).into()), ..ok }
    }

    fn in_shard(shard: u32, ok: Event) -> Event {
        Event { shard: Some(shard), ..ok }
    }

    /// The history of these operations, one after the other.
    fn history(completions: &[Event]) -> History {
        let mut events = Vec::new();
        for (process, ok) in (0..).zip(completions) {
            let ok = Event { process, ..ok.clone() };
            events.push(Event {
                kind: EventKind::Invoke,
                shard: None,
                version: None,
                ..ok.clone()
            });
            events.push(ok);
        }
        History::from_events(&events).unwrap()
    }

    fn why(history: &History) -> Option<String> {
        let operations: Vec<&Operation> = history.on_key(KeyId(0)).collect();
        contradiction(history, &operations)
    }

    #[test]
    fn one_version_for_two_writes_is_found_within_a_shard_only() {
        let twin = history(&[in_shard(0, ok("write", "a", 1)), in_shard(0, ok("write", "b", 2))]);
        assert!(duplicate_versions(&twin).is_some());

        let apart = history(&[in_shard(0, ok("write", "a", 1)), in_shard(1, ok("write", "b", 2))]);
        assert!(duplicate_versions(&apart).is_none());

        let unsaid = history(&[ok("write", "a", 1), ok("write", "b", 2)]);
        assert!(duplicate_versions(&unsaid).is_none());
    }

    #[test]
    fn one_version_for_two_keys_is_found_on_both() {
        let twin = history(&[in_shard(0, ok("write", "a", 1)), in_shard(0, ok("read", "b", 1))]);
        assert_eq!(shared(&twin).into_keys().collect::<Vec<_>>(), [KeyId(0), KeyId(1)]);

        let apart = history(&[in_shard(0, ok("write", "a", 1)), in_shard(1, ok("read", "b", 1))]);
        assert!(shared(&apart).is_empty());
    }

    #[test]
    fn one_version_for_two_values_is_found() {
        let other_value = history(&[ok("write", "a", 1), ok("read", "a", 2)]);
        assert!(why(&other_value).unwrap().contains("appears with 1 and with 2"));

        let second_write = history(&[ok("write", "a", 1), ok("write", "a", 1)]);
        assert!(why(&second_write).is_some());

        let same_value = history(&[ok("write", "a", 1), ok("read", "a", 1)]);
        assert_eq!(why(&same_value), None);
    }

    #[test]
    fn a_later_write_with_a_lower_version_is_found() {
        let history = history(&[
            with_version(1, 5, ok("write", "a", 1)),
            with_version(2, 1, ok("write", "a", 2)),
            with_version(1, 6, ok("write", "a", 3)),
        ]);
        assert!(why(&history).unwrap().contains("version (2, 1) had ended before"));
    }
}
