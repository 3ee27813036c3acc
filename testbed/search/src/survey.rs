//! The first run of a system, which shows `random` where to aim.
//!
//! ```text
//!  calm │ a node is cut off │ healed │ … │ all are killed │ calm │ a service is killed │ …
//!       └─► time until the nodes do something new, and until a write succeeds again
//! ```
//!
//! Its scenario and its seed are fixed, so a seed of `random` draws the same faults for the same
//! programs. The logs of stdio nodes are ignored, so that a debug print changes nothing. Those of
//! servers are needed, since nothing else tells the steps of a binary protocol apart.

mod command;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use checker::{Event, EventKind};
use serde::{Deserialize, Serialize};
use testbed::cluster::Endpoint;
use testbed::cluster::calls::CallRecord;
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::RunResult;
use testbed::spec::scenario::{
    Call, CallKind, End, Fault, Pick, Scenario, ScheduledFault, Start, Target, Transport,
};

pub use self::command::Baseline;
pub use self::steps::Step;
use crate::observer::Observer;
use crate::pace::{self, DEADLINE, Failovers, VICTIMS_MAX};
use crate::repertoire::Repertoire;
use crate::victims;

/// The time before, between and after the faults.
const CALM: Duration = Duration::from_secs(3);

/// The time for which each victim fails.
const OUTAGE: Duration = Duration::from_secs(5);

/// A reaction that comes sooner follows from a closed connection, not from a timeout.
const TIMEOUT_MIN: Duration = Duration::from_millis(50);

/// A time at which the system has started, and no fault has come.
const STEADY: Range<Duration> = Duration::from_millis(1_500)..CALM;

/// The time in which an application shows its steps. Before it, pools open their connections.
const STEPS: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(6);

