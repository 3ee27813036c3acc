//! Faults at the steps of an application.
//!
//! ```text
//!  client ──PUT──► node ──UPDATE──► db
//!                       ◄──────────      the reply is lost, or late
//!                       ──DEL─────► cache    the request is lost or late, or the node dies first
//! ```
//!
//! An application has few steps, and most of its bugs need one fault at the right one, as in
//! Filibuster (Meiklejohn et al., "Service-level fault injection testing", SoCC 2021). Starting it
//! costs more than many requests do, so one run goes through all steps, with each sort of fault.

use std::ops::Range;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _, SliceRandom as _};
use testbed::seed::one_of;
use testbed::spec::pattern::Pattern;
use testbed::spec::scenario::StepFault::{ConnectionReset, HeldRequest, LostReply, WorkerKilled};
use testbed::spec::scenario::{
    Call, ConnectionFault, Fault, FaultKind, Point, Scenario, ScheduledFault, Side, StepFault,
    Target,
};
use testbed::units::millis;

use super::deck::{Card, deal};
use super::generator::Generator;
use super::generator::timing::between;
use super::points::{PointFault, PointGenerator, Strike};
use crate::repertoire::Repertoire;
use crate::survey::{Step, Survey};
use crate::victims;

/// Mean times between two faults, in milliseconds. A crash costs a start.
const RESET_PERIOD_MS: u64 = 250;
const HOLD_PERIOD_MS: u64 = 400;
const CRASH_PERIOD_MS: u64 = 1_500;

/// Maximum number of faults of one sort.
const BURST_MAX: u64 = 40;

/// Maximum number of faults at the steps of repairs.
const IN_REPAIRS_MAX: usize = 3;

/// Number of faults in a run that repeats one. They must use up the pools of several nodes.
const REPETITIONS: u64 = 100;

/// Lengths of holds. Most let a few other requests overtake, and some outlast a timeout or a lease.
const HOLDS_MS: [u64; 6] = [250, 400, 400, 600, 1_200, 3_500];

/// Number of the last holds of a burst, which may overlap.
const LONG_HOLDS: u64 = 4;

/// Lengths of outages, which outlast the retries of a client library.
const OUTAGES_MS: [u64; 3] = [2_500, 4_000, 6_000];

/// The time for which a crashed host is down, in milliseconds.
const DOWNTIME_MS: u64 = 50;

/// A step of which the first run has had fewer requests is rare.
const USUAL_COUNT: u32 = 4;

/// Verbs of requests that only read, in SQL, HTTP and Redis. A wrong guess only costs turns.
const READS: [&str; 10] =
    ["select", "get", "head", "mget", "hget", "hgetall", "exists", "lindex", "lrange", "ping"];

/// Number of the turns of a fault that is likely to do harm, for each turn of another.
const LIKELY_TURNS: usize = 4;

/// Number of steps of wall clocks in a run that has any.
const CLOCK_STEPS: usize = 3;

impl Step {
    /// The moment before a request leaves. The calls of clients have no points.
    fn before_request(&self) -> Option<Point> {
        let point = Point { matching: self.request.clone(), ..message(self.from, self.to) };
        (self.from != Target::Clients).then_some(point)
    }

    /// The moment before its reply leaves.
    fn before_reply(&self) -> Point {
        Point { reply_to: self.request.clone(), ..message(self.to, self.from) }
    }
}

fn is_read(request: &Pattern) -> bool {
    let text = request.to_string().to_lowercase();
    text.split(|letter: char| !letter.is_alphabetic()).any(|word| READS.contains(&word))
}

fn message(from: Target, to: Target) -> Point {
    Point { to: Some(to.into()), ..Point::new(Side::Before, Call::Send, 1, from.into()) }
}

/// The steps that any application may have. Faults at them fire only if it does.
fn assumed_steps(scenario: &Scenario) -> Vec<Step> {
    let links = victims::services(scenario).map(|service| (Target::ALL, service));
    links
        .chain([(Target::Clients, Target::ALL)])
        .map(|(from, to)| Step { from, to, request: None, count: 1 })
        .collect()
}

fn period_ms(sort: StepFault) -> u64 {
    match sort {
        LostReply | ConnectionReset => RESET_PERIOD_MS,
        HeldRequest => HOLD_PERIOD_MS,
        WorkerKilled => CRASH_PERIOD_MS,
    }
}

fn length_ms(sort: StepFault, rng: &mut StdRng) -> u64 {
    if sort == HeldRequest { one_of(&HOLDS_MS, rng) } else { DOWNTIME_MS }
}

