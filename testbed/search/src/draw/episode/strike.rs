//! The fault that an episode is built for: its kind, its target, and its moment within a state.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use testbed::seed::{one_of, stream};
use testbed::spec::scenario::FaultKind::{self, Hold, Kill, Partition, Pause, Reset, Suspend};
use testbed::spec::scenario::{
    Call, CallKind, Capability, Fault, Group, Pick, Point, ScheduledFault, Side, Target,
};
use testbed::units::millis;

use super::state::CRASHES;
use super::{BRIEF_MS, Composer, State, Subject, Window};
use crate::draw::deck::deal;
use crate::draw::generator::timing::{SECOND_MS, waiting};
use crate::survey::{Activity, Landmark, Survey};

const PAUSES: [FaultKind; 3] = [Pause, Pause, Suspend];
const OF_CONNECTIONS: [FaultKind; 3] = [Reset, Reset, Hold];

/// Number of the failovers in a row that are hit at the same step. If that can do harm, it mostly
/// does so within a few.
const ROUNDS_PER_STEP: u64 = 3;

/// Maximum number of the steps of one round at which faults wait.
const STEPS_MAX: u64 = 6;

/// The sort of a strike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strike {
    /// The state is left to run its course.
    Nothing,
    Crash,
    Cut,
    Pause,
    /// Connections are reset, or held.
    Connection,
    Action,
    /// Several faults of any kinds, for any targets.
    Mixed,
}

impl Strike {
    pub(super) fn deck(subject: &Subject<'_>) -> [(Self, u64); 7] {
        let of_service = if subject.hosts.is_node() { 0 } else { 2 };
        [
            (Self::Nothing, 2),
            (Self::Crash, subject.weight_with(&CRASHES, 9 - 2 * of_service)),
            (Self::Cut, subject.weight_with(&[Partition], 4 - of_service)),
            (Self::Pause, subject.weight_with(&PAUSES, 1 + of_service)),
            (Self::Connection, subject.weight_with(&OF_CONNECTIONS, 1 + of_service)),
            (Self::Action, subject.weight_with(&subject.actions(), 1)),
            (Self::Mixed, subject.weight_with(&subject.kinds, 2)),
        ]
    }
}

impl Composer<'_, '_> {
    /// Strikes within a window, and lets the time pass that the system needs afterwards.
    pub(super) fn strike(&mut self, window: &Window, round: u64) {
        let is_fragile = self.recipe.state == State::LostData;
        let kinds = match self.recipe.strike {
            Strike::Action | Strike::Mixed | Strike::Cut if is_fragile => return,
            Strike::Nothing if self.recipe.state != State::Serving => return,
            Strike::Nothing | Strike::Mixed => return self.mixed(window),
            Strike::Crash => CRASHES.to_vec(),
            Strike::Cut => vec![Partition],
            Strike::Pause => PAUSES.to_vec(),
            Strike::Connection => OF_CONNECTIONS.to_vec(),
            Strike::Action => self.subject.actions(),
        };
        let kind = self.habitual_kind(&kinds).expect("the deck has only what is allowed");

        let is_timed = self.is_timed();
        let target = if is_fragile { self.cast.victim } else { self.target(is_timed) };
        if is_timed {
            return self.strike_with(kind, target, None, window);
        }

        let mut points = Vec::new();
        for number in 0..self.step_count(target, window) {
            let turn = if self.recipe.is_storm() {
                round / ROUNDS_PER_STEP
            } else {
                STEPS_MAX * round + number
            };
            let point = self.point(window, target, turn);
            if !points.contains(&point) {
                points.push(point);
            }
        }

        // Each fault sets the system back, so the later steps get more time.
        let end_ms = window.time.end + (points.len() as u64 - 1) * self.failover_ms / 2;
        let window = Window { time: window.time.start..end_ms, ..*window };
        self.now_ms = self.now_ms.max(end_ms);
        for point in points {
            self.strike_with(kind, target, point, &window);
        }
    }

    /// Whether the strikes come at drawn times, and wait for no call.
    fn is_timed(&self) -> bool {
        self.subject.survey.calls.is_empty()
            || self.recipe.state == State::Idle
            || self.recipe.strike == Strike::Action
            || self.habit("is timed", &[true, false, false, false, false, false])
    }

    /// At how many steps of one round to strike.
    ///
    /// A state is costly to reach, and after a fault the system takes its steps again. A crash can
    /// harm only the disk of its target and the memory of the others, so a further one of the same
    /// target repairs nothing.
    fn step_count(&mut self, target: Target, window: &Window) -> u64 {
        // `leader` is looked up when the wait begins, and the first fault deposes that node.
        let is_leader = self.subject.knows_leaders && target == self.cast.leader;
        if window.activity.is_none() || self.recipe.rounds > 2 || is_leader {
            return 1;
        }

        let count = self.generator.one_of(&[2, STEPS_MAX / 2, STEPS_MAX, STEPS_MAX]);
        if target == Target::ALL { count.div_ceil(self.subject.members) } else { count }
    }

