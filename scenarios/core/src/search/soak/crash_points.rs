//! Every crash point of a short run, one after the other, as in ALICE (Pillai et al., "All file
//! systems are not created equal", OSDI 2014).
//!
//! A first run lists the sends, writes, syncs, renames and removals of all hosts. Each further run
//! is the same up to one of these calls, and has a crash right before or right after it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Plan, check_works};
use crate::cluster::calls::CallRecord;
use crate::error::Error;
use crate::run::backend::Backend;
use crate::run::runner::run_seed;
use crate::run::survey::survey;
use crate::spec::scenario::{
    Call, DiskFault, End, Expectation, Fault, FaultKind, Group, MachineFault, Point, Scenario,
    ScheduledFault, Side, Start, Target,
};
use crate::workload::limits::PROGRESS;
use crate::workload::settings::Setting;

/// The short run that stands in for `random` has operations for this long.
const LENGTH: Duration = Duration::from_millis(1_500);

/// The time that each of its syncs takes in addition.
const SYNC_DELAY: Duration = Duration::from_millis(10);

/// The crash points of one slice.
#[derive(Default)]
pub(super) struct CrashPoints {
    /// The run without a crash.
    base: Option<Arc<Scenario>>,
    /// The crashes, with their numbers among those of all slices.
    crashes: Vec<(u64, ScheduledFault)>,
}

impl CrashPoints {
    /// Runs a scenario without a crash, and lists the crash points of the plan's slice.
    pub(super) fn find(
        backend: &dyn Backend,
        scenario: &Arc<Scenario>,
        start: u64,
        plan: &Plan,
    ) -> Result<Self, Error> {
        let seed = scenario.seed.unwrap_or(start);
        let base = Arc::new(base(backend, scenario, seed));
        let (report, result) = run_seed(backend, &base, seed);
        check_works(&base, &report)?;

        let points =
            points(
                result.calls.made.iter().filter(|made| {
                    made.time < base.workload.duration && made.kind.call != Call::Log
                }),
            );
        let limits = scenario.random.clone().unwrap_or_default();
        let allowed: BTreeMap<_, _> = scenario
            .drawn_targets()
            .map(|target| (target, scenario.names_at(&limits, target)))
            .collect();
        let crashes: Vec<_> = points
            .iter()
            .flat_map(|(peers, point)| crashes_at(point, *peers, &base, &allowed[peers]))
            .collect();

        // Beside other scenarios, crash points are only a part of the search.
        let refuse = |why| {
            Err(Error::Usage(format!("cannot try the crash points of {}: {why}", scenario.id)))
        };
        if plan.scenarios.is_empty() && !result.calls.is_complete() {
            return refuse("it has too many; lower its `duration` or its `ops_per_second`");
        }
        if plan.scenarios.is_empty() && crashes.is_empty() {
            return refuse(
                "it has none; the nodes must do something, and tolerate `kill` or `power_loss`",
            );
        }

        let (slice, slices) = plan.slice;
        let crashes = (0..).zip(crashes).filter(|(number, _)| number % slices == slice).collect();
        Ok(Self { base: Some(base), crashes })
    }

    pub(super) fn count(&self) -> u64 {
        self.crashes.len() as u64
    }

    /// The number and the scenario of the crash point at an index of this slice.
    pub(super) fn get(&self, index: u64) -> Option<(u64, Arc<Scenario>)> {
        let (number, crash) = self.crashes.get(index as usize)?;
        let mut scenario = Scenario::clone(self.base.as_ref()?);

        // The crash may leave the other faults without a target.
        for fault in &mut scenario.faults {
            fault.start_by.get_or_insert(scenario.workload.duration);
        }
        scenario.faults.push(crash.clone());
        Some((*number, Arc::new(scenario)))
    }
}

/// The scenario to which each crash is added.
fn base(backend: &dyn Backend, scenario: &Arc<Scenario>, seed: u64) -> Scenario {
    let mut base = match survey(backend, scenario) {
        Some(survey) => short_run(scenario, survey.warm_up + LENGTH),
        None => Scenario::clone(&scenario.drawn(seed)),
    };

    // The first points come before any operation has succeeded.
    base.workload.stated_min_ok = Some(0);
    base.expect.entry(base.variant).or_default().insert(PROGRESS, Expectation::Any);
    base
}

/// The short run that stands in for a scenario with `random`.
fn short_run(scenario: &Scenario, duration: Duration) -> Scenario {
    let mut short = Scenario { random: None, ..scenario.clone() };
    short.title = "a crash at one system call".to_owned();
    short.workload.duration = duration;
    if short.workload.kind.obeys(Setting::Keys, &short.client_capabilities()) {
        short.workload.keys = 3;
    }

    // On a fast disk, a sync is over before any other node has acted on what came before it.
    let limits = scenario.random.clone().unwrap_or_default();
    let may_be_slow =
        |target: &Target| short.kinds_at(&limits, *target).contains(&FaultKind::SlowDisk);
    let targets: Vec<_> = short.drawn_targets().filter(may_be_slow).collect();
    if !targets.is_empty() {
        let slow = Fault::Machine(Group(targets), MachineFault::SlowDisk(SYNC_DELAY));
        short.faults.push(ScheduledFault::within(slow, Duration::ZERO, duration));
    }
    short
}

/// Both points of each call. The kinds of calls take turns, so that a soak that ends early has seen
/// the rare ones, too. Of one kind the last call comes first, since it has most data to lose.
/// Each point comes with the target of the caller and its peers.
fn points<'a>(calls: impl Iterator<Item = &'a CallRecord>) -> Vec<(Target, Point)> {
    // A point names its call by a number, which counts the same calls of its node.
    let mut counts = BTreeMap::new();
    let mut by_kind: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for made in calls {
        let nth = counts.entry((made.host, made.kind.call)).or_insert(0);
        *nth += 1;
        by_kind.entry((made.host.with_peers(), &made.kind)).or_default().push((made, *nth));
    }

    let mut ranked: Vec<_> =
        by_kind.into_values().flat_map(|calls| calls.into_iter().rev().enumerate()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);

    let mut points = Vec::new();
    for (_, (made, nth)) in ranked {
        for side in [Side::After, Side::Before] {
            let node = Target::from(made.host).into();
            let point = Point { side, call: made.kind.call, matching: None, nth, node };
            points.push((made.host.with_peers(), point));
        }
    }
    points
}

/// The crashes to try at a point, as far as their names are `allowed`.
///
/// A kill keeps all that was written, a power loss only what was synced, and a torn write a part.
fn crashes_at(
    point: &Point,
    peers: Target,
    base: &Scenario,
    allowed: &[String],
) -> Vec<ScheduledFault> {
    // Replicas would hide what one node loses.
    let mut faults = vec![Fault::PowerLoss(peers.into()), Fault::Kill(point.node.clone())];
    if (point.side, point.call) == (Side::Before, Call::Write) {
        faults.push(Fault::Disk { node: point.node.clone(), fault: DiskFault::TornTail });
    }
    faults.retain(|fault| allowed.contains(&fault.name()));

    // The nodes stay down until the workload ends, so no later write covers a loss.
    let scheduled = faults.into_iter().map(|fault| ScheduledFault {
        start: Start::At(Duration::ZERO),
        point: Some(point.clone()),
        start_by: Some(base.workload.duration),
        fault,
        end: End::WithTheWorkload,
    });
    scheduled.collect()
}
