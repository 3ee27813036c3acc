//! The pace of a system: how long it takes to replace its leader.
//!
//! The shipped scenarios and the generators are written for a system that does so within seconds.
//! For a slower one they are stretched: all times are multiplied by one factor, and the rate of the
//! clients is divided by it. So a run has as many operations and failovers as before.

use std::time::Duration;

use testbed::fault_event::FaultEvent;
use testbed::plan::Plan;
use testbed::run::FAILED_OVER;
use testbed::run::backend::Backend;
use testbed::run::result::RunResult;
use testbed::spec::scenario::{
    End, Fault, MachineFault, Pick, Scenario, ScenarioFile, ScheduledFault, Start, Target,
    Transport, suite,
};
use testbed::spec::system::{CAN_LOSE, LEADER_OR_ANY};
use testbed::workload::limits::Limits;
use testbed::workload::settings::{PACE_MAX, WorkloadSettings};

use crate::observer::Observer;
use crate::victims;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The failover that the scenarios leave time for. Stdio nodes must also fit their first election
/// in before the first fault.
const USUAL_FAILOVER: Duration = Duration::from_secs(3);
const USUAL_FAILOVER_OF_NODES: Duration = SECOND;

/// The time at which the leader is taken away.
const LOSS_AT: Duration = Duration::from_millis(1_500);

/// A client with a longer deadline would measure that, and not the system.
pub(crate) const DEADLINE: Duration = Duration::from_millis(500);

/// Number of nodes that fail in turn, if it is unknown which one leads.
pub(crate) const VICTIMS_MAX: usize = 3;

/// Whether the times of a file follow the pace. Those that a user has scripted stay, and so do
/// those on which a limit depends.
pub(crate) fn applies_to(file: &ScenarioFile) -> bool {
    let scenario = &file.scenario;
    let is_shipped = suite::find(&scenario.source).is_some_and(|shipped| shipped.dir == "common");
    let has_elections =
        !scenario.faults.is_empty() || scenario.profile().transport == Transport::Routed;

    (file.random().is_some() || (is_shipped && has_elections))
        && scenario.topology().members() > 1
        && scenario.workload.pace == 1
        && scenario.limits == Limits::default()
        && scenario.command().is_none()
        && !scenario.profile().is_built_in
        && !scenario.topology().is_hermetic()
}

/// Keeps the leader away until another leads, and returns the time that this takes. `None` if no
/// other node takes over, or if nothing would show it.
pub(crate) fn failover(backend: &dyn Backend, scenario: &Scenario) -> Option<Duration> {
    let system = scenario.variant();
    let shows_in_writes = scenario.workload.kind.has_final_reads()
        && scenario.can_lose() > 0
        && !victims::is_application(scenario)
        && !backend.is_real_time();
    if !system.always_shows_leader() && !shows_in_writes {
        return None;
    }

    let calm = calm_scenario(backend, scenario);
    Observer::cached(backend, &calm, |observer| {
        let mut lose = |victim| observer.run(&loss(&calm, victim));
        if system.always_shows_leader() {
            return time_to_recover(&lose(Target::shard(0, Pick::Leader)));
        }
        if system.may_hide_leader() {
            let result = lose(Target::nodes(Pick::Role(LEADER_OR_ANY)));
            if result.events.iter().any(|event| event.kind.has_name("leader")) {
                return time_to_recover(&result);
            }
        }

        let nodes = calm.topology().nodes().take(VICTIMS_MAX);
        let times = nodes.filter_map(|id| time_to_recover(&lose(Target::Node(id as u16))));
        times.max().filter(|time| *time >= DEADLINE)
    })
}

