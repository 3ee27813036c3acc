//! A linearizable counter. The bounds of each read are checked first, as in Jepsen's `counter`,
//! since they give the clearest evidence.

mod order;
pub(crate) mod sums;

use self::{
    order::Sum,
    sums::{Sums, amount_of, count_of, shown_adds},
};
use super::{Kind, Tally, has_ok_read};
use crate::{
    check::{Anomaly, Check, CheckResult},
    error::Invalid,
    history::{History, KeyId, Operation, Position},
    limits::Limits,
    linearizable::Linearizable,
    map::Map,
    value::Value,
    verdict::Verdict,
};

/// Checks a counter with the operations `add` and `read`. It starts at 0.
///
/// Some order of the operations must respect real time, and give each read the sum of the adds
/// before it. An indeterminate `add` takes effect at any time after its invocation, or never. If
/// the adds have different amounts, this needs a search, which is `unknown` at its [`Limits`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Counter;

impl Check for Counter {
    fn name(&self) -> &str {
        "counter"
    }

    fn examine(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid> {
        let mut tally = Tally::default();
        for key in history.key_ids() {
            check_bounds(history, key, &mut tally)?;
        }

        let kinds = ["too-low", "too-high"].map(Kind::forbidden);
        let anomalies = tally.anomalies(history, &kinds, "reads");
        if !anomalies.is_empty() {
            return Ok(anomalies.into());
        }
        if !has_ok_read(history) {
            return Ok(Verdict::unknown("no read shows the sum of the adds").into());
        }

        Ok(match find_order(history, limits)? {
            Verdict::Violated(evidence) => vec![Anomaly::new("no-order", true, evidence)].into(),
            verdict => verdict.into(),
        })
    }
}

/// Decides counters whose reads are within their bounds.
fn find_order(history: &History, limits: &Limits) -> Result<Verdict, Invalid> {
    let mut searched = Vec::new();
    for key in history.key_ids() {
        let events = events(history, key)?;
        let Some(amount) = order::common_amount(&events) else {
            searched.push(key);
            continue;
        };
        if let Some(evidence) = order::refute_steps(history, &events, amount) {
            return Ok(Verdict::Violated(evidence));
        }
    }

    Linearizable(Sum(history.nil_read())).check_keys(history, searched, limits)
}

/// The invocation or the `ok` of an operation.
struct Event<'h> {
    position: Position,
    operation: &'h Operation,
    /// The amount of an add, or the result of a read.
    number: i128,
}

impl Event<'_> {
    fn is_add(&self) -> bool {
        self.operation.f() == "add"
    }
}

/// The events of one counter, in the order of the history.
fn events(history: &History, key: KeyId) -> Result<Vec<Event<'_>>, Invalid> {
    let mut events = Vec::new();
    for operation in history.on_key(key) {
        let number = match (operation.f(), operation.output()) {
            ("add", _) => amount_of(operation)?,
            ("read", Some(Value::Null)) if !history.is_blind(operation) => 0,
            ("read", None | Some(Value::Null)) => continue,
            ("read", Some(_)) => count_of(operation)?,
            _ => return Err(operation.unknown_function("add or read")),
        };

        if !operation.is_failed() {
            events.push(Event { position: operation.invoked, operation, number });
        }
        if operation.is_ok() {
            events.push(Event { position: operation.completed, operation, number });
        }
    }

    events.sort_by_key(|event| event.position);
    Ok(events)
}

/// Checks that each read lies between the least and the greatest sum that it can have seen.
fn check_bounds<'h>(
    history: &'h History,
    key: KeyId,
    tally: &mut Tally<'h>,
) -> Result<(), Invalid> {
    let mut begun = Sums::default();
    let mut done = Sums::default();
    // For each open read, the adds that were acknowledged when it began.
    let mut reads: Map<Position, Sums> = Map::default();

    for Event { position, operation, number } in events(history, key)? {
        let is_invocation = position == operation.invoked;
        if operation.f() == "add" {
            let sums = if is_invocation { &mut begun } else { &mut done };
            sums.add(number);
            continue;
        }
        if is_invocation {
            reads.insert(position, done);
            continue;
        }

        // The least sum has only the increments that it must have, and all decrements that it may
        // have. The greatest is the reverse.
        let before = reads.swap_remove(&operation.invoked).unwrap_or_default();
        let least = before.up + begun.down;
        let greatest = before.down + begun.up;
        let (name, bound) = match number {
            sum if sum < least => ("too-low", format!("at least {least}")),
            sum if sum > greatest => ("too-high", format!("at most {greatest}")),
            _ => continue,
        };

        tally.add(name, || {
            let mut why = format!(
                "a read{} returned {number}, but it must be {bound}: the adds that were \
                 acknowledged before it began sum to {}, and the others that had begun \
                 can add {} or subtract {}",
                history.on(key),
                before.up + before.down,
                begun.up - before.up,
                before.down - begun.down,
            );
            let adds = shown_adds(history.on_key(key), operation, &mut why);
            (why, adds.into_iter().chain([operation]).collect())
        });
    }
    Ok(())
}