/// Whether a fault is likely to do harm at a point. A write does if it is late, missing or
/// repeated, and a read if its result is stale.
fn is_likely_to_harm(sort: StepFault, point: Option<&Point>) -> bool {
    let Some(point) = point else { return false };
    match (&point.matching, &point.reply_to) {
        (Some(request), _) => !is_read(request),
        (_, Some(request)) if sort == HeldRequest => is_read(request),
        (_, Some(request)) => sort == LostReply && !is_read(request),
        (None, None) => false,
    }
}

/// All the ways in which one sort of fault may hit these steps.
fn strikes(sort: StepFault, steps: &[Step], points: &PointGenerator) -> Vec<Strike> {
    let fault = match sort {
        LostReply | ConnectionReset => PointFault::Connection(ConnectionFault::Reset),
        HeldRequest => PointFault::Connection(ConnectionFault::Hold),
        WorkerKilled => PointFault::Kill,
    };

    let mut strikes = Vec::new();
    for step in steps {
        let hits_reply = match sort {
            LostReply => true,
            ConnectionReset => false,
            // A late reply to a client changes nothing within the application.
            HeldRequest => step.from != Target::Clients || !step.to.is_node(),
            WorkerKilled => step.to.is_node(),
        };
        let request = step.before_request().filter(|_| sort != LostReply);
        let reply = hits_reply.then(|| step.before_reply());
        strikes.extend(request.into_iter().chain(reply).filter_map(|at| points.strike(fault, at)));
    }
    strikes
}

/// Why a scenario cannot draw the fault of its `at_steps`, if that is so.
pub(crate) fn why_impossible(scenario: &Scenario, repertoire: &Repertoire) -> Option<String> {
    let sort = repertoire.limits.at_steps?;
    if !victims::is_application(scenario) {
        let why = "it aims at the requests of an application, which is a system with [services] \
                   and without shards; use `random`";
        return Some(why.to_owned());
    }

    let kind = sort.kind();
    let why = format!("it needs the fault {kind}; allow that in `tolerates` and in --faults");
    let points = PointGenerator::new(scenario, repertoire);
    strikes(sort, &assumed_steps(scenario), &points).is_empty().then_some(why)
}

/// These steps, unless a scenario with `at_steps` could hit none. It would then draw no fault, and
/// pass.
fn or_assumed(steps: Vec<Step>, scenario: &Scenario, repertoire: &Repertoire) -> Vec<Step> {
    let misses =
        |sort| strikes(sort, &steps, &PointGenerator::new(scenario, repertoire)).is_empty();
    if repertoire.limits.at_steps.is_some_and(misses) { assumed_steps(scenario) } else { steps }
}

/// Whether a seed aims at the steps.
pub(super) fn turn(
    scenario: &Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
    seed: u64,
) -> Card<bool> {
    let points = PointGenerator::new(scenario, repertoire);
    let can_hit = |sort| !strikes(sort, &survey.steps, &points).is_empty();
    let is_wanted = repertoire.limits.at_steps.is_some();
    if is_wanted || ![LostReply, HeldRequest, WorkerKilled].into_iter().any(can_hit) {
        return Card { choice: is_wanted, turn: seed };
    }

    // Such a run has as many requests as several others.
    deal("steps", &[(true, 2), (false, 3)], seed)
}

/// Faults of one sort for a command, at up to `most` steps. Each waits for one of the requests that
/// the first run has had, since a command may be over before any drawn time.
pub(super) fn for_command(
    scenario: &Scenario,
    repertoire: &Repertoire,
    seen: &[Step],
    most: usize,
    rng: &mut StdRng,
) -> Vec<ScheduledFault> {
    let sorts = [LostReply, LostReply, ConnectionReset, HeldRequest, WorkerKilled];
    let sort = repertoire.limits.at_steps.unwrap_or_else(|| one_of(&sorts, rng));
    let mut steps = or_assumed(seen.to_vec(), scenario, repertoire);
    steps.shuffle(rng);

    let points = PointGenerator::new(scenario, repertoire);
    let at_step = |step: &Step| {
        let mut strike = strikes(sort, std::slice::from_ref(step), &points).choose(rng)?.clone();
        strike.point.as_mut()?.nth = rng.random_range(1..=step.count);
        Some(strike.within(0..millis(scenario.workload.duration), length_ms(sort, rng)))
    };
    let mut faults: Vec<_> = steps.iter().filter_map(at_step).collect();

    if rng.random_ratio(2, 3) {
        faults.sort_by_key(|fault| !is_likely_to_harm(sort, fault.point.as_ref()));
    }
    faults.truncate(most);
    faults
}

