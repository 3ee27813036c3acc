//! Quiescence checks: an idle, healthy cluster finishes all pending work, and releases the
//! resources that it no longer needs.

use std::sync::Arc;
use std::time::Duration;

use kv::coordination::lease;
use kv::coordination::registry::{self, shard_lock};
use kv::handle::NodeHandle;
use tokio::time::{sleep, timeout};

use crate::checks::{Checks, Observer};
use crate::cluster::SimConfig;
use crate::coordination::CoordinationService;
use crate::disk::SNAPSHOT;

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Longest wait for the timeout of a transfer.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(30);

/// Lists the work that the running processes have left unfinished. Call it a few seconds after the
/// last fault and the last operation.
pub(super) async fn unfinished(
    checks: &Checks,
    processes: &[(NodeHandle, Arc<Observer>)],
    coordination: &CoordinationService,
    config: &SimConfig,
    value_bytes: u64,
) -> Vec<String> {
    let timing = &config.timing;
    let mut unfinished = Vec::new();

    for (handle, observer) in processes {
        // A node keeps the files of a transfer until the transfer times out.
        let mut excess = excess_resource(handle, observer, config, value_bytes).await;
        if excess.is_some() {
            sleep(2 * timing.transfer_timeout.min(TRANSFER_WAIT_MAX)).await;
            excess = excess_resource(handle, observer, config, value_bytes).await;
        }
        unfinished.extend(excess.map(|what| format!("{} {what}", handle.node)));
    }

    for (handle, _) in processes {
        let node = handle.node;
        let paths = [
            registry::node_path,
            registry::lease_path,
            registry::disk_path,
            registry::domain_path,
            lease::path,
        ];
        let missing =
            paths.map(|path| path(node)).into_iter().find(|path| coordination.peek(path).is_none());
        unfinished.extend(missing.map(|path| format!("{node} runs without its record {path}")));
    }

    let overdue_before = checks.recorder.now().saturating_sub(timing.session_timeout);
    let operator = coordination.operator();
    for shard in registry::shards(&operator).await.unwrap_or_default() {
        if let Some(node) = coordination.holder_of(&shard_lock(shard)) {
            unfinished.push(format!("{node} holds the election lock of {shard}"));
        }

        let Ok(Some((_, record))) = registry::record(&operator, shard).await else { continue };
        for (handle, observer) in processes {
            let node = handle.node;
            if handle.cluster().shards.get(&shard).map(|view| view.epoch) != Some(record.epoch) {
                unfinished.push(format!("{node} has a stale record of {shard}"));
            }
            // A node without a shard has no record to read, and no writer that could repair it.
            if !record.has_member(node) {
                continue;
            }

            if let Some(awaited) = observer.unanswered(overdue_before) {
                unfinished.push(format!(
                    "{node} has waited for {awaited} for more than a session timeout"
                ));
            }
            let status = timeout(STATUS_TIMEOUT, handle.status()).await;
            if status.ok().flatten().is_some_and(|status| status.is_repairing) {
                unfinished.push(format!("{node} is still repairing its disk"));
            }
        }

        // A late reply of the coordination service may delay one renewal.
        if let Some(writer) = record.writer.filter(|_| timing.lease_reads)
            && coordination.session_of(writer.node) == Some(writer.session)
            && checks.has_lease_lapsed(writer.session, timing.session_timeout)
        {
            unfinished.push(format!("{}, the writer of {shard}, has no lease", writer.node));
        }
    }
    unfinished
}

/// Describes a resource that an idle node holds beyond its configured limits.
async fn excess_resource(
    handle: &NodeHandle,
    observer: &Observer,
    config: &SimConfig,
    value_bytes: u64,
) -> Option<String> {
    let gauges = timeout(STATUS_TIMEOUT, handle.status()).await.ok()??.gauges;

    let storage = &config.storage;
    // The log since the last checkpoint and the log for other members, in whole files. One entry
    // may exceed each limit.
    let files = 2 * (storage.wal.segment_bytes + storage.wal.preallocate_bytes);
    let entries = 4 * value_bytes.max(storage.store.part_bytes as u64);
    let log_max = 2 * storage.store.checkpoint_bytes + storage.log_retain_bytes + files + entries;

    let names = observer.disk.mount().list("").unwrap_or_default();
    if let Some(snapshot) = names.iter().find(|name| name.starts_with(SNAPSHOT)) {
        Some(format!("keeps the file {snapshot}, which no member needs"))
    } else if gauges.log_bytes > log_max {
        Some(format!("keeps {} bytes of log, and its config allows {log_max}", gauges.log_bytes))
    } else if gauges.requests_in_flight > 0 {
        Some(format!("still has {} client requests in flight", gauges.requests_in_flight))
    } else {
        None
    }
}
