//! Graceful shutdown: the writer steps down, clients learn the address of the new writer, and then
//! the session ends.
//!
//! No request fails permanently during a shutdown. The writer acknowledges the writes that it has
//! accepted, and clients retry later requests at the new writer. A replica has no role to give up.
//! Finally, the server closes its connections after all replies have been sent. Clients can tell
//! which requests were not accepted (`client/pool.rs`).

use std::time::Duration;

use super::Node;
use crate::error::NodeError;
pub use crate::hand_over::ShutdownResult;
use crate::hand_over::step_down;
use crate::handle::NodeHandle;

/// Time for which clients are redirected to the new writer before the session ends.
const DRAIN_TIME: Duration = Duration::from_millis(500);
/// Timeout for sending the last replies and closing the connections, so that an unresponsive
/// client does not delay the shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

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
    let result = step_down(node, None, timeout).await;
    if let ShutdownResult::SteppedDown(_) = result {
        tokio::time::sleep(DRAIN_TIME).await;
    }
    result
}
