//! `g-counter` and `pn-counter`: a counter that every node has in the end. Earlier reads may be
//! stale, so [`crate::Counter`] does not fit.

use super::{Replier, is_read, node, time};
use crate::{
    error::Invalid,
    history::{History, KeyId, Operation},
    invariants::counter::sums::{
        Possible, SubsetSums, TOO_MANY_SUMS, amount_of, count_of, shown_adds,
    },
    map::Map,
    verdict::Verdict,
};

/// Operations with their amounts or results.
type Amounts<'h> = Vec<(&'h Operation, i128)>;

/// The adds of one counter that have not failed, and its `ok` reads.
fn parse(history: &History, key: KeyId) -> Result<(Amounts<'_>, Amounts<'_>), Invalid> {
    let mut adds = Vec::new();
    let mut reads = Vec::new();
    for operation in history.on_key(key).filter(|operation| !operation.is_failed()) {
        if !is_read(operation) {
            adds.push((operation, amount_of(operation)?));
        } else if operation.is_ok() {
            reads.push((operation, count_of(operation)?));
        }
    }
    Ok((adds, reads))
}

/// Checks that the last final read of each node is a possible sum of the adds.
pub(super) fn final_count(history: &History) -> Result<Verdict, Invalid> {
    each_key(history, final_count_of)
}

/// Checks that each read is the sum of some of the adds that began before it ended.
pub(super) fn possible_counts(history: &History) -> Result<Verdict, Invalid> {
    each_key(history, possible_counts_of)
}

fn each_key(
    history: &History,
    check: fn(&History, KeyId) -> Result<Verdict, Invalid>,
) -> Result<Verdict, Invalid> {
    let verdicts = history.key_ids().map(|key| check(history, key));
    Ok(Verdict::of_all(verdicts.collect::<Result<Vec<_>, _>>()?))
}

fn final_count_of(history: &History, key: KeyId) -> Result<Verdict, Invalid> {
    let (adds, reads) = parse(history, key)?;
    let lasts: Map<_, _> = reads
        .into_iter()
        .filter(|(read, _)| read.is_final())
        .map(|(read, count)| (Replier::of(read), (read, count)))
        .collect();
    let reads: Amounts<'_> = lasts.into_values().collect();
    if reads.is_empty() {
        return Ok(Verdict::unknown("no node replied to its final read"));
    }

    let mut wrong = None;
    let mut verdict = Verdict::Holds;
    for &(read, count) in &reads {
        // An add that ran during a final read need not be in it.
        let mut possible = Possible::default();
        for (add, amount) in adds.iter().filter(|(add, _)| !read.precedes(add)) {
            possible.add(*amount, add.precedes(read));
        }

        match possible.contains(count) {
            Some(true) => {}
            Some(false) => wrong = wrong.or(Some((read, count, possible))),
            None => verdict = Verdict::unknown(TOO_MANY_SUMS),
        }
    }
    let Some((read, count, possible)) = wrong else { return Ok(verdict) };

    let sum = possible.certain;
    let off = format!("{} too {}", count.abs_diff(sum), if count < sum { "few" } else { "many" });
    let mut why =
        format!("{} ends with {count}, but the acknowledged adds sum to {sum}: {off}", node(read));
    why += &possible.remark();
    let other = reads.iter().find(|(_, other_count)| *other_count != count);
    match other {
        Some((other, count)) => why += &format!("; {} ends with {count}", node(other)),
        None if reads.len() > 1 => why += "; all nodes agree on it",
        None => {}
    }

    let shown = shown_adds(history.on_key(key), read, &mut why);
    let proof = shown.into_iter().chain(other.map(|(other, _)| *other)).chain([read]);
    Ok(Verdict::Violated(history.evidence(why, proof)))
}

fn possible_counts_of(history: &History, key: KeyId) -> Result<Verdict, Invalid> {
    let (adds, mut reads) = parse(history, key)?;
    reads.sort_by_key(|(read, _)| read.completed);

    // A read may be stale, so no add is certain, and the sums only grow in number.
    let mut sums = SubsetSums::new(adds.iter().map(|(_, amount)| *amount));
    let mut adds = adds.into_iter().peekable();
    let mut verdict = Verdict::Holds;
    for (read, count) in reads {
        while let Some((_, amount)) = adds.next_if(|(add, _)| !read.precedes(add)) {
            sums.add(amount);
        }

        let bounds = sums.bounds();
        let flaw = match sums.contains(count) {
            Some(true) => continue,
            Some(false) if bounds.contains(&count) => {
                "no choice of the adds until then has that sum".to_owned()
            }
            Some(false) => {
                format!("the adds until then allow only {} to {}", bounds.start(), bounds.end())
            }
            None => {
                verdict = Verdict::unknown(TOO_MANY_SUMS);
                continue;
            }
        };

        let mut why = format!("{} returned {count} at {}, but {flaw}", node(read), time(read));
        let proof = shown_adds(history.on_key(key), read, &mut why).into_iter().chain([read]);
        return Ok(Verdict::Violated(history.evidence(why, proof)));
    }
    Ok(verdict)
}
