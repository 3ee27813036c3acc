//! The check `progress`: every kind of operation succeeds at least once.
//!
//! Under a light load, all attempts of a function may meet a fault. They say nothing against the
//! system, so the end of the run decides.

use std::collections::BTreeMap;

use checker::text::counted;
use checker::{History, NodeEvent, Operation, Verdict};

use super::ending::works_again;
use super::statistics::{error, only_reads};
use crate::fault_event::FaultPeriods;
use crate::spec::scenario::{Expectation, Scenario};
use crate::workload::limits::PROGRESS;
use crate::workload::settings::RECOVERY_TIMEOUT;

/// Number of failures that are no longer bad luck. Fewer may all be right, such as those of a `cas`
/// that finds another value.
const FAILURES_MAX: usize = 10;

pub(super) fn check(scenario: &Scenario, history: &History, events: &[NodeEvent]) -> Verdict {
    let faults = FaultPeriods::of(events);
    let of_workload = || {
        history
            .operations()
            .iter()
            .filter(|operation| scenario.sessions().is_of_workload(operation.process()))
    };
    let has_written =
        of_workload().any(|operation| operation.is_ok() && !only_reads(scenario, operation));

    let mut never_ok: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in of_workload() {
        never_ok.entry(operation.f()).or_default().push(operation);
    }
    never_ok.retain(|_, attempts| !attempts.iter().any(|attempt| attempt.is_ok()));

    let aftermath = scenario.workload.recovery_timeout.unwrap_or(RECOVERY_TIMEOUT);
    let mut verdict = Verdict::Holds;
    for (function, attempts) in never_ok {
        let is_refused = |attempt: &&Operation| attempt.refusal().is_some();
        let had_a_chance = |attempt: &&Operation| {
            is_refused(attempt) || !faults.disturb(attempt, attempt, aftermath)
        };
        let fair: Vec<_> = attempts.iter().copied().filter(had_a_chance).collect();

        let is_ok =
            |call: &Operation| call.is_ok() && call.f().trim_start_matches("final-") == function;
        let works = attempts.iter().any(is_refused)
            || history.operations().iter().any(is_ok)
            || works_again(events, function);
        let is_broken = fair.len() >= FAILURES_MAX || (!works && !fair.is_empty());

        // Without any write before the end, the faults had nothing to destroy.
        let last = attempts[attempts.len() - 1];
        if !is_broken && works && (has_written || only_reads(scenario, last)) {
            continue;
        }

        let attempts = counted(attempts.len(), "attempt");
        let error = error(history, last);
        let why = format!("no {function} has succeeded in {attempts}; the last error is: {error}");

        // A scenario that expects nothing may leave a correct system no chance.
        if is_broken && scenario.promises().expected(PROGRESS) != Expectation::Any {
            return Verdict::Violated(history.evidence(why, [last]));
        }
        verdict = Verdict::unknown(why);
    }
    verdict
}
