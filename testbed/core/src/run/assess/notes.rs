//! Remarks on a run that help its reader, and decide nothing.

use std::time::Duration;

use super::ledger::Ledger;
use crate::cluster::patience::{CLOCKS_SKIPPED, SKIPPED_TIME};
use crate::fault_event::{FaultEvent, FaultPeriods, Phase};
use crate::run::result::{RunResult, Shortfall};
use crate::spec::scenario::Expectation;
use crate::units::HumanDuration;
use crate::wording;

/// A shorter wait is not worth a note.
const NOTABLE: Duration = Duration::from_secs(5);

/// Adds what may explain the symptoms that count.
pub(super) fn add_hints(Ledger { scenario, report }: &mut Ledger<'_>, result: &RunResult) {
    report.notes.extend(wording::note_on_pace(scenario));

    // The run may have relied on the default of `can_lose`.
    let mut faults = result.events.iter().filter_map(FaultEvent::of);
    let has_loss = faults.any(|event| event.phase == Phase::Stays);
    let has_failed = !report.failures.is_empty()
        || report.verdicts.iter().any(|(check, verdict)| {
            verdict.is_violated() && scenario.promises().expected(*check) == Expectation::Holds
        });
    if has_loss && has_failed {
        report.notes.extend(wording::hint_of_loss(scenario).map(str::to_owned));
    }

    if report.is_stuck() {
        report.notes.extend(result.restarted.clone());
    }
}

/// Tells of a long wait, whether or not the system has recovered in it.
pub(super) fn add_on_wait(Ledger { scenario, report }: &mut Ledger<'_>, result: &RunResult) {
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
        report.is_stuck() || matches!(result.shortfall, Some(Shortfall::Stuck | Shortfall::Lost));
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
