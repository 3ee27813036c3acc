//! The check `election_limit`: a majority soon has a leader, and no other nodes get one.
//!
//! It needs no clients, so it can judge nodes that do nothing but elect. As in `majority.rs`, each
//! period between two changes of the links is judged by itself.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use checker::text::{listed, seconds};
use checker::{Evidence, NodeEvent, NodeEventKind, Verdict, Witness};

use super::majority::connected_majority;
use crate::spec::scenario::Scenario;
use crate::units::nanoseconds;

/// Time for which votes that were given before a cut may still decide an election.
const LAST_VOTES: Duration = Duration::from_secs(1);

pub(super) fn check(scenario: &Scenario, events: &[NodeEvent]) -> Verdict {
    let limit = scenario.limits.max_election.expect("the check has its limit");
    let reports = Vec::from_iter(events.iter().filter(|event| event.kind.has_name("leader")));
    let end = nanoseconds(scenario.workload.duration);

    // All links work until the first change.
    let changes = Vec::from_iter(events.iter().filter(|event| event.kind.has_name("links")));
    let starts = [0].into_iter().chain(changes.iter().map(|change| change.time));
    let ends = changes.iter().map(|change| change.time).chain([end]);
    let links = [None].into_iter().chain(changes.iter().map(|change| Some(&change.kind)));

    let mut is_tested = false;
    for ((start, end), links) in starts.zip(ends).zip(links) {
        let late = start + nanoseconds(LAST_VOTES)..end;
        if let Some(report) = links.and_then(|links| usurper(scenario, links, &reports, &late)) {
            let why = format!(
                "n{} reported at {} that it leads, although most nodes could not reach it since {}",
                report.node.unwrap_or_default(),
                seconds(report.time),
                seconds(start)
            );
            let events = vec![Witness::Node(Box::new(report.clone()))];
            return Verdict::Violated(Evidence { why, events, ..Evidence::default() });
        }

        let all = || Some(scenario.topology().nodes().collect());
        let majority = links.map_or_else(all, |links| connected_majority(scenario, links));
        let deadline = start + nanoseconds(limit.0);
        let Some(majority) = majority.filter(|_| deadline <= end) else { continue };

        is_tested = true;
        if !has_leader(&majority, &reports, &(start..deadline)) {
            let why = format!(
                "{} could reach each other from {} on, but none of them reported within {limit} \
                 that it leads a new term",
                listed(majority.iter().map(|node| format!("n{node}"))),
                seconds(start)
            );
            return Verdict::Violated(Evidence { why, ..Evidence::default() });
        }
    }

    if is_tested {
        Verdict::Holds
    } else {
        Verdict::unknown(format!("no majority stayed connected for {limit}"))
    }
}

/// Whether the latest leader is one of some nodes at any moment of a period.
fn has_leader(nodes: &BTreeSet<u64>, reports: &[&NodeEvent], period: &Range<u64>) -> bool {
    let is_among = |report: &NodeEvent| report.node.is_some_and(|node| nodes.contains(&node));
    let (earlier, later) =
        reports.split_at(reports.partition_point(|report| report.time < period.start));

    // Without terms, the last report counts.
    let latest = earlier.iter().max_by_key(|report| term(report));
    let is_successor = |report: &NodeEvent| {
        let is_newer = latest
            .and_then(|latest| term(latest))
            .is_none_or(|last| term(report).is_none_or(|term| term > last));
        period.contains(&report.time) && is_newer
    };

    latest.is_some_and(|report| is_among(report))
        || later.iter().any(|report| is_successor(report) && is_among(report))
}

/// The first report in a period by a node that at most half of all nodes can reach.
fn usurper<'e>(
    scenario: &Scenario,
    links: &NodeEventKind,
    reports: &[&'e NodeEvent],
    period: &Range<u64>,
) -> Option<&'e NodeEvent> {
    let NodeEventKind::Links { cut, .. } = links else { return None };

    // A vote may travel through other nodes.
    let voters = |leader: u64| {
        let mut voters = BTreeSet::from([leader]);
        while let Some(next) = scenario.topology().nodes().find(|node| {
            !voters.contains(node) && voters.iter().any(|voter| !cut.contains(&(*node, *voter)))
        }) {
            voters.insert(next);
        }
        voters.len()
    };

    let lacks_majority = |node| 2 * voters(node) <= scenario.cluster.nodes.into();
    let mut in_period = reports.iter().filter(|report| period.contains(&report.time));
    in_period.find(|report| report.node.is_some_and(lacks_majority)).copied()
}

fn term(report: &NodeEvent) -> Option<u64> {
    let NodeEventKind::Other { fields, .. } = &report.kind else { return None };
    fields.get("term")?.as_u64()
}
