//! The node's side of operator commands.
//!
//! ```text
//! kv admin ──gRPC──▶ any node: read the cluster, submit the command, write the difference
//!                    the first node: read the cluster, reconcile it, write the difference
//! ```
//!
//! `kv_core::placement` makes all decisions. Every write is conditional on the data from which it
//! was computed, so it does not matter which node makes it, or whether two try.
//!
//! `describe.rs` and `restore.rs` need no running node: they restore the records after the
//! coordination service has lost them.

pub mod describe;
mod reports;
pub mod restore;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use futures::try_join;
use kv_core::NodeId;
use kv_core::placement::{Accepted, Cluster, Command, Overview, PlacementMode, Refused};
use tokio::sync::watch;

use self::reports::Reports;
use crate::coordination::registry::is_outdated;
use crate::coordination::snapshot::Snapshot;
use crate::coordination::{CoordinationError, Session};
use crate::stored_records::StoredRecords;

/// Maximum number of attempts at a change that conflicts with the changes of other nodes.
const ATTEMPTS_MAX: u32 = 20;

/// Why a node could not complete a command.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The command is not possible. Nothing has changed.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// This node cannot use the coordination service now. Nothing has changed.
    #[error("the node cannot use the coordination service now; check that the service is running")]
    Unavailable,
    /// The command may have been accepted, or may be later.
    #[error("the node has no confirmation of the change; the command may have been accepted")]
    Unknown,
}

/// Runs operator commands through a node's coordination session.
#[derive(Clone)]
pub struct Commands {
    session: watch::Receiver<Option<Arc<dyn Session>>>,
    stored: Arc<StoredRecords>,
}

impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Commands")
    }
}

impl Commands {
    pub(crate) fn new(
        session: watch::Receiver<Option<Arc<dyn Session>>>,
        stored: Arc<StoredRecords>,
    ) -> Self {
        Self { session, stored }
    }

    /// Summarizes the cluster.
    ///
    /// # Errors
    /// Returns `Unavailable` if the node cannot use the coordination service.
    pub async fn overview(&self) -> Result<Overview, CommandError> {
        let session = self.session()?;
        let cluster = self.update(|cluster| Ok(cluster.clone())).await?;
        self.stored.store().await.map_err(|_| CommandError::Unavailable)?;

        let mut overview = cluster.overview();
        Reports::read(session.as_ref(), &cluster).await.explain(&mut overview);
        Ok(overview)
    }

    /// Submits a command as a request, which the nodes then carry out. A command with the token of
    /// an earlier one is treated as a retry of it. With `is_dry_run`, nothing changes.
    ///
    /// # Errors
    /// Nothing has changed after `Refused` or `Unavailable`. After `Unknown`, the command may have
    /// been accepted.
    pub async fn submit(
        &self,
        command: &Command,
        token: Option<u64>,
        is_dry_run: bool,
    ) -> Result<Accepted, CommandError> {
        let session = self.session()?;
        let submit = |cluster: &mut Cluster| Ok((cluster.submit(command, token)?, cluster.clone()));
        let (mut accepted, cluster) = if is_dry_run {
            self.update(|cluster| submit(&mut cluster.clone())).await?
        } else {
            let submitted = self.update(submit).await?;
            self.stored.store().await.map_err(|_| CommandError::Unknown)?;
            submitted
        };

        let reports = Reports::read(session.as_ref(), &cluster).await;
        accepted.warnings.extend(reports.warnings(accepted.request));
        Ok(accepted)
    }

    /// Takes the next steps towards the desired state, as [`Cluster::automate`].
    pub(crate) async fn reconcile(
        &self,
        mode: PlacementMode,
        lost: &BTreeSet<NodeId>,
    ) -> Result<(), CommandError> {
        let automate = |cluster: &mut Cluster| {
            cluster.automate(mode, lost);
            Ok(())
        };
        self.update(automate).await
    }

    fn session(&self) -> Result<Arc<dyn Session>, CommandError> {
        self.session.borrow().clone().ok_or(CommandError::Unavailable)
    }

    /// Reads the cluster, changes it, and writes it back. Retries on a conflict.
    async fn update<T>(
        &self,
        change: impl Fn(&mut Cluster) -> Result<T, Refused>,
    ) -> Result<T, CommandError> {
        let session = self.session()?;
        for _ in 0..ATTEMPTS_MAX {
            let known = self.stored.known();
            let session = session.as_ref();
            let snapshot = match try_join!(Snapshot::read(session), is_outdated(session)) {
                Ok((snapshot, false)) if !snapshot.records.are_behind(&known.records) => snapshot,
                Ok(_) => break, // R34: the agent is about to stop the node.
                Err(CoordinationError::Conflict) => continue,
                Err(_) => break,
            };

            let mut cluster = snapshot.cluster.clone();
            let result = change(&mut cluster)?;
            match snapshot.write(session, cluster).await {
                Ok(records) => {
                    self.stored.note(&records);
                    return Ok(result);
                }
                Err(CoordinationError::Conflict) => {}
                Err(CoordinationError::Unreachable | CoordinationError::Forbidden) => break,
                Err(error @ CoordinationError::TooLarge) => {
                    return Err(Refused(error.to_string()).into());
                }
                Err(_) => return Err(CommandError::Unknown),
            }
        }
        Err(CommandError::Unavailable)
    }
}
