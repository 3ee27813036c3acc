//! The first run of a system, which shows `random` where to aim.
//!
//! ```text
//!  calm │ idle │ a node is cut off, and misses a surge │ it catches up │ all crash │ each action
//!              └─► time until the nodes do something new, and until a write succeeds again
//! ```
//!
//! Its scenario and its seed are fixed, so a seed of `random` draws the same faults for the same
//! programs. The logs of stdio nodes are ignored, so that a debug print changes nothing. Those of
//! servers are needed, since nothing else tells the steps of a binary protocol apart.

mod activities;
mod command;
mod quorum;
mod steps;
mod tour;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use checker::{Event, EventKind};
use serde::{Deserialize, Serialize};
use testbed::cluster::Endpoint;
use testbed::cluster::calls::CallRecord;
use testbed::judge::{Judge, Outcome};
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::effect::fired;
use testbed::run::observer::Observer;
use testbed::run::result::RunResult;
use testbed::run::runner::run_observed;
use testbed::spec::scenario::{Call, CallKind, End, FaultKind, Scenario, Start, Target, Transport};
use testbed::workload::Function;
use testbed::workload::load::FACTOR_MAX;
use testbed::workload::settings::{Mix, Setting, WorkloadSettings};

pub use self::activities::{Activity, Landmark};
pub use self::command::Baseline;
pub use self::steps::Step;
use self::tour::Tour;
use crate::pace::{self, Failovers};
use crate::repertoire::Repertoire;
use crate::victims;

/// The time before, between and after the faults.
const CALM: Duration = Duration::from_secs(3);

/// The operations per second of all clients together, when they are to fill a log.
pub(crate) const SURGE_RATE: f64 = 300.0;

/// A reaction that comes sooner follows from a closed connection, not from a timeout.
const TIMEOUT_MIN: Duration = Duration::from_millis(50);

/// A time at which the system has started, and no fault has come.
const STEADY: Range<Duration> = Duration::from_millis(1_500)..CALM;

/// The time in which an application shows its steps. Before it, pools open their connections.
const STEPS: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(6);

const TOUR_SEED: u64 = 0;

/// What is known about a system from watching it. Its times are divided by the pace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Survey {
    /// The time from the start of the workload to its first acknowledged write.
    pub warm_up: Duration,
    /// The times that it takes to react to a fault, or to the end of one.
    pub timeouts: Vec<Duration>,
    /// The kinds of calls at which faults can have their points, sorted.
    pub calls: Vec<CallKind>,
    /// Those that it makes while it serves.
    pub usual_calls: Vec<CallKind>,
    /// The others, by what has brought them about.
    pub activities: Vec<(Activity, Vec<Landmark>)>,
    /// Number of operations from one compaction to the next, if it has had one.
    pub compacts_after: Option<u32>,
    /// The operations per second that have succeeded in a surge.
    pub throughput: Option<f64>,
    /// The calls per second of all hosts without any requests.
    pub idle_calls: Option<u64>,
    /// Whether a majority goes on without the other nodes, even if it has just been away.
    pub any_majority_serves: bool,
    /// Whether stdio nodes have shown that they know deletes.
    pub has_deletes: bool,
    /// The names of the faults that have fired in the tour. It performs each action on a calm
    /// system.
    pub fired: BTreeSet<String>,
    /// Whether the system has failed in the tour, which may only have lacked patience.
    pub has_failed: bool,
    /// The factor by which its runs are stretched.
    pub pace: u32,
    /// The messages that only one node sends while all is calm.
    pub of_one_node: Vec<CallKind>,
    /// The last message before each of some acknowledged writes.
    pub acknowledgements: Vec<CallKind>,
    /// Whether a fault can find out which node leads.
    pub knows_leaders: bool,
    /// The requests between the machines of an application.
    pub steps: Vec<Step>,
    /// Those that come only after errors, as when a job is queued again.
    pub repair_steps: Vec<Step>,
    /// The same for each service. The calls above are those of the nodes.
    pub of_services: Vec<(Target, Self)>,
    /// If the workload is a command, only this is known.
    #[serde(skip)]
    pub of_command: Baseline,
    /// The same for test templates, by the load of a timeline.
    #[serde(skip)]
    pub of_templates: BTreeMap<String, Baseline>,
    /// The failovers that some faults of a command must outlast.
    #[serde(skip)]
    pub failovers: Failovers,
}

