//! Proposes new scenarios from the faults of a failing run. No function here runs one.
//!
//! A reduction relies on the luck of one seed. These scenarios are meant for any seed: their faults
//! wait for their roles and points, and there is time to spare around them.

use std::time::Duration;

use super::candidates;
use testbed::spec::scenario::{
    DiskFault, End, Fault, FaultKind, Group, Scenario, ScheduledFault, Start, Target,
};
use testbed::workload::limits::Limits;

/// Time before the first fault, in which a cluster elects its leader and takes some writes.
const LEAD_IN: Duration = Duration::from_secs(3);

/// Time after a round of faults, in which the cluster recovers and the clients see the harm.
const AFTERMATH: Duration = Duration::from_secs(2);

/// The length of a crash that would otherwise last until the end of the workload.
const DOWNTIME: Duration = Duration::from_millis(100);

/// No round of faults begins after this time.
const LAST_ROUND: Duration = Duration::from_secs(24);

/// The pace of each round, in percent of the recorded times. The timeouts of a program may change.
const PACES: [u32; 4] = [100, 125, 85, 150];

/// Operations per second of all clients together, with which each fault meets some.
const BUSY_RATE: f64 = 16.0;

/// Whether a correct system keeps its promises if the faults come at other times, and more often.
/// Otherwise a new scenario might fail for good reasons, even after the fix.
pub(super) fn may_rearrange(scenario: &Scenario) -> bool {
    let is_routine = |scheduled: &ScheduledFault| {
        use FaultKind::{Hold, Partition, Pause, Reset, Suspend};
        let heals = is_crash(&scheduled.fault)
            || is_background(scheduled)
            || matches!(scheduled.fault.kind(), Partition | Pause | Suspend | Reset | Hold);

        // In another order, upgrades and rollbacks may be ones that the system does not support.
        let is_temporary = !scheduled.is_loss() && scheduled.change.is_none();
        heals && is_temporary && matches!(scheduled.start, Start::At(_))
    };

    scenario.faults.iter().all(is_routine)
        && scenario.untolerated().is_none()
        && scenario.limits == Limits::default()
        && scenario.workload.script.is_empty()
}

/// Whether a fault ends processes, and leaves what they have synced.
pub(super) fn is_crash(fault: &Fault) -> bool {
    use FaultKind::{Kill, PowerLoss, Restart, Stop};
    matches!(fault.kind(), Kill | PowerLoss | Restart | Stop)
        || matches!(fault, Fault::Disk { fault: DiskFault::TornTail, .. })
}

/// Whether a fault only widens the windows that other faults, or races, must hit.
pub(super) fn is_background(scheduled: &ScheduledFault) -> bool {
    let slows = match &scheduled.fault {
        Fault::Network { from, to, .. } => from.is_none() && to.is_none(),
        fault => matches!(fault.kind(), FaultKind::SlowDisk | FaultKind::SlowThreads),
    };
    slows && scheduled.point.is_none()
}

/// The last crash of a scenario alone, for all nodes at once. Replicas hide what one of them loses,
/// so a drawn run needs many faults to show what this one does.
pub(super) fn crash_of_all(scenario: &Scenario) -> Option<Scenario> {
    let crashes =
        scenario.faults.iter().map(|scheduled| &scheduled.fault).filter(|fault| is_crash(fault));
    let harshest = crashes.max_by_key(|fault| fault.cuts_power())?;
    let fault = harshest.clone().map(|group| {
        if group.0.iter().all(|target| target.is_node()) { Target::ALL.into() } else { group }
    });

    // The nodes stay down, so that no later write covers a loss.
    let pace = scenario.workload.pace;
    let start = Start::At(LEAD_IN * pace);
    let crash = ScheduledFault {
        start,
        point: None,
        change: None,
        start_by: None,
        fault,
        end: End::WithTheWorkload,
    };
    let mut small = Scenario { faults: vec![crash], ..busier(scenario, 1.0) };
    set_duration(&mut small, (LEAD_IN + Duration::from_secs(1)) * pace);
    may_rearrange(&small).then_some(small)
}

