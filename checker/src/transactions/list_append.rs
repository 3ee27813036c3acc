//! Dependencies between transactions over lists.
//!
//! The longest read of a key shows the order of its appends, and every other read must be a prefix
//! of it. A committed append that no read shows comes after all that are shown.

use super::{
    analysis::Analysis,
    anomaly::Kind,
    graph::{self, Edge},
    transaction::{Datatype, Step, TransactionId},
};
use crate::{map::Set, value::Value};

/// The steps on one key.
#[derive(Default)]
struct List<'h> {
    reads: Vec<(TransactionId, &'h [Value])>,
    appends: Vec<(TransactionId, &'h Value)>,
}

impl<'h> List<'h> {
    fn new(steps: &[(TransactionId, Step<'h>)]) -> Self {
        let mut list = Self::default();
        for (id, step) in steps {
            if step.is_write {
                list.appends.push((*id, step.value));
            } else {
                list.reads.push((*id, step.seen(Datatype::List)));
            }
        }
        list
    }
}

/// Adds the anomalies of single reads, and the dependencies that the lists show.
pub(super) fn infer(analysis: &mut Analysis<'_>) {
    analysis.check_steps();

    // Only one key at a time gets its tables, which keeps the memory low.
    let mut steps = Vec::new();
    for (id, of_transaction) in (0..).zip(analysis.steps.iter()) {
        steps.extend(of_transaction.iter().map(|step| (id, *step)));
    }
    steps.sort_by_key(|(_, step)| step.key);
    let lists = || {
        steps
            .chunk_by(|(_, one), (_, other)| one.key == other.key)
            .map(|steps| (steps[0].1.key, List::new(steps)))
    };

    // All reads come first, since they show which transactions have committed.
    for (key, list) in lists() {
        check_reads(analysis, key, &list);
    }

    for (key, list) in lists() {
        for &(reader, seen) in &list.reads {
            if let Some(last) = seen.last() {
                analysis.read_from(reader, key, last);
            }
        }
        match analysis.longest.get(&key) {
            Some(&(_, order)) => add_dependencies(analysis, key, &list, &order.iter().collect()),
            None => add_order_of_each_read(analysis, key, &list),
        }
    }
}

/// Adds the order that each read shows of its own elements, for a key whose reads disagree. Without
/// these edges, one wrong read would hide every cycle through the key.
fn add_order_of_each_read(analysis: &mut Analysis<'_>, key: u32, list: &List<'_>) {
    let mut pairs = Set::default();
    for (_, seen) in &list.reads {
        let elements: Set<&Value> = seen.iter().collect();
        let writers: Vec<_> =
            elements.iter().filter_map(|element| Some(analysis.write(key, element)?.by)).collect();
        pairs.extend(writers.windows(2).map(|pair| (pair[0], pair[1])));
    }

    for (from, to) in pairs {
        analysis.graph.add(from, to, Edge::data(graph::Kind::WriteWrite, key));
    }
}

/// Checks the reads of a key, and records the longest if they show a single order.
fn check_reads<'h>(analysis: &mut Analysis<'h>, key: u32, list: &List<'h>) {
    // `max_by_key` takes the last of equals, so this is the earliest of the longest reads.
    let longest = list.reads.iter().rev().max_by_key(|(_, seen)| seen.len());
    let &(longest_reader, longest) = longest.unwrap_or(&(0, &[]));
    let mut has_order = check_elements(analysis, key, longest_reader, longest);

    for &(reader, seen) in list.reads.iter().filter(|(_, seen)| !longest.starts_with(seen)) {
        check_elements(analysis, key, reader, seen);
        analysis.report(Kind::IncompatibleOrder, &[reader, longest_reader], |analysis| {
            let place = seen.iter().zip(longest).take_while(|(one, other)| one == other).count();
            format!(
                "two reads of {} disagree on element number {}: it is {} in one, and {} in the \
                 other",
                analysis.key_name(key),
                place + 1,
                seen[place].brief(),
                longest[place].brief()
            )
        });
        has_order = false;
    }

    if has_order {
        analysis.longest.insert(key, (longest_reader, longest));
    }
}

/// Checks the elements of a read. Returns whether each is there only once.
fn check_elements<'h>(
    analysis: &mut Analysis<'h>,
    key: u32,
    reader: TransactionId,
    seen: &'h [Value],
) -> bool {
    let mut elements = Set::default();
    for element in seen {
        analysis.observe(reader, key, element);
        if !elements.insert(element) {
            analysis.report(Kind::Duplicate, &[reader], |analysis| {
                format!(
                    "a transaction read {} twice in {}",
                    element.brief(),
                    analysis.key_name(key)
                )
            });
        }
    }
    elements.len() == seen.len()
}

/// Adds the write dependencies and anti-dependencies of a list whose reads agree on `order`.
fn add_dependencies(analysis: &mut Analysis<'_>, key: u32, list: &List<'_>, order: &Set<&Value>) {
    let ww = Edge::data(graph::Kind::WriteWrite, key);
    let rw = Edge::data(graph::Kind::ReadWrite, key);

    // The places of the elements that were committed, and their writers.
    let writer =
        |(place, element): (usize, &&Value)| Some((place, analysis.write(key, element)?.by));
    let writers: Vec<(usize, TransactionId)> =
        order.iter().enumerate().filter_map(writer).collect();
    check_own_order(analysis, key, list, order);
    for pair in writers.windows(2) {
        analysis.graph.add(pair[0].1, pair[1].1, ww);
    }

    // Appends that nobody read come after all others, in an unknown order.
    let mut unread: Vec<TransactionId> = list
        .appends
        .iter()
        .filter(|(id, element)| analysis.is_committed[*id as usize] && !order.contains(element))
        .map(|(id, _)| *id)
        .collect();
    unread.dedup();
    let last = writers.last().map(|(_, id)| *id);
    analysis.graph.add_all(last.as_slice(), &unread, ww);

    // A read of a part of a transaction's appends is G1b, and no anti-dependency.
    unread.retain(|id| Some(*id) != last);
    let mut readers_of_all = Vec::new();
    for &(reader, seen) in &list.reads {
        let next = writers.partition_point(|(place, _)| *place < seen.len());
        match writers.get(next) {
            Some(&(_, next_writer)) if next > 0 && writers[next - 1].1 == next_writer => {}
            Some(&(_, next_writer)) => analysis.graph.add(reader, next_writer, rw),
            None => readers_of_all.push(reader),
        }
    }
    analysis.graph.add_all(&readers_of_all, &unread, rw);
}

/// Checks that the appends of each transaction are in the list in the order of its steps.
fn check_own_order(analysis: &mut Analysis<'_>, key: u32, list: &List<'_>, order: &Set<&Value>) {
    let place = |element: &Value| order.get_index_of(element).unwrap_or(usize::MAX);
    for pair in list.appends.windows(2) {
        let (id, first) = pair[0];
        let (next_id, second) = pair[1];
        if id != next_id || place(first) <= place(second) || !analysis.is_committed[id as usize] {
            continue;
        }

        let reader = list.reads.iter().find(|(_, seen)| seen.len() > place(second));
        let proof: Vec<TransactionId> = reader.map(|(id, _)| *id).into_iter().chain([id]).collect();
        analysis.report(Kind::IncompatibleOrder, &proof, |analysis| {
            let first = first.brief();
            let second = second.brief();
            format!(
                "a transaction appended {first} and then {second} to {}, but a read has {second} \
                 without {first} before it",
                analysis.key_name(key)
            )
        });
    }
}
