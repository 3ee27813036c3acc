//! Holds a system to a stated `recovery_timeout`, which counts from the end of the last fault.
//!
//! The workload goes on after that fault, and the end of a run waits anew at each step. So a system
//! may have recovered by the final reads, and still have missed its deadline.

use std::collections::{BTreeMap, BTreeSet};

use checker::maelstrom::Promise;
use checker::outcome::{self, Data};
use checker::text::seconds;
use checker::{Event, EventKind, Evidence, Guarantee, History, Operation, Verdict};

use super::result::{RunResult, SeedReport};
use super::statistics::only_reads;
use crate::fault_event::FaultPeriods;
use crate::spec::scenario::{Expectation, Scenario};
use crate::units::{HumanDuration, nanoseconds};
use crate::workload::check::end_of;
use crate::workload::{Check, Function};

/// Number of failures in a row that show an outage. Fewer may only have found dead connections.
const FAILURES_MIN: usize = 3;

/// The time that a system has for its recovery, in nanoseconds of the run.
#[derive(Clone, Copy)]
struct Recovery {
    healed_at: u64,
    due_at: u64,
}

/// Violates `answers_again` if the system has recovered, but too late.
pub(super) fn check(
    scenario: &Scenario,
    result: &RunResult,
    history: &History,
    report: &mut SeedReport,
) {
    let Some(timeout) = scenario.workload.recovery_timeout else { return };
    let Some(healed_at) = FaultPeriods::of(&result.events).end() else { return };
    let due_at = healed_at + nanoseconds(timeout + scenario.variant().settle_time());
    let recovery = Recovery { healed_at, due_at };

    // Data that never comes is lost, and `convergence` is a deadline of its own.
    let is_data_due = report.verdict(Guarantee::NoLostWrite).is_some_and(Verdict::holds)
        && scenario.promises().expected(Guarantee::NoLostWrite) == Expectation::Holds
        && scenario.promises().may_be_stale()
        && !scenario.workload.kind.is_eventual();
    let data = if is_data_due { scenario.workload.kind.data() } else { Data::Nothing };

    for (check, verdict) in &mut report.verdicts {
        if *check == Check::from(Promise::AnswersAgain)
            && verdict.holds()
            && let Some(mut evidence) = recovery
                .outage(scenario, history)
                .or_else(|| recovery.late_data(data, &result.history, history))
        {
            evidence.kind = Some("late".to_owned());
            evidence.why += &format!(", but recovery_timeout is {}", HumanDuration(timeout));
            *verdict = Verdict::Violated(evidence);
        }
    }
}

impl Recovery {
    /// Finds out whether the first write after the faults has succeeded too late.
    fn outage(self, scenario: &Scenario, history: &History) -> Option<Evidence> {
        let writes = history.operations().iter().filter(|operation| {
            end_of(operation) > self.healed_at && !only_reads(scenario, operation)
        });
        let served = writes.clone().filter(|write| write.is_ok() || write.refusal().is_some());
        let first = served.min_by_key(|write| end_of(write))?;

        // Followers may refuse writes, so only failures at the node that has taken this one count.
        let node_of = |write: &Operation| scenario.sessions().node_of_process(write.process());
        let failed = Vec::from_iter(
            writes
                .filter(|write| end_of(write) < end_of(first) && node_of(write) == node_of(first)),
        );
        let last = failed.last().filter(|last| last.invocation().time > self.due_at)?;

        let why = format!("writes still failed {}", self.after_faults(last));
        (failed.len() >= FAILURES_MIN).then(|| history.evidence(why, [*last, first]))
    }

    /// Finds out whether a read after the deadline lacks a write from the time of the faults.
    fn late_data(self, data: Data, events: &[Event], history: &History) -> Option<Evidence> {
        // The first such read of each key at each node takes the place of the final one.
        let mut seen = BTreeSet::new();
        let mut reads = Vec::from_iter(history.operations());
        reads.retain(|read| {
            read.f() == Function::READ.name()
                && read.is_ok()
                && read.invocation().time > self.due_at
                && seen.insert((read.node(), history.key(read)))
        });
        let chosen =
            BTreeSet::from_iter(reads.iter().map(|read| (read.process(), read.invocation().time)));

        // Later writes need not show in them, like those with an unknown outcome. Such an outcome
        // ends its process, so each operation gets one of its own.
        let mut open = BTreeMap::new();
        let mut edited = events.to_vec();
        for (line, event) in (0..).zip(&mut edited) {
            if event.kind == EventKind::Invoke {
                open.insert(event.process, (line, chosen.contains(&(event.process, event.time))));
            }
            (event.process, event.is_final) = open[&event.process];
            event.session = None;
            if event.kind == EventKind::Ok && event.time > self.healed_at && !event.is_final {
                event.kind = EventKind::Info;
            }
        }

        let edited = History::from_events(&edited).ok()?;
        let Verdict::Violated(loss) = outcome::no_lost_write(data, &edited, &[]).ok()? else {
            return None;
        };
        let why = format!("{}: {}", self.after_faults(reads.first()?), loss.why);
        let witnesses = loss.positions().filter_map(|position| history.invoked_at(position));
        Some(history.evidence(why, witnesses.map(|(_, operation)| operation)))
    }

    fn after_faults(self, operation: &Operation) -> String {
        format!("{} after the last fault", seconds(operation.invocation().time - self.healed_at))
    }
}
