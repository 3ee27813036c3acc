//! The verdict of each check of a run, and its statistics.

use checker::maelstrom::Promise;
use checker::{History, Verdict, outcome};

use super::Record;
use super::ledger::Ledger;
use crate::run::facts::Facts;
use crate::run::result::{Failure, Kind, RunResult, SeedReport, Shortfall};
use crate::run::statistics::Statistics;
use crate::run::{deadline, elections, majority, progress, promises};
use crate::spec::scenario::Scenario;
use crate::workload::Check;
use crate::workload::limits::{ELECTION, PROGRESS};

/// The kind of a violation whose data is missing because the system does not advance.
pub(super) const STUCK: &str = "stuck";

pub(super) fn add(
    Ledger { scenario, report }: &mut Ledger<'_>,
    record: &Record<'_>,
    facts: &Facts,
) {
    let result = record.result;
    let (history, decided) = match (&record.history, &facts.verdicts) {
        (Ok(history), Ok(decided)) => (history, decided),
        (Err(invalid), _) => {
            return report.failures.push(Failure::new(Kind::BadHistory, invalid.to_string()));
        }
        (_, Err(failure)) => return report.failures.push(failure.clone()),
    };

    let messages = result.traffic.map(|traffic| traffic.sent);
    let statistics = Statistics::new(scenario, history, messages, &result.printed);
    for check in scenario.checks().all() {
        let verdict = decided.get(check.name()).cloned();
        let verdict = verdict.or_else(|| decide(check, scenario, result, history, &statistics));
        report.verdicts.extend(verdict.map(|verdict| (check, verdict)));
    }
    report.statistics = scenario.command().is_none().then_some(statistics);

    merge_stuck_cluster(scenario, history, report);
    deadline::check(scenario, result, history, report);
    qualify_losses(result.shortfall, report);

    let gaps = checker::gaps(history, &result.events);
    report.failures.extend(promises::check_outages(scenario, &gaps, &result.events));
    report.longest_gap = gaps.into_iter().max_by_key(|gap| gap.waited_ns);
}

/// The verdict of a check that belongs to the test bed, and not to a workload. Most systems assert
/// nothing and report no leaders, and then there is none on those.
fn decide(
    check: Check,
    scenario: &Scenario,
    result: &RunResult,
    history: &History,
    statistics: &Statistics,
) -> Option<Verdict> {
    let events = &result.events;
    match check {
        PROGRESS if statistics.operations > 0 => Some(progress::check(scenario, history, events)),
        ELECTION => Some(elections::check(scenario, events)),
        Check::MAJORITY_SERVES => Some(majority::check(scenario, history, events)),
        Check::ASSERTIONS => (result.assertions.count() > 0).then(|| result.assertions.verdict()),
        _ if check.is_limit() => Some(statistics.check(check, scenario, history)),
        _ => {
            let has_leaders = events.iter().any(|event| event.kind.has_name("leader"));
            has_leaders.then(|| outcome::one_leader_per_term(events))
        }
    }
}

/// Turns the failures of a cluster that has not recovered into the verdict on `answers_again`.
fn merge_stuck_cluster(scenario: &Scenario, history: &History, report: &mut SeedReport) {
    let answers_again = Check::from(Promise::AnswersAgain);
    let Some((_, verdict)) = report.verdicts.iter_mut().find(|(check, _)| *check == answers_again)
    else {
        return;
    };

    let is_stuck = |failure: &mut Failure| failure.decides_answers_again(scenario);
    let stuck = Vec::from_iter(report.failures.extract_if(.., is_stuck));
    if stuck.is_empty() {
        return;
    }

    let why = Vec::from_iter(stuck.iter().map(Failure::reason)).join("; ");
    let last_failed = history.operations().iter().rfind(|operation| !operation.is_ok());
    match verdict {
        Verdict::Violated(evidence) => evidence.why += &format!("; {why}"),
        _ if stuck.iter().all(Failure::is_vacuous) => *verdict = Verdict::unknown(why),
        _ => *verdict = Verdict::Violated(history.evidence(why, last_failed)),
    }
}

/// Adds what the wait at the end of a run has shown about missing data: late, stuck or lost.
fn qualify_losses(shortfall: Option<Shortfall>, report: &mut SeedReport) {
    for (_, verdict) in report.verdicts.iter_mut().filter(|(check, _)| check.may_be_late()) {
        let Verdict::Violated(evidence) = verdict else { continue };
        if evidence.kind.is_some() {
            continue; // Such as a duplicate.
        }

        match shortfall {
            Some(Shortfall::Pending) => {
                let why = "the run ended while missing data could still come";
                *verdict = Verdict::unknown(format!("{why}: {}", evidence.why));
            }
            Some(Shortfall::Stuck) => {
                evidence.kind = Some(STUCK.to_owned());
                evidence.why += "; the system is stuck, since new writes do not show either";
            }
            Some(Shortfall::Lost) | None => {}
        }
    }
}
