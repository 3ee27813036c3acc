//! Adds to the verdicts what the wait at the end of a run has shown: late, stuck or lost. In
//! real time, the machine may be to blame for the first two.

use std::time::Duration;

use checker::Verdict;

use super::result::{Failure, RunResult, SeedReport, Shortfall, Symptom};
use crate::cluster::patience::{CLOCKS_SKIPPED, SKIPPED_TIME};
use crate::fault_event::FaultPeriods;
use crate::spec::scenario::{Expectation, Scenario};
use crate::units::HumanDuration;

/// A shorter wait is not worth a note. It decides no verdict.
const NOTABLE: Duration = Duration::from_secs(5);
/// The kind of a violation whose data is missing because the system does not advance.
const STUCK: &str = "stuck";

/// Says why data is missing, or withdraws the accusation if the run cannot tell.
pub(super) fn qualify_losses(result: &RunResult, report: &mut SeedReport) {
    for (_, verdict) in report.verdicts.iter_mut().filter(|(check, _)| check.may_be_late()) {
        let Verdict::Violated(evidence) = verdict else { continue };
        if evidence.kind.is_some() {
            continue; // Such as a duplicate.
        }

        match result.shortfall {
            Some(Shortfall::Pending) => {
                *verdict = Verdict::unknown("the run ended while missing data could still come");
            }
            Some(Shortfall::Stuck) => {
                evidence.kind = Some(STUCK.to_owned());
                evidence.why += "; the system is stuck, since new writes do not show either";
            }
            Some(Shortfall::Lost) | None => {}
        }
    }
}

/// If the machine was overloaded, withdraws the accusations that its delays can explain. Wrong
/// answers and crashes still count.
pub(super) fn excuse_overload(scenario: &Scenario, result: &RunResult, report: &mut SeedReport) {
    let Some(overload) = &result.overload else { return };
    let is_excused = |symptom: &Symptom| match symptom {
        _ if symptom.is_known(scenario) => false,
        Symptom::Violated(check, kind) => {
            let is_of_speed = check.depends_on_speed() || kind.as_deref() == Some(STUCK);
            is_of_speed && scenario.promises().expected(*check) == Expectation::Holds
        }
        Symptom::Failed(failure) => failure.depends_on_speed(),
        Symptom::Asserted(_) | Symptom::Unknown(_) => false,
    };
    let excused = Vec::from_iter(Symptom::all(report).filter(is_excused));
    let Some(why) = excused.first().and_then(|symptom| symptom.why(report)) else { return };

    for symptom in &excused {
        match symptom {
            Symptom::Violated(check, _) => report.verdicts.retain(|(other, _)| other != check),
            Symptom::Failed(failure) => report.failures.retain(|other| other != failure),
            Symptom::Asserted(_) | Symptom::Unknown(_) => {}
        }
    }

    let what = format!(
        "{overload}; run less on it at a time, or use virtual time. That may be why: {why}"
    );
    report.failures.insert(0, Failure::Overloaded { what });
}

/// Tells of a long wait, whether or not the system has recovered in it.
pub(super) fn note_wait(
    scenario: &Scenario,
    result: &RunResult,
    is_stuck: bool,
    report: &mut SeedReport,
) {
    if result.waited < NOTABLE || scenario.profile().is_built_in {
        return;
    }

    let times = result.events.iter().map(|event| event.time);
    let end = times.chain(result.history.last().map(|event| event.time)).max().unwrap_or(0);
    let (since, start) = match FaultPeriods::of(&result.events).end() {
        Some(healed_at) => ("the last fault", Duration::from_nanos(healed_at)),
        None => ("the workload", scenario.workload.duration),
    };
    let time = Duration::from_nanos(end).saturating_sub(start).max(result.waited);
    let time = HumanDuration(Duration::from_secs(time.as_secs()));

    let was_in_vain =
        is_stuck || matches!(result.shortfall, Some(Shortfall::Stuck | Shortfall::Lost));
    if was_in_vain && scenario.workload.recovery_timeout.is_none() {
        report.notes.push(format!(
            "the run has waited {time} after {since}; if the system may need longer, set \
             recovery_timeout"
        ));
    } else if !was_in_vain && report.failures.is_empty() {
        let (late, when) = if result.events.iter().any(|event| event.kind.has_name(CLOCKS_SKIPPED))
        {
            (
                SKIPPED_TIME,
                format!("once its clocks were set {} forward", HumanDuration(SKIPPED_TIME)),
            )
        } else {
            (time.0, format!("{time} after {since}"))
        };
        report.late = Some(late);
        report.notes.push(format!("late: the system has recovered only {when}"));
    }
}

#[cfg(test)]
mod tests {
    use checker::Evidence;
    use checker::Guarantee::Linearizable;
    use checker::maelstrom::Promise::AnswersAgain;

    use super::*;
    use crate::spec::scenario::SystemUnderTest;
    use crate::spec::system::System;

    /// The symptoms that remain of a run that was both wrong and stuck.
    fn remaining(text: &str, is_overloaded: bool) -> Vec<String> {
        let etcd = SystemUnderTest::new(System::find("etcd").unwrap());
        let scenario = etcd.parse("x", "x.toml", &format!("name = 'x'\n{text}")).unwrap().scenario;
        let result =
            RunResult { overload: is_overloaded.then(String::new), ..RunResult::default() };

        let violated = |check| (check, Verdict::Violated(Evidence::default()));
        let verdicts = [Linearizable.into(), AnswersAgain.into()].map(violated).into();
        let mut report = SeedReport { verdicts, ..SeedReport::default() };
        excuse_overload(&scenario, &result, &mut report);
        Symptom::all(&report).map(|symptom| symptom.kind().to_owned()).collect()
    }

    #[test]
    fn overload_excuses_only_a_promise_of_speed() {
        assert_eq!(remaining("", true), ["linearizable", "overloaded"]);

        let both = ["linearizable", "answers_again"];
        assert_eq!(remaining("", false), both);
        assert_eq!(remaining("expect.answers_again = 'any'", true), both);
    }
}
