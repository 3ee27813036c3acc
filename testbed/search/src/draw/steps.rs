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
use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use serde::{Deserialize, Serialize};

use super::Random;
use super::generator::Generator;
use super::generator::timing::between;
use crate::seed::one_of;
use crate::spec::pattern::Pattern;
use crate::spec::scenario::{
    Call, ConnectionFault, End, Fault, FaultKind, Point, Scenario, ScheduledFault, Side, Target,
};
use crate::units::millis;

/// Whether each of some consecutive seeds aims at the steps. Their number is a prime that the other
/// styles do not use, so that slices, workloads and those styles all get their turns.
const TURNS: [bool; 11] = [true, false, true, true, false, true, true, false, true, true, false];

/// Mean times between two faults, in milliseconds. A crash costs a start.
const RESET_PERIOD_MS: u64 = 250;
const HOLD_PERIOD_MS: u64 = 400;
const CRASH_PERIOD_MS: u64 = 1_500;

/// Maximum number of faults of one sort.
const BURST_MAX: u64 = 40;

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

/// Requests that are alike, such as one SQL statement with any values.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The senders: all nodes, a service, or the clients.
    pub from: Target,
    /// The receivers.
    pub to: Target,
    /// `None` if the requests have no words, as under TLS.
    pub request: Option<Pattern>,
    /// Their number in the first run; at least 1.
    pub count: u32,
}

/// The faults of applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum StepFault {
    /// A request has had its effect, and its connection is reset in place of the reply.
    LostReply,
    /// A connection is reset as a request is about to use it, or all those of a service are.
    ConnectionReset,
    /// A request or its reply is late, while those on other connections overtake it.
    HeldRequest,
    /// A process is killed after one step, and before the next or its own reply.
    WorkerKilled,
}

/// A fault, with the message that it waits for.
#[derive(Clone)]
struct Strike {
    fault: Fault,
    point: Option<Point>,
}

impl Strike {
    /// Lets it fire within these milliseconds.
    fn within(self, window: Range<u64>, lasts_ms: u64) -> ScheduledFault {
        let mut scheduled = between(self.fault, window.start, window.end);
        if !scheduled.fault.is_instantaneous() {
            scheduled.end = End::For(Duration::from_millis(lasts_ms));
        }
        ScheduledFault { point: self.point, ..scheduled }
    }
}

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

    /// Whether its link may get a fault. The link of a node with a service is the service's.
    fn allows(&self, kind: FaultKind, scenario: &Scenario, limits: &Random) -> bool {
        let mut owners: Vec<_> = scenario.drawn_services().collect();
        owners.retain(|service| [self.from, self.to].contains(service));
        if owners.is_empty() {
            owners.push(Target::ALL);
        }
        owners.into_iter().all(|owner| scenario.kinds_at(limits, owner).contains(&kind))
    }
}

fn is_read(request: &Pattern) -> bool {
    let text = request.to_string().to_lowercase();
    text.split(|letter: char| !letter.is_alphabetic()).any(|word| READS.contains(&word))
}

fn message(from: Target, to: Target) -> Point {
    Point { to: Some(to.into()), ..Point::new(Side::Before, Call::Send, 1, from.into()) }
}

/// The target for the one among some hosts that has reached a point.
fn caller_among(hosts: Target) -> Target {
    if hosts.is_node() { Target::Caller } else { hosts }
}

/// The steps that any application may have. Faults at them fire only if it does.
fn assumed_steps(scenario: &Scenario) -> Vec<Step> {
    let links = scenario.drawn_services().map(|service| (Target::ALL, service));
    links
        .chain([(Target::Clients, Target::ALL)])
        .map(|(from, to)| Step { from, to, request: None, count: 1 })
        .collect()
}

impl StepFault {
    pub(super) fn kind(self) -> FaultKind {
        match self {
            Self::LostReply | Self::ConnectionReset => FaultKind::Reset,
            Self::HeldRequest => FaultKind::Hold,
            Self::WorkerKilled => FaultKind::Kill,
        }
    }

    fn period_ms(self) -> u64 {
        match self {
            Self::LostReply | Self::ConnectionReset => RESET_PERIOD_MS,
            Self::HeldRequest => HOLD_PERIOD_MS,
            Self::WorkerKilled => CRASH_PERIOD_MS,
        }
    }

    fn length_ms(self, rng: &mut StdRng) -> u64 {
        if self == Self::HeldRequest { one_of(&HOLDS_MS, rng) } else { DOWNTIME_MS }
    }

    /// These steps, unless a scenario with `at_steps` could hit none. It would then draw no fault,
    /// and pass.
    fn or_assumed(self, steps: Vec<Step>, scenario: &Scenario, limits: &Random) -> Vec<Step> {
        let can_hit =
            self.strikes(&steps, scenario, limits).iter().any(|strike| strike.point.is_some());
        if can_hit || limits.at_steps.is_none() { steps } else { assumed_steps(scenario) }
    }

