//! The pace of a system: how long it takes to replace its leader.
//!
//! The shipped scenarios and the generators are written for a system that does so within seconds.
//! For a slower one they are stretched: all times are multiplied by one factor, and the rate of the
//! clients is divided by it. So a run has as many operations and failovers as before.
//!
//! A command sets its own pace, so its runs are not stretched. Some of its faults last for longer
//! than a failover instead.

use std::collections::BTreeMap;
use std::time::Duration;

use testbed::fault_event::{FAILED_OVER, FaultEvent};
use testbed::plan::{Goal, Plan};
use testbed::run::backend::Backend;
use testbed::run::observer::Observer;
use testbed::run::result::RunResult;
use testbed::spec::scenario::{
    DiskFault, End, Fault, FaultKind, MachineFault, PartId, Pick, Scenario, ScenarioFile,
    ScheduledFault, Start, Target, Transport, default_availability_timeout, suite,
};
use testbed::spec::system::{CAN_LOSE, LEADER_OR_ANY};
use testbed::workload::limits::Limits;
use testbed::workload::settings::{PACE_MAX, WorkloadSettings};

use crate::repertoire::Repertoire;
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

/// The faults that can take a leader away.
pub(crate) const DEPOSING: [FaultKind; 3] =
    [FaultKind::Pause, FaultKind::Kill, FaultKind::Partition];

/// The time that the nodes and each service take to fail over, if they do.
pub(crate) type Failovers = BTreeMap<Target, Duration>;

/// Times the failovers that the faults of a file can cause.
pub(crate) fn measure(
    backend: &dyn Backend,
    file: &ScenarioFile,
    repertoire: &Repertoire,
) -> Failovers {
    if !applies_to(file) && !has_assumed_timeout(&file.scenario) {
        return Failovers::new();
    }

    let scenario = &file.scenario;
    let calm = calm_scenario(backend, scenario);
    let mut led = Vec::new();
    for service in scenario.topology().parts().iter().filter(|part| part.elects_leader()) {
        if file.random().is_some() && can_depose(scenario, repertoire, service.into()) {
            led.push(service.into());
        }
    }

    let mut failovers = Failovers::new();
    if scenario.topology().members() > 1 && scenario.variant().always_shows_leader() {
        led.push(Target::ALL);
    } else if shows_in_writes(scenario) && !backend.is_real_time() {
        let time =
            Observer::cached(backend, "next write", &calm, |observer| by_writes(observer, &calm));
        failovers.extend(time.map(|time| (Target::ALL, time)));
    }

    for hosts in led {
        let plan = loss(&calm, leader_of(hosts), Goal::NextLeader);
        let watch = |observer: &mut Observer<'_>| time_to_recover(&observer.run(&plan));
        failovers.extend(
            Observer::cached(backend, "next leader", &plan.scenario, watch)
                .map(|time| (hosts, time)),
        );
    }
    failovers
}

/// The leader of all nodes, or of a service.
pub(crate) fn leader_of(hosts: Target) -> Target {
    Target::Of(hosts.service().map_or(PartId::Shard(0), PartId::Service), Pick::Leader)
}

/// Whether the drawn faults can take the leader of the nodes, or of a service, away.
pub(crate) fn can_depose(scenario: &Scenario, repertoire: &Repertoire, hosts: Target) -> bool {
    let kinds = repertoire.kinds_at(scenario, hosts);
    DEPOSING.iter().any(|kind| kinds.contains(kind)) && repertoire.limits.at_steps.is_none()
}

/// Whether the times of a file follow the pace. Those that a user has scripted stay, and so do
/// those on which a limit depends.
fn applies_to(file: &ScenarioFile) -> bool {
    let scenario = &file.scenario;
    let is_shipped = suite::find(&scenario.source).is_some_and(|shipped| shipped.dir == "common");
    let has_elections =
        !scenario.faults.is_empty() || scenario.profile().transport == Transport::Routed;

    (file.random().is_some() || (is_shipped && has_elections && scenario.command().is_none()))
        && scenario.workload.pace == 1
        && scenario.limits == Limits::default()
        && !scenario.profile().is_built_in
        && !scenario.topology().is_hermetic()
}

