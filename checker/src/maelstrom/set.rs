//! `broadcast` and `g-set`: a set that every node has in the end.
//!
//! An element is *known* once it is acknowledged, or a read has returned it. The rules for lost
//! elements and for latencies are those of Jepsen's `set-full`.

use super::{Replier, is_read, node, time};
use crate::{
    error::Invalid,
    history::{History, Operation},
    invariants::set::index::{Element, Flaw, Index, Read, WrongRead},
    map::{Map, Set},
    value::Value,
    verdict::Verdict,
};

impl Index<'_> {
    /// The violation, if a read lacks elements that were known before it began.
    fn lacking(&self, history: &History, read: &Operation, values: &[Value]) -> Option<Verdict> {
        let values: Set<&Value> = values.iter().collect();
        let mut missing = self.elements.iter().filter(|(value, element)| {
            element.add.is_some()
                && element.known.is_some_and(|known| known.precedes(read))
                && !values.contains(**value)
        });
        let (value, element) = missing.next()?;

        // An earlier read at the same node tells a lost element from one that never arrived.
        let had = self
            .reads
            .iter()
            .rfind(|earlier| {
                Replier::of(earlier.operation) == Replier::of(read)
                    && earlier.operation.precedes(read)
                    && earlier.values.contains(value)
            })
            .map(|earlier| earlier.operation);
        let add = element.add?;
        let known = if add.is_ok() { add } else { element.known? };

        let how = if is_read(known) { "returned" } else { "acknowledged" };
        let reader = node(read);
        let value = value.brief();
        let what = match had {
            Some(had) => {
                format!("since its read at {}, {reader} has lost the value {value}", time(had))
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

        let proof = [add, known, read].into_iter().chain(had);
        Some(Verdict::Violated(history.evidence(why, proof)))
    }
}

/// Checks that the last read, at whichever node, has every known element.
pub(super) fn no_lost_element(history: &History) -> Result<Verdict, Invalid> {
    let index = Index::new(history.operations().iter())?;
    Ok(match index.reads.last() {
        Some(&Read { operation, values }) if operation.is_final() => {
            index.lacking(history, operation, values).unwrap_or(Verdict::Holds)
        }
        _ => Verdict::unknown("no node replied to its final read"),
    })
}

/// Checks that the last final read of each node has every known element.
pub(super) fn all_nodes_converge(history: &History) -> Result<Verdict, Invalid> {
    let index = Index::new(history.operations().iter())?;
    let mut lasts = Map::default();
    for read in history.operations().iter().filter(|read| read.is_final()) {
        lasts.insert(Replier::of(read), read);
    }
    if lasts.is_empty() {
        return Ok(Verdict::unknown("there is no final read"));
    }

    let verdict = |read: &&Operation| match read.elements() {
        Ok(values) if read.is_ok() => {
            index.lacking(history, read, values).unwrap_or(Verdict::Holds)
        }
        _ => Verdict::unknown(format!("{} did not reply to its final read", node(read))),
    };
    Ok(Verdict::of_all(lasts.values().rev().map(verdict)))
}

/// Checks that each read has only elements that a client has sent, and each once.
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
    let latency = |element: &Element<'_>| {
        let absent = match element.last_absent {
            0 => 0,
            number => reads[number - 1].operation.invocation.time,
        };
        Some(absent.saturating_sub(element.known?.completion?.time))
    };

    let mut latencies: Vec<u64> = elements
        .values()
        .filter(|element| element.add.is_some() && element.last_present == reads.len())
        .filter_map(latency)
        .collect();
    latencies.sort_unstable();
    Ok(latencies)
}
