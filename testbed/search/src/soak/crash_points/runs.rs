//! The runs that list crash points: a short one, one for each state, some with a recovery, and a
//! long one.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use testbed::cluster::Endpoint;
use testbed::spec::scenario::{
    CrashState, End, Fault, FaultKind, Group, MachineFault, Scenario, ScheduledFault, Side, Target,
};
use testbed::workload::settings::Setting;

use super::crashes::{Crash, Stage};
use super::steps::Step;
use crate::draw::episode::{State, Subject};
use crate::draw::points::{PointFault, PointGenerator};
use crate::draw::rehearsal;
use crate::pace;
use crate::planner::Planner;
use crate::victims;

/// The short run that stands in for `random` has operations for this long.
const LENGTH: Duration = Duration::from_millis(1_500);

/// The time that each of its syncs takes in addition.
const SYNC_DELAY: Duration = Duration::from_millis(10);

/// The time for which a host is down before its recovery.
pub(super) const DOWNTIME: Duration = Duration::from_millis(50);

/// The time by which a run with a recovery is longer than the short one.
const RECOVERY_LENGTH: Duration = Duration::from_secs(3);

/// Maximum number of the kinds of files whose interrupted write gets a recovery of its own.
const INTERRUPTED_FILES_MAX: usize = 3;

/// The length of the long run, and the least number of its operations. Servers compact after some
/// time, or after some amount of writes.
const LONG_LENGTH: Duration = Duration::from_secs(35);
const LONG_OPERATIONS: f64 = 3_000.0;

/// What a further run is made for.
pub(super) enum Listing {
    /// The steps of a state, in which the nodes are at this time.
    State(State, Range<Duration>),
    /// Those of this host after the last fault.
    Recovery(Endpoint),
    /// Those that take long to come.
    Long,
}

/// The runs that follow the short one, which has these steps. The most telling come first.
pub(super) fn further(
    planner: &Planner<'_>,
    short: &Scenario,
    steps: &[Step],
    points: &PointGenerator,
    seed: u64,
) -> Vec<(Listing, Scenario)> {
    // A scenario with faults and operations of its own says itself how far to go.
    let mut recoveries = recoveries(short, steps, points);
    let Some(survey) = planner.survey() else { return recoveries };

    let mut calm = planner.file.scenario.clone().without_verdict_on_progress();
    calm.title.clone_from(&short.title);
    calm.old_disks = true;
    let possible = State::possible(&Subject::new(&calm, &planner.repertoire, survey, Target::ALL));

    let mut states = vec![State::CatchingUp];
    states.extend(survey.compacts_after.map(|_| State::Compaction));
    states.extend(possible.iter().filter(|state| matches!(state, State::Action(_))));
    states.push(State::Failover);

    let pace = planner.pace();
    let mut runs = Vec::new();
    for state in states.into_iter().filter(|state| possible.contains(state)) {
        let (run, time) = rehearsal(calm.clone(), &planner.repertoire, survey, state, seed);
        runs.push((
            Listing::State(state, time.start * pace..time.end * pace),
            pace::stretched(run, pace),
        ));
    }

    // The later recoveries are mostly like the first, and the long run is costly for a cluster.
    runs.extend(recoveries.drain(..recoveries.len().min(1)));
    let long_at = runs.len() + if short.cluster.nodes > 1 { recoveries.len() } else { 0 };
    runs.extend(recoveries);
    runs.insert(long_at, (Listing::Long, long(short)));
    runs
}

/// The run in which every call gets crashes.
pub(super) fn short(planner: &Planner<'_>, points: &PointGenerator, seed: u64) -> Scenario {
    let base = match planner.survey() {
        Some(survey) => {
            let short = without_random(&planner.file.scenario, points, survey.warm_up + LENGTH);
            pace::stretched(short, planner.pace())
        }
        None => Arc::unwrap_or_clone(planner.plan(seed).scenario),
    };

    // The first points come before any operation has succeeded.
    base.without_verdict_on_progress()
}

/// The short run that stands in for a scenario with `random`.
fn without_random(scenario: &Scenario, points: &PointGenerator, duration: Duration) -> Scenario {
    let mut short = scenario.clone();
    short.title = "a crash at one system call".to_owned();
    short.old_disks = true;
    short.workload.duration = duration;
    if short.workload.kind.obeys(Setting::Keys, &short.client_capabilities()) {
        short.workload.keys = 3;
    }

    // On a fast disk, a sync is over before any other node has acted on what came before it.
    let may_be_slow = |target: &Target| points.allows(FaultKind::SlowDisk.name(), *target);
    let targets: Vec<_> = victims::all(scenario).filter(may_be_slow).collect();
    if !targets.is_empty() {
        let slow = Fault::Machine(Group(targets), MachineFault::SlowDisk(SYNC_DELAY));
        short.faults.push(ScheduledFault::within(slow, Duration::ZERO, duration));
    }
    short
}

/// The run that reaches rare steps.
fn long(short: &Scenario) -> Scenario {
    let mut long = Scenario { faults: Vec::new(), ..short.clone() };
    let workload = &mut long.workload;
    workload.duration = LONG_LENGTH * workload.pace;
    workload.ops_per_second *= (LONG_OPERATIONS / workload.operations()).ceil();
    long
}

/// Runs whose last fault is a brief crash at one of the short run's steps, each with the host that
/// has to recover from it.
fn recoveries(
    short: &Scenario,
    steps: &[Step],
    points: &PointGenerator,
) -> Vec<(Listing, Scenario)> {
    let mut longer = short.clone();
    longer.workload.duration += RECOVERY_LENGTH * short.workload.pace;

    let mut runs = Vec::new();
    for peers in victims::all(short) {
        for crash in first_crashes(short, &interrupted(steps, peers), points) {
            let mut run = crash.added_to(&longer);
            run.faults.last_mut().expect("it is the crash").end = End::For(DOWNTIME);
            runs.push((Listing::Recovery(crash.call.host), run));
        }
    }
    runs
}

/// The steps of the nodes, or of a service, at which a crash leaves work for the recovery: the last
/// write to each kind of file. If there is none, as with mapped files, any last step has to do.
fn interrupted(steps: &[Step], peers: Target) -> Vec<&Step> {
    let latest_first = || steps.iter().rev().filter(|step| step.made.host.with_peers() == peers);

    let mut kinds = BTreeSet::new();
    let writes: Vec<_> = latest_first()
        .filter(|step| step.can_tear() && kinds.insert(&step.made.kind))
        .take(INTERRUPTED_FILES_MAX)
        .collect();
    if writes.is_empty() { latest_first().take(1).collect() } else { writes }
}

/// The harshest crash that is tolerated at each of these steps. The first step also gets each crash
/// state, which then applies to the crashes in its recovery, too.
fn first_crashes(short: &Scenario, steps: &[&Step], points: &PointGenerator) -> Vec<Crash> {
    let crash = |step, side, fault| Crash::new(step, Stage::Workload, side, fault, points);

    let mut crashes = Vec::new();
    for &step in steps {
        let harshest = crash(step, Side::Before, PointFault::TornWrite)
            .filter(|_| step.can_tear())
            .or_else(|| crash(step, Side::After, PointFault::PowerLoss))
            .or_else(|| crash(step, Side::After, PointFault::Kill));
        crashes.extend(harshest);
    }

    if let Some(&step) = steps.first().filter(|_| short.crash_state.is_none()) {
        for state in CrashState::PARTIAL {
            crashes.extend(
                crash(step, Side::After, PointFault::PowerLoss).map(|crash| crash.leaving(state)),
            );
        }
    }
    crashes
}
