//! The workload `watch`: clients write keys, and follow the stream of all changes.
//!
//! An operation `watch` names the last revision that the client has, and returns the changes that
//! have arrived since. A client may keep one stream open across these operations. Sometimes a
//! watcher goes on from a revision that another one has reached, as after a move to another node.
//! In the end, an open stream of each node must deliver a new write. Then each node is watched from
//! the start, and once more from its last revision but one.

mod checks;

use std::collections::BTreeSet;
use std::sync::Arc;

use checker::registry::Entry;
use checker::{EventKind, Value};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::{Message, list_of};
use super::settings::{ClientCapabilities, Setting, WorkloadSettings};
use super::{Completion, Definition, Function, Generator, Invocation, Shared};

/// One in this many watches goes on from the newest revision that any client has seen.
const MOVES_ONE_IN: u32 = 8;

const WATCH: Function = Function::reading("watch");

const MESSAGES: &[Message] = &[
    Message::new(Function::WRITE, &["key", "value"]),
    Message::new(WATCH, &["after"]).returning(
        "changes",
        "a list of [revision, key, value], with an integer as the revision",
        |_, changes| list_of(changes, |change| Change::of(change).is_some()),
    ),
];

pub(super) struct Watch;

impl Definition for Watch {
    fn name(&self) -> &'static str {
        "watch"
    }

    fn summary(&self) -> &'static str {
        "Write keys, and follow the stream of their changes"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn settings(&self, _: &ClientCapabilities) -> &'static [Setting] {
        &[Setting::Keys, Setting::Readers]
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        watch(0)
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        let keys = shared.settings.key_names(false);
        Box::new(Watcher {
            shared,
            keys,
            is_reader,
            revision: 0,
            awaited: BTreeSet::new(),
            goal: None,
            last_step: None,
            has_resumed: false,
        })
    }

    fn has_final_reads(&self) -> bool {
        true
    }

    fn checks(&self, claims: &Claims) -> Vec<Checker> {
        checks::all(claims.clone())
    }

    fn explanations(&self) -> &'static [Entry] {
        checks::EXPLANATIONS
    }

    fn elements_read(&self, settings: &WorkloadSettings, _: &ClientCapabilities) -> f64 {
        // Half of the operations are changes, each of four values, and every client gets them.
        2.0 * settings.operations() * f64::from(settings.clients)
    }
}

fn watch(after: i64) -> Invocation {
    Invocation::new(WATCH, None, after)
}

/// One `[revision, key, value]` in the result of a watch.
#[derive(Clone, Copy, PartialEq)]
struct Change<'v> {
    revision: i64,
    key: &'v Value,
    value: &'v Value,
}

impl<'v> Change<'v> {
    fn of(change: &'v Value) -> Option<Self> {
        let [revision, key, value] = change.as_list()? else { return None };
        Some(Self { revision: revision.as_i64()?, key, value })
    }

    fn all(result: Option<&'v Value>) -> impl Iterator<Item = Self> {
        result.and_then(Value::as_list).unwrap_or_default().iter().filter_map(Self::of)
    }
}

/// What all sessions know.
#[derive(Default)]
struct SharedState {
    newest_revision: i64,
    acknowledged: BTreeSet<Value>,
    last_acknowledged: Option<Value>,
}

/// Writes keys, and watches for their changes.
struct Watcher {
    shared: Arc<Shared>,
    keys: Vec<String>,
    is_reader: bool,
    /// The revision after which its next watch begins.
    revision: i64,
    /// The acknowledged values that the final watches have not returned yet.
    awaited: BTreeSet<Value>,
    /// The value up to which its stream was last asked to catch up.
    goal: Option<Value>,
    /// The change that has brought it to `revision`.
    last_step: Option<Step>,
    /// Whether the final watches have gone back to ask for that change again.
    has_resumed: bool,
}

/// The value that follows a revision.
struct Step {
    after: i64,
    value: Value,
}

impl Watcher {
    fn write(&self, key: &str) -> Invocation {
        Invocation::new(Function::WRITE, None, [Value::from(key), self.shared.next_value().into()])
    }
}

impl Generator for Watcher {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        // A reader keeps one stream through all faults. If there are readers, the others write.
        if self.is_reader {
            return watch(self.revision);
        }
        if self.shared.settings.readers > 0 || rng.random_bool(0.5) {
            return self.write(&self.keys[rng.random_range(0..self.keys.len())]);
        }

        if rng.random_ratio(1, MOVES_ONE_IN) {
            self.revision = self.shared.with(|known: &mut SharedState| known.newest_revision);
        }
        watch(self.revision)
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        if completion.kind != EventKind::Ok {
            return;
        }

        for change in Change::all(Some(&completion.value)) {
            if change.revision > self.revision {
                self.last_step = Some(Step { after: self.revision, value: change.value.clone() });
                self.revision = change.revision;
            }
            self.awaited.remove(change.value);
        }
        self.shared.with(|known: &mut SharedState| {
            known.newest_revision = known.newest_revision.max(self.revision);
            if let Some((_, value)) = invocation.value.as_pair() {
                known.acknowledged.insert(value.clone());
                known.last_acknowledged = Some(value.clone());
            }
        });
    }

    fn probe(&mut self, key: &str) -> Option<Invocation> {
        Some(self.write(key))
    }

    fn catch_up(&mut self) -> Option<Invocation> {
        let last = self.shared.with(|known: &mut SharedState| known.last_acknowledged.clone());
        if self.goal != last {
            self.awaited = last.iter().cloned().collect();
            self.goal = last;
        }
        (!self.awaited.is_empty()).then(|| watch(self.revision))
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        self.awaited = self.shared.with(|known: &mut SharedState| known.acknowledged.clone());
        self.revision = 0;
        self.last_step = None;
        self.has_resumed = false;
        vec![watch(0)]
    }

    fn further_reads(&mut self) -> Vec<Invocation> {
        // A node that can only replay its whole log would serve no real watcher.
        if self.awaited.is_empty()
            && !self.has_resumed
            && let Some(Step { after, value }) = self.last_step.take()
        {
            self.has_resumed = true;
            self.revision = after;
            self.awaited.insert(value);
        }

        if self.awaited.is_empty() { Vec::new() } else { vec![watch(self.revision)] }
    }
}
