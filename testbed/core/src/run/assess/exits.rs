//! Decides about the processes that have ended by themselves while the run went on.
//!
//! A supervisor starts a process again, but does not make its end right. An exit with an error is
//! excused only if the cluster was disturbed at some time in the life of that process, since a
//! process may notice a dead connection much later. A crash by a signal is not excused here.
//!
//! ```text
//! disturbed        ├─ fault ─┤── until it serves ──┤─ margin ─┤
//! processes   ├────────x ├──x ├────────────────────────x ├───────────x ├─────x
//!                   excused  excused               excused     excused     fails
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::maelstrom::Promise;
use checker::text::{counted, seconds};
use checker::{Event, EventKind};

use super::ledger::Ledger;
use super::verdicts::STUCK;
use crate::cluster::Endpoint;
use crate::cluster::patience::CLOCKS_SKIPPED;
use crate::fault_event::{FaultEvent, FaultPeriods, Phase};
use crate::run::result::{
    Blame, Excuse, Exit, Failure, Kind, RunResult, Sequel, Span, Status, Symptom, Trait,
};
use crate::spec::scenario::Scenario;
use crate::units::nanoseconds;
use crate::workload::Check;

/// Time for which a system may still be recovering although it serves again, at the usual pace.
const MARGIN: Duration = Duration::from_secs(10);

/// A host may close its connections this long before its exit is noticed.
const NOTICED_WITHIN: Duration = Duration::from_millis(250);

/// A time in which a correct process may find something missing that it needs.
struct Disturbance {
    span: Span,
    /// What it is, as the subject of a sentence.
    what: String,
    /// The host that was away, if that is the disturbance.
    absent: Option<Endpoint>,
}

/// Adds the exits of a run to its failures, or lists them with their excuses.
pub(super) fn add(ledger: &mut Ledger<'_>, result: &RunResult) {
    if result.exits.is_empty() {
        return;
    }
    let scenario = ledger.scenario;
    let mut disturbances = disturbances(scenario, result);

    // Two hosts must not excuse each other, so an exit that needs an excuse explains only later
    // ones.
    let needs_excuse = |exit: &Exit| {
        exit.status == Status::Error && !Symptom::Failed(exit.failure()).is_known(scenario)
    };
    let causes = result.exits.iter().filter(|exit| !needs_excuse(exit));
    disturbances.extend(causes.filter_map(|exit| absence(exit, scenario, result)));

    let mut failures = Vec::new();
    for exit in &result.exits {
        let covers =
            |excuse: &&Excuse| excuse.covers(exit.symptom(), exit.host.into(), exit.time.into());
        let given = result.excuses.iter().find(covers).cloned();
        match given.or_else(|| excuse(exit, &disturbances, scenario, result)) {
            Some(excuse) => ledger.list(&excuse, exit.failure().reason()),
            None => failures.push(failure(exit)),
        }

        if needs_excuse(exit) {
            disturbances.extend(absence(exit, scenario, result));
        }
    }

    // A crash explains other failures, so it comes first. One that has ended the run says more.
    let place = ledger.report.failures.iter().take_while(|one| one.crash().is_some()).count();
    let known = BTreeSet::from_iter(ledger.report.failures.iter().map(identity));
    let is_new = |new: &Failure| !known.contains(&identity(new));
    let failures = Vec::from_iter(distinct(failures).filter(is_new));
    ledger.report.failures.splice(place..place, failures);

    for exit in result.exits.iter().filter(|exit| exit.stays_down) {
        excuse_absence(ledger, exit);
    }
}

/// The faults of a run, and the step of its clocks at the end.
fn disturbances(scenario: &Scenario, result: &RunResult) -> Vec<Disturbance> {
    let faults = || result.events.iter().filter_map(FaultEvent::of);
    let lasting = Vec::from_iter(faults().filter(|fault| fault.phase == Phase::Stays));

    let mut disturbances = Vec::new();
    for (index, period) in FaultPeriods::of(&result.events).0 {
        let mut span = with_aftermath(period.start, period.end, scenario, &result.history);
        if lasting.iter().any(|fault| fault.index == index) {
            span.to = None;
        }
        disturbances.push(Disturbance { span, what: "a fault".to_owned(), absent: None });
    }

    for step in result.events.iter().filter(|event| event.kind.has_name(CLOCKS_SKIPPED)) {
        let span = with_aftermath(step.time, step.time, scenario, &[]);
        let what = "the step of the clocks".to_owned();
        disturbances.push(Disturbance { span, what, absent: None });
    }
    disturbances
}

/// Until it is back, a host is missing like one that a fault has killed.
fn absence(exit: &Exit, scenario: &Scenario, result: &RunResult) -> Option<Disturbance> {
    let from = exit.time.saturating_sub(nanoseconds(NOTICED_WITHIN));
    (exit.sequel != Sequel::ServerWentOn).then(|| Disturbance {
        span: with_aftermath(from, exit.time, scenario, &result.history),
        what: format!("the exit of {}", exit.host),
        absent: Some(exit.host),
    })
}

/// Extends a time until the system has served again, and by the margin.
fn with_aftermath(from: u64, to: u64, scenario: &Scenario, history: &[Event]) -> Span {
    let later = &history[history.partition_point(|event| event.time < to)..];
    let answer = later.iter().find(|event| event.kind == EventKind::Ok).or(later.last());

    let recovered = answer.map_or(to, |event| event.time);
    Span { from, to: Some(recovered + nanoseconds(MARGIN * scenario.workload.pace)) }
}