/// Whether a majority must serve within a time that the user has not chosen.
fn has_assumed_timeout(scenario: &Scenario) -> bool {
    scenario.checks().has_majority_serves()
        && scenario.origin.is_none()
        && scenario.workload.availability_timeout
            == default_availability_timeout(scenario, scenario.workload.deadline)
}

/// Whether the writes of a workload must go on after the loss of any node.
fn shows_in_writes(scenario: &Scenario) -> bool {
    scenario.workload.kind.has_final_reads()
        && scenario.can_lose() > 0
        && !victims::is_application(scenario)
}

/// Times the failover of nodes that may not say which of them leads.
fn by_writes(observer: &mut Observer<'_>, calm: &Scenario) -> Option<Duration> {
    let mut lose = |victim| observer.run(&loss(calm, victim, Goal::NextWrite));
    if calm.variant().may_hide_leader() {
        let result = lose(Target::nodes(Pick::Role(LEADER_OR_ANY)));
        if result.events.iter().any(|event| event.kind.has_name("leader")) {
            return time_to_recover(&result);
        }
    }

    let nodes = calm.topology().nodes().take(VICTIMS_MAX);
    let times = nodes.filter_map(|id| time_to_recover(&lose(Target::Node(id as u16))));
    times.max().filter(|time| *time >= DEADLINE)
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
fn loss(calm: &Scenario, victim: Target, goal: Goal) -> Plan {
    let pause = ScheduledFault::within(Fault::Pause(victim.into()), LOSS_AT, MINUTE);
    let faults = vec![ScheduledFault { end: End::Never, ..pause }];
    Plan { goal, ..Plan::new(Scenario { faults, ..calm.clone() }, 0) }
}

fn time_to_recover(result: &RunResult) -> Option<Duration> {
    let lost_at = result.events.iter().find_map(FaultEvent::beginning)?.time;
    let mut later = result.events.iter().filter(|event| event.time > lost_at);
    let end =
        later.find(|event| ["leader", FAILED_OVER].iter().any(|name| event.kind.has_name(name)))?;
    Some(Duration::from_millis((end.time - lost_at).div_ceil(1_000_000)))
}

/// The factor by which a scenario is stretched for a system with these failovers.
pub(crate) fn factor(scenario: &Scenario, failovers: &Failovers) -> u32 {
    let Some(slowest) = failovers.values().max().filter(|_| scenario.command().is_none()) else {
        return 1;
    };

    let is_routed = scenario.profile().transport == Transport::Routed;
    let usual = if is_routed { USUAL_FAILOVER_OF_NODES } else { USUAL_FAILOVER };
    let wanted = slowest.div_duration_f64(usual).round();

    // Like the bounds below, this keeps the scenario valid as a file.
    let room = HOUR.div_duration_f64(scenario.workload.duration);
    (wanted.min(room) as u32).clamp(1, PACE_MAX)
}

/// Fits a scenario that was drawn from a file to a pace, as far as the file leaves its times open.
pub(crate) fn adapted(file: &ScenarioFile, mut scenario: Scenario, pace: u32) -> Scenario {
    if applies_to(file) {
        return stretched(scenario, pace);
    }

    let timeout = &mut scenario.workload.availability_timeout;
    *timeout = (*timeout * pace).min(HOUR).max(*timeout);
    scenario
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
    times.extend(workload.load.0.iter_mut().map(|change| &mut change.at.0));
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
                times.extend(&mut conditions.late_copy);
            }
            Fault::Machine(_, MachineFault::SlowDisk(delay)) if is_routed => times.push(delay),
            Fault::Disk { fault: DiskFault::OldCopy(age), .. } => times.push(age),
            _ => {}
        }
        for time in times {
            *time = (*time * pace).min(latest);
        }
    }
    scenario
}
