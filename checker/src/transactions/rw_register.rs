//! Dependencies between transactions over registers.
//!
//! A read does not show which versions came before the one that it returns. A version is known to
//! be older than another if
//! - it is the initial state;
//! - a transaction read it, and then wrote the other;
//! - a transaction read or wrote it, and a later one of the same session, or later in real time,
//!   read or wrote the other. This counts only for the levels that respect that order.
//!
//! `order.rs` searches the rest of the order.

use super::{
    analysis::Analysis,
    anomaly::Order,
    flow::Version,
    graph::{Edge, Kind},
    transaction::{Step, TransactionId},
};
use crate::{
    history::Session,
    map::{Map, Set},
};

/// The part of a transaction on one key.
#[derive(Clone, Copy)]
struct Visit {
    id: TransactionId,
    /// The version that it read first, or else the one that it wrote.
    first: Version,
    /// The version that it wrote, or else the one that it read last.
    last: Version,
}

/// What is known of the versions of one key.
#[derive(Clone, Default)]
struct Register {
    visits: Vec<Visit>,
    readers: Map<Version, Vec<TransactionId>>,
    /// The later versions of each version, with the weakest order that shows them to be later.
    later: Map<Version, Map<TransactionId, Order>>,
}

/// Maximum number of concurrent transactions on a key whose versions are compared with the next
/// one's. It keeps the work linear.
const CONCURRENT_MAX: usize = 32;

/// Adds the anomalies of single reads, and the dependencies between versions of a known order.
pub(super) fn infer(analysis: &mut Analysis<'_>) {
    analysis.check_steps();

    // All reads come first, since they show which transactions have committed.
    let all = analysis.steps.clone();
    for (id, steps) in (0..).zip(all.iter()) {
        for read in steps.iter().filter(|step| !step.is_write && !step.is_initial) {
            analysis.observe(id, read.key, read.value);
        }
    }

    let mut registers = vec![Register::default(); analysis.keys.len()];
    for (id, steps) in (0..).zip(all.iter()) {
        if !analysis.is_committed[id as usize] {
            continue;
        }
        let mut steps = steps.to_vec();
        steps.sort_by_key(|step| step.key);
        for steps in steps.chunk_by(|a, b| a.key == b.key) {
            registers[steps[0].key as usize].add(analysis, id, steps);
        }
    }

    for (key, mut register) in (0..).zip(registers) {
        let mut sessions: Map<Session, Vec<Visit>> = Map::default();
        for visit in &register.visits {
            sessions.entry(analysis.operation(visit.id).session()).or_default().push(*visit);
        }
        for visits in sessions.values() {
            register.follow(analysis, visits, Order::Session);
        }

        if analysis.history.source.has_invocations {
            let visits = std::mem::take(&mut register.visits);
            register.follow(analysis, &visits, Order::Realtime);
        }

        register.add_dependencies(analysis, key);
    }
}

impl Register {
    /// Adds the steps of a committed transaction on this key.
    fn add(&mut self, analysis: &mut Analysis<'_>, id: TransactionId, steps: &[Step<'_>]) {
        let first_write = steps.iter().position(|step| step.is_write);
        let last_write = steps.iter().rposition(|step| step.is_write);
        let mut versions: Set<Version> = Set::default();
        for (place, read) in steps.iter().enumerate().filter(|(_, step)| !step.is_write) {
            let write = analysis.read_from(id, read.key, read.value);

            // Even the weakest level orders two transactions if one overwrites what it has read of
            // the other. If that goes both ways, one has overwritten an uncommitted write.
            if let Some(write) = write
                && last_write.is_some_and(|last| place < last)
            {
                analysis.graph.add(write.by, id, Edge::data(Kind::WriteWrite, read.key));
            }

            let version = match write {
                Some(write) if write.is_final => Some(write.by),
                None if read.is_initial => None,
                _ => continue,
            };
            if first_write.is_none_or(|first| place < first) && versions.insert(version) {
                self.readers.entry(version).or_default().push(id);
            }
        }

        if first_write.is_some() {
            // The new version is later than all that were read, and than the initial state.
            for &older in versions.iter().chain([&None]) {
                self.order(older, Some(id), Order::None);
            }
            versions.insert(Some(id));
        }

        if let (Some(&first), Some(&last)) = (versions.first(), versions.last()) {
            self.visits.push(Visit { id, first, last });
        }
    }

    /// Notes that one version is older than another. Weaker orders are added first.
    fn order(&mut self, older: Version, newer: Version, order: Order) {
        if older != newer
            && let Some(newer) = newer
        {
            self.later.entry(older).or_default().entry(newer).or_insert(order);
        }
    }

    /// Orders the versions of these visits, given by invocation, as the visits are ordered.
    fn follow(&mut self, analysis: &Analysis<'_>, visits: &[Visit], order: Order) {
        let operation = |visit: &Visit| analysis.operation(visit.id);
        let mut by_end: Vec<&Visit> = visits.iter().collect();
        by_end.sort_by_key(|visit| operation(visit).completed);
        let mut by_end = by_end.into_iter().peekable();

        // The visits that have ended, and are not before another that has.
        let mut latest: Vec<&Visit> = Vec::new();
        for visit in visits {
            while let Some(ended) =
                by_end.next_if(|other| operation(other).precedes(operation(visit)))
            {
                latest.retain(|other| !operation(other).precedes(operation(ended)));
                latest.push(ended);
                latest.drain(..latest.len().saturating_sub(CONCURRENT_MAX));
            }
            for before in &latest {
                self.order(before.last, visit.first, order);
            }
        }
    }

    fn add_dependencies(&self, analysis: &mut Analysis<'_>, key: u32) {
        for (older, later) in &self.later {
            let readers = self.readers.get(older).map_or(&[][..], Vec::as_slice);
            for order in [Order::None, Order::Session, Order::Realtime] {
                let writers: Vec<TransactionId> = later
                    .iter()
                    .filter(|(_, shown_by)| **shown_by == order)
                    .map(|(id, _)| *id)
                    .collect();
                let edge = |kind| Edge {
                    kind,
                    order,
                    key,
                    is_assumed: kind == Kind::WriteWrite && order != Order::None,
                };

                // The reads have already given those that rest on no order of the clients.
                if order != Order::None {
                    analysis.graph.add_all(older.as_slice(), &writers, edge(Kind::WriteWrite));
                }
                analysis.graph.add_all(readers, &writers, edge(Kind::ReadWrite));
            }
        }
    }
}
