//! The check `majority_serves`: nodes that form a majority, and reach each other, take writes.
//!
//! The nemesis records which nodes and links are faulty. Each change may cost an election, so each
//! period between two changes is judged by itself.

use std::collections::BTreeSet;
use std::ops::Range;

use checker::text::{listed, seconds};
use checker::{History, NodeEvent, NodeEventKind, Operation, Verdict};

use super::statistics::only_reads;
use crate::cluster::Endpoint;
use crate::fault_event::{FaultPeriods, Overlaps};
use crate::spec::scenario::{Fault, Scenario};
use crate::units::{HumanDuration, nanoseconds};
use crate::workload::check::end_of;

pub(super) fn check(scenario: &Scenario, history: &History, events: &[NodeEvent]) -> Verdict {
    let mut writes = Vec::from_iter(history.operations().iter().filter(|operation| {
        scenario.sessions().is_of_workload(operation.process()) && !only_reads(scenario, operation)
    }));
    writes.sort_by_key(|write| end_of(write));

    // Nothing says what an action does to its nodes.
    let FaultPeriods(mut actions) = FaultPeriods::of(events);
    actions.retain(|index, _| matches!(scenario.faults[*index].fault, Fault::Action(_)));
    let actions = Overlaps::of(actions.values());

    let mut changes = events.iter().filter(|event| event.kind.has_name("links")).peekable();
    while let Some(change) = changes.next() {
        let period = change.time..changes.peek().map_or(u64::MAX, |next| next.time);

        if actions.count(&period, 0) == 0
            && let Some(majority) = connected_majority(scenario, &change.kind)
            && let Some((since, last)) = outage(scenario, &writes, &majority, &period)
        {
            let why = format!(
                "{} could reach each other, but took no write from {} to {}, which is longer than \
                 availability_timeout ({}); if a failover may take that long, raise it",
                listed(majority.iter().map(|node| Endpoint::Node(*node).to_string())),
                seconds(since),
                seconds(end_of(last)),
                HumanDuration(scenario.workload.availability_timeout)
            );
            return Verdict::Violated(history.evidence(why, [last]));
        }
    }
    Verdict::Holds
}

/// Finds a time in which no write succeeds, and each of some nodes fails one after the timeout.
/// Returns its start, and the last of those writes. `writes` are sorted by their ends.
fn outage<'h>(
    scenario: &Scenario,
    writes: &[&'h Operation],
    nodes: &BTreeSet<u64>,
    period: &Range<u64>,
) -> Option<(u64, &'h Operation)> {
    let timeout = nanoseconds(scenario.workload.availability_timeout);

    // Followers may refuse writes, so it takes a failure at each node.
    let mut since = period.start;
    let mut failed_at = BTreeSet::new();
    let first = writes.partition_point(|write| end_of(write) < period.start);
    for write in writes[first..].iter().take_while(|write| end_of(write) < period.end) {
        if write.is_ok() || write.refusal().is_some() {
            since = end_of(write);
            failed_at.clear();
        } else if end_of(write) > since + timeout {
            failed_at.insert(scenario.sessions().node_of_process(write.process()));
            if nodes.is_subset(&failed_at) {
                return Some((since, write));
            }
        }
    }
    None
}

/// Most of the nodes, if they are healthy and have sound links among them.
pub(super) fn connected_majority(
    scenario: &Scenario,
    health: &NodeEventKind,
) -> Option<BTreeSet<u64>> {
    let NodeEventKind::Links {
        down,
        cut,
        without_coordination,
        without_clients,
        slow_disks,
        slow_links,
        lossy_links,
        low_space,
        ..
    } = health
    else {
        return None;
    };

    let faulty = [down, slow_disks, low_space].into_iter();
    let faulty =
        BTreeSet::from_iter(faulty.chain(without_coordination).chain(without_clients).flatten());
    let broken = BTreeSet::from_iter([cut, slow_links, lossy_links].into_iter().flatten());
    let healthy = Vec::from_iter(scenario.topology().nodes().filter(|node| !faulty.contains(node)));

    // Each node in turn gathers all that fit. In a tangle of cuts this may miss a majority, which
    // only makes the check milder.
    let gather = |first: &u64| {
        let mut group = BTreeSet::from([*first]);
        for &node in &healthy {
            let reaches = |&member: &u64| {
                !broken.contains(&(node, member)) && !broken.contains(&(member, node))
            };
            if group.iter().all(reaches) {
                group.insert(node);
            }
        }
        group
    };
    healthy.iter().map(gather).find(|group| 2 * group.len() > scenario.cluster.nodes.into())
}