    /// Whether it is likely to do harm at a point. A write does if it is late, missing or repeated,
    /// and a read if its result is stale.
    fn is_likely_to_harm(self, point: &Point) -> bool {
        match (&point.matching, &point.reply_to) {
            (Some(request), _) => !is_read(request),
            (_, Some(request)) if self == Self::HeldRequest => is_read(request),
            (_, Some(request)) => self == Self::LostReply && !is_read(request),
            (None, None) => false,
        }
    }

    /// Why a scenario cannot draw this fault, if that is so.
    pub(crate) fn why_impossible(self, scenario: &Scenario, limits: &Random) -> Option<String> {
        if !scenario.is_application() {
            let why = "it aims at the requests of an application, which is a system with \
                       [services] and without shards; use `random`";
            return Some(why.to_owned());
        }

        let kind = self.kind();
        let why = format!("it needs the fault {kind}; allow that in `tolerates` and in --faults");
        self.strikes(&assumed_steps(scenario), scenario, limits).is_empty().then_some(why)
    }

    /// All the ways in which it may hit these steps.
    fn strikes(self, steps: &[Step], scenario: &Scenario, limits: &Random) -> Vec<Strike> {
        let reset = Fault::Connections(None, ConnectionFault::Reset);
        let hold = Fault::Connections(None, ConnectionFault::Hold);
        let at = |point, fault: &Fault| Strike { fault: fault.clone(), point: Some(point) };
        let allows = |hosts| scenario.kinds_at(limits, hosts).contains(&self.kind());

        let mut strikes = Vec::new();
        for step in steps {
            let request = step.before_request();
            let reply = step.before_reply();
            match self {
                Self::WorkerKilled => {
                    let kill = |hosts| Fault::Kill(caller_among(hosts).into());
                    if allows(step.from) {
                        strikes.extend(request.map(|point| at(point, &kill(step.from))));
                    }
                    if step.to.is_node() && allows(step.to) {
                        strikes.push(at(reply, &kill(step.to)));
                    }
                }
                _ if !step.allows(self.kind(), scenario, limits) => {}
                Self::LostReply => strikes.push(at(reply, &reset)),
                Self::ConnectionReset => strikes.extend(request.map(|point| at(point, &reset))),
                // A late reply to a client changes nothing within the application.
                Self::HeldRequest if request.is_none() && step.to.is_node() => {}
                Self::HeldRequest => {
                    strikes
                        .extend(request.into_iter().chain([reply]).map(|point| at(point, &hold)));
                }
            }
        }

        if self == Self::ConnectionReset {
            for service in scenario.drawn_services().filter(|service| allows(*service)) {
                let fault = Fault::Connections(Some(service.into()), ConnectionFault::Reset);
                strikes.push(Strike { fault, point: None });
            }
        }
        strikes
    }
}

/// Whether a seed aims at the steps.
pub(super) fn has_turn(scenario: &Scenario, limits: &Random, seed: u64) -> bool {
    use StepFault::{HeldRequest, LostReply, WorkerKilled};

    let can_hit =
        |fault: StepFault| !fault.strikes(seen_steps(limits), scenario, limits).is_empty();
    limits.at_steps.is_some()
        || (TURNS[(seed % TURNS.len() as u64) as usize]
            && [LostReply, HeldRequest, WorkerKilled].into_iter().any(can_hit))
}

fn seen_steps(limits: &Random) -> &[Step] {
    limits.survey.get().map_or(&[], |survey| &survey.steps)
}

/// Faults of one sort for a command, at up to `most` steps. Each waits for one of the requests that
/// the first run has had, since a command may be over before any drawn time.
pub(super) fn for_command(
    scenario: &Scenario,
    limits: &Random,
    seen: &[Step],
    most: usize,
    rng: &mut StdRng,
) -> Vec<ScheduledFault> {
    use StepFault::{ConnectionReset, HeldRequest, LostReply, WorkerKilled};

    let sorts = [LostReply, LostReply, ConnectionReset, HeldRequest, WorkerKilled];
    let sort = limits.at_steps.unwrap_or_else(|| one_of(&sorts, rng));
    let mut steps = sort.or_assumed(seen.to_vec(), scenario, limits);
    steps.shuffle(rng);

    let at_step = |step: &Step| {
        let mut strikes = sort.strikes(std::slice::from_ref(step), scenario, limits);
        strikes.retain(|strike| strike.point.is_some());
        let mut strike = strikes.choose(rng)?.clone();
        strike.point.as_mut()?.nth = rng.random_range(1..=step.count);
        Some(strike.within(0..millis(scenario.workload.duration), sort.length_ms(rng)))
    };
    let mut faults: Vec<_> = steps.iter().filter_map(at_step).collect();

    if rng.random_ratio(2, 3) {
        faults.sort_by_key(|fault| {
            !fault.point.as_ref().is_some_and(|point| sort.is_likely_to_harm(point))
        });
    }
    faults.truncate(most);
    faults
}

