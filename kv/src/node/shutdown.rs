//! Graceful shutdown: the writer steps down, clients learn the address of the new writer, and then
//! the session ends.
//!
//! No request fails permanently during a shutdown. The writer acknowledges the writes that it has
//! accepted, and clients retry later requests at the new writer. A replica has no role to give up.
//! Finally, the server closes its connections after all replies have been sent. Clients can tell
//! which requests were not accepted (`client/pool.rs`).

use std::time::Duration;

use kv_core::{Epoch, NodeId, Offset};
use tokio::time::Instant;

use super::Node;
use crate::error::NodeError;
use crate::handle::{DriverRequest, NodeHandle};
use crate::status::Status;

/// Interval at which the writer is requested to step down. A rollback makes it a writer again, so
/// one request is not enough.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Poll interval for the new writer.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time for which clients are redirected to the new writer before the session ends.
const DRAIN_TIME: Duration = Duration::from_millis(500);
/// Timeout for sending the last replies and closing the connections, so that an unresponsive
/// client does not delay the shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// What happened to the writer role during a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownResult {
    NotWriter,
    NoOtherMember,
    /// The given node is the writer now, and its first commit has reached the stopped node.
    SteppedDown(NodeId),
    /// No other member became the writer in time. The others hold an election as soon as the
    /// session ends, which happens immediately.
    NoSuccessor,
}

impl Node {
    /// Shuts down gracefully. Waits at most `timeout` for another member to become the writer.
    ///
    /// # Errors
    /// If the node stopped by itself first, returns the reason.
    pub async fn stop(mut self, timeout: Duration) -> Result<ShutdownResult, NodeError> {
        let handle = self.handle.clone();
        handle.begin_to_leave();
        let result = tokio::select! {
            biased;
            result = transfer(&handle, timeout) => result,
            error = self.stopped() => return Err(error),
        };

        handle.leave().await;
        match (&mut self.driver).await {
            Ok(NodeError::Left) => {}
            Ok(error) => return Err(error),
            Err(_) => return Err(NodeError::Panicked),
        }

        self.server.drain(CLOSE_TIMEOUT).await;
        Ok(result)
    }
}

/// Transfers the writer's role, and redirects clients to the new writer for a while.
async fn transfer(node: &NodeHandle, timeout: Duration) -> ShutdownResult {
    let result = step_down(node, timeout).await;
    if let ShutdownResult::SteppedDown(_) = result {
        tokio::time::sleep(DRAIN_TIME).await;
    }
    result
}

/// Requests the writer on this node to step down until another one is established.
async fn step_down(node: &NodeHandle, timeout: Duration) -> ShutdownResult {
    let started = Instant::now();
    let mut requested_at: Option<Instant> = None;
    while started.elapsed() < timeout {
        let Some(status) = node.status().await else {
            return ShutdownResult::NotWriter; // The node has stopped by itself.
        };

        let map = node.cluster();
        let view = status.shard.and_then(|shard| map.shards.get(&shard));
        let Some(view) = view.filter(|view| view.voters.contains(&node.node)) else {
            return ShutdownResult::NotWriter;
        };

        match view.writer {
            Some(writer) if writer == node.node => {
                if view.voters.len() == 1 {
                    return ShutdownResult::NoOtherMember;
                }
                if requested_at.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL) {
                    requested_at = Some(Instant::now());
                    node.send(DriverRequest::StepDown).await;
                }
            }
            _ if requested_at.is_none() => return ShutdownResult::NotWriter,
            // A quorum may need this node until the new writer has committed in its own epoch.
            Some(writer) if epoch_of(&status, status.committed) >= Some(view.epoch) => {
                return ShutdownResult::SteppedDown(writer);
            }
            _ => {}
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
    ShutdownResult::NoSuccessor
}

/// Returns the epoch of the log's entry at an offset.
fn epoch_of(status: &Status, offset: Offset) -> Option<Epoch> {
    status
        .runs
        .iter()
        .find(|(_, first, last)| (*first..=*last).contains(&offset))
        .map(|(epoch, _, _)| *epoch)
}
