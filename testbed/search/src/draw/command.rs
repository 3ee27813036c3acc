//! The faults of a seed if the workload is a command.
//!
//! A test suite may be over in 50 ms, or may sleep for minutes between two requests. Drawn times
//! would miss both. So each fault waits for one of the calls that a run without faults has made
//! while the command was using the system. The command sets its own pace, and mostly ends at its
//! first error, so a seed has few faults.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use testbed::seed::{one_of, stream};
use testbed::spec::scenario::{
    End, Fault, FaultKind, GeneratedFaults, Group, Holds, MachineFault, Point, Scenario,
    ScheduledFault, Side, Start, Target,
};
use testbed::spec::system::Source;
use testbed::units::millis;

use super::generator::Generator;
use super::points::Strike;
use super::{draw_disks, rollout, steps};
use crate::pace::{self, DEPOSING, Failovers};
use crate::repertoire::Repertoire;
use crate::survey::{Baseline, Survey};
use crate::victims;

/// The lengths of faults, in milliseconds: from a blip to more than the usual timeouts of requests.
const LENGTHS_MS: [u64; 6] = [20, 200, 1_000, 1_000, 3_000, 7_000];

/// The longest workload that a file may state.
const DURATION_MAX: Duration = Duration::from_secs(3600);

/// Time beyond twice its usual length in which a command meets faults.
const SPARE_TIME: Duration = Duration::from_secs(60);

/// Further virtual time in which it does not yet hang. It may wait for a worker that backs off.
const BACK_OFF: Duration = Duration::from_secs(300);

/// The least time of a rollout, so that each host is back before the next one stops.
const ROLLOUT_MIN: Duration = Duration::from_secs(15);

/// Draws the scenario of a seed.
pub(super) fn draw(
    mut scenario: Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
    seed: u64,
) -> Scenario {
    let rng = &mut stream(seed, "scenario", 0);
    scenario.generated = GeneratedFaults::after(&scenario);

    // Unlike a single command, drivers that repeat fill the duration, and get over errors.
    let timeline = scenario.templates().map(|templates| templates.timeline(seed).clone());
    let repeats = timeline.as_ref().is_some_and(|timeline| timeline.singleton().is_none());

    if scenario.system().source == Source::Absent {
        // Some seeds vary only the order of the threads, and keep the timing.
        if timeline.is_none() {
            scenario.workload.duration = DURATION_MAX;
        }
        if seed % 8 != 7 {
            scenario.faults.push(slow_threads(Target::Clients.into(), rng));
        }
        return scenario;
    }

    let of_timeline =
        timeline.as_ref().and_then(|timeline| survey.of_templates.get(timeline.load()));
    let baseline = of_timeline.unwrap_or(&survey.of_command);
    let mut time = Duration::from_secs(2 * baseline.length.as_secs()) + SPARE_TIME;
    if !repeats {
        scenario.workload.duration = time.min(DURATION_MAX);
    }

    let deposition = deposition(&scenario, repertoire, baseline, &survey.failovers, seed);
    if let Some(ScheduledFault { end: End::For(length), .. }) = deposition {
        time += length;
        scenario.workload.duration = (scenario.workload.duration + length).min(DURATION_MAX);
    }

    // The last command of a template may wait for a recovery that the first run did not need.
    if timeline.is_none() {
        scenario.workload.timeout.get_or_insert(if baseline.is_real_time {
            time
        } else {
            time + BACK_OFF
        });
    }

    let kinds = repertoire.kinds(&scenario);
    let count = if kinds.is_empty() {
        0
    } else {
        one_of(if repeats { &[2, 4, 6, 8] } else { &[1, 1, 2, 3] }, rng)
    };
    let mut count = count.min(repertoire.limits.faults);
    if repertoire.limits.at_steps.is_some() || matches!(seed % 5, 0 | 3) {
        scenario.faults = steps::for_command(
            &scenario,
            repertoire,
            &baseline.steps,
            count as usize,
            &mut stream(seed, "steps", 0),
        );
        if !scenario.faults.is_empty() {
            count = 0;
        }
    }

    for number in 0..count {
        // A soak needs these two to pass, so even a short one has them.
        let in_turn = match seed % 5 {
            1 => Some(FaultKind::Partition),
            2 => Some(FaultKind::PowerLoss),
            _ => None,
        };
        let kind = in_turn
            .filter(|kind| number == 0 && kinds.contains(kind))
            .unwrap_or_else(|| one_of(&kinds, rng));

        let fault = match &deposition {
            Some(deposition) if number == 0 => deposition.clone(),
            _ => fault(&scenario, repertoire, baseline, kind, rng),
        };
        if !scenario.faults.contains(&fault) {
            scenario.faults.push(fault);
        }
    }

    add_rollout(&mut scenario, repertoire, baseline, &mut stream(seed, "rollout", 0));

    draw_disks(&mut scenario, rng);
    scenario
}

