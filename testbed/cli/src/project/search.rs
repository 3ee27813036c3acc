//! The plans of a part that searches: those of a soak, within what its stage promises a student.
//!
//! A scripted part finds the mistake that it was written for. A search also finds those that nobody
//! has foreseen, and those that a design hides from the script.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use search::planner::Planner;
use search::survey::Survey;
use testbed::plan::Plan;
use testbed::seed::{one_of, stream};
use testbed::spec::scenario::{
    Action, Call, End, Fault, LinkConditions, Pick, Point, Scenario, ScheduledFault, Side, Start,
    Target,
};

use super::Part;

/// Larger runs are left out, so that a fixed number of runs has a known cost.
const OPERATIONS_MAX: f64 = 800.0;
const DURATION_MAX: Duration = Duration::from_secs(45);

/// In stage 3: the time by which the first primary serves, the time in which a death may come, the
/// time for which that node is down, and the time from its return to the next death.
const FIRST_DEATH: Duration = Duration::from_secs(3);
const WINDOW: Duration = Duration::from_secs(1);
const DOWN: Duration = Duration::from_secs(6);
const APART: Duration = Duration::from_secs(3);

/// The delays of messages in stage 3, which has promised 250 ms at most.
const DELAYS_MS: [u64; 4] = [5, 30, 100, 240];

/// The time that a move gets after the last fault. Nodes have ten seconds to serve again.
const MOVE_TIME: Duration = Duration::from_secs(12);

/// The plan of a seed, unless it is too large.
pub(super) fn plan(planner: &Planner<'_>, part: &Part, seed: u64) -> Option<Plan> {
    // A survey would break the assumptions of stage 3, too.
    let drawn = if part.one_death_at_a_time {
        planner.draw(&Survey::assumed(), seed)
    } else {
        planner.plan(seed)
    };

    let mut scenario = Scenario::clone(&drawn.scenario);
    let rng = &mut stream(seed, "stage", 0);
    if part.one_death_at_a_time {
        draw_deaths(&mut scenario, rng);
    }
    if scenario.topology().shards() > 1 {
        move_once(&mut scenario, rng);
    }

    let workload = &scenario.workload;
    let fits = workload.operations() <= OPERATIONS_MAX && workload.duration <= DURATION_MAX;
    fits.then(|| Plan::new(scenario, seed))
}

/// Replaces the faults by one or two deaths, each right at a message, while some link is slow.
fn draw_deaths(scenario: &mut Scenario, rng: &mut StdRng) {
    let node = Target::Node(rng.random_range(1..=scenario.cluster.nodes));
    let delay = Duration::from_millis(one_of(&DELAYS_MS, rng));
    let conditions = LinkConditions { delay, ..LinkConditions::default() };
    let (from, to) = one_of(&[(None, None), (None, Some(node)), (Some(node), None)], rng);
    let slow = Fault::Network { conditions, from: from.map(Into::into), to: to.map(Into::into) };
    scenario.faults = vec![during(slow, Duration::ZERO, None, End::WithTheWorkload)];

    let mut at = FIRST_DEATH;
    let mut point = None;
    for _ in 0..one_of(&[1, 2, 2], rng) {
        let victim = one_of(&[Pick::Leader, Pick::Leader, Pick::Leader, Pick::Follower(0)], rng);
        let nth = rng.random_range(1..=12);
        point = Some(Point::new(Side::After, Call::Send, nth, Target::nodes(victim).into()));

        // A cut stands for the loss of the messages that are on their way.
        let node = Target::Node(rng.random_range(1..=scenario.cluster.nodes));
        let to = one_of(&[None, Some(node.into())].each_ref(), rng).clone();
        let cut = Fault::OneWay { from: Target::Caller.into(), to };
        let death = one_of(&[Fault::Kill, Fault::PowerLoss], rng)(Target::Caller.into());
        scenario.faults.push(during(cut, at, point.clone(), End::For(WINDOW)));
        scenario.faults.push(during(death, at, point.clone(), End::For(DOWN)));
        at += WINDOW + DOWN + APART;
    }

    // Without further writes, the final reads show what the last death has left.
    let last_death = at - WINDOW - DOWN - APART;
    let is_idle = rng.random();
    if is_idle {
        let silence = Fault::OneWay { from: Target::Clients.into(), to: None };
        scenario.faults.push(during(silence, last_death, point, End::WithTheWorkload));
    }

    let workload = &mut scenario.workload;
    workload.duration = last_death + WINDOW + DOWN + WINDOW;
    workload.min_duration = None;
    workload.load.0.clear();
}

/// A fault that begins within [`WINDOW`].
fn during(fault: Fault, at: Duration, point: Option<Point>, end: End) -> ScheduledFault {
    ScheduledFault { point, end, ..ScheduledFault::within(fault, at, at + WINDOW) }
}

/// Leaves exactly one move among the faults, and gives it time to finish after all others.
fn move_once(scenario: &mut Scenario, rng: &mut StdRng) {
    let is_move = |scheduled: &mut ScheduledFault| matches!(scheduled.fault, Fault::Action(_));
    let drawn = Vec::from_iter(scenario.faults.extract_if(.., is_move));

    // If the episode has none, it begins shortly before one of the faults.
    let before_fault = || {
        let times = Vec::from_iter(scenario.faults.iter().map(ScheduledFault::due));
        let time = if times.is_empty() { FIRST_DEATH } else { one_of(&times, rng) };
        time.saturating_sub(Duration::from_millis(rng.random_range(0..50)))
    };
    let at = drawn.first().map_or_else(before_fault, ScheduledFault::due);

    let action =
        Action { target: Some(Target::ANY.into()), ..Action::of(scenario.system(), "move") };
    scenario.faults.push(ScheduledFault {
        start: Start::At(at),
        point: None,
        start_by: None,
        fault: Fault::Action(action),
        change: None,
        end: End::WithTheWorkload,
    });
    scenario.faults.sort_by_key(ScheduledFault::due);

    // The clients rest meanwhile, which keeps the run cheap.
    let workload = &mut scenario.workload;
    if workload.load.factor_before(Duration::MAX) > 0.0 {
        workload.load.set(workload.duration, 0.1);
    }
    workload.duration += MOVE_TIME;
    workload.min_duration = None;
}
