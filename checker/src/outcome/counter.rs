//! Counters. A final read is the sum of the adds that were acknowledged before it began, and of
//! any of the others that may have happened. It does not show which add is missing.

use std::collections::BTreeMap;

use super::losses::{final_phase, names};
use crate::{
    error::Invalid,
    history::{History, KeyId, Operation, Position},
    invariants::counter::sums::{Possible, TOO_MANY_SUMS, amount_of, count_of, shown_adds},
    text::counted,
    verdict::Verdict,
};

/// A final read, and the adds that it may include.
struct Count<'h> {
    read: &'h Operation,
    found: i128,
    possible: Possible,
}

impl<'h> Count<'h> {
    fn new(read: &'h Operation, adds: &[(&Operation, i128)]) -> Result<Self, Invalid> {
        let found = if read.output.is_null() { 0 } else { count_of(read)? };

        let mut possible = Possible::default();
        for (add, amount) in adds.iter().filter(|(add, _)| !read.precedes(add)) {
            possible.add(*amount, add.precedes(read));
        }
        Ok(Self { read, found, possible })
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
            "add" => adds.push((operation, amount_of(operation)?)),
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
        match count.possible.contains(count.found) {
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
        return Ok(Verdict::unknown(TOO_MANY_SUMS));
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
    let what = if only_grows && wrong.iter().all(|count| count.found < count.possible.least()) {
        "acknowledged adds are missing"
    } else {
        "the count is wrong"
    };
    let mut why = format!(
        "{what} {place}: the acknowledged adds{} sum to {}, but {reader} ends with {}",
        history.on(key),
        first.possible.certain,
        first.found
    );
    why += &first.possible.remark();

    let shown = shown_adds(history.on_key(key), first.read, &mut why);
    let reads = wrong.iter().take(3).map(|count| count.read);
    history.violation(why, [], shown.into_iter().chain(reads))
}
