//! The workload `queue`: clients enqueue unique elements and dequeue them. In the end they drain
//! the queue.
//!
//! If the client has the request `ack`, a dequeue only lends an element, and the queue delivers it
//! again until it is acknowledged. Only then can a lost reply be told from a lost element.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use checker::maelstrom::Promise;
use checker::registry::Entry;
use checker::{
    Check as _, EventKind, Evidence, History, Invalid, Operation, Value, Verdict, invariants,
};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Check, Checker, Claims, Recovery, RunRecord, calls_of, end_of, node_of};
use super::protocol::Message;
use super::settings::ClientCapabilities;
use super::{Completion, Definition, Function, Generator, Invocation, Shared};
use crate::fault_event::FaultPeriods;
use crate::units::nanoseconds;

/// More than half, so that the faults find elements in the queue.
const SHARE_OF_ENQUEUES: f64 = 0.6;

/// One in this many elements gets no ack, as if its consumer had crashed.
const FORGOTTEN_ONE_IN: u32 = 10;

/// A queue chooses how long it waits for an ack. No useful timeout is shorter than this.
const LOAN_MIN: Duration = Duration::from_millis(200);

const ENQUEUE: Function = Function::writing("enqueue");
const DEQUEUE: Function = Function::writing("dequeue");
const ACK: Function = Function::writing("ack");

const MESSAGES: &[Message] = &[
    Message::new(ENQUEUE, &["element"]),
    Message::new(DEQUEUE, &[]).returning(
        "element",
        "an integer, or null if the queue is empty",
        |_, element| (element.is_null() || element.as_i64().is_some()).then(|| element.clone()),
    ),
    Message::new(ACK, &["element"]),
];

const NO_REDELIVERY: Entry = Entry {
    name: "no_redelivery",
    summary: "An element that has left a queue never comes out again.",
    definition: "No dequeue returns an element whose ack had succeeded before. If the client has \
        no ack, no two dequeues return the same element.",
    source: "The duplicates of Jepsen's check `total-queue` (jepsen.io).",
    needs: "A run of the workload queue.",
    evidence: "The operation that removed the element, and the later dequeue.",
};

const DELIVERS_UNTIL_ACK: Entry = Entry {
    name: "delivers_until_ack",
    summary: "An element stays in a queue until a consumer acknowledges it.",
    definition: "If the client has the request ack, an element that was enqueued and then got no \
        ack comes out again, at the latest within `recovery_timeout` of the final drain.",
    source: "Delivery at least once, as in AMQP 0-9-1.",
    needs: "A run of the workload queue.",
    evidence: "The dequeue without an ack, and the last one, which found the queue empty.",
};

const EXCLUSIVE_DELIVERY: Entry = Entry {
    name: "exclusive_delivery",
    summary: "An element goes to one consumer at a time.",
    definition: "For 200 ms after a consumer has asked for an element, no other gets it, unless \
        the first has gone on to another request than its ack. A fault may end a loan, so \
        deliveries during one, or in the second after it, are not judged.",
    source: "The visibility timeout of Amazon SQS, and `AckWait` of NATS JetStream.",
    needs: "A run of the workload queue.",
    evidence: "Both dequeues.",
};

pub(super) struct Queue;

