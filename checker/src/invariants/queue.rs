//! A queue without an order, after Jepsen's `total-queue`: what goes in must come out.

use std::collections::BTreeMap;

use super::{Kind, Tally};
use crate::{
    check::{Check, CheckResult},
    error::Invalid,
    history::{EventKind, History, KeyId, Operation},
    limits::Limits,
    map::Map,
    text::counted,
    value::Value,
    verdict::Verdict,
};

/// Checks a queue with the operations `enqueue`, `dequeue` and `drain`.
///
/// A `dequeue` returns one element, or nil if the queue is empty. A `drain` returns a list of all
/// that were left. The order of the elements is not checked. An element is
/// - *invented* if it comes out, and no `enqueue` of it had begun that did not fail;
/// - *duplicated* if it comes out more often than such enqueues had begun;
/// - *lost* if it never comes out, although it was acknowledged before the queue was found empty.
///
/// An indeterminate `dequeue` may have taken one element, and an indeterminate `drain` all. If that
/// can explain the missing elements, the verdict is `unknown`. But in a history with the operation
/// `ack`, a dequeue only lends an element until it is acknowledged, and so loses none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Queue {
    /// Whether duplicated elements violate the promise. They are legal in a queue that delivers at
    /// least once, and so by default, as in Jepsen.
    pub forbids_duplicates: bool,
}

/// The operations on one element. The same value may be enqueued several times.
#[derive(Default)]
struct Element<'h> {
    /// By invocation.
    enqueues: Vec<&'h Operation>,
    /// The operations that returned it, once for each time.
    removals: Vec<&'h Operation>,
}

/// What the history shows of one queue.
#[derive(Default)]
struct Contents<'h> {
    elements: Map<&'h Value, Element<'h>>,
    /// The last operation to begin that left the queue empty.
    emptied_by: Option<&'h Operation>,
    /// The number of elements that indeterminate operations may have taken.
    taken_unseen_max: usize,
}

/// Numbers of the acknowledged elements that never came out, and yet are not proven lost.
#[derive(Default)]
struct UnprovenLosses {
    /// Those of a queue that was never found empty.
    never_drained: usize,
    /// Those that were acknowledged after the queue was last found empty.
    enqueued_late: usize,
    /// Those that indeterminate operations may have taken.
    maybe_taken: usize,
}

impl Check for Queue {
    fn name(&self) -> &str {
        "queue"
    }

    fn examine(&self, history: &History, _: &Limits) -> Result<CheckResult, Invalid> {
        let mut tally = Tally::default();
        let mut doubts = UnprovenLosses::default();
        for key in history.key_ids() {
            let contents = Contents::new(history, key)?;
            let on = history.on(key);
            for (value, element) in &contents.elements {
                element.check_removals(value, &on, &mut tally);
            }
            contents.check_losses(&on, &mut tally, &mut doubts);
        }

        let kinds = [
            Kind::forbidden("invented"),
            Kind::forbidden("lost"),
            Kind { name: "duplicated", is_forbidden: self.forbids_duplicates },
        ];
        let mut checked = CheckResult::from(tally.anomalies(history, &kinds, "elements"));
        if checked.verdict.holds()
            && let Some(reason) = doubts.reason()
        {
            checked.verdict = Verdict::unknown(reason);
        }

        if doubts.enqueued_late > 0 {
            let late = counted(doubts.enqueued_late, "element");
            checked.notes.push(format!("not checked: {late} enqueued after the last drain began"));
        }
        if checked.anomalies.iter().any(|anomaly| !anomaly.forbidden) {
            let note =
                "duplicated elements are allowed, as in Jepsen; see --set forbid_duplicates=true";
            checked.notes.push(note.to_owned());
        }
        Ok(checked)
    }
}

impl UnprovenLosses {
    /// The reason why the history does not show that nothing was lost.
    fn reason(&self) -> Option<String> {
        if self.never_drained > 0 {
            let missing = counted(self.never_drained, "element");
            return Some(format!(
                "{missing} never came out, but may still be in the queue; end with a drain"
            ));
        }

        (self.maybe_taken > 0).then(|| {
            let missing = counted(self.maybe_taken, "element");
            format!("{missing} never came out, which an indeterminate dequeue or drain can explain")
        })
    }
}