impl Survey {
    /// What is assumed of a system that has not been watched.
    #[must_use]
    pub fn assumed() -> Self {
        Self { warm_up: Duration::from_secs(1), ..Self::default() }
    }

    /// The part about a service, or else that about the nodes.
    pub(crate) fn of(&self, target: Target) -> &Self {
        let of_service = self.of_services.iter().find(|(service, _)| *service == target);
        of_service.map_or(self, |(_, survey)| survey)
    }

    /// The calls of an activity, sorted.
    pub(crate) fn landmarks(&self, wanted: Activity) -> &[Landmark] {
        let found = self.activities.iter().find(|(activity, _)| *activity == wanted);
        found.map_or(&[], |(_, landmarks)| landmarks)
    }

    /// Whether an activity has the kind of a step, too.
    pub(crate) fn has_step(&self, activity: Activity, step: &Landmark) -> bool {
        self.landmarks(activity).iter().any(|known| known.kind == step.kind)
    }

    /// Whether the nodes compact their logs, or take special steps for one that is behind.
    pub(crate) fn has_snapshots(&self) -> bool {
        // The victim may merely tell the others that it no longer leads.
        let is_special = |step: &Landmark| {
            let is_message_of_victim = step.is_of_victim && step.kind.call == Call::Send;
            !is_message_of_victim && !self.has_step(Activity::Failover, step)
        };
        self.compacts_after.is_some() || self.landmarks(Activity::CatchUp).iter().any(is_special)
    }

    /// Watches a first run of a system whose failovers take these times.
    pub(crate) fn take(
        backend: &dyn Backend,
        scenario: &Scenario,
        repertoire: &Repertoire,
        failovers: &Failovers,
    ) -> Self {
        if scenario.command().is_some() {
            return Self { failovers: failovers.clone(), ..command::survey(backend, scenario) };
        }

        let pace = pace::factor(scenario, failovers);
        let tour = Tour::new(scenario, repertoire, failovers);
        let plan = Plan::new(pace::stretched(tour.scenario.clone(), pace), TOUR_SEED);
        let mut survey = Observer::cached(backend, "survey", &plan.scenario, |observer| {
            let (report, result) = run_observed(observer, &plan);
            let outcome = Judge::of(&plan.scenario).run(&report).outcome;
            let result = at_usual_pace(result, pace);
            let of_service = |service| (service, observe(&tour, &result, service));

            let steps_until =
                |end: Duration| steps::find(scenario, &result.wire, &(STEPS.start..end * pace));
            let steps = steps_until(STEPS.end);
            let mut repair_steps = steps_until(tour.repaired_by);
            repair_steps.retain(|step| {
                step.from != Target::Clients && !steps.iter().any(|usual| usual.is_like(step))
            });

            let fired = fired(&plan.scenario, &result.events);
            let survey = Self {
                fired: fired.iter().map(|scheduled| scheduled.fault.name()).collect(),
                steps,
                repair_steps,
                has_failed: outcome == Outcome::Fail,
                of_services: victims::services(scenario).map(of_service).collect(),
                has_deletes: tries_deletes(observer, scenario, pace),
                pace,
                ..observe(&tour, &result, Target::ALL)
            };
            Self {
                any_majority_serves: quorum::any_majority_serves(
                    observer, scenario, repertoire, &survey,
                ),
                ..survey
            }
        });

        survey.aim_at_failover(failovers.get(&Target::ALL), pace);
        for (service, survey) in &mut survey.of_services {
            survey.aim_at_failover(failovers.get(service), pace);
        }
        survey
    }

    /// Faults that last as long as some minor timeout would never cause a failover.
    fn aim_at_failover(&mut self, failover: Option<&Duration>, pace: u32) {
        if let Some(failover) = failover.map(|time| (*time / pace).max(TIMEOUT_MIN))
            && (pace > 1 || self.timeouts.iter().all(|timeout| *timeout < failover / 2))
        {
            self.timeouts.retain(|timeout| *timeout >= failover / 2);
            self.timeouts.push(failover);
        }
    }
}

