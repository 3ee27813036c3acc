//! Finds out whether any majority of the nodes can go on.
//!
//! Raft can, whatever those nodes have missed. Other designs drop a silent node from their view, as
//! Kafka and Galera do, and can lose another one only once it has joined again. Both are correct,
//! so only the first kind may be asked to survive a loss right after other faults.

use std::time::Duration;

use testbed::fault_event::FAILED_OVER;
use testbed::plan::{Goal, Plan};
use testbed::run::effect::fired;
use testbed::run::observer::Observer;
use testbed::spec::scenario::{End, Fault, FaultKind, Pick, Scenario, ScheduledFault, Target};

use super::{CALM, Survey};
use crate::pace::{self, DEADLINE};
use crate::repertoire::Repertoire;

/// Takes one follower after the other away, loses the leader, and lets the followers return.
pub(super) fn any_majority_serves(
    observer: &mut Observer<'_>,
    scenario: &Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
) -> bool {
    let topology = scenario.topology();
    let members = topology.members();
    let is_plain = topology.shards() == 1 && topology.services().next().is_none();
    if !is_plain
        || !scenario.workload.kind.has_final_reads()
        || !(1..members.div_ceil(2)).contains(&scenario.can_lose())
    {
        return false;
    }

    let nodes: Vec<Target> = if survey.knows_leaders && usize::from(members) <= Pick::FIRST.len() {
        (0..members).map(|place| Target::nodes(Pick::First(place))).collect()
    } else {
        topology.nodes().map(|id| Target::Node(id as u16)).collect()
    };
    let may_kill = repertoire.kinds_at(scenario, Target::ALL).contains(&FaultKind::Kill);
    let away = if may_kill { Fault::Kill } else { Fault::Pause };

    // The others get some timeouts to drop each node.
    let step = survey.timeouts.iter().max().map_or(CALM, |longest| 2 * *longest).max(CALM / 2);
    let first = survey.warm_up + DEADLINE;
    let lost_at = first + step * u32::from(members - 1);
    let end = lost_at + Duration::from_millis(100);

    let mut trial = Scenario { id: "survey".to_owned(), ..scenario.clone() };
    for (turn, node) in (0..).zip(&nodes[1..]) {
        trial.faults.push(ScheduledFault::within(away((*node).into()), first + step * turn, end));
    }
    let loss = ScheduledFault::within(away(nodes[0].into()), lost_at, end);
    trial.faults.push(ScheduledFault { end: End::Never, ..loss });

    trial.workload.clients = members.into();
    trial.workload.duration = end;
    trial.workload.recovery_timeout = Some(5 * step * survey.pace);
    let plan = Plan { goal: Goal::NextWrite, ..Plan::new(pace::stretched(trial, survey.pace), 0) };
    let events = observer.run(&plan).events;
    fired(&plan.scenario, &events).len() == nodes.len()
        && events.iter().any(|event| event.kind.has_name(FAILED_OVER))
}
