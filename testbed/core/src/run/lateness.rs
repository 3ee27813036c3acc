//! Adds to the verdicts what the wait at the end of a run has shown: late, stuck or lost.

use std::time::Duration;

use checker::Verdict;

use super::result::{RunResult, SeedReport, Shortfall};
use crate::cluster::patience::{CLOCKS_SKIPPED, SKIPPED_TIME};
use crate::fault_event::FaultPeriods;
use crate::spec::scenario::Scenario;
use crate::units::HumanDuration;

/// A shorter wait is not worth a note. It decides no verdict.
const NOTABLE: Duration = Duration::from_secs(5);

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
                evidence.kind = Some("stuck".to_owned());
                evidence.why += "; the system is stuck, since new writes do not show either";
            }
            Some(Shortfall::Lost) | None => {}
        }
    }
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