/// The last `count` faults of a scenario, soon after the start, in up to this many rounds. The
/// faults of the background last throughout.
pub(super) fn rounds(scenario: &Scenario, count: usize, rounds: usize) -> Option<Scenario> {
    let (background, mut last): (Vec<_>, Vec<_>) =
        scenario.faults.iter().cloned().partition(is_background);
    last.sort_by_key(ScheduledFault::due);
    last.drain(..last.len().saturating_sub(count));

    let kept = Scenario { faults: [&background[..], &last].concat(), ..scenario.clone() };
    if !may_rearrange(&kept) {
        return None;
    }

    let mut faults = Vec::new();
    let pace = scenario.workload.pace;
    let mut begin = LEAD_IN * pace;
    for (round, percent) in PACES.into_iter().cycle().take(rounds).enumerate() {
        let paced =
            |time: Duration| candidates::nearest(time * percent / 100, Duration::from_millis(1));
        let mut end = begin;
        for scheduled in &last {
            let at = begin + paced(scheduled.due() - last[0].due());
            let length = paced(length(scheduled, scenario));
            end = end.max(at + length);

            let mut moved = rotated(scheduled, round, scenario);
            moved.start = Start::At(at);
            if !moved.fault.is_instantaneous() {
                moved.end = End::For(length);
            }
            faults.push(moved);
        }

        begin = end + AFTERMATH * pace;
        if begin > LAST_ROUND * pace {
            break;
        }
    }

    // Two faults of one kind may not have overlapped, and together they could be too harsh.
    for scheduled in background.into_iter().rev() {
        if faults.iter().all(|other| other.fault.kind() != scheduled.fault.kind()) {
            let start = Start::At(scheduled.due().min(LEAD_IN * pace));
            faults.insert(0, ScheduledFault { start, end: End::WithTheWorkload, ..scheduled });
        }
    }

    let mut fresh = Scenario { faults, ..kept };
    set_duration(&mut fresh, begin);
    wait_for_targets(&mut fresh);
    Some(fresh)
}

/// The same faults at the same times, in a run that is a quarter longer. A rare step of the program
/// may come later in another seed.
pub(super) fn relaxed(scenario: &Scenario) -> Scenario {
    let mut relaxed = scenario.clone();
    if may_rearrange(scenario) {
        set_duration(&mut relaxed, scenario.workload.duration * 5 / 4);
        relaxed.workload.load = scenario.workload.load.clone();
        wait_for_targets(&mut relaxed);
    }
    relaxed
}

/// Multiplies the rate of the operations, and raises it further if the clients are mostly idle.
pub(super) fn busier(scenario: &Scenario, factor: f64) -> Scenario {
    let mut busier = scenario.clone();
    let workload = &mut busier.workload;
    let least = (BUSY_RATE / f64::from(workload.clients)).ceil() / f64::from(workload.pace);
    workload.ops_per_second = (workload.ops_per_second * factor).max(least);
    busier
}

/// Gives the workload this length, rounded up to seconds, with operations all the time.
fn set_duration(scenario: &mut Scenario, duration: Duration) {
    let workload = &mut scenario.workload;
    workload.duration = Duration::from_secs_f64(duration.as_secs_f64().ceil());
    workload.min_duration = None;
    workload.skip = Duration::ZERO;
    workload.load.0.clear();
}

/// Lets each fault wait for its role or its point until the next of its sort is due.
fn wait_for_targets(scenario: &mut Scenario) {
    let all = scenario.faults.clone();
    for scheduled in &mut scenario.faults {
        let alike = all.iter().filter(|other| {
            other.fault.kind() == scheduled.fault.kind() && other.point == scheduled.point
        });
        let next = alike.map(ScheduledFault::due).filter(|due| *due > scheduled.due()).min();
        scheduled.start_by = Some(next.unwrap_or(scenario.workload.duration));
    }
}

/// The time for which a fault lasts.
fn length(scheduled: &ScheduledFault, scenario: &Scenario) -> Duration {
    match scheduled.end {
        End::For(length) => length,
        End::Until(end) => end.saturating_sub(scheduled.due()),
        _ if is_crash(&scheduled.fault) => DOWNTIME,
        _ if scheduled.fault.is_instantaneous() => Duration::ZERO,
        _ => scenario.workload.duration.saturating_sub(scheduled.due()),
    }
}

/// Shifts the nodes that a fault names. Another seed gives their parts to other nodes, and each
/// gets its turn in this way.
fn rotated(scheduled: &ScheduledFault, by: usize, scenario: &Scenario) -> ScheduledFault {
    let nodes: Vec<_> =
        scenario.topology().nodes().flat_map(u16::try_from).map(Target::Node).collect();
    let rotate = |target: Target| match nodes.iter().position(|node| *node == target) {
        Some(index) => nodes[(index + by) % nodes.len()],
        None => target,
    };
    candidates::retargeted(scheduled, |group| Group(group.0.into_iter().map(rotate).collect()))
}
