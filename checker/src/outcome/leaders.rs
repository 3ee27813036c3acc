//! Election safety: a term has at most one leader (Ongaro and Ousterhout, *In search of an
//! understandable consensus algorithm*, 2014).

use std::collections::BTreeMap;

use crate::{
    node_events::{NodeEvent, NodeEventKind, Transition},
    text::seconds,
    verdict::{Evidence, Verdict, Witness},
};

/// Checks that no two nodes report that they lead the same term of the same shard.
///
/// A report is an event `leader` with a `term`, or `promoted` with its `epoch`. If the system has
/// several groups, each with a leader, the event must name its group as `shard`.
pub fn one_leader_per_term(events: &[NodeEvent]) -> Verdict {
    let mut leaders = BTreeMap::new();
    for event in events {
        let (Some(node), Some(term)) = (event.node, term(event)) else { continue };
        let shard = event.kind.shard();
        let (leader, first) = *leaders.entry((shard, term)).or_insert((node, event));
        if leader == node {
            continue;
        }

        let of_shard = shard.map(|shard| format!(" of shard {shard}")).unwrap_or_default();
        let why = format!(
            "n{leader} and n{node} both reported that they lead term {term}{of_shard}, \
             at {} and {}",
            seconds(first.time),
            seconds(event.time)
        );
        let events = [first, event].map(|event| Witness::Node(Box::new(event.clone())));
        return Verdict::Violated(Evidence { why, events: events.into(), ..Evidence::default() });
    }
    Verdict::Holds
}

/// The term that a node claims to lead with this event.
fn term(event: &NodeEvent) -> Option<u64> {
    match (&event.kind, event.kind.node_event()) {
        (_, Some(Transition::Promoted { epoch })) => Some(*epoch),
        (NodeEventKind::Other { kind, fields }, _) if kind == "leader" => {
            fields.get("term")?.as_u64()
        }
        _ => None,
    }
}
