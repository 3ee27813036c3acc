//! Ends the quiet period after the faults early, once the system has recovered.
//!
//! That period lets a system recover under load, and lets enough operations succeed. When both have
//! happened, more of it only costs time. At any sign of trouble the workload takes its full
//! duration, so the checks of liveness see all that they would have seen.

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
use crate::workload::settings::CALM_PERIOD;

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
    let Some(earliest) = scenario.workload.min_duration else { return };
    if earliest >= scenario.workload.duration || !scenario.workload.script.is_empty() {
        return;
    }
    let pace = scenario.workload.pace;
    sleep(earliest.saturating_sub(CALM_PERIOD * pace + record.now())).await;

    // The task of a loss lasts as long as the workload.
    let is_over = |index: usize| {
        let has_begun = || record.with_events(FaultPeriods::of).0.contains_key(&index);
        faults[index].is_finished() || (scenario.faults[index].is_loss() && has_begun())
    };

    let mut unfinished = (0..faults.len()).peekable();
    let mut healed_at = None;
    while record.now() + POLL_INTERVAL * pace < scenario.workload.duration {
        while unfinished.next_if(|index| is_over(*index)).is_some() {}
        if healed_at.is_none() && unfinished.peek().is_none() {
            healed_at = Some(record.now());
        }
        if healed_at.is_some_and(|healed_at| has_recovered(scenario, record, healed_at)) {
            return record.end_workload();
        }
        sleep(POLL_INTERVAL * pace).await;
    }
}

fn has_recovered(scenario: &Scenario, record: &RunRecorder, healed_at: Duration) -> bool {
    let now = record.now();
    let pace = scenario.workload.pace;
    if now < healed_at + CALM_PERIOD * pace
        || record.counts().operations() < scenario.workload.min_ok()
    {
        return false;
    }

    let lost = record.lost();
    let node_of =
        |event: &Event| scenario.sessions().node_of(event.process % scenario.sessions().count());
    record.with_history(|history| {
        let events: Vec<_> =
            history.iter().filter(|event| !lost.contains(&node_of(event))).collect();
        is_calm(&events, now, pace)
            && all_work(&events, Duration::ZERO, |event| Some(event.f.to_string()))
            && all_work(&events, healed_at, |event| Some(node_of(event)))
            && all_work(&events, healed_at, |event| written_shard(scenario, event))
    })
}

/// The shard of an operation that changes data. A system without shards has only shard 0.
fn written_shard(scenario: &Scenario, event: &Event) -> Option<u32> {
    let only_reads = scenario.workload.kind.is_read(&event.f) || has_only_reads(&event.value);
    (!only_reads).then(|| event.shard.unwrap_or(0))
}

/// Whether no recent operation has failed, and none hangs.
fn is_calm(events: &[&Event], now: Duration, pace: u32) -> bool {
    let is_error = |event: &Event| match event.kind {
        EventKind::Invoke | EventKind::Ok => false,
        // A healthy system refuses some `cas`, and aborts some transactions.
        EventKind::Fail => event.refusal.is_none() && &*event.f != Function::TXN.name(),
        EventKind::Info => true,
    };
    let has_error = events
        .iter()
        .any(|event| event.time >= nanoseconds(now - CALM_PERIOD * pace) && is_error(event));

    let last_events: BTreeMap<_, _> = events.iter().map(|event| (event.process, event)).collect();
    let hangs = last_events.values().any(|event| {
        event.kind == EventKind::Invoke && event.time < nanoseconds(now - OPEN_MAX * pace)
    });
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
