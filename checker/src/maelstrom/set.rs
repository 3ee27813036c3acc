//! `broadcast` and `g-set`: a set that every node has in the end.
//!
//! An element is *known* once it is acknowledged, or a read has returned it. The rules for lost
//! elements and for latencies are those of Jepsen's `set-full`.

use super::{is_read, node, time};
use crate::{
    error::Invalid,
    history::{History, NEVER, Operation},
    map::{Map, Set},
    value::Value,
    verdict::Verdict,
};

/// What the history shows of an element that a client has sent.
struct Element<'h> {
    add: &'h Operation,
    /// The operation that first showed that the element is in the set.
    known: Option<&'h Operation>,
    /// Number of the last read that returned it, counted from 1 by invocation.
    last_present: usize,
    /// Number of the last read before that which did not.
    last_absent: usize,
}

struct Elements<'h> {
    all: Map<&'h Value, Element<'h>>,
    /// The `ok` reads with their results.
    reads: Vec<(&'h Operation, &'h [Value])>,
    /// The first read with a wrong element, and what is wrong with it.
    invented: Option<(&'h Operation, &'h Value, &'static str)>,
}

impl<'h> Elements<'h> {
    fn of(history: &'h History) -> Result<Self, Invalid> {
        let (mut all, mut reads, mut invented) = (Map::default(), Vec::new(), None);
        for operation in history.operations() {
            if !is_read(operation) {
                let known = operation.is_ok().then_some(operation);
                let element = Element { add: operation, known, last_present: 0, last_absent: 0 };
                all.entry(operation.input()).or_insert(element);
            } else if let Some(output) = operation.output() {
                let list = output.as_list().ok_or_else(|| operation.invalid_output("a list"))?;
                reads.push((operation, list));
            }
        }
        for (number, &(read, values)) in (1..).zip(&reads) {
            for value in values {
                let Some(it) = all.get_mut(value) else {
                    invented.get_or_insert((read, value, ", which no client sent"));
                    continue;
                };
                let flaw = [
                    (it.last_present == number, " twice in one read"),
                    (it.add.is_failed(), ", although the request that sent it failed"),
                    (read.precedes(it.add), ", before any client had sent it"),
                ];
                if let Some((_, flaw)) = flaw.into_iter().find(|(is_so, _)| *is_so) {
                    invented.get_or_insert((read, value, flaw));
                }
                if it.last_present + 1 < number {
                    it.last_absent = number - 1;
                }
                it.last_present = number;
                if read.completed < it.known.map_or(NEVER, |known| known.completed) {
                    it.known = Some(read);
                }
            }
        }
        Ok(Self { all, reads, invented })
    }

    /// The violation, if a read lacks elements that were known before it began.
    fn lacking(
        &self,
        history: &History,
        (read, values): (&Operation, &[Value]),
    ) -> Option<Verdict> {
        let values: Set<&Value> = values.iter().collect();
        let mut missing = self.all.iter().filter(|(value, it)| {
            it.known.is_some_and(|known| known.precedes(read)) && !values.contains(**value)
        });
        let (value, element) = missing.next()?;
        let mut earlier = self.reads.iter().filter(|(it, _)| it.node() == read.node());
        let had = earlier.rfind(|(it, values)| it.precedes(read) && values.contains(value));
        let known = element.known.filter(|_| !element.add.is_ok()).unwrap_or(element.add);
        let how = if is_read(known) { "returned" } else { "acknowledged" };
        let (reader, value) = (node(read), value.brief());
        let what = match had {
            Some((had, _)) => {
                format!(
                    "{reader} has lost the value {value}, which it had returned at {}",
                    time(had)
                )
            }
            None if known.node() == read.node() => format!("{reader} has lost the value {value}"),
            None => format!("{reader} never returned {value}"),
        };
        let more = match missing.count() {
            0 => String::new(),
            more => format!(" (it lacks {more} more)"),
        };
        let why = format!("{what}, which {} {how} at {}{more}", node(known), time(known));
        let proof = [element.add, known, read].into_iter().chain(had.map(|it| it.0));
        Some(Verdict::Violated(history.evidence(why, proof)))
    }
}

pub(super) fn no_lost_element(history: &History) -> Result<Verdict, Invalid> {
    let elements = Elements::of(history)?;
    Ok(match elements.reads.last() {
        Some(last) if last.0.is_final() => {
            elements.lacking(history, *last).unwrap_or(Verdict::Holds)
        }
        _ => Verdict::unknown("no node replied to its final read"),
    })
}

pub(super) fn all_nodes_converge(history: &History) -> Result<Verdict, Invalid> {
    let elements = Elements::of(history)?;
    let mut lasts = Map::default();
    for read in history.operations().iter().filter(|it| it.is_final()) {
        lasts.insert(read.node(), read);
    }
    let verdict = |read: &&Operation| match read.output().and_then(Value::as_list) {
        Some(values) => elements.lacking(history, (read, values)).unwrap_or(Verdict::Holds),
        None => Verdict::unknown(format!("{} did not reply to its final read", node(read))),
    };
    let none = lasts.is_empty().then(|| Verdict::unknown("there is no final read"));
    Ok(Verdict::of_all(lasts.values().rev().map(verdict).chain(none)))
}

pub(super) fn no_invented_element(history: &History) -> Result<Verdict, Invalid> {
    let Elements { all, invented, .. } = Elements::of(history)?;
    let Some((read, value, flaw)) = invented else { return Ok(Verdict::Holds) };
    let why = format!("at {}, {} returned {}{flaw}", time(read), node(read), value.brief());
    let proof = all.get(value).map(|it| it.add).into_iter().chain([read]);
    Ok(Verdict::Violated(history.evidence(why, proof)))
}

/// Computes the stable latency of each element that is not lost, as Jepsen's `set-full` does: the
/// time from when the element was known until the start of the last read that lacks it. Returns
/// nanoseconds, in ascending order.
///
/// # Errors
/// If a read returned something other than a list.
pub fn stable_latencies(history: &History) -> Result<Vec<u64>, Invalid> {
    let Elements { all, reads, .. } = Elements::of(history)?;
    let latency = |it: &Element<'_>| {
        let absent = it.last_absent.checked_sub(1).map_or(0, |it| reads[it].0.invocation.time);
        Some(absent.saturating_sub(it.known?.completion?.time))
    };
    let stable = all.values().filter(|it| it.last_present == reads.len());
    let mut latencies: Vec<u64> = stable.filter_map(latency).collect();
    latencies.sort_unstable();
    Ok(latencies)
}