impl<'h> Contents<'h> {
    fn new(history: &'h History, key: KeyId) -> Result<Self, Invalid> {
        let mut contents = Self::default();
        for operation in history.on_key(key) {
            match (operation.f(), operation.outcome()) {
                ("enqueue", _) if operation.input().is_null() => {
                    return Err(operation.invalid_input("an element other than null"));
                }
                ("enqueue", _) => contents.element(operation.input()).enqueues.push(operation),
                ("dequeue", EventKind::Ok) if operation.output.is_null() => {
                    contents.emptied_by = Some(operation);
                }
                ("dequeue", EventKind::Ok) => {
                    contents.element(&operation.output).removals.push(operation);
                }
                ("drain", EventKind::Ok) => {
                    for value in operation.elements()? {
                        contents.element(value).removals.push(operation);
                    }
                    contents.emptied_by = Some(operation);
                }
                ("dequeue", EventKind::Info) if !history.has("ack") => {
                    contents.taken_unseen_max = contents.taken_unseen_max.saturating_add(1);
                }
                ("drain", EventKind::Info) => contents.taken_unseen_max = usize::MAX,
                ("dequeue" | "drain" | "ack", _) => {}
                _ => return Err(operation.unknown_function("enqueue, dequeue or drain")),
            }
        }

        for element in contents.elements.values_mut() {
            element.removals.sort_by_key(|removal| removal.completed);
        }
        Ok(contents)
    }

    fn element(&mut self, value: &'h Value) -> &mut Element<'h> {
        self.elements.entry(value).or_default()
    }

    /// Counts each acknowledged element that never came out as lost, or as one of the doubts.
    fn check_losses(&self, on: &str, tally: &mut Tally<'h>, doubts: &mut UnprovenLosses) {
        let missing = self.elements.values().flat_map(Element::missing);
        let Some(drain) = self.emptied_by else {
            doubts.never_drained += missing.count();
            return;
        };

        let (lost, late): (Vec<_>, Vec<_>) = missing.partition(|enqueue| enqueue.precedes(drain));
        doubts.enqueued_late += late.len();
        if lost.len() <= self.taken_unseen_max {
            doubts.maybe_taken += lost.len();
            return;
        }

        for enqueue in lost {
            tally.add("lost", || {
                let mut why = format!(
                    "the element {} was enqueued{on} and never came out, although a later {} left \
                     the queue empty",
                    enqueue.input().brief(),
                    drain.f(),
                );
                if self.taken_unseen_max > 0 {
                    let open = counted(self.taken_unseen_max, "indeterminate dequeue");
                    why += &format!("; more are missing than {open} can explain");
                }
                (why, vec![enqueue, drain])
            });
        }
    }
}

impl<'h> Element<'h> {
    /// The acknowledged enqueues that are left if each removal takes, of those that had begun, the
    /// one that was acknowledged first. No other choice leaves fewer.
    fn missing(&self) -> Vec<&'h Operation> {
        let mut later = self.enqueues.iter().copied().filter(|enqueue| enqueue.is_ok()).peekable();
        let mut begun = BTreeMap::new();

        for removal in &self.removals {
            while let Some(enqueue) = later.next_if(|enqueue| !removal.precedes(enqueue)) {
                begun.insert(enqueue.completed, enqueue);
            }
            begun.pop_first();
        }
        begun.into_values().chain(later).collect()
    }

    /// Gives each removal an enqueue of its own that began before the removal ended.
    fn check_removals(&self, value: &Value, on: &str, tally: &mut Tally<'h>) {
        let Some(&first) = self.removals.first() else { return };
        let mut sources = self.enqueues.iter().copied().filter(|enqueue| !enqueue.is_failed());

        let first_source = sources.next();
        let Some(source) = first_source.filter(|enqueue| !first.precedes(enqueue)) else {
            let failed = self.enqueues.first().copied();
            let reason = match (first_source, failed) {
                (Some(_), _) => "but its enqueue began later",
                (None, Some(_)) => "but every enqueue of it failed",
                (None, None) => "which no client enqueued",
            };
            tally.add("invented", || {
                let why = format!("a {}{on} returned {}, {reason}", first.f(), value.brief());
                (why, first_source.or(failed).into_iter().chain([first]).collect())
            });
            return;
        };

        for (earlier, &removal) in self.removals.iter().enumerate().skip(1) {
            if sources.next().is_none_or(|enqueue| removal.precedes(enqueue)) {
                tally.add("duplicated", || {
                    let why = format!(
                        "the element {} came out {} times{on}, after only {}",
                        value.brief(),
                        earlier + 1,
                        counted(earlier, "enqueue"),
                    );
                    (why, vec![source, first, removal])
                });
                return;
            }
        }
    }
}
