//! Counters. A final read is the sum of the adds that were acknowledged before it began, and of
//! any of the others that may have happened. It does not show which add is missing.

use std::collections::BTreeMap;

use super::losses::{final_phase, names};
use crate::{
    error::Invalid,
    history::{History, KeyId, Operation, Position},
    invariants::counter::shown_adds,
    text::counted,
    value::Value,
    verdict::Verdict,
};

/// Maximum number of separate ranges of possible sums. The small amounts of the workloads make few.
const RANGES_MAX: usize = 1000;

/// All sums of `base` and some of the amounts, as sorted ranges with both ends. Returns `None` if
/// there are too many ranges.
pub(crate) fn sums(base: i128, amounts: &[i128]) -> Option<Vec<(i128, i128)>> {
    let mut ranges = vec![(base, base)];
    for amount in amounts {
        // Each sum so far is possible with and without the amount.
        ranges.extend(ranges.clone().into_iter().map(|(low, high)| (low + amount, high + amount)));
        ranges.sort_unstable();
        ranges.dedup_by(|(next_low, next_high), (_, high)| {
            let touches = *next_low <= *high + 1;
            if touches {
                *high = (*high).max(*next_high);
            }
            touches
        });

        if ranges.len() > RANGES_MAX {
            return None;
        }
    }
    Some(ranges)
}

/// A final read, and the adds that it may include.
struct Count<'h> {
    read: &'h Operation,
    found: i128,
    /// Sum of the adds that it must include.
    certain: i128,
    /// Amounts of the adds that it may include.
    open: Vec<i128>,
}

impl<'h> Count<'h> {
    fn new(read: &'h Operation, adds: &[(&Operation, i128)]) -> Result<Self, Invalid> {
        let found = match &read.output {
            Value::Null => 0,
            sum => sum.as_i64().ok_or_else(|| read.invalid_output("an integer"))?,
        };

        let mut count = Self { read, found: found.into(), certain: 0, open: Vec::new() };
        for &(add, amount) in adds {
            if add.precedes(read) {
                count.certain += amount;
            } else if !read.precedes(add) {
                count.open.push(amount);
            }
        }
        Ok(count)
    }

    fn least(&self) -> i128 {
        self.certain + self.open.iter().filter(|amount| **amount < 0).sum::<i128>()
    }

    fn most(&self) -> i128 {
        self.certain + self.open.iter().filter(|amount| **amount > 0).sum::<i128>()
    }

    /// Whether the adds explain the result; `None` if they allow too many sums to tell.
    fn is_possible(&self) -> Option<bool> {
        // The bounds refute a result even if there are too many sums to list.
        if !(self.least()..=self.most()).contains(&self.found) {
            return Some(false);
        }
        let ranges = sums(self.certain, &self.open)?;
        Some(ranges.iter().any(|&(low, high)| (low..=high).contains(&self.found)))
    }
}

/// Checks the last final read of each counter at each node.
pub(super) fn check(history: &History) -> Result<Verdict, Invalid> {
    let final_phase = final_phase(history);
    let verdicts = history.key_ids().map(|key| check_key(history, key, final_phase));
    Ok(Verdict::of_all(verdicts.collect::<Result<Vec<_>, _>>()?))
}

fn check_key(history: &History, key: KeyId, final_phase: Position) -> Result<Verdict, Invalid> {
    let mut adds = Vec::new();
    let mut reads = BTreeMap::new();
    for operation in history.on_key(key).filter(|operation| !operation.is_failed()) {
        match operation.f() {
            "add" => {
                let amount = operation
                    .input()
                    .as_i64()
                    .ok_or_else(|| operation.invalid_input("an integer"))?;
                adds.push((operation, i128::from(amount)));
            }
            "read" | "final-read" if operation.is_final() && operation.is_ok() => {
                reads.insert(operation.node(), operation);
            }
            "read" | "final-read" => {}
            _ => return Err(operation.unknown_function("add or read")),
        }
    }

    let mut wrong = Vec::new();
    let mut is_undecided = false;
    for read in reads.values() {
        let count = Count::new(read, &adds)?;
        match count.is_possible() {
            Some(true) => {}
            Some(false) => wrong.push(count),
            None => is_undecided = true,
        }
    }
    if !wrong.is_empty() {
        return Ok(violation(history, key, &wrong, &adds));
    }

    let is_unread = |add: &Operation| {
        add.is_ok() && add.invoked < final_phase && !reads.values().any(|read| add.precedes(read))
    };
    let unread = adds.iter().filter(|(add, _)| is_unread(add)).count();
    if unread > 0 {
        let adds = counted(unread, "acknowledged add");
        return Ok(Verdict::unknown(format!("no final read covers {adds}{}", history.on(key))));
    }
    if is_undecided {
        return Ok(Verdict::unknown("the adds with an unknown outcome allow too many sums"));
    }
    Ok(Verdict::Holds)
}

fn violation(
    history: &History,
    key: KeyId,
    wrong: &[Count<'_>],
    adds: &[(&Operation, i128)],
) -> Verdict {
    let first = &wrong[0];
    let nodes = names(wrong.iter().map(|count| count.read.node()));
    let place = nodes.map_or("in the final read".to_owned(), |nodes| format!("at {nodes}"));
    let reader = names([first.read.node()]).unwrap_or_else(|| "the counter".to_owned());

    // With negative amounts, a low count may also come from an add that was applied twice.
    let only_grows = adds.iter().all(|(_, amount)| *amount >= 0);
    let what = if only_grows && wrong.iter().all(|count| count.found < count.least()) {
        "acknowledged adds are missing"
    } else {
        "the count is wrong"
    };
    let mut why = format!(
        "{what} {place}: the acknowledged adds{} sum to {}, but {reader} ends with {}",
        history.on(key),
        first.certain,
        first.found
    );
    if !first.open.is_empty() {
        let open = counted(first.open.len(), "add");
        why += &format!(", which {open} with an unknown outcome cannot explain");
    }

    let shown = shown_adds(history.on_key(key), first.read, &mut why);
    let reads = wrong.iter().take(3).map(|count| count.read);
    history.violation(why, [], shown.into_iter().chain(reads))
}