    fn strike_with(
        &mut self,
        kind: FaultKind,
        target: Target,
        point: Option<Point>,
        window: &Window,
    ) {
        let fault = self.against(kind, target);

        // A step of the state is awaited from its start. It may come within that millisecond.
        let is_at_step = point.is_some() && window.activity.is_some();
        let at_ms = if is_at_step { window.time.start - 1 } else { self.time_in(window) };
        let length_ms = self.length(&fault);
        let strike = ScheduledFault { point, ..waiting(fault, at_ms..window.time.end, length_ms) };

        // Each node takes the steps of a failover, and an election may need several attempts.
        if self.recipe.is_storm()
            && strike.fault.targets() == [Target::Caller.into()]
            && length_ms == BRIEF_MS
        {
            let second = strike.point.clone().map(|point| Point { nth: point.nth + 1, ..point });
            self.add(ScheduledFault { point: second, ..strike.clone() });
        }

        let may_linger = !strike.fault.is_instantaneous() && self.recipe.strike != Strike::Action;
        let index = self.add(strike);
        self.lingering = self.lingering.or(may_linger.then_some(index));

        let stops_serving = self.recipe.strike == Strike::Crash
            && (target != Target::Caller || !self.subject.is_replicated());
        if stops_serving || !self.recipe.is_storm() {
            let recovery_ms = if stops_serving { self.failover_ms * 3 / 2 } else { 0 };
            self.now_ms = self.now_ms.max(at_ms + length_ms + recovery_ms + self.timeout_ms / 5);
        }
    }

    /// The target of all strikes of an episode.
    fn target(&self, is_timed: bool) -> Target {
        let cast = &self.cast;
        let other = cast.others.last().copied().unwrap_or(cast.victim);

        // A victim that is away feels no further fault.
        let victim = if self.recipe.state == State::Behind { cast.leader } else { cast.victim };
        let role = self.generator.role.filter(|_| self.subject.members > 1);
        let unnamed = role.map_or(Target::ANY, |role| Target::nodes(Pick::Role(role)));
        let caller = if is_timed { unnamed } else { Target::Caller };

        let targets: &[Target] = match self.recipe.strike {
            Strike::Action => &[victim, other],
            _ if self.recipe.is_storm() => &[caller],
            // Replicas hide what one node loses, unless they fail with it.
            Strike::Crash if self.recipe.state.needs_load() => {
                &[caller, cast.leader, Target::ALL, Target::ALL]
            }
            Strike::Crash => {
                &[caller, caller, caller, victim, victim, victim, cast.leader, Target::ALL]
            }
            _ => &[caller, caller, victim, victim, cast.leader],
        };
        let deck = Vec::from_iter(targets.iter().map(|target| (*target, 1)));
        let name = format!("{:?} in {}", self.recipe.strike, self.recipe.state);
        deal(&name, &deck, self.recipe.strike_turn).choice
    }

    /// A time in a window. Much happens in its first moments.
    fn time_in(&mut self, window: &Window) -> u64 {
        let share =
            self.generator.rng.random_range(0.0..0.9_f64).powi(self.generator.one_of(&[1, 3]));
        window.time.start + ((window.time.end - window.time.start) as f64 * share) as u64
    }

    /// A crash does its harm however short it is. Other faults must last until somebody reacts.
    fn length(&mut self, fault: &Fault) -> u64 {
        let workload = &self.generator.scenario.workload;
        let is_crash = CRASHES.contains(&fault.kind());
        if fault.is_instantaneous() {
            return 0;
        }
        if is_crash
            && (self.recipe.is_storm() || self.habit("is brief", &[true, true, true, false]))
        {
            return BRIEF_MS;
        }

        // After a shorter fault, a cluster that only waits for its end passes.
        let must_serve = self.generator.scenario.checks().has_majority_serves();
        let share = if must_serve { 0.75 } else { 0.05 };
        if !self.recipe.is_storm() && stream(self.habits, "outlasts", 0).random_bool(share) {
            return millis(workload.availability_timeout + 2 * workload.deadline);
        }

        let factors: &[f64] = if self.recipe.is_storm() { &[1.4] } else { &[0.5, 1.4, 2.5, 2.5] };
        self.timeouts(self.habit("length", factors))
    }

