//! The checks of the workload `watch`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use checker::registry::Entry;
use checker::text::seconds;
use checker::{Guarantee, History, NodeEvent, Operation, Value, Verdict};

use super::Change;
use crate::fault_event::{FaultEvent, FaultPeriods};
use crate::units::nanoseconds;
use crate::workload::check::{Check, Checker, Claims, RunRecord, SilentCut, node_of};

/// Time for which a watcher may wait for a change, while there is no fault.
const DELAY_MAX: Duration = Duration::from_secs(3);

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
        next revision is acknowledged. After the last fault, none does for `recovery_timeout`, \
        whether its stream is open or resumes. A stream whose connection a fault may have ended \
        silently, as a power loss of its node does, is excused until it shows a sign of life.",
    source: SOURCE,
    needs: NEEDS,
    evidence: "The write or a watch that has it, and the watches that lack it.",
};

pub(super) const EXPLANATIONS: &[Entry] =
    &[WATCH_ORDER, WATCH_NO_GAP, WATCHERS_AGREE, WATCH_KEEPS_UP];

/// The checks, in the order in which they are reported.
pub(super) fn all(claims: Claims) -> Vec<Checker> {
    vec![
        Checker::new(Guarantee::NoLostWrite, |recorded| Ok(no_lost_write(recorded.history))),
        checker(Guarantee::NoPhantom.into(), phantom),
        checker(Check::of(&WATCH_ORDER), |seen| goes_back(seen).or_else(|| reorders_writes(seen))),
        checker(Check::of(&WATCH_NO_GAP), gap),
        checker(Check::of(&WATCHERS_AGREE), |seen| phantom(seen).or_else(|| disagreement(seen))),
        checker(Check::of(&WATCH_KEEPS_UP), move |seen| {
            stall(seen, seen.calm.iter(), DELAY_MAX)
                .or_else(|| does_not_resume(seen))
                .or_else(|| stall_after_faults(seen, &claims))
        }),
    ]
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
        write!(
            f,
            "{node} reported a write of {} to key {} as revision {revision}",
            value.brief(),
            key.brief()
        )
    }
}

/// What the watchers of a history have seen.
struct Observations<'h> {
    history: &'h History,
    events: &'h [NodeEvent],
    /// The operations of the workload that began before the first fault.
    calm: &'h [Operation],
    deliveries: Vec<Delivery<'h>>,
    /// The first delivery of each revision.
    log: BTreeMap<i64, Delivery<'h>>,
    /// By key and value.
    writes: BTreeMap<(&'h Value, &'h Value), &'h Operation>,
}

