//! The channels between the agent and the rest of the node.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};

use super::{AgentEvent, AgentState};
use crate::coordination::Session;
use crate::operator::Commands;
use crate::status::{ClusterMap, Report};
use crate::stored_records::StoredRecords;

/// The channels through which the agent reports.
pub(super) struct AgentChannels {
    pub(super) agent_events: mpsc::UnboundedSender<AgentEvent>,
    pub(super) cluster: watch::Sender<ClusterMap>,
    pub(super) state: watch::Sender<AgentState>,
    pub(super) joined: watch::Sender<Option<u64>>,
    /// The session under which the node is registered, for the commands of operators.
    pub(super) session: watch::Sender<Option<Arc<dyn Session>>>,
    /// The driver's last report, which the next lease write stores.
    pub(super) report: watch::Receiver<Option<Report>>,
    pub(super) commands: Commands,
    pub(super) stored: Arc<StoredRecords>,
}

impl AgentChannels {
    /// Notifies the driver. If the driver has ended, this task ends soon, too.
    pub(super) fn notify(&self, event: AgentEvent) {
        let _ = self.agent_events.send(event);
    }

    pub(super) fn set_state(&self, state: AgentState) {
        self.state.send_replace(state);
    }
}

/// Tells the caller of `AgentHandle::close` that the session has ended. `None` if the handle was
/// dropped instead.
pub(super) type CloseReply = Option<oneshot::Sender<()>>;