/// For two seeds in five, a fault that keeps a leader away until it is replaced.
fn deposition(
    scenario: &Scenario,
    repertoire: &Repertoire,
    baseline: &Baseline,
    failovers: &Failovers,
    seed: u64,
) -> Option<ScheduledFault> {
    let rng = &mut stream(seed, "deposition", 0);
    let turn = (seed as usize / 5).checked_rem(failovers.len())?;
    let (&hosts, &failover) = failovers.iter().nth(turn)?;

    // A command may go on at a leader that is cut off, and end before the others notice. But it has
    // to wait for the successor of one that is down.
    let allowed = repertoire.kinds_at(scenario, hosts);
    let kind = match seed % 5 {
        1 => Some(FaultKind::Partition).filter(|kind| allowed.contains(kind))?,
        4 => DEPOSING.into_iter().find(|kind| allowed.contains(kind))?,
        _ => return None,
    };
    let leader = Group::from(pace::leader_of(hosts));
    let fault = match kind {
        FaultKind::Pause => Fault::Pause(leader),
        FaultKind::Kill => Fault::Kill(leader),
        _ if seed % 5 == 1 => Fault::Isolate { group: leader, from: Some(hosts.into()) },
        _ => {
            let others = victims::all(scenario).chain([Target::Clients]);
            Fault::Isolate { group: leader, from: Some(Group(others.collect())) }
        }
    };

    let strike = Strike { fault, point: point(baseline, Target::Clients, rng) };
    Some(schedule(strike, millis(2 * failover).max(1_000), scenario, baseline, rng))
}

/// Adds the restarts of an upgrade, if there is one. They begin while the command runs.
fn add_rollout(
    scenario: &mut Scenario,
    repertoire: &Repertoire,
    baseline: &Baseline,
    rng: &mut StdRng,
) {
    if !rollout::is_due(scenario, repertoire, rng) {
        return;
    }

    let mut paced = scenario.clone();
    paced.workload.duration = baseline.length.clamp(ROLLOUT_MIN, DURATION_MAX);
    let mut without_quiet = repertoire.clone();
    without_quiet.limits.quiet_period = Duration::ZERO;
    rollout::draw(&paced, &without_quiet, &mut scenario.faults, rng);

    let latest = Duration::from_millis(millis(baseline.length) / 2);
    let mut lead = None;
    for step in scenario.faults.iter_mut().filter(|fault| fault.change.is_some()) {
        let lead = *lead.get_or_insert(step.due().saturating_sub(latest));
        step.start = Start::At(step.due().saturating_sub(lead));
        if let End::Until(until) = &mut step.end {
            *until -= lead;
        }
    }
}

/// Frequent short holds reorder neighbouring calls, and rare long ones let a thread miss a
/// sleep or a poll of another. A busy machine does the same.
pub(crate) const HOLDS_OF_COMMANDS: [Holds; 6] =
    [holds(1, 2), holds(1, 10), holds(2, 30), holds(1, 30), holds(3, 150), holds(5, 10)];

const fn holds(one_in: u32, delay_ms: u64) -> Holds {
    Holds { one_in, delay: Duration::from_millis(delay_ms) }
}

/// Holds of threads for the whole run.
fn slow_threads(group: Group, rng: &mut StdRng) -> ScheduledFault {
    // Those of servers are not rationed, so they must be mild.
    let is_alone = group == Target::Clients.into();
    let choices = HOLDS_OF_COMMANDS
        .iter()
        .filter(|holds| is_alone || millis(holds.delay) <= 2 * u64::from(holds.one_in));
    let holds = *choices.choose(rng).expect("some are mild");

    let fault = Fault::Machine(group, MachineFault::SlowThreads(holds));
    ScheduledFault {
        start_by: None,
        end: End::WithTheWorkload,
        ..ScheduledFault::within(fault, Duration::ZERO, DURATION_MAX)
    }
}

/// A fault of a kind, for the nodes or for a service.
fn fault(
    scenario: &Scenario,
    repertoire: &Repertoire,
    baseline: &Baseline,
    kind: FaultKind,
    rng: &mut StdRng,
) -> ScheduledFault {
    let victims = victims::all(scenario)
        .filter(|target| repertoire.kinds_at(scenario, *target).contains(&kind));
    let victim = victims.choose(rng).expect("some target tolerates a drawn kind");
    if kind == FaultKind::SlowThreads {
        return slow_threads(Group(vec![victim, Target::Clients]), rng);
    }

    let mut generator = Generator::new(scenario, repertoire.limits.quiet_period, rng);
    generator.disk_faults = repertoire.disk_faults_at(scenario, victim);
    let fault = generator.fault(kind);
    let lasts_ms = if fault.is_instantaneous() { 0 } else { one_of(&LENGTHS_MS, rng) };

    let strike = Strike::at_victim(fault, victim, point(baseline, victim, rng), scenario, rng);
    schedule(strike, lasts_ms, scenario, baseline, rng)
}

/// Lets a fault begin while the command runs.
fn schedule(
    strike: Strike,
    lasts_ms: u64,
    scenario: &Scenario,
    baseline: &Baseline,
    rng: &mut StdRng,
) -> ScheduledFault {
    let duration = scenario.workload.duration;
    let mut scheduled = strike.within(0..millis(duration), lasts_ms);

    // Real time has no points.
    if scheduled.point.is_none() {
        let latest_ms = millis(baseline.length.min(duration / 2)) * 9 / 10;
        scheduled.start = Start::At(Duration::from_millis(rng.random_range(0..=latest_ms)));
    }
    scheduled
}

/// A call of the victim or of the command. Each kind is as likely as any other, so that a rare
/// step is hit as often as a frequent one.
fn point(baseline: &Baseline, victim: Target, rng: &mut StdRng) -> Option<Point> {
    let watched = [victim, victim, Target::Clients];
    let (target, calls) =
        watched.iter().filter_map(|target| baseline.calls.get_key_value(target)).choose(rng)?;
    let (kind, numbers) = calls.iter().choose(rng)?;

    let side = one_of(&[Side::Before, Side::Before, Side::After], rng);
    Some(Point { node: (*target).into(), ..kind.point(side, *numbers.choose(rng)?) })
}