/// The tour of a survey as a run whose verdict counts.
pub(crate) fn patient_tour(
    scenario: &Scenario,
    repertoire: &Repertoire,
    failovers: &Failovers,
) -> Plan {
    let tour = Tour::new(scenario, repertoire, failovers).scenario;
    let mut tour = pace::stretched(tour, pace::factor(scenario, failovers));
    tour.id.clone_from(&scenario.id);
    tour.workload.recovery_timeout = scenario.workload.recovery_timeout;
    Plan::new(tour, TOUR_SEED)
}

/// Undoes the stretching of a run, for the times that a survey looks at.
fn at_usual_pace(mut result: RunResult, pace: u32) -> RunResult {
    for event in &mut result.history {
        event.time /= u64::from(pace);
    }
    for call in &mut result.calls.made {
        call.time /= pace;
    }
    result
}

/// The factor of a `load` with which all clients together have this many operations per second.
pub(crate) fn load_factor(workload: &WorkloadSettings, rate: f64) -> f64 {
    let factor = rate / (f64::from(workload.clients) * workload.ops_per_second);
    ((factor * 100.0).ceil() / 100.0).min(FACTOR_MAX)
}

/// Whether stdio nodes answer deletes. No file says so, and one that does not know them may crash,
/// so this takes a run of its own.
fn tries_deletes(observer: &mut Observer<'_>, scenario: &Scenario, pace: u32) -> bool {
    let has_mix =
        scenario.workload.kind.obeys(Setting::Operations, &scenario.client_capabilities());
    if !has_mix || scenario.profile().has_system_file {
        return false;
    }

    let mut trial = Scenario { id: "survey".to_owned(), ..scenario.clone() };
    trial.workload.duration = CALM;
    trial.workload.keys = 2;
    trial.workload.recovery_timeout = Some(CALM);
    trial.workload.mix = Mix { get: 1, set: 1, delete: 1, ..Mix::default() };

    // A node may acknowledge any request without knowing it.
    let history = observer.run(&Plan::new(pace::stretched(trial, pace), 0)).history;
    let mut written = BTreeSet::new();
    let mut deleted = BTreeSet::new();
    for event in history.iter().filter(|event| event.kind == EventKind::Ok) {
        if &*event.f == Function::WRITE.name() {
            written.insert(&event.key);
        } else if &*event.f == Function::DELETE.name() {
            deleted.extend(written.get(&event.key).copied());
        } else if event.value.is_null() && deleted.contains(&event.key) {
            return true;
        }
    }
    false
}

/// Extracts the timeouts and the kinds of calls from the first run, for all nodes or for a service.
fn observe(tour: &Tour, result: &RunResult, target: Target) -> Survey {
    let scenario = &tour.scenario;
    let is_write =
        |event: &&Event| event.kind == EventKind::Ok && !scenario.workload.kind.is_read(&event.f);
    let writes: Vec<Duration> = result
        .history
        .iter()
        .filter(is_write)
        .map(|event| Duration::from_nanos(event.time))
        .collect();
    let calls: Vec<&CallRecord> = result
        .calls
        .made
        .iter()
        .filter(|made| made.host.with_peers() == target)
        .filter(|made| {
            made.kind.call != Call::Log || scenario.profile().transport == Transport::Tcp
        })
        .collect();

    // The nodes that make each kind of call while nothing is wrong.
    let mut steady: BTreeMap<&CallKind, BTreeSet<Endpoint>> = BTreeMap::new();
    for made in calls.iter().filter(|made| STEADY.contains(&made.time)) {
        steady.entry(&made.kind).or_default().insert(made.host);
    }

    // Requests and their answers are random, so the short calm may have lacked some. It may also
    // have had a compaction.
    let mut unusual = calls.clone();
    unusual.retain(|made| {
        matches!(made.kind.call, Call::Rename | Call::Unlink)
            || (!steady.contains_key(&*made.kind) && !is_of_workload(scenario, &made.kind))
    });
    let mut news = unusual.clone();
    news.retain(|made| {
        tour.stops
            .iter()
            .any(|stop| stop.activity == Activity::Failover && stop.time.contains(&made.time))
    });

    let in_surge = |event: &&Event| {
        event.kind == EventKind::Ok && tour.surge.contains(&Duration::from_nanos(event.time))
    };
    let surge_operations = result.history.iter().filter(in_surge).count() as u32;
    let surge_seconds = (tour.surge.end - tour.surge.start).as_secs_f64();
    let idle_calls = result.calls.made.iter().filter(|made| tour.idle.contains(&made.time)).count();

    let of_one_node = steady.iter().filter(|(kind, nodes)| {
        kind.call == Call::Send && nodes.len() == 1 && !is_of_workload(scenario, kind)
    });

    let mut survey = Survey {
        warm_up: writes.first().map_or(CALM, |first| CALM.min(*first)),
        timeouts: timeouts(scenario, &writes, &news),
        calls: kinds(&calls),
        usual_calls: steady.keys().copied().cloned().collect(),
        activities: activities::find(&tour.stops, &unusual, &result.events),
        throughput: (surge_operations > 0).then(|| f64::from(surge_operations) / surge_seconds),
        idle_calls: Some(idle_calls as u64),
        of_one_node: of_one_node.map(|(kind, _)| CallKind::clone(kind)).collect(),
        acknowledgements: acknowledgements(&calls, &writes),
        knows_leaders: scenario.variant().always_shows_leader()
            || result.events.iter().any(|event| event.kind.has_name("leader")),
        ..Survey::default()
    };
    survey.compacts_after =
        activities::compaction_period(survey.landmarks(Activity::Compaction), surge_operations);
    survey
}