    /// The call that a strike at a target waits for. The same turn gives the same step.
    fn point(&mut self, window: &Window, target: Target, turn: u64) -> Option<Point> {
        let Some(activity) = window.activity else {
            let is_at_reply = self.generator.rng.random_bool(0.5);
            let at_reply = self.acknowledgement().filter(|_| is_at_reply);
            return at_reply.or_else(|| self.usual_call(1));
        };

        // While the victim catches up, a strike at the caller is one at whichever node helps it.
        let is_catch_up = activity == Activity::CatchUp;
        let is_at_helper = is_catch_up && target == Target::Caller && !self.cast.others.is_empty();
        let mut steps = Vec::from_iter(self.subject.survey.landmarks(activity));
        steps.retain(|step| !(is_at_helper && step.is_of_victim));

        // Nothing tells the steps of a binary protocol apart, and a survey sees only some steps.
        let rng = &mut stream(self.habits, "step", turn);
        let blind_one_in = if activity == Activity::Recovery { 2 } else { 6 };
        let step = landmark(self.subject.survey, activity, &steps, rng);
        let step = step.filter(|_| !rng.random_ratio(1, blind_one_in));

        let point = match step {
            Some(Landmark { kind, count, .. }) => {
                let is_first = self.recipe.is_storm() || rng.random_ratio(3, 4);
                let nth = if is_first { 1 } else { rng.random_range(1..=*count.min(&4)) };
                kind.point(side(rng), nth)
            }
            None if activity == Activity::Compaction || (is_catch_up && rng.random_ratio(1, 3)) => {
                let call = one_of(&[Call::Rename, Call::Rename, Call::Unlink, Call::Resize], rng);
                Point::new(side(rng), call, 1, Target::ALL.into())
            }
            None => {
                let nth = one_of(&[1, 2, 2, 3, 4, 6, 9, 14], rng);
                Point { matching: None, ..self.usual_call(nth)? }
            }
        };

        let node = if is_at_helper {
            Group(self.cast.others.clone())
        } else if step.map_or(is_catch_up, |step| step.is_of_victim) {
            self.cast.victim.into()
        } else {
            Target::ALL.into()
        };
        Some(Point { node, ..point })
    }

    /// The moment at which a write is acknowledged.
    pub(super) fn acknowledgement(&mut self) -> Option<Point> {
        let rng = &mut *self.generator.rng;
        let kind = self.subject.survey.acknowledgements.choose(rng)?;
        Some(kind.point(Side::After, rng.random_range(1..=2)))
    }

    /// A call that the system makes while it serves. A sync is as likely as all messages together.
    fn usual_call(&mut self, nth: u32) -> Option<Point> {
        let rng = &mut *self.generator.rng;
        let by_call = self.subject.survey.usual_calls.chunk_by(|one, other| one.call == other.call);
        let kind: &CallKind = by_call.choose(rng)?.choose(rng)?;
        Some(kind.point(side(rng), nth))
    }

    /// Faults from a subset of all kinds, which may overlap each other and the next rounds.
    fn mixed(&mut self, window: &Window) {
        for _ in 0..if self.recipe.rounds > 2 { 1 } else { 3 } {
            let name = self.generator.one_of(&["first", "second", "third"]);
            let kind = self.habit(name, &self.subject.kinds);
            let fault = self.of_clients(kind).unwrap_or_else(|| self.generator.fault(kind));

            let at_ms = self.time_in(window);
            let factor = self.generator.one_of(&[0.5, 1.0, 1.0, 2.0, 4.0]);
            let length_ms = self.timeouts(factor);
            self.add(waiting(fault, at_ms..window.time.end.max(at_ms + SECOND_MS / 2), length_ms));
            self.now_ms = self.now_ms.max(at_ms + length_ms * 2 / 3);
        }
    }

    /// Sometimes a fault that hits the clients in the middle of their operations.
    fn of_clients(&mut self, kind: FaultKind) -> Option<Fault> {
        let is_possible = matches!(kind, Kill | Pause)
            && self.subject.hosts.is_node()
            && self.subject.capabilities.contains(&Capability::ClientProcesses);
        (is_possible && self.generator.rng.random_ratio(1, 3))
            .then(|| self.aimed(kind, Target::Clients.into()))
    }
}

/// One of some steps of an activity, above all those that no other activity has.
fn landmark<'a>(
    survey: &Survey,
    activity: Activity,
    all: &[&'a Landmark],
    rng: &mut StdRng,
) -> Option<&'a Landmark> {
    // Some of the time, a few renames are as likely as the many lines of a log.
    let of_one_call = all.chunk_by(|one, other| one.kind.call == other.kind.call).choose(rng)?;
    let by_call = activity != Activity::Failover && rng.random_ratio(1, 3);

    let weight = |step: &&Landmark| {
        // A victim installs a snapshot with the calls of a compaction, but by other code.
        let is_also_in = |other| other != activity && survey.has_step(other, step);
        let is_incidental = if survey.has_step(Activity::Compaction, step) {
            is_also_in(Activity::Compaction) && !step.is_of_victim
        } else {
            is_also_in(Activity::Failover)
        };

        // Of all steps, a change of the role has most consequences.
        let of_role = if step.kind.pattern.contains("leader") { 3 } else { 1 };
        if is_incidental { 1 } else { 10 * of_role }
    };
    (if by_call { of_one_call } else { all }).choose_weighted(rng, weight).ok().copied()
}

fn side(rng: &mut StdRng) -> Side {
    one_of(&[Side::Before, Side::After, Side::After], rng)
}
