//! `broadcast` and `g-set`: a set that every node has in the end.
//!
//! An element is *known* once it is acknowledged, or a read has returned it. The rules for lost
//! elements and for latencies are those of Jepsen's `set-full`.

use super::{Replier, is_read, node, time};
use crate::{
    error::Invalid,
    history::{History, Operation},
    invariants::set::index::{Element, Flaw, Index, WrongRead},
    map::{Map, Set},
    value::Value,
    verdict::Verdict,
};

impl Index<'_> {
    /// The violation, if a read lacks elements that were known before it began.
    fn lacking(
        &self,
        history: &History,
        (read, values): (&Operation, &[Value]),
    ) -> Option<Verdict> {
        let values: Set<&Value> = values.iter().collect();
        let mut missing = self.elements.iter().filter(|(value, element)| {
            element.add.is_some()
                && element.known.is_some_and(|known| known.precedes(read))
                && !values.contains(**value)
        });
        let (value, element) = missing.next()?;
        let mut earlier = self.reads.iter().filter(|(it, _)| Replier::of(it) == Replier::of(read));
        let had = earlier.rfind(|(it, values)| it.precedes(read) && values.contains(value));
        let add = element.add?;
        let known = element.known.filter(|_| !add.is_ok()).unwrap_or(add);
        let how = if is_read(known) { "returned" } else { "acknowledged" };
        let (reader, value) = (node(read), value.brief());
        let what = match had {
            Some((had, _)) => {
                format!(
                    "{reader} has lost the value {value}, which it had returned at {}",
                    time(had)
                )
            }
            None if Replier::of(known) == Replier::of(read) => {
                format!("{reader} has lost the value {value}")
            }
            None => format!("{reader} never returned {value}"),
        };
        let more = match missing.count() {
            0 => String::new(),
            more => format!(" (it lacks {more} more)"),
        };
        let why = format!("{what}, which {} {how} at {}{more}", node(known), time(known));
        let proof = [add, known, read].into_iter().chain(had.map(|it| it.0));
        Some(Verdict::Violated(history.evidence(why, proof)))
    }
}

pub(super) fn no_lost_element(history: &History) -> Result<Verdict, Invalid> {
    let elements = Index::new(history.operations().iter())?;
    Ok(match elements.reads.last() {
        Some(last) if last.0.is_final() => {
            elements.lacking(history, *last).unwrap_or(Verdict::Holds)
        }
        _ => Verdict::unknown("no node replied to its final read"),
    })
}

pub(super) fn all_nodes_converge(history: &History) -> Result<Verdict, Invalid> {
    let elements = Index::new(history.operations().iter())?;
    let mut lasts = Map::default();
    for read in history.operations().iter().filter(|it| it.is_final()) {
        lasts.insert(Replier::of(read), read);
    }
    let verdict = |read: &&Operation| match read.elements().ok().filter(|_| read.is_ok()) {
        Some(values) => elements.lacking(history, (read, values)).unwrap_or(Verdict::Holds),
        None => Verdict::unknown(format!("{} did not reply to its final read", node(read))),
    };
    let none = lasts.is_empty().then(|| Verdict::unknown("there is no final read"));
    Ok(Verdict::of_all(lasts.values().rev().map(verdict).chain(none)))
}

pub(super) fn no_invented_element(history: &History) -> Result<Verdict, Invalid> {
    let wrong = Index::new(history.operations().iter())?.wrong.into_iter().next();
    let Some(WrongRead { read, value, add, flaw }) = wrong else { return Ok(Verdict::Holds) };

    let flaw = match flaw {
        Flaw::Duplicated => " twice in one read",
        Flaw::NeverAdded => ", which no client sent",
        Flaw::AddFailed => ", although the request that sent it failed",
        Flaw::AddedLater => ", before any client had sent it",
    };
    let why = format!("at {}, {} returned {}{flaw}", time(read), node(read), value.brief());
    let proof = add.into_iter().chain([read]);
    Ok(Verdict::Violated(history.evidence(why, proof)))
}

/// Computes the stable latency of each element that is not lost, as Jepsen's `set-full` does: the
/// time from when the element was known until the start of the last read that lacks it. Returns
/// nanoseconds, in ascending order.
///
/// # Errors
/// If a read returned something other than a list.
pub fn stable_latencies(history: &History) -> Result<Vec<u64>, Invalid> {
    let Index { elements, reads, .. } = Index::new(history.operations().iter())?;
    let latency = |it: &Element<'_>| {
        let absent = it.last_absent.checked_sub(1).map_or(0, |it| reads[it].0.invocation.time);
        Some(absent.saturating_sub(it.known?.completion?.time))
    };
    let stable = elements
        .values()
        .filter(|element| element.add.is_some() && element.last_present == reads.len());
    let mut latencies: Vec<u64> = stable.filter_map(latency).collect();
    latencies.sort_unstable();
    Ok(latencies)
}
