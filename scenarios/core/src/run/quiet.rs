//! Ends the quiet period of drawn faults early, once the system has recovered.
//!
//! That period lets a system recover under load, and lets enough operations succeed. When both have
//! happened, more of it only costs time. At any sign of trouble the workload takes its full
//! duration, so the checks of liveness see all that they would have seen.
//!
//! A saved scenario does not say that its faults were drawn, and must still repeat its run. So the
//! decision depends only on what the file has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::{Event, EventKind};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::statistics::has_only_reads;
use crate::cluster::record::RunRecorder;
use crate::fault_event::FaultPeriods;
use crate::nemesis::FaultResult;
use crate::spec::scenario::Scenario;
use crate::units::nanoseconds;
use crate::workload::Function;
use crate::workload::limits::Limits;

/// Time for which the system must have served without a fault and without an error.
const CALM: Duration = Duration::from_secs(2);
/// Most time that is left out: what remains of the quiet period of `random`.
const SAVED_MAX: Duration = Duration::from_secs(6);
/// No workload gets shorter than those of a soak, which has cut their quiet period already.
const DURATION_MIN: Duration = Duration::from_secs(24);
/// An operation that is open for longer may be stuck.
const OPEN_MAX: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Ends the workload once the system has recovered. Returns at once if the scenario does not allow
/// that. `faults` are the tasks of the nemesis.
pub(super) async fn end_when_recovered(
    scenario: &Scenario,
    record: &RunRecorder,
    faults: &[JoinHandle<FaultResult>],
) {
    let Some(earliest) = earliest_end(scenario) else { return };
    sleep((earliest - CALM).saturating_sub(record.now())).await;

    // The task of a loss lasts as long as the workload.
    let is_over = |index: usize| {
        let has_begun = || record.with_events(FaultPeriods::of).0.contains_key(&index);
        faults[index].is_finished() || (scenario.faults[index].is_loss() && has_begun())
    };

    let mut healed_at = None;
    while record.now() + POLL_INTERVAL < scenario.workload.duration {
        if healed_at.is_none() && (0..faults.len()).all(is_over) {
            healed_at = Some(record.now());
        }
        if healed_at.is_some_and(|healed_at| has_recovered(scenario, record, healed_at)) {
            return record.end_workload();
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The time before which the workload does not end. `None` if it must take its full duration.
fn earliest_end(scenario: &Scenario) -> Option<Duration> {
    let workload = &scenario.workload;
    let earliest = workload.duration.saturating_sub(SAVED_MAX).max(DURATION_MIN);

    let has_servers = scenario.profile().has_system_file && !scenario.profile().is_built_in;
    let is_drawn =
        !scenario.faults.is_empty() && scenario.faults.iter().all(|fault| fault.start_by.is_some());
    // A shrunk scenario needs all of its time, and limits apply to the whole workload.
    let knows_enough = workload.stated_min_ok.is_some_and(|min_ok| min_ok > 0)
        && workload.script.is_empty()
        && scenario.limits == Limits::default();

    (has_servers && is_drawn && knows_enough && earliest < workload.duration).then_some(earliest)
}

fn has_recovered(scenario: &Scenario, record: &RunRecorder, healed_at: Duration) -> bool {
    let now = record.now();
    if now < healed_at + CALM || record.counts().operations() < scenario.workload.min_ok() {
        return false;
    }

    let lost = record.lost();
    let node_of = |event: &Event| scenario.node_of(event.process % scenario.sessions());
    record.with_history(|history| {
        let events: Vec<_> =
            history.iter().filter(|event| !lost.contains(&node_of(event))).collect();
        is_calm(&events, now)
            && all_work(&events, Duration::ZERO, |event| Some(event.f.to_string()))
            && all_work(&events, healed_at, |event| Some(node_of(event)))
            && all_work(&events, healed_at, |event| written_shard(scenario, event))
    })
}

/// The shard of an operation that changes data. A system without shards has only shard 0.
fn written_shard(scenario: &Scenario, event: &Event) -> Option<u32> {
    let mut functions = scenario.workload.kind.messages().iter().map(|message| message.function);
    let only_reads = functions.any(|function| function.is_read() && function.name() == &*event.f)
        || has_only_reads(&event.value);
    (!only_reads).then(|| event.shard.unwrap_or(0))
}

/// Whether no recent operation has failed, and none hangs.
fn is_calm(events: &[&Event], now: Duration) -> bool {
    let is_error = |event: &Event| match event.kind {
        EventKind::Invoke | EventKind::Ok => false,
        // A healthy system refuses some `cas`, and aborts some transactions.
        EventKind::Fail => event.refusal.is_none() && &*event.f != Function::TXN.name(),
        EventKind::Info => true,
    };
    let has_error =
        events.iter().any(|event| event.time >= nanoseconds(now - CALM) && is_error(event));

    let last_events: BTreeMap<_, _> = events.iter().map(|event| (event.process, event)).collect();
    let hangs = last_events
        .values()
        .any(|event| event.kind == EventKind::Invoke && event.time < nanoseconds(now - OPEN_MAX));
    !has_error && !hangs
}

/// Whether each class of the operations has had one that was `ok` since some time.
fn all_work<T: Ord>(
    events: &[&Event],
    since: Duration,
    class: impl Fn(&Event) -> Option<T>,
) -> bool {
    let working: BTreeSet<T> = events
        .iter()
        .filter(|event| event.kind == EventKind::Ok && event.time >= nanoseconds(since))
        .filter_map(|event| class(event))
        .collect();
    !events.is_empty()
        && events.iter().filter_map(|event| class(event)).all(|class| working.contains(&class))
}