impl<'h> Observations<'h> {
    fn new(&RunRecord { history, events, .. }: &RunRecord<'h>) -> Self {
        let ends_calm =
            |event: &&NodeEvent| event.kind.has_name("fault") || event.kind.has_name("healed");
        let end = events.iter().find(ends_calm);
        let is_calm =
            |operation: &Operation| end.is_none_or(|end| operation.invocation().time < end.time);
        let calm = &history.operations()[..history.operations().partition_point(is_calm)];

        let mut seen = Self {
            history,
            events,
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
fn checker(
    check: Check,
    find: impl for<'h> Fn(&Observations<'h>) -> Option<Violation<'h>> + 'static,
) -> Checker {
    Checker::new(check, move |recorded| {
        let seen = Observations::new(recorded);
        Ok(match find(&seen) {
            Some(Violation { why, proof }) => {
                Verdict::Violated(recorded.history.evidence(why, proof))
            }
            None if seen.log.is_empty() => Verdict::unknown("no watcher received a change"),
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

/// Finds a watcher that waits too long for an acknowledged write in these operations.
fn stall<'h>(
    seen: &Observations<'h>,
    mut operations: impl Iterator<Item = &'h Operation>,
    patience: Duration,
) -> Option<Violation<'h>> {
    // The first watch in vain, by client and revision.
    let mut waits = BTreeMap::new();

    operations.find_map(|watch| {
        let after = watch.input().as_i64()?;
        if !watch.output()?.as_list()?.is_empty() {
            return None;
        }

        // An empty result is in vain only if the next change was acknowledged before.
        let (next, delivery) = seen.log.range(after.saturating_add(1)..).next()?;
        let write = seen.write_of(delivery.change).filter(|write| write.precedes(watch))?;

        let first = *waits.entry((watch.process(), after)).or_insert(watch);
        let waited = watch.invocation().time - first.invocation().time;
        if waited < nanoseconds(patience) || watch.is_final() {
            return None;
        }

        let why = format!(
            "{} withheld revision {next} from a watcher for {}",
            node_of(watch),
            seconds(waited)
        );
        Some(Violation { why, proof: vec![write, first, watch] })
    })
}

/// Finds a stream that stands still after the last fault, at a node that should serve.
fn stall_after_faults<'h>(seen: &Observations<'h>, claims: &Claims) -> Option<Violation<'h>> {
    let healed_at = FaultPeriods::of(seen.events).end().unwrap_or(0);
    let operations = seen.history.operations().iter();
    let serving: BTreeSet<_> =
        operations.filter(|watch| watch.is_final()).map(Operation::node).collect();

    let session = |watch: &Operation| watch.process() % claims.sessions;
    let deliveries = seen.deliveries.iter().map(|delivery| delivery.watch);
    let last_deliveries: BTreeMap<_, _> =
        deliveries.filter(|watch| !watch.is_final()).map(|watch| (session(watch), watch)).collect();
    let has_resumed = |watch: &Operation| {
        last_deliveries.get(&session(watch)).is_some_and(|last| watch.precedes(last))
    };

    let is_judged = |watch: &&Operation| {
        watch.invocation().time >= healed_at
            && serving.contains(&watch.node())
            && (claims.has_deadline || !has_resumed(watch))
    };
    stall(seen, connected_watches(seen, claims).into_iter().filter(is_judged), claims.recovery)
}

/// The watches whose connection no fault can have ended silently. A server is not to blame for a
/// client that still listens on a dead one.
fn connected_watches<'h>(seen: &Observations<'h>, claims: &Claims) -> Vec<&'h Operation> {
    let mut cuts = BTreeMap::new();
    // By session: the revision that its stream has reached, and when it was last known to live.
    let mut streams: BTreeMap<u64, (i64, u64)> = BTreeMap::new();
    let mut connected = Vec::new();

    for watch in seen.history.operations() {
        let Some(after) = watch.input().as_i64() else { continue };
        let opened = (after, watch.invocation().time);
        let (revision, alive_at) =
            streams.entry(watch.process() % claims.sessions).or_insert(opened);
        if *revision != after {
            (*revision, *alive_at) = opened;
        }

        // A change may have waited in a buffer, but it was not sent before its write began.
        for change in Change::all(watch.output()) {
            let written_at = seen.write_of(change).map_or(0, |write| write.invocation().time);
            *revision = change.revision.max(*revision);
            *alive_at = written_at.max(*alive_at);
        }

        let node = watch.node();
        if *alive_at >= *cuts.entry(node).or_insert_with(|| last_cut(seen.events, claims, node)) {
            connected.push(watch);
        }
    }
    connected
}

/// The end of the last fault that may have ended a connection to a node silently, or else 0.
fn last_cut(events: &[NodeEvent], claims: &Claims, node: Option<u64>) -> u64 {
    let mut by_fault: BTreeMap<usize, Vec<FaultEvent<'_>>> = BTreeMap::new();
    for step in events.iter().filter_map(FaultEvent::of) {
        by_fault.entry(step.index).or_default().push(step);
    }

    let ends = claims.silent_cuts.iter().filter_map(|&(index, cut)| {
        let steps = || by_fault.get(&index).into_iter().flatten().copied();
        let hit: Vec<u64> = steps().flat_map(FaultEvent::nodes).collect();
        let is_spared = cut == SilentCut::OfTargets
            && !hit.is_empty()
            && node.is_some_and(|node| !hit.contains(&node));
        steps().map(|step| step.time).max().filter(|_| !is_spared)
    });
    ends.max().unwrap_or(0)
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
                "the write of {} was acknowledged, but in the end it is not among the changes of {}",
                write.input().brief(),
                node_of(last)
            );
            return Verdict::Violated(history.evidence(why, [write, last]));
        }
    }
    Verdict::Holds
}
