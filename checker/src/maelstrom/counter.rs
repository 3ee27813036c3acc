//! `g-counter` and `pn-counter`: a counter that every node has in the end. Earlier reads may be
//! stale, so [`crate::Counter`] does not fit.

use super::{Replier, is_read, node, time};
use crate::{
    error::Invalid,
    history::{History, Operation},
    invariants::counter::sums::{Possible, Sums, TOO_MANY_SUMS, amount_of, count_of, shown_adds},
    map::Map,
    verdict::Verdict,
};

/// Operations with their amounts or results.
type Amounts<'h> = Vec<(&'h Operation, i128)>;

/// The adds that have not failed, and the `ok` reads.
fn parse(history: &History) -> Result<(Amounts<'_>, Amounts<'_>), Invalid> {
    let mut adds = Vec::new();
    let mut reads = Vec::new();
    for operation in history.operations().iter().filter(|operation| !operation.is_failed()) {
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
    let (adds, reads) = parse(history)?;
    let lasts: Map<_, _> = reads
        .into_iter()
        .filter(|(read, _)| read.is_final())
        .map(|(read, count)| (Replier::of(read), (read, count)))
        .collect();
    let reads: Amounts<'_> = lasts.into_values().collect();
    if reads.is_empty() {
        return Ok(Verdict::unknown("no node replied to its final read"));
    }

    // An add that ran during the final reads need not be in all of them.
    let mut possible = Possible::default();
    for (add, amount) in adds {
        possible.add(amount, reads.iter().all(|(read, _)| add.precedes(read)));
    }

    let doubtful = reads.iter().find(|(_, count)| possible.contains(*count) != Some(true));
    let Some(&(read, count)) = doubtful else { return Ok(Verdict::Holds) };
    if possible.contains(count).is_none() {
        return Ok(Verdict::unknown(TOO_MANY_SUMS));
    }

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

    let shown = shown_adds(history.operations(), read, &mut why);
    let proof = shown.into_iter().chain(other.map(|(other, _)| *other)).chain([read]);
    Ok(Verdict::Violated(history.evidence(why, proof)))
}

/// Checks that each read is within the range of the adds that began before it ended.
pub(super) fn possible_counts(history: &History) -> Result<Verdict, Invalid> {
    let (adds, mut reads) = parse(history)?;
    reads.sort_by_key(|(read, _)| read.completed);

    // A read may be stale, so no add is certain, and the range only widens.
    let mut adds = adds.into_iter().peekable();
    let mut begun = Sums::default();
    for (read, count) in reads {
        while let Some((_, amount)) = adds.next_if(|(add, _)| !read.precedes(add)) {
            begun.add(amount);
        }

        let Sums { down: least, up: most } = begun;
        if !(least..=most).contains(&count) {
            let mut why = format!(
                "{} returned {count} at {}, but the adds until then allow only {least} to {most}",
                node(read),
                time(read)
            );
            let proof = shown_adds(history.operations(), read, &mut why).into_iter().chain([read]);
            return Ok(Verdict::Violated(history.evidence(why, proof)));
        }
    }
    Ok(Verdict::Holds)
}
