//! The workload `watch`: clients write keys, and follow the stream of all changes.
//!
//! An operation `watch` names the last revision that the client has, and returns the changes that
//! have arrived since. A client may keep one stream open across these operations. Sometimes a
//! watcher goes on from a revision that another one has reached, as after a move to another node.
//! In the end, each node is watched from the start, and then once more from its last revision but
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use checker::registry::Entry;
use checker::text::seconds;
use checker::{EventKind, Guarantee, History, Operation, Value, Verdict};
use rand::Rng as _;
use rand::rngs::StdRng;

use super::check::{Check, Claims, Judge, RunRecord, node_of};
use super::protocol::{Message, list_of};
use super::settings::{ClientCapabilities, Setting, WorkloadSettings};
use super::{Completion, Function, Generator, Invocation, Shared, Workload};
use crate::units::nanoseconds;

/// One in this many watches goes on from the newest revision that any client has seen.
const MOVES_ONE_IN: u32 = 8;

/// Time for which a watcher may wait for a change, while there is no fault.
const DELAY_MAX: Duration = Duration::from_secs(3);

const WATCH: Function = Function::reading("watch");

const MESSAGES: &[Message] = &[
    Message::new(Function::WRITE, &["key", "value"]),
    Message::new(WATCH, &["after"]).returning(
        "changes",
        "a list of [revision, key, value], with an integer as the revision",
        |_, changes| list_of(changes, |change| Change::of(change).is_some()),
    ),
];

const SOURCE: &str = "The guarantees of etcd's watch API (etcd.io).";
const NEEDS: &str = "A run of the workload watch, in which a watcher got a change.";

const WATCH_ORDER: Entry = Entry {
    name: "watch_order",
    summary: "A watcher gets changes in order, and never goes back in time.",
    definition: "Each change has a higher revision than the last one that the watcher had. A \
        write that begins after another was acknowledged gets a higher revision.",
    source: SOURCE,
    needs: NEEDS,
    evidence: "The watch, or both writes.",
};

const WATCH_NO_GAP: Entry = Entry {
    name: "watch_no_gap",
    summary: "A watcher misses no change.",
    definition: "No watcher gets a change while it lacks an earlier one that any watcher has got. \
        Revisions need not be consecutive.",
    source: SOURCE,
    needs: NEEDS,
    evidence: "The watch with the gap, and one that has the change.",
};

const WATCHERS_AGREE: Entry = Entry {
    name: "watchers_agree",
    summary: "All watchers see the same changes, and only those that clients have made.",
    definition: "Each revision stands for one write, and each write has one revision. That write \
        had begun, and has not failed.",
    source: SOURCE,
    needs: NEEDS,
    evidence: "The watches that differ.",
};

const WATCH_KEEPS_UP: Entry = Entry {
    name: "watch_keeps_up",
    summary: "Without faults, a change reaches the watchers.",
    definition: "Before the first fault, no watcher asks in vain for 3 s while the write of its \
        next revision is acknowledged. After the last fault, a watch that resumes gets the change \
        which its node has just sent to a watch from the start, within `recovery_timeout`.",
    source: SOURCE,
    needs: NEEDS,
    evidence: "The write or a watch that has it, and the watches that lack it.",
};

pub(super) struct Watch;

impl Workload for Watch {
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
            last_step: None,
            has_resumed: false,
        })
    }

    fn has_final_reads(&self) -> bool {
        true
    }

    fn checks(&self, _: &Claims) -> Vec<Judge> {
        vec![
            Judge::new(Guarantee::NoLostWrite, |recorded| Ok(no_lost_write(recorded.history))),
            judge(Guarantee::NoPhantom.into(), phantom),
            judge(Check::of(&WATCH_ORDER), |seen| {
                goes_back(seen).or_else(|| reorders_writes(seen))
            }),
            judge(Check::of(&WATCH_NO_GAP), gap),
            judge(Check::of(&WATCHERS_AGREE), |seen| phantom(seen).or_else(|| disagreement(seen))),
            judge(Check::of(&WATCH_KEEPS_UP), |seen| stall(seen).or_else(|| does_not_resume(seen))),
        ]
    }

    fn explanations(&self) -> &'static [Entry] {
        &[WATCH_ORDER, WATCH_NO_GAP, WATCHERS_AGREE, WATCH_KEEPS_UP]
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
            known.acknowledged.extend(invocation.value.as_pair().map(|(_, value)| value.clone()));
        });
    }

    fn probe(&mut self, key: &str) -> Option<Invocation> {
        Some(self.write(key))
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

/// A change, as one watch has returned it.
#[derive(Clone, Copy)]
struct Delivery<'h> {
    watch: &'h Operation,
    /// The revision that the watcher had before.
    after: i64,
    change: Change<'h>,
}