impl Definition for Queue {
    fn name(&self) -> &'static str {
        "queue"
    }

    fn summary(&self) -> &'static str {
        "Enqueue elements, dequeue and acknowledge them"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    /// All but `ack`.
    fn required(&self, _: &ClientCapabilities) -> &'static [Message] {
        &MESSAGES[..2]
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        dequeue()
    }

    fn generator(&self, shared: Arc<Shared>, _: bool) -> Box<dyn Generator> {
        Box::new(Worker { shared, taken: None, forgets: false, drained: 0 })
    }

    fn has_final_reads(&self) -> bool {
        true
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        vec![
            Checker::of(invariants::Queue::default()),
            Checker::new(Promise::NoInventedElement, no_invented_element),
            Checker::new(Check::of(&DELIVERS_UNTIL_ACK), |recorded| {
                Ok(delivers_until_ack(recorded.history))
            }),
            Checker::new(Check::of(&NO_REDELIVERY), |recorded| Ok(no_redelivery(recorded.history))),
            Checker::new(Check::of(&EXCLUSIVE_DELIVERY), |recorded| {
                Ok(exclusive_delivery(recorded))
            }),
        ]
    }

    fn late_answer(&self, history: &History, recovery: Recovery) -> Option<Evidence> {
        let is_early = |operation: &&Operation| end_of(operation) <= recovery.healed_at;
        let enqueues =
            calls_of(history, ENQUEUE).filter(is_early).filter(|enqueue| enqueue.is_ok());
        let mut owed = BTreeSet::from_iter(enqueues.map(Operation::input));

        let mut empty = Vec::new();
        for dequeue in
            calls_of(history, DEQUEUE).filter(|call| !is_early(call) && !call.is_failed())
        {
            // One without an outcome may have taken any element on loan.
            let element = match dequeue.output() {
                Some(element) => element,
                None if dequeue.invocation().time <= recovery.healed_at => continue,
                None => return None,
            };

            if element.is_null() {
                empty.push(dequeue);
            } else if owed.remove(element)
                && let Some(last) = recovery.overdue(empty.iter().copied())
                && last.precedes(dequeue)
            {
                let when = recovery.after_faults(last);
                let why = format!("the element {element} was still withheld {when}");
                return Some(history.evidence(why, [last, dequeue]));
            }
        }
        None
    }

    fn explanations(&self) -> &'static [Entry] {
        &[DELIVERS_UNTIL_ACK, NO_REDELIVERY, EXCLUSIVE_DELIVERY]
    }
}

fn dequeue() -> Invocation {
    Invocation::new(DEQUEUE, None, ())
}

/// The elements that all sessions have seen go in and come out.
#[derive(Default)]
struct Ledger {
    enqueued: BTreeSet<i64>,
    removed: BTreeSet<i64>,
}

/// Enqueues and dequeues elements, and acknowledges most of those that it gets.
struct Worker {
    shared: Arc<Shared>,
    /// The element that the last dequeue has returned.
    taken: Option<i64>,
    /// Whether that element gets no ack.
    forgets: bool,
    /// Number of elements that its final dequeues have returned.
    drained: i64,
}

impl Worker {
    fn enqueue(&self) -> Invocation {
        Invocation::new(ENQUEUE, None, self.shared.next_value())
    }
}

impl Generator for Worker {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        self.taken = None;
        self.forgets = rng.random_ratio(1, FORGOTTEN_ONE_IN);
        if rng.random_bool(SHARE_OF_ENQUEUES) { self.enqueue() } else { dequeue() }
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        self.shared.with(|ledger: &mut Ledger| match (invocation.function, completion.kind) {
            (ENQUEUE, EventKind::Ok) => ledger.enqueued.extend(invocation.value.as_i64()),
            (DEQUEUE, EventKind::Ok) => {
                self.taken = completion.value.as_i64();
                if !self.shared.client.has(ACK) {
                    ledger.removed.extend(self.taken);
                }
            }
            (ACK, EventKind::Ok | EventKind::Info) => {
                ledger.removed.extend(invocation.value.as_i64())
            }
            _ => {}
        });
    }

    fn follow_up(&mut self) -> Option<Invocation> {
        if self.forgets || !self.shared.client.has(ACK) {
            return None;
        }
        Some(Invocation::new(ACK, None, self.taken?))
    }

    fn probe(&mut self, _: &str) -> Option<Invocation> {
        Some(self.enqueue())
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        vec![dequeue()]
    }

    fn further_reads(&mut self) -> Vec<Invocation> {
        // A wrong queue may deliver the same elements for ever.
        self.drained += i64::from(self.taken.is_some());
        if self.drained > 3 * self.shared.last_value() {
            return Vec::new();
        }

        // A queue that seems empty may still wait for the ack of an element that it has lent.
        let lacks_some =
            self.shared.with(|ledger: &mut Ledger| !ledger.enqueued.is_subset(&ledger.removed));
        if self.taken.is_some() || lacks_some { vec![dequeue()] } else { Vec::new() }
    }
}