/// Draws the faults of a seed that aims at the steps.
pub(super) struct StepComposer<'a> {
    pub(super) generator: Generator<'a>,
    pub(super) limits: &'a Random,
}

impl StepComposer<'_> {
    pub(super) fn faults(mut self) -> Vec<ScheduledFault> {
        use StepFault::{ConnectionReset, HeldRequest, LostReply, WorkerKilled};

        let Generator { earliest_ms, latest_ms, .. } = self.generator;
        let after = |percent: u64| earliest_ms + (latest_ms - earliest_ms) * percent / 100;
        if let Some(fault) = self.limits.at_steps {
            return self.burst(fault, after(0)..after(100));
        }

        // One sort follows the other, the mildest first. Each operation without an outcome gives
        // the checks another excuse for what they see later.
        let mut parts = vec![
            self.burst(LostReply, after(0)..after(18)),
            self.burst(HeldRequest, after(18)..after(62)),
            self.burst(ConnectionReset, after(62)..after(78)),
            self.burst(WorkerKilled, after(78)..after(97)),
            self.outage(after(62)..after(75)),
            self.clock_steps(after(0)..after(50)),
            self.last_power_loss(),
        ];
        parts.retain(|part| !part.is_empty());
        parts.shuffle(self.generator.rng);
        parts.truncate(self.limits.faults as usize);
        parts.concat()
    }

    fn allows(&self, kind: FaultKind, target: Target) -> bool {
        self.generator.scenario.kinds_at(self.limits, target).contains(&kind)
    }

    /// One fault after the other within these milliseconds. The steps take turns.
    fn burst(&mut self, sort: StepFault, window: Range<u64>) -> Vec<ScheduledFault> {
        let scenario = self.generator.scenario;

        // A rare step is often the login on a new connection. A fault there fails the very retry
        // that an earlier fault has provoked, so most bursts leave those steps alone.
        let mut steps = seen_steps(self.limits).to_vec();
        let is_usual = |step: &Step| step.count >= USUAL_COUNT;
        let has_usual = steps.iter().any(|step| is_usual(step) && !step.to.is_node());
        if has_usual && self.generator.rng.random_ratio(2, 3) {
            steps.retain(is_usual);
        }

        let steps = sort.or_assumed(steps, scenario, self.limits);
        let mut strikes = Vec::new();
        for strike in sort.strikes(&steps, scenario, self.limits) {
            let is_likely =
                strike.point.as_ref().is_some_and(|point| sort.is_likely_to_harm(point));
            strikes.extend(vec![strike; if is_likely { LIKELY_TURNS } else { 1 }]);
        }
        strikes.shuffle(self.generator.rng);

        let span = window.end - window.start;
        let count = (span / sort.period_ms()).clamp(1, BURST_MAX);
        let period = span / count;
        let round = strikes.len() as u64;

        let mut faults = Vec::new();
        for (turn, strike) in (0..count).zip(strikes.into_iter().cycle()) {
            let at = window.start + turn * period + self.generator.rng.random_range(0..=period / 2);

            // Holds that pile up block all threads of a small server, and nothing overtakes them.
            let mut lasts = sort.length_ms(self.generator.rng);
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
        let mut steps = seen_steps(self.limits).to_vec();
        steps.retain(|step| {
            !step.to.is_node()
                && step.allows(FaultKind::Partition, self.generator.scenario, self.limits)
        });
        let Some(step) = steps.choose(self.generator.rng) else { return Vec::new() };

        let fault =
            Fault::Isolate { group: caller_among(step.from).into(), from: Some(step.to.into()) };
        let strike = Strike { fault, point: step.before_request() };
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
        let mut targets: Vec<_> = self.generator.scenario.drawn_targets().collect();
        targets.retain(|target| self.allows(FaultKind::PowerLoss, *target));

        // To nodes without files it is only a kill, and starting them all is costly.
        let mut calls = self.limits.survey.get().into_iter().flat_map(|survey| &survey.calls);
        if targets.len() > 1 && calls.all(|kind| kind.call != Call::Write) {
            targets.retain(|target| !target.is_node());
        }

        let end = self.generator.latest_ms;
        let power_loss = |&target: &Target| {
            between(Fault::PowerLoss(target.into()), end.saturating_sub(DOWNTIME_MS), end)
        };
        Vec::from_iter(targets.choose(self.generator.rng).map(power_loss))
    }
}