impl fmt::Display for Delivery<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Change { revision, key, value } = self.change;
        let node = node_of(self.watch);
        write!(f, "{node} sent {} = {} as revision {revision}", key.brief(), value.brief())
    }
}

/// What the watchers of a history have seen.
struct Observations<'h> {
    history: &'h History,
    /// The operations that began before the first fault.
    calm: &'h [Operation],
    deliveries: Vec<Delivery<'h>>,
    /// The first delivery of each revision.
    log: BTreeMap<i64, Delivery<'h>>,
    /// By key and value.
    writes: BTreeMap<(&'h Value, &'h Value), &'h Operation>,
}

impl<'h> Observations<'h> {
    fn new(&RunRecord { history, events, .. }: &RunRecord<'h>) -> Self {
        let first_fault = events.iter().find(|event| event.kind.has_name("fault"));
        let is_calm = |operation: &Operation| {
            first_fault.is_none_or(|fault| operation.invocation().time < fault.time)
        };
        let calm = &history.operations()[..history.operations().partition_point(is_calm)];

        let mut seen = Self {
            history,
            calm,
            deliveries: Vec::new(),
            log: BTreeMap::new(),
            writes: BTreeMap::new(),
        };

        for operation in history.operations() {
            // The argument of a write is `[key, value]`, and that of a watch is a revision.
            if let Some(row) = operation.input().as_pair() {
                seen.writes.insert(row, operation);
            }

            let Some(mut after) = operation.input().as_i64() else { continue };
            for change in Change::all(operation.output()) {
                let delivery = Delivery { watch: operation, after, change };
                seen.deliveries.push(delivery);
                seen.log.entry(change.revision).or_insert(delivery);
                after = after.max(change.revision);
            }
        }
        seen
    }

    fn write_of(&self, change: Change<'h>) -> Option<&'h Operation> {
        self.writes.get(&(change.key, change.value)).copied()
    }
}

/// A sentence, and the operations that prove it.
struct Violation<'h> {
    why: String,
    proof: Vec<&'h Operation>,
}

/// The check that holds unless `find` finds a violation.
fn judge(check: Check, find: for<'h> fn(&Observations<'h>) -> Option<Violation<'h>>) -> Judge {
    Judge::new(check, move |recorded| {
        let seen = Observations::new(recorded);
        Ok(match find(&seen) {
            Some(Violation { why, proof }) => {
                Verdict::Violated(recorded.history.evidence(why, proof))
            }
            None if seen.log.is_empty() => Verdict::unknown("no watcher has got a change"),
            None => Verdict::Holds,
        })
    })
}

/// Finds a change that is not newer than the revision which its watcher had.
fn goes_back<'h>(seen: &Observations<'h>) -> Option<Violation<'h>> {
    let &Delivery { watch, after, change } =
        seen.deliveries.iter().find(|delivery| delivery.change.revision <= delivery.after)?;
    let why = format!(
        "{} sent revision {} to a watcher that was at revision {after}",
        node_of(watch),
        change.revision
    );
    Some(Violation { why, proof: vec![watch] })
}

/// Finds two writes whose revisions contradict their order in time.
fn reorders_writes<'h>(seen: &Observations<'h>) -> Option<Violation<'h>> {
    // Of the writes with lower revisions, the one that began last.
    let mut latest: Option<(i64, &Operation)> = None;

    for (&revision, delivery) in &seen.log {
        let Some(write) = seen.write_of(delivery.change) else { continue };
        if let Some((lower, later)) = latest.filter(|(_, later)| write.precedes(later)) {
            let why = format!("a write got revision {revision}, and a later one revision {lower}");
            return Some(Violation { why, proof: vec![write, later, delivery.watch] });
        }

        if latest.is_none_or(|(_, other)| other.invocation().time < write.invocation().time) {
            latest = Some((revision, write));
        }
    }
    None
}

/// Finds a watch that has skipped a revision which some watcher has got.
fn gap<'h>(seen: &Observations<'h>) -> Option<Violation<'h>> {
    seen.deliveries.iter().find_map(|&Delivery { watch, after, change }| {
        let before = seen.log.range(..change.revision).next_back();
        let (missed, other) = before.filter(|(revision, _)| **revision > after)?;
        let why = format!(
            "{} took a watcher from revision {after} to {}, without revision {missed}",
            node_of(watch),
            change.revision
        );
        Some(Violation { why, proof: vec![watch, other.watch] })
    })
}

