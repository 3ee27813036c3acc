//! What one node does for the whole cluster: it creates the shards, takes the steps towards the
//! desired state, and checks the failure domains.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::NodeId;
use kv_core::placement::{self, PlacementMode};
use tokio::time::Instant;

use super::{CallResult, SessionLoop};
use crate::config::ClusterConfig;
use crate::coordination::snapshot::Snapshot;
use crate::coordination::{CoordinationError, Session, registry};

impl SessionLoop<'_> {
    /// Requests the lock for the creation of the shards, if there are no shards and enough nodes.
    pub(super) fn consider_placement(&mut self) {
        let ClusterConfig { shards, replication_factor, .. } = self.config.cluster;
        let needed = placement::nodes_needed(shards, replication_factor);
        let is_due = self.cache.nodes_without_shards().is_some_and(|count| count >= needed);
        if is_due && !self.coordinator.is_wanted() {
            self.coordinator.want();
        }
    }

    /// Takes the next steps towards the desired state, if there may be any. Only the first
    /// registered node does this, to save calls: two nodes would do no harm.
    pub(super) fn reconcile(&mut self, now: Instant) {
        self.must_reconcile = false;
        let lost = self.lost_members(now);

        let desired = self.cache.desired();
        let has_work = match desired.mode {
            _ if desired.pending().next().is_some() || !desired.kept.is_empty() => true,
            _ if desired.revision == 0 => self.cache.has_shards(),
            Some(PlacementMode::OnRequest) => false,
            Some(PlacementMode::Automatic) => !lost.is_empty() || self.cache.has_spare_nodes(),
            None => true,
        };

        if has_work && self.cache.is_first_node() {
            let commands = self.channels.commands.clone();
            let mode = self.config.cluster.placement;
            self.is_reconciling = true;
            self.call(async move {
                // After a failure, the next poll or the next change leads to another attempt.
                CallResult::Reconciled(commands.reconcile(mode, &lost).await)
            });
        }
    }

    /// Notes which members are not registered. Returns those that have been missing for so long
    /// that they may be replaced.
    fn lost_members(&mut self, now: Instant) -> BTreeSet<NodeId> {
        let missing = self.cache.missing_members();
        self.missing.retain(|node, _| missing.contains(node));
        for node in missing {
            self.missing.entry(node).or_insert(now);
        }

        self.missing
            .iter()
            .filter(|(_, since)| **since + self.config.cluster.replace_after <= now)
            .map(|(node, _)| *node)
            .collect()
    }

    /// Looks for shards that depend on one failure domain. Only the first node does this.
    pub(super) fn check_domains(&mut self) {
        if !self.cache.is_first_node() || !std::mem::take(&mut self.must_check_domains) {
            return;
        }

        let session = self.session.clone();
        self.call(async move {
            let snapshot = Snapshot::read(session.as_ref()).await;
            CallResult::DomainsChecked(snapshot.map(|snapshot| snapshot.cluster.domain_warnings()))
        });
    }

    pub(super) fn log_domain_warnings(&mut self, warnings: Vec<String>) {
        for warning in warnings.iter().filter(|warning| !self.domain_warnings.contains(warning)) {
            tracing::warn!("{warning}");
        }
        self.domain_warnings = warnings;
    }
}

/// Creates all shards of the first assignment at once, if there are none and there are enough
/// nodes.
pub(super) async fn place(
    session: &dyn Session,
    config: &ClusterConfig,
) -> Result<(), CoordinationError> {
    if !registry::shards(session).await?.is_empty() {
        return Ok(());
    }

    let mut sessions = BTreeMap::new();
    for node in registry::nodes(session).await? {
        if let Some(registration) = registry::registration(session, node).await? {
            sessions.insert(node, registration.session);
        }
    }

    let nodes = sessions.keys().copied().collect::<BTreeSet<NodeId>>();
    let domains = registry::domains(session, &nodes).await?;
    match placement::first_assignment(&nodes, &domains, config.shards, config.replication_factor) {
        Ok(plan) => registry::create_shards(session, &plan, config, &sessions).await,
        Err(_) => Ok(()), // A node has left in the meantime.
    }
}