/// What is known about a system from watching it. Its times are divided by the pace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Survey {
    /// The time from the start of the workload to its first acknowledged write.
    pub warm_up: Duration,
    /// The times that it takes to react to a fault, or to the end of one.
    pub timeouts: Vec<Duration>,
    /// The kinds of calls at which faults can have their points, sorted.
    pub calls: Vec<CallKind>,
    /// Those that only a fault has brought about.
    pub of_failover: Vec<CallKind>,
    /// The messages that only one node sends while all is calm.
    pub of_one_node: Vec<CallKind>,
    /// The last message before each of some acknowledged writes.
    pub acknowledgements: Vec<CallKind>,
    /// Whether a fault can find out which node leads.
    pub knows_leaders: bool,
    /// The requests between the machines of an application.
    pub steps: Vec<Step>,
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
        let first = first_scenario(scenario, repertoire);
        let plan = Plan::new(pace::stretched(first.clone(), pace), 0);
        let mut survey = Observer::cached(backend, &plan.scenario, |observer| {
            let result = at_usual_pace(observer.run(&plan), pace);
            let of_service = |service| (service, observe(&first, &result, service));
            Self {
                steps: steps::find(scenario, &result.wire, &(STEPS.start..STEPS.end * pace)),
                of_services: victims::services(scenario).map(of_service).collect(),
                ..observe(&first, &result, Target::ALL)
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

/// The scenario of the survey: each victim fails in turn, then all nodes crash, then each service.
fn first_scenario(scenario: &Scenario, repertoire: &Repertoire) -> Scenario {
    let victims = if scenario.cluster.nodes == 1 {
        Vec::new()
    } else if scenario.variant().always_shows_leader() {
        vec![Target::shard(0, Pick::Leader)]
    } else if victims::is_application(scenario) {
        Vec::new() // Its nodes have no failovers to watch.
    } else {
        scenario.topology().nodes().take(VICTIMS_MAX).map(|id| Target::Node(id as u16)).collect()
    };

    let mut first = Scenario { id: "survey".to_owned(), ..scenario.clone() };
    // A node that is alone gets time for its rare steps, such as a snapshot.
    let mut at = if victims.is_empty() { 10 * CALM } else { CALM };
    if victims::is_application(scenario) {
        at = STEPS.end;
        // Some steps, such as filling a cache, need a key that has been written.
        first.workload.keys = first.workload.keys.min(3);
    }

    // Only faults that `random` may draw are allowed, so each step has alternatives.
    let mut add = |target, choices: &[Fault], lasts| {
        let kinds = repertoire.kinds_at(scenario, target);
        if let Some(fault) = choices.iter().find(|fault| kinds.contains(&fault.kind())) {
            first.faults.push(ScheduledFault::within(fault.clone(), at, at + lasts));
            at += lasts + CALM;
        }
    };

    for victim in victims {
        let cut = Fault::Isolate { group: victim.into(), from: None };
        add(victim, &[cut, Fault::Pause(victim.into()), Fault::Kill(victim.into())], OUTAGE);
    }

    let crashes = [Fault::Kill, Fault::PowerLoss, Fault::Restart];
    // Restarts would double the cost for an application, whose steps show without them.
    for target in victims::all(scenario).filter(|_| !victims::is_application(scenario)) {
        add(target, &crashes.map(|crash| crash(target.into())), TIMEOUT_MIN);
    }

    first.workload.duration = at;
    first.workload.deadline = DEADLINE;
    // Nobody asks for its verdict, so it need not be patient.
    first.workload.recovery_timeout = Some(first.workload.usual_recovery().min(10 * CALM));
    first
}

/// Extracts the timeouts and the kinds of calls from the first run, for all nodes or for a service.
fn observe(scenario: &Scenario, result: &RunResult, target: Target) -> Survey {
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

    // Requests and their answers are random, so the short calm may have lacked some.
    let is_new = |made: &&CallRecord| {
        !steady.contains_key(&*made.kind) && !is_of_workload(scenario, &made.kind)
    };
    let is_of_service = |crash: &&ScheduledFault| {
        victims::services(scenario).any(|service| crash.fault.targets() == [service.into()])
    };
    let of_service = scenario.faults.iter().find(is_of_service);
    let end_of_nodes = of_service.map_or(scenario.workload.duration, ScheduledFault::due);
    let failovers = CALM..end_of_nodes.saturating_sub(CALM + TIMEOUT_MIN);
    let news: Vec<&CallRecord> = calls
        .iter()
        .copied()
        .filter(is_new)
        .filter(|made| failovers.contains(&made.time))
        .collect();

    let of_one_node = steady.iter().filter(|(kind, nodes)| {
        kind.call == Call::Send && nodes.len() == 1 && !is_of_workload(scenario, kind)
    });

    Survey {
        warm_up: writes.first().map_or(CALM, |first| CALM.min(*first)),
        timeouts: timeouts(scenario, &writes, &news),
        calls: kinds(&calls),
        of_failover: weighted_kinds(&news),
        of_one_node: of_one_node.map(|(kind, _)| CallKind::clone(kind)).collect(),
        acknowledgements: acknowledgements(&calls, &writes),
        knows_leaders: scenario.variant().always_shows_leader()
            || result.events.iter().any(|event| event.kind.has_name("leader")),
        ..Survey::default()
    }
}

/// The kind of the last send before each of the times at which a write was acknowledged.
fn acknowledgements(calls: &[&CallRecord], writes: &[Duration]) -> Vec<CallKind> {
    let sends: Vec<&CallRecord> =
        calls.iter().copied().filter(|made| made.kind.call == Call::Send).collect();
    let last_send =
        |time: &Duration| sends[..sends.partition_point(|made| made.time <= *time)].last();

    writes.iter().filter_map(last_send).map(|made| CallKind::clone(&made.kind)).collect()
}

/// The kinds of the calls of a failover. Of all its steps, a change of the role has most
/// consequences, so it is listed three times.
fn weighted_kinds(calls: &[&CallRecord]) -> Vec<CallKind> {
    let all = kinds(calls);
    let of_leaders: Vec<_> =
        all.iter().filter(|kind| kind.pattern.contains("leader")).cloned().collect();
    [all, of_leaders.clone(), of_leaders].concat()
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
    let gap_min = workload.duration.mul_f64(10.0 / workload.operations()).max(TIMEOUT_MIN);

    let mut reactions = Vec::new();
    let mut gaps = Vec::new();
    for scheduled in &scenario.faults {
        let (&Start::At(begin), End::Until(end)) = (&scheduled.start, scheduled.end) else {
            continue;
        };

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
