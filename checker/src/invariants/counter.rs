//! A counter, after Jepsen's `counter`, and with negative amounts, too.

use super::{Kind, Tally, has_ok_read};
use crate::{
    check::{Check, CheckResult},
    error::Invalid,
    history::{History, KeyId, Operation, Position},
    limits::Limits,
    map::Map,
    value::Value,
    verdict::Verdict,
};

/// Maximum number of adds in the evidence of a wrong count.
const SHOWN_ADDS_MAX: usize = 6;

/// Checks a counter with the operations `add` and `read`. It starts at 0.
///
/// A read must include every `add` that was acknowledged before the read began. It may include any
/// other `add` that began before the read completed and did not fail. Its result must lie between
/// the least and the greatest such sum.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counter;

impl Check for Counter {
    fn name(&self) -> &str {
        "counter"
    }

    fn examine(&self, history: &History, _: &Limits) -> Result<CheckResult, Invalid> {
        let mut tally = Tally::default();
        for key in history.key_ids() {
            check_key(history, key, &mut tally)?;
        }

        let kinds = ["too-low", "too-high"].map(Kind::forbidden);
        let mut checked = CheckResult::from(tally.anomalies(history, &kinds, "reads"));
        if !has_ok_read(history) {
            checked.verdict = Verdict::unknown("no read shows the sum of the adds");
        }
        Ok(checked)
    }
}

/// Selects the adds that a read may include, as its evidence. If there are too many, returns the
/// last ones, and says so at the end of `why`.
pub(crate) fn shown_adds<'h>(
    operations: impl IntoIterator<Item = &'h Operation>,
    read: &Operation,
    why: &mut String,
) -> Vec<&'h Operation> {
    let mut adds: Vec<_> = operations
        .into_iter()
        .filter(|add| add.f() == "add" && !add.is_failed() && !read.precedes(add))
        .collect();

    if adds.len() > SHOWN_ADDS_MAX {
        *why += &format!("; the evidence has the last {SHOWN_ADDS_MAX} of {} adds", adds.len());
    }
    adds.split_off(adds.len().saturating_sub(SHOWN_ADDS_MAX))
}

/// Sums of the positive and of the negative amounts.
#[derive(Clone, Copy, Default)]
struct Sums {
    up: i128,
    down: i128,
}

impl Sums {
    fn add(&mut self, amount: i64) {
        if amount > 0 {
            self.up += i128::from(amount);
        } else {
            self.down += i128::from(amount);
        }
    }
}

/// The invocation or the `ok` of an operation.
struct Event<'h> {
    position: Position,
    operation: &'h Operation,
    /// The amount of an add, or the result of a read.
    number: i64,
}

/// The events of one counter, in the order of the history.
fn events(history: &History, key: KeyId) -> Result<Vec<Event<'_>>, Invalid> {
    let mut events = Vec::new();
    for operation in history.on_key(key) {
        let number = match (operation.f(), operation.output()) {
            ("add", _) => {
                operation.input().as_i64().ok_or_else(|| operation.invalid_input("an integer"))?
            }
            ("read", Some(Value::Null)) if !history.is_blind(operation) => 0,
            ("read", None | Some(Value::Null)) => continue,
            ("read", Some(sum)) => {
                sum.as_i64().ok_or_else(|| operation.invalid_output("an integer"))?
            }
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

fn check_key<'h>(history: &'h History, key: KeyId, tally: &mut Tally<'h>) -> Result<(), Invalid> {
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
        let (name, bound) = match i128::from(number) {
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