/// The excuse of an exit, if a supervisor has dealt with it and something explains it.
fn excuse(
    exit: &Exit,
    disturbances: &[Disturbance],
    scenario: &Scenario,
    result: &RunResult,
) -> Option<Excuse> {
    let excuse = |span, reason| {
        Some(Excuse { symptom: exit.symptom().to_owned(), host: Some(exit.host), span, reason })
    };

    // That failure quotes the logs, and blames the files.
    if result.failures.iter().any(|failure| failure.kind == Kind::NotReady) {
        return excuse(Span::ALL, "the cluster never became ready".to_owned());
    }

    let supervisor = match (exit.sequel, exit.status) {
        (Sequel::Nothing, _) | (_, Status::Crash) => return None,
        (Sequel::Restarted, _) => "`restart` has started it again",
        (Sequel::ServerWentOn, _) => "its server has gone on",
    };
    if exit.status == Status::Success {
        return excuse(Span::ALL, format!("it had no error, and {supervisor}"));
    }

    let start_up = Span { from: 0, to: Some(result.started_up) };
    if start_up.contains(Some(exit.time)) {
        return excuse(start_up, format!("the cluster was still starting, and {supervisor}"));
    }

    // Replicas with the same bug must not excuse each other for ever.
    let part = |host| scenario.topology().part_of(host).map(|part| part.name);
    let needed = result.uses.as_ref().map(|uses| needed_by(exit.host, uses));
    let is_missed = |absent| {
        part(absent) != part(exit.host)
            && needed.as_ref().is_none_or(|needed| needed.contains(&absent))
    };
    let has_met = |disturbance: &&Disturbance| {
        disturbance.span.from <= exit.time
            && disturbance.span.to.is_none_or(|to| exit.started <= to)
            && disturbance.absent.is_none_or(is_missed)
    };
    let Disturbance { span, what, .. } = disturbances.iter().find(has_met)?;

    let span = Span { to: span.to.map(|to| to.max(exit.time)), ..*span };
    excuse(span, format!("{what} explains it, and {supervisor}"))
}

/// The hosts whose absence a host can notice: those that it uses, also through others, and those
/// that use it.
fn needed_by(host: Endpoint, uses: &BTreeSet<(Endpoint, Endpoint)>) -> BTreeSet<Endpoint> {
    let mut needed = BTreeSet::new();
    let mut users = vec![host];
    while let Some(user) = users.pop() {
        let used = uses.iter().filter(|(from, _)| *from == user).map(|(_, to)| *to);
        users.extend(used.filter(|to| needed.insert(*to)));
    }

    needed.extend(uses.iter().filter(|(_, to)| *to == host).map(|(from, _)| *from));
    needed
}

/// The failure of an exit that has no excuse. It says why a supervisor does not help.
fn failure(exit: &Exit) -> Failure {
    let when = match exit.time {
        0 => "in the start-up".to_owned(),
        time => format!("at {}", seconds(time)),
    };
    let remark = match (exit.sequel, exit.status) {
        (Sequel::Nothing, _) => format!("that was {when}"),
        (_, Status::Crash) => format!("that was {when}; a restart does not excuse a crash"),
        _ => format!("that was {when}, and no fault explains it"),
    };

    let mut failure = exit.failure();
    failure.detail += &format!("\n{remark}");
    failure
}

/// Merges the failures that are alike into the first of them.
fn distinct(failures: Vec<Failure>) -> impl Iterator<Item = Failure> {
    let mut groups: BTreeMap<_, (usize, Failure, usize)> = BTreeMap::new();
    for (order, failure) in failures.into_iter().enumerate() {
        let (.., count) = groups.entry(identity(&failure)).or_insert((order, failure, 0));
        *count += 1;
    }

    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_by_key(|(order, ..)| *order);
    groups.into_iter().map(|(_, mut first, count)| {
        if count > 1 {
            first.detail += &format!("; it has happened {}", counted(count, "time"));
        }
        first
    })
}

/// What failures that are alike have in common.
fn identity(failure: &Failure) -> (Option<Endpoint>, String) {
    (failure.host, failure.name())
}

/// If a known crash has taken a service away for good, the system may be unable to go on. That
/// excuses no wrong data. Unless the system itself lists the crash, the run shows nothing.
fn excuse_absence(ledger: &mut Ledger<'_>, exit: &Exit) {
    let crash = Symptom::Failed(exit.failure());
    if !crash.is_known(ledger.scenario) {
        return;
    }

    let is_standstill = |symptom: &Symptom| match symptom {
        Symptom::Violated(check, kind) => {
            check.depends_on_speed() || kind.as_deref() == Some(STUCK)
        }
        Symptom::Unknown(check) => *check == Check::from(Promise::AnswersAgain),
        Symptom::Failed(failure) => {
            failure.kind.has(Trait::Slow) || failure.kind.blame() == Blame::TooLittle
        }
        Symptom::Asserted(..) => false,
    };
    if !ledger.symptoms().iter().any(is_standstill) {
        return;
    }

    let reason = format!("{} has stayed down after its known failure", exit.host);
    ledger.excuse(&reason, Span { from: exit.time, to: None }, is_standstill);
    if !crash.is_known_to_system(ledger.scenario) {
        let detail = format!("the system does not serve, perhaps since {reason}");
        ledger.report.failures.push(Failure::new(Kind::MayBeStuck, detail));
    }
}