/// The part of `queue` that a system which may lose elements still promises.
fn no_invented_element(recorded: &RunRecord<'_>) -> Result<Verdict, Invalid> {
    let checked = invariants::Queue::default().check_within(recorded.history, &recorded.limits)?;
    let invented = checked.anomalies.into_iter().find(|anomaly| anomaly.name == "invented");
    Ok(invented.map_or(Verdict::Holds, |anomaly| Verdict::Violated(anomaly.evidence)))
}

fn delivers_until_ack(history: &History) -> Verdict {
    if !history.has(ACK.name()) {
        return Verdict::Holds;
    }

    // An ack with an indeterminate outcome may have removed its element, too.
    let mut owed: BTreeSet<_> = calls_of(history, ENQUEUE)
        .filter(|enqueue| enqueue.is_ok())
        .map(Operation::input)
        .collect();
    for ack in calls_of(history, ACK).filter(|ack| !ack.is_failed()) {
        owed.remove(ack.input());
    }

    let unacknowledged = calls_of(history, DEQUEUE)
        .rev()
        .find_map(|dequeue| Some((dequeue, owed.get(dequeue.output()?)?)));
    let Some((dequeue, element)) = unacknowledged else { return Verdict::Holds };

    match calls_of(history, DEQUEUE).next_back() {
        Some(last) if last.is_final() && last.output() == Some(&Value::Null) => {
            let why = format!("the element {element} got no ack, and was never delivered again");
            Verdict::Violated(history.evidence(why, [dequeue, last]))
        }
        _ => Verdict::unknown("the queue was not drained"),
    }
}

fn no_redelivery(history: &History) -> Verdict {
    let has_acks = history.has(ACK.name());
    let mut removals = BTreeMap::new();

    for operation in history.operations() {
        let Some(output) = operation.output() else { continue };
        if operation.f() == ACK.name() {
            removals.entry(operation.input()).or_insert(operation);
        }
        if operation.f() != DEQUEUE.name() || output.is_null() {
            continue;
        }

        if let Some(&removal) = removals.get(output)
            && (!has_acks || removal.precedes(operation))
        {
            let node = node_of(operation);
            let why =
                format!("{node} delivered the element {output} again, after its {}", removal.f());
            return Verdict::Violated(history.evidence(why, [removal, operation]));
        }
        if !has_acks {
            removals.insert(output, operation);
        }
    }
    Verdict::Holds
}

fn exclusive_delivery(&RunRecord { history, events, .. }: &RunRecord<'_>) -> Verdict {
    let faults = FaultPeriods::of(events);
    let operations = history.operations();
    let mut last_deliveries = BTreeMap::new();

    for (index, second) in operations.iter().enumerate() {
        let element = second.output().filter(|_| second.f() == DEQUEUE.name());
        let Some(element) = element.and_then(Value::as_i64) else { continue };
        let Some(earlier) = last_deliveries.insert(element, index) else { continue };

        // If the two overlap, the queue may have served either one first.
        let first = &operations[earlier];
        let last = std::cmp::max_by_key(first, second, |dequeue| end_of(dequeue));
        if end_of(last) - first.invocation().time >= nanoseconds(LOAN_MIN)
            || faults.disturb(first, last, FaultPeriods::LAG)
        {
            continue;
        }

        // A client may give an element back when it goes on without an ack, or when it exits.
        let may_have_returned = |dequeue: usize| {
            let is_own = |next: &&Operation| next.process() == operations[dequeue].process();
            operations[dequeue + 1..].iter().find(is_own).is_none_or(|next| {
                next.invocation().time <= end_of(last) && !(next.f() == ACK.name() && next.is_ok())
            })
        };
        if may_have_returned(earlier) || (!first.precedes(second) && may_have_returned(index)) {
            continue;
        }

        let why = format!(
            "{} delivered the element {element} to {}, although it was lent to {}",
            node_of(second),
            second.client(),
            first.client()
        );
        return Verdict::Violated(history.evidence(why, [first, second]));
    }
    Verdict::Holds
}
