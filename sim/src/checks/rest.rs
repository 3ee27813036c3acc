//! A cluster without faults and clients finishes what it has begun.

use std::sync::Arc;
use std::time::Duration;

use kv::config::Timing;
use kv::coordination::registry::{self, shard_lock};
use kv::handle::NodeHandle;
use tokio::time::timeout;

use super::{Checks, Observer};
use crate::coordination::CoordinationService;
use crate::lock;

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Describes what the running processes of a cluster have left unfinished. Call it some seconds
/// after the last fault and the last operation.
pub async fn unfinished(
    checks: &Checks,
    processes: &[(NodeHandle, Arc<Observer>)],
    coordination: &CoordinationService,
    timing: &Timing,
) -> Vec<String> {
    let mut unfinished = Vec::new();
    let before = checks.recorder.now().saturating_sub(timing.session_timeout);
    let operator = coordination.operator();
    for shard in registry::shards(&operator).await.unwrap_or_default() {
        if let Some(node) = coordination.holder_of(&shard_lock(shard)) {
            unfinished.push(format!("{node} holds the lock for elections of {shard}"));
        }
        let Ok(Some((_, record))) = registry::record(&operator, shard).await else { continue };
        for (handle, observer) in processes {
            let node = handle.node;
            if handle.cluster().shards.get(&shard).map(|view| view.epoch) != Some(record.epoch) {
                unfinished.push(format!("{node} has an old record of {shard}"));
            }
            // A node without a shard has no record to read, and no writer that could repair it.
            if !record.has_member(node) {
                continue;
            }
            if let Some(awaited) = lock(&observer.duties).unanswered(before) {
                unfinished.push(format!(
                    "{node} has waited for {awaited} for more than a session timeout"
                ));
            }
            let status = timeout(STATUS_TIMEOUT, handle.status()).await;
            if status.ok().flatten().is_some_and(|it| it.is_repairing) {
                unfinished.push(format!("{node} still repairs its disk"));
            }
        }
        // A late reply of the coordination service may delay one renewal.
        if let Some(writer) = record.writer.filter(|_| timing.lease_reads)
            && checks.state().leases.has_lapsed(writer.session, timing.session_timeout)
        {
            unfinished.push(format!("{}, the writer of {shard}, has no lease", writer.node));
        }
    }
    unfinished
}