/// Finds a watcher that waits too long for an acknowledged write, before any fault.
fn stall<'h>(seen: &Observations<'h>) -> Option<Violation<'h>> {
    // The first watch in vain, by client and revision.
    let mut waits = BTreeMap::new();

    seen.calm.iter().find_map(|watch| {
        let after = watch.input().as_i64()?;
        if !watch.output()?.as_list()?.is_empty() {
            return None;
        }

        // An empty result is in vain only if the next change was acknowledged before.
        let (next, delivery) = seen.log.range(after.saturating_add(1)..).next()?;
        let write = seen.write_of(delivery.change).filter(|write| write.precedes(watch))?;

        let first = *waits.entry((watch.process(), after)).or_insert(watch);
        let waited = watch.invocation().time - first.invocation().time;
        if waited < nanoseconds(DELAY_MAX) || watch.is_final() {
            return None;
        }

        let why = format!(
            "{} kept revision {next} from a watcher for {}",
            node_of(watch),
            seconds(waited)
        );
        Some(Violation { why, proof: vec![write, first, watch] })
    })
}

/// Finds a node that has sent a change to a final watch, but not to one that resumes before it.
fn does_not_resume<'h>(seen: &Observations<'h>) -> Option<Violation<'h>> {
    final_watches(seen.history).iter().find_map(|watches| {
        // The final watches end with an empty one only if their time is over.
        let last = *watches.last()?;
        let after = last.input().as_i64()?;
        if Change::all(last.output()).next().is_some() {
            return None;
        }

        let has_next =
            |watch: &&&Operation| Change::all(watch.output()).any(|change| change.revision > after);
        let earlier = *watches.iter().find(has_next)?;

        let why = format!(
            "in the end, {} has changes after revision {after}, but sends none to a watcher that \
             resumes there",
            node_of(last)
        );
        Some(Violation { why, proof: vec![earlier, last] })
    })
}

/// Finds a change that no client has made.
fn phantom<'h>(seen: &Observations<'h>) -> Option<Violation<'h>> {
    seen.deliveries.iter().find_map(|&delivery| {
        let Delivery { watch, change, .. } = delivery;
        let write = seen.write_of(change);
        if write.is_some_and(|write| !write.is_failed() && !watch.precedes(write)) {
            return None;
        }

        let why = format!("{delivery}, but no such write had happened");
        Some(Violation { why, proof: write.into_iter().chain([watch]).collect() })
    })
}

/// Finds a change on which two watches differ.
fn disagreement<'h>(seen: &Observations<'h>) -> Option<Violation<'h>> {
    let mut by_value = BTreeMap::new();

    seen.deliveries.iter().find_map(|&delivery| {
        let Delivery { watch, change, .. } = delivery;
        let of_revision = seen.log[&change.revision];
        let of_value = *by_value.entry(change.value).or_insert(delivery);
        let other = [of_revision, of_value].into_iter().find(|first| first.change != change)?;

        let why = format!("{other}, and {delivery}");
        Some(Violation { why, proof: vec![other.watch, watch] })
    })
}

/// The final watches of each node that has answered the last of them. Of a node that has stopped
/// answering, `answers_again` tells.
fn final_watches(history: &History) -> Vec<Vec<&Operation>> {
    let mut by_node: BTreeMap<_, Vec<&Operation>> = BTreeMap::new();
    for watch in history.operations().iter().filter(|operation| operation.is_final()) {
        by_node.entry(watch.node()).or_default().push(watch);
    }

    by_node.retain(|_, watches| watches.last().is_some_and(|watch| watch.is_ok()));
    by_node.into_values().collect()
}

/// Checks that the final watches of each node return every acknowledged write.
fn no_lost_write(history: &History) -> Verdict {
    let by_node = final_watches(history);
    if by_node.is_empty() {
        return Verdict::unknown("no node has answered the final watches");
    }

    for watches in by_node {
        let changes = watches.iter().flat_map(|watch| Change::all(watch.output()));
        let values: BTreeSet<_> = changes.map(|change| change.value).collect();
        let is_lost = |write: &&Operation| {
            write.is_ok()
                && write.input().as_pair().is_some_and(|(_, value)| !values.contains(value))
        };

        if let Some(write) = history.operations().iter().find(is_lost) {
            let last = watches[watches.len() - 1];
            let why = format!(
                "the write {} was acknowledged, but in the end it is not among the changes of {}",
                write.input().brief(),
                node_of(last)
            );
            return Verdict::Violated(history.evidence(why, [write, last]));
        }
    }
    Verdict::Holds
}