/// A short run that depends only on the cluster and on the kind of its workload.
fn calm_scenario(backend: &dyn Backend, scenario: &Scenario) -> Scenario {
    let workload = WorkloadSettings {
        kind: scenario.workload.kind.clone(),
        clients: 1,
        duration: SECOND,
        deadline: DEADLINE,
        recovery_timeout: Some(if backend.is_real_time() {
            MINUTE
        } else {
            USUAL_FAILOVER * PACE_MAX
        }),
        ..WorkloadSettings::default_of(scenario.variant().client())
    };
    let mut calm = Scenario {
        id: "survey".to_owned(),
        title: "the leader is lost".to_owned(),
        workload,
        faults: Vec::new(),
        expect: Default::default(),
        ..scenario.clone()
    };

    // A system that would lose data with a node may still fail over.
    calm.cluster.parameters.insert(CAN_LOSE.to_owned(), 1.into());
    calm
}

/// A pause closes no connection, so only a timeout can reveal it.
fn loss(calm: &Scenario, victim: Target) -> Plan {
    let pause = ScheduledFault::within(Fault::Pause(victim.into()), LOSS_AT, MINUTE);
    let faults = vec![ScheduledFault { end: End::Never, ..pause }];
    Plan { ends_at_failover: true, ..Plan::new(Scenario { faults, ..calm.clone() }, 0) }
}

fn time_to_recover(result: &RunResult) -> Option<Duration> {
    let lost_at = result.events.iter().find_map(FaultEvent::beginning)?.time;
    let mut later = result.events.iter().filter(|event| event.time > lost_at);
    let end =
        later.find(|event| ["leader", FAILED_OVER].iter().any(|name| event.kind.has_name(name)))?;
    Some(Duration::from_millis((end.time - lost_at).div_ceil(1_000_000)))
}

/// The factor by which a scenario is stretched for a system with this failover.
pub(crate) fn factor(scenario: &Scenario, failover: Option<Duration>) -> u32 {
    let is_routed = scenario.profile().transport == Transport::Routed;
    let usual = if is_routed { USUAL_FAILOVER_OF_NODES } else { USUAL_FAILOVER };
    let wanted = failover.unwrap_or_default().div_duration_f64(usual).round();

    // Like the bounds below, this keeps the scenario valid as a file.
    let room = HOUR.div_duration_f64(scenario.workload.duration);
    (wanted.min(room) as u32).clamp(1, PACE_MAX)
}

/// Makes all that happens in a scenario slower by a factor.
pub(crate) fn stretched(mut scenario: Scenario, pace: u32) -> Scenario {
    if pace == 1 {
        return scenario;
    }

    let workload = &mut scenario.workload;
    workload.pace = pace;
    workload.ops_per_second = (workload.ops_per_second / f64::from(pace)).max(0.0001);
    workload.deadline = (workload.deadline * pace).min(MINUTE);

    let mut times =
        vec![&mut workload.duration, &mut workload.skip, &mut workload.availability_timeout];
    times.extend(&mut workload.min_duration);
    times.extend(workload.kind.is_eventual().then_some(&mut workload.convergence));
    for time in times {
        *time = (*time * pace).min(HOUR);
    }

    let is_routed = scenario.profile().transport == Transport::Routed;
    let latest = scenario.workload.duration + scenario.workload.usual_recovery();
    for scheduled in &mut scenario.faults {
        let mut times = Vec::from_iter(&mut scheduled.start_by);
        if let Start::At(at) = &mut scheduled.start {
            *at = (*at * pace).min(latest - SECOND);
        }
        if let End::Until(time) | End::For(time) = &mut scheduled.end {
            times.push(time);
        }

        // The timers of TCP keep their pace, so the delays of servers do, too.
        match &mut scheduled.fault {
            Fault::Network { conditions, .. } if is_routed => {
                times.push(&mut conditions.delay);
                times.extend(&mut conditions.reorder_delay);
            }
            Fault::Machine(_, MachineFault::SlowDisk(delay)) if is_routed => times.push(delay),
            _ => {}
        }
        for time in times {
            *time = (*time * pace).min(latest);
        }
    }
    scenario
}
