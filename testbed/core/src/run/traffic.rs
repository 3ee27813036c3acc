//! Whether enough operations have succeeded for a run to show anything.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::text::{printable, seconds};
use checker::{Event, EventKind, Guarantee, History, NodeEvent, Verdict};

use super::result::{Failure, Kind, RunResult, SeedReport};
use super::statistics::only_reads;
use crate::cluster::record::Counts;
use crate::fault_event::FaultEvent;
use crate::spec::scenario::{Call, FaultKind, Scenario};
use crate::spec::system::Source;
use crate::units::nanoseconds;
use crate::workload::check::end_of;
use crate::workload::limits::PROGRESS;
use crate::workload::settings::Setting;

/// Number of failed operations in a row that show that the system does not serve.
const FAILED_MIN: usize = 10;

/// Time without a success that counts as a stall. A shorter one may be an election on a busy
/// machine.
const STALL: Duration = Duration::from_secs(5);

/// Checks the numbers of the operations that were `ok` during the workload.
pub(super) fn too_few(scenario: &Scenario, counts: Counts) -> Vec<Failure> {
    let Counts { reads, writes } = counts;
    let workload = &scenario.workload;

    let mut failures = Vec::new();
    let ok = reads + writes;
    let min_ok = workload.min_ok();
    if ok < min_ok {
        let verb = if ok == 1 { "operation was" } else { "operations were" };
        let detail = format!("{ok} {verb} acknowledged, but min_ok requires at least {min_ok}");
        failures.push(Failure::new(Kind::TooFewOk, detail));
    }
    if scenario.checks().all().contains(&PROGRESS) {
        return failures; // That check says more.
    }

    // A script chooses its operations, and some workloads read only in the end.
    let is_random = workload.script.is_empty();
    let needs_reads =
        is_random && workload.kind.obeys(Setting::Readers, &scenario.client_capabilities());
    if reads == 0 && (needs_reads || writes == 0) {
        failures.push(Failure::new(Kind::NoOkRead, "no read succeeded"));
    }
    if writes == 0 && (is_random || reads == 0) {
        failures.push(Failure::new(Kind::NoOkWrite, "no write was acknowledged"));
    }
    failures
}

/// Doubts the pass of a user's command or client that may never have used its system.
pub(super) fn check_contact(scenario: &Scenario, result: &RunResult, report: &mut SeedReport) {
    if scenario.system().source == Source::Absent || !report.failures.is_empty() {
        return;
    }

    let may_keep_data = scenario.variant().client().run.is_some()
        && scenario.workload.kind.has_final_reads()
        && !scenario.checks().promise_nothing();
    let why = match (scenario.command(), result.has_contact) {
        (Some(_), Some(false)) => {
            "the command has sent nothing to the system; give it the addresses with `env` in \
             [command] of the system file"
        }
        (Some(_), None) => {
            "this backend cannot see whether the command has used the system; run it in virtual \
             time, or with --backend local"
        }
        (None, Some(false)) if may_keep_data => {
            "the client has sent nothing to the system, so no fault can reach its data; let it \
             ask the server at {ip}"
        }
        (None, _) if may_keep_data && survives_unwritten(scenario, result, report) => {
            "all data has survived a power loss, although no server has written a file; let the \
             servers keep it, and not the client"
        }
        _ => return,
    };

    // Nodes may make their own load and assert its results.
    if scenario.faults.is_empty() || result.assertions.count() > 0 {
        report.notes.extend(result.has_contact.map(|_| why.to_owned()));
    } else if scenario.command().is_some() {
        report.failures.push(Failure::new(Kind::CommandMissedFaults, why));
    } else {
        report.failures.push(Failure::new(Kind::OutOfReach, why));
    }
}

/// Whether writes have outlasted a power loss of all servers, none of which had used its disk.
fn survives_unwritten(scenario: &Scenario, result: &RunResult, report: &SeedReport) -> bool {
    let hosts = scenario.topology().hosts().count();
    let Some(loss) = result.events.iter().filter_map(FaultEvent::beginning).find(|event| {
        scenario.faults[event.index].fault.kind() == FaultKind::PowerLoss
            && BTreeSet::from_iter(event.nodes()).len() == hosts
    }) else {
        return false;
    };

    // At first, servers may still be setting up their files.
    let period = loss.time / 2..=loss.time;
    let has_data = History::from_events(&result.history).is_ok_and(|history| {
        let mut writes = history.operations().iter().filter(|call| !only_reads(scenario, call));
        writes.any(|write| {
            write.is_ok() && period.contains(&write.invocation().time) && end_of(write) < loss.time
        })
    });
    let mut calls =
        result.calls.made.iter().filter(|made| period.contains(&nanoseconds(made.time)));
    has_data
        && calls.all(|made| matches!(made.kind.call, Call::Send | Call::Log))
        && report.verdict(Guarantee::NoLostWrite).is_some_and(Verdict::holds)
}

/// Checks that the system has served until the first fault. If it was down anyway, the faults have
/// tested nothing.
pub(super) fn stall(
    scenario: &Scenario,
    history: &[Event],
    events: &[NodeEvent],
) -> Option<Failure> {
    if scenario.workload.min_ok() == 0 || scenario.profile().checks_node_state {
        return None;
    }

    let first_fault =
        events.iter().find(|event| event.kind.has_name("fault")).map(|event| event.time);
    let end = first_fault.unwrap_or(nanoseconds(scenario.workload.duration));
    let completions =
        history.iter().filter(|event| event.kind != EventKind::Invoke && event.time < end);

    let stall = STALL * scenario.workload.pace;
    let mut has_answered = false;
    let mut failed = Vec::new();
    for completion in completions {
        // A refused `cas` shows that the system serves, too.
        if completion.kind == EventKind::Ok || completion.refusal.is_some() {
            if let Some(failure) = stalled(&failed, stall) {
                return Some(failure);
            }
            has_answered = true;
            failed.clear();
        } else {
            failed.push(completion);
        }
    }

    // Without any answer before the first fault, the length does not matter. But a drawn fault may
    // come during the first election.
    let is_drawn =
        first_fault.is_some() && scenario.faults.iter().all(|fault| fault.start_by.is_some());
    stalled(&failed, if has_answered || is_drawn { stall } else { Duration::ZERO })
}

/// The stall that these consecutive failures show, if they are many and span enough time.
fn stalled(failed: &[&Event], at_least: Duration) -> Option<Failure> {
    let first = failed.first()?;
    let last = failed.last()?;

    let is_stall = failed.len() >= FAILED_MIN && last.time - first.time >= nanoseconds(at_least);
    is_stall.then(|| {
        let detail = format!(
            "all {} operations from {} to {} failed, before any fault; the last error is: {}",
            failed.len(),
            seconds(first.time),
            seconds(last.time),
            printable(last.error.as_deref().unwrap_or_default())
        );
        Failure::new(Kind::Stalled, detail)
    })
}