/// The kind of the last send before each of the times at which a write was acknowledged.
fn acknowledgements(calls: &[&CallRecord], writes: &[Duration]) -> Vec<CallKind> {
    let sends: Vec<&CallRecord> =
        calls.iter().copied().filter(|made| made.kind.call == Call::Send).collect();
    let last_send =
        |time: &Duration| sends[..sends.partition_point(|made| made.time <= *time)].last();

    writes.iter().filter_map(last_send).map(|made| CallKind::clone(&made.kind)).collect()
}

/// The distinct kinds of some calls.
fn kinds(calls: &[&CallRecord]) -> Vec<CallKind> {
    BTreeSet::from_iter(calls.iter().map(|made| &*made.kind)).into_iter().cloned().collect()
}

/// Whether a message is a request of the workload that a node passes on, or a reply to one.
fn is_of_workload(scenario: &Scenario, kind: &CallKind) -> bool {
    // The pattern of a JSON message ends with its type in quotes.
    let name = kind.pattern.rsplit('"').nth(1).unwrap_or_default().trim_end_matches("_ok");
    let messages = scenario.workload.kind.messages();
    name == "error" || messages.iter().any(|message| message.function.request_type() == name)
}

/// The times from a fault to the first new kind of message, and from a fault or its end to the
/// next acknowledged write.
fn timeouts(scenario: &Scenario, writes: &[Duration], news: &[&CallRecord]) -> Vec<Duration> {
    // Among so many operations, a gap this long is no accident.
    let workload = &scenario.workload;
    let gap_min =
        Duration::from_secs_f64(10.0 / (f64::from(workload.clients) * workload.ops_per_second))
            .max(TIMEOUT_MIN);

    let mut reactions = Vec::new();
    let mut gaps = Vec::new();
    for scheduled in &scenario.faults {
        let (&Start::At(begin), End::Until(end)) = (&scheduled.start, scheduled.end) else {
            continue;
        };
        if matches!(scheduled.fault.kind(), FaultKind::Action(_)) {
            continue;
        }

        let mut sends = news.iter().filter(|made| made.kind.call == Call::Send);
        let first = sends.find(|made| (begin + TIMEOUT_MIN..end).contains(&made.time));
        reactions.extend(first.map(|made| made.time - begin));

        for (from, to) in [(begin, end), (end, end + CALM)] {
            let next = writes.iter().find(|time| (from + TIMEOUT_MIN..to).contains(time));
            gaps.extend(next.map(|time| *time - from).filter(|gap| *gap > gap_min));
        }
    }

    // A gap includes the time until a client tries, so a reaction is the better measure.
    if reactions.is_empty() || scenario.profile().transport == Transport::Tcp {
        [reactions, gaps].concat()
    } else {
        reactions
    }
}