/// Draws the faults of a seed that aims at the steps. `turn` counts these seeds.
pub(super) fn faults(
    scenario: &Scenario,
    repertoire: &Repertoire,
    survey: &Survey,
    turn: u64,
    rng: &mut StdRng,
) -> Vec<ScheduledFault> {
    let generator = Generator::new(scenario, repertoire.limits.quiet_period, rng);
    let points = PointGenerator::new(scenario, repertoire);
    StepComposer { generator, points, repertoire, survey }.faults(turn)
}

struct StepComposer<'a> {
    generator: Generator<'a>,
    points: PointGenerator,
    repertoire: &'a Repertoire,
    survey: &'a Survey,
}

impl StepComposer<'_> {
    fn faults(mut self, turn: u64) -> Vec<ScheduledFault> {
        let Generator { earliest_ms, latest_ms, .. } = self.generator;
        let after = |percent: u64| earliest_ms + (latest_ms - earliest_ms) * percent / 100;
        if let Some(fault) = self.repertoire.limits.at_steps {
            return self.burst(fault, after(0)..after(100));
        }

        // A pool may lose a place with each fault, and any restart would give them all back.
        if deal("repeats", &[(true, 1), (false, 2)], turn).choice {
            let faults = self.again_and_again(after(0)..after(100));
            if !faults.is_empty() {
                return faults;
            }
        }

        // One sort follows the other, the mildest first. Each operation without an outcome gives
        // the checks another excuse for what they see later.
        let mut parts = vec![
            self.burst(LostReply, after(0)..after(18)),
            self.burst(HeldRequest, after(18)..after(62)),
            self.burst(ConnectionReset, after(62)..after(78)),
            self.burst(WorkerKilled, after(78)..after(97)),
            self.in_repairs(after(0)),
            self.outage(after(62)..after(75)),
            self.clock_steps(after(0)..after(50)),
            self.last_power_loss(),
        ];
        parts.retain(|part| !part.is_empty());
        parts.shuffle(self.generator.rng);
        parts.truncate(self.repertoire.limits.faults as usize);
        parts.concat()
    }

    fn allows(&self, kind: FaultKind, target: Target) -> bool {
        self.points.allows(kind.name(), target)
    }

    /// The same fault of connections on one link, many times within these milliseconds.
    fn again_and_again(&mut self, window: Range<u64>) -> Vec<ScheduledFault> {
        let to_services = self.survey.steps.iter().filter(|step| !step.to.is_node());
        let Some(step) = to_services.choose(self.generator.rng) else { return Vec::new() };

        let sort = self.generator.one_of(&[LostReply, LostReply, ConnectionReset, HeldRequest]);
        let mut steps = self.survey.steps.clone();
        steps.retain(|other| {
            other.from == step.from && other.to == step.to && other.count >= USUAL_COUNT
        });
        let strikes = strikes(sort, &steps, &self.points);

        let period = ((window.end - window.start) / REPETITIONS).max(1);
        let lasts = length_ms(sort, self.generator.rng);
        let turns = window.step_by(period as usize).zip(strikes.into_iter().cycle());
        turns.filter_map(|(at, strike)| self.schedule(strike, at..at + 2 * period, lasts)).collect()
    }

    /// Faults that wait, from this millisecond on, for the steps that the other faults bring about.
    fn in_repairs(&mut self, at: u64) -> Vec<ScheduledFault> {
        let sort = self.generator.one_of(&[LostReply, ConnectionReset, WorkerKilled, WorkerKilled]);
        let mut strikes = strikes(sort, &self.survey.repair_steps, &self.points);
        strikes.retain(|strike| is_likely_to_harm(sort, strike.point.as_ref()));
        strikes.shuffle(self.generator.rng);
        strikes.truncate(IN_REPAIRS_MAX);

        let wait = |strike| self.schedule(strike, at..u64::MAX, DOWNTIME_MS);
        strikes.into_iter().filter_map(wait).collect()
    }

    /// One fault after the other within these milliseconds. The steps take turns.
    fn burst(&mut self, sort: StepFault, window: Range<u64>) -> Vec<ScheduledFault> {
        let scenario = self.generator.scenario;

        // A rare step is often the login on a new connection. A fault there fails the very retry
        // that an earlier fault has provoked, so most bursts leave those steps alone.
        let mut steps = self.survey.steps.clone();
        let is_usual = |step: &Step| step.count >= USUAL_COUNT;
        let has_usual = steps.iter().any(|step| is_usual(step) && !step.to.is_node());
        if has_usual && self.generator.rng.random_ratio(2, 3) {
            steps.retain(is_usual);
        }

        let steps = or_assumed(steps, scenario, self.repertoire);
        let mut distinct = strikes(sort, &steps, &self.points);
        for service in victims::services(scenario) {
            if sort == ConnectionReset && self.allows(FaultKind::Reset, service) {
                let fault = Fault::Connections(Some(service.into()), ConnectionFault::Reset);
                distinct.push(Strike { fault, point: None });
            }
        }

        let mut strikes = Vec::new();
        for strike in distinct {
            let is_likely = is_likely_to_harm(sort, strike.point.as_ref());
            strikes.extend(vec![strike; if is_likely { LIKELY_TURNS } else { 1 }]);
        }
        strikes.shuffle(self.generator.rng);

        let span = window.end - window.start;
        let count = (span / period_ms(sort)).clamp(1, BURST_MAX);
        let period = span / count;
        let round = strikes.len() as u64;

        let mut faults = Vec::new();
        for (turn, strike) in (0..count).zip(strikes.into_iter().cycle()) {
            let at = window.start + turn * period + self.generator.rng.random_range(0..=period / 2);

            // Holds that pile up block all threads of a small server, and nothing overtakes them.
            let mut lasts = length_ms(sort, self.generator.rng);
            if turn + LONG_HOLDS < count {
                lasts = lasts.min(period);
            }

            // A step may be rare, so a fault waits for it for a whole round.
            let by = if turn + round < count { at + round * period } else { u64::MAX };
            faults.extend(self.schedule(strike, at..by, lasts));
        }
        faults
    }

    /// A fault that may fire within these milliseconds, unless it could not end in time.
    fn schedule(
        &mut self,
        mut strike: Strike,
        window: Range<u64>,
        lasts: u64,
    ) -> Option<ScheduledFault> {
        let lasts = lasts.min(self.generator.latest_ms.saturating_sub(window.start) * 3 / 4);
        let by = window.end.min(self.generator.latest_ms - lasts);

        // Several steps of one operation may look the same, and without words all do.
        if let Some(point) = &mut strike.point {
            let has_words = point.matching.is_some() || point.reply_to.is_some();
            point.nth = self.generator.one_of(if has_words {
                &[1, 1, 1, 1, 1, 1, 2, 3]
            } else {
                &[1, 2, 3, 4, 5]
            });
        }

        (lasts > 0).then(|| strike.within(window.start..by, lasts))
    }

    /// Cuts a host off from a dependency as it is about to use that. Unlike after a reset, a new
    /// connection does not help.
    fn outage(&mut self, window: Range<u64>) -> Vec<ScheduledFault> {
        let cut = |step: &Step| {
            let strike = self.points.strike(PointFault::Cut, message(step.from, step.to))?;
            Some(Strike { point: step.before_request(), ..strike })
        };
        let to_services = self.survey.steps.iter().filter(|step| !step.to.is_node());
        let cuts: Vec<_> = to_services.filter_map(cut).collect();
        let Some(strike) = cuts.choose(self.generator.rng).cloned() else { return Vec::new() };

        let at = self.generator.rng.random_range(window.start..=window.end);
        let lasts = self.generator.one_of(&OUTAGES_MS);
        Vec::from_iter(self.schedule(strike, at..u64::MAX, lasts))
    }

    /// Steps the wall clocks of single nodes, which then disagree for the rest of the run.
    fn clock_steps(&mut self, window: Range<u64>) -> Vec<ScheduledFault> {
        if !self.allows(FaultKind::Clock, Target::ALL) || self.generator.rng.random_ratio(1, 4) {
            return Vec::new();
        }

        let step = |_| {
            let fault = self.generator.fault(FaultKind::Clock).map(|_| Target::ANY.into());
            let at = self.generator.rng.random_range(window.start..=window.end);
            between(fault, at, at + 1)
        };
        (0..CLOCK_STEPS).map(step).collect()
    }

    /// A power loss at the end, which shows whether the application relies on unsynced data.
    fn last_power_loss(&mut self) -> Vec<ScheduledFault> {
        let mut targets: Vec<_> = victims::all(self.generator.scenario).collect();
        targets.retain(|target| self.allows(FaultKind::PowerLoss, *target));

        // To nodes without files it is only a kill, and starting them all is costly.
        if targets.len() > 1 && self.survey.calls.iter().all(|kind| kind.call != Call::Write) {
            targets.retain(|target| !target.is_node());
        }

        let end = self.generator.latest_ms;
        let power_loss = |&target: &Target| {
            between(Fault::PowerLoss(target.into()), end.saturating_sub(DOWNTIME_MS), end)
        };
        Vec::from_iter(targets.choose(self.generator.rng).map(power_loss))
    }
}
