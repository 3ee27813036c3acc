//! Cache of the coordination service's tree, with the set of entries that have to be read again.
//!
//! Every read sets a watch, so an entry stays valid until its watch fires. In the order of
//! [`CacheKey`], records are read before registrations, and the liveness of a writer right after
//! the record that names it (R12).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_core::placement::Desired;
use kv_core::{Fencing, NodeId, ObservedRecord, ShardId, ShardRecord};

use crate::coordination::records::{Records, Revised};
use crate::coordination::registry::{self, Registration};
use crate::coordination::snapshot::read_records;
use crate::coordination::{CoordinationError, Session};
use crate::error::Mismatch;
use crate::status::{ClusterMap, ShardView};

/// Key of a cached entry, which one call reads. The order is that of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CacheKey {
    /// The mark that the service's records are older than some that a node has seen (R34).
    Outdated,
    /// The version of the records, and the cluster's id.
    Identity,
    Desired,
    Shards,
    /// Record of one shard. If this node is a member, includes the liveness of its writer.
    Shard(ShardId),
    Nodes,
    Node(NodeId),
}

#[derive(Debug)]
pub(super) struct Cache {
    content: Content,
    stale: BTreeSet<CacheKey>,
    nodes_needed: usize,
}

/// The cached data. A refresh changes a copy of it.
#[derive(Clone, Debug)]
struct Content {
    node: NodeId,
    nodes: BTreeMap<NodeId, Registration>,
    records: Records,
    /// Whether the service has returned older data than before (R34).
    went_back: bool,
    /// The cluster's id, if the service has it, and a version of the records that this node reads.
    identity: Option<u64>,
    own: Option<ObservedRecord>,
    /// The shard whose data this node has. It joins no other one.
    home: Option<ShardId>,
    /// Addresses of nodes that are not registered now.
    last_known: BTreeMap<NodeId, String>,
    /// Number of shards in the list, readable or not, if it has been read in this session.
    shards_listed: Option<usize>,
    /// Whether no data has been read yet, in any session.
    is_new: bool,
}

/// A pass over the stale entries, and its result.
#[derive(Debug)]
pub(super) struct Refresh {
    content: Content,
    /// The entries that have not been read yet.
    unread: BTreeSet<CacheKey>,
    /// The entries that are not in a format that this version writes.
    pub(super) unreadable: Vec<CacheKey>,
    /// Error that ended the refresh early, if there was one.
    pub(super) error: Option<CoordinationError>,
}

impl Cache {
    pub(super) fn new(node: NodeId, home: Option<ShardId>, nodes_needed: usize) -> Self {
        let content = Content {
            node,
            nodes: BTreeMap::new(),
            records: Records::default(),
            went_back: false,
            identity: None,
            own: None,
            home,
            last_known: BTreeMap::new(),
            shards_listed: None,
            is_new: true,
        };
        Self { content, stale: BTreeSet::new(), nodes_needed }
    }

    /// Invalidates everything for a new session, which has no watches yet.
    pub(super) fn forget(&mut self) {
        self.content.shards_listed = None;
        self.content.own = None;
        self.invalidate_all();
    }

    pub(super) fn invalidate_all(&mut self) {
        let Content { records, nodes, .. } = &self.content;

        self.stale.extend([
            CacheKey::Outdated,
            CacheKey::Identity,
            CacheKey::Desired,
            CacheKey::Shards,
            CacheKey::Nodes,
        ]);
        self.stale.extend(records.shards.keys().copied().map(CacheKey::Shard));
        self.stale.extend(nodes.keys().copied().map(CacheKey::Node));
    }

    /// Marks the most important entries as stale: the own shard or, without one, the lists that may
    /// name one.
    pub(super) fn invalidate_own(&mut self) {
        match self.own_shard() {
            Some(shard) => self.stale.extend([CacheKey::Shard(shard)]),
            None => self.stale.extend([CacheKey::Shards, CacheKey::Nodes]),
        }
    }

    /// Returns the path of a record that contradicts this node's registration, if there is one. The
    /// last refresh must have succeeded.
    pub(super) fn lost_record(&self, own: &Registration, cluster: Option<u64>) -> Option<String> {
        let Content { node, nodes, identity, .. } = &self.content;
        if nodes.get(node) != Some(own) {
            return Some(registry::node_path(*node));
        }
        (*identity != cluster)
            .then(|| format!("{} or {}", registry::CLUSTER, registry::FORMAT_PATH))
    }

    pub(super) fn on_changed(&mut self, path: &str) {
        if path == registry::SHARDS {
            self.stale.insert(CacheKey::Shards);
        } else if path == registry::PLACEMENT {
            self.stale.insert(CacheKey::Desired);
        } else if path == registry::OUTDATED {
            self.stale.insert(CacheKey::Outdated);
        } else if path == registry::CLUSTER || path == registry::FORMAT_PATH {
            self.stale.insert(CacheKey::Identity);
        } else if path == registry::NODES {
            self.stale.insert(CacheKey::Nodes);
        } else if let Some(shard) = registry::shard_of(path) {
            self.stale.insert(CacheKey::Shard(shard));
        } else if let Some(node) = registry::node_of(path) {
            self.stale.insert(CacheKey::Node(node));

            if let Some(ObservedRecord { record, .. }) = &self.content.own
                && record.writer.is_some_and(|writer| writer.node == node)
            {
                self.stale.insert(CacheKey::Shard(record.shard));
            }
        }
    }

    /// Whether no data has been read yet. A node that cannot read the cluster from the start has
    /// the wrong version. A node that could read it before continues with its cached data.
    pub(super) fn is_new(&self) -> bool {
        self.content.is_new
    }

    pub(super) fn is_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Returns the shard that this node is a member of.
    pub(super) fn own_shard(&self) -> Option<ShardId> {
        self.content.own_shard()
    }

    /// Returns that shard as it was last read.
    pub(super) fn own(&self) -> Option<&ObservedRecord> {
        self.content.own.as_ref()
    }

    /// Returns the number of registered nodes, if it is known that there is no shard.
    pub(super) fn nodes_without_shards(&self) -> Option<usize> {
        (self.content.shards_listed == Some(0)).then_some(self.content.nodes.len())
    }

    /// Whether this node is the registered one with the lowest id.
    pub(super) fn is_first_node(&self) -> bool {
        self.content.nodes.keys().next() == Some(&self.content.node)
    }

    /// Returns the members that are not registered.
    pub(super) fn missing_members(&self) -> BTreeSet<NodeId> {
        self.content
            .shards()
            .flat_map(ShardRecord::members)
            .filter(|member| !self.content.nodes.contains_key(member))
            .collect()
    }

    /// Whether a registered node is a member of no shard.
    pub(super) fn has_spare_nodes(&self) -> bool {
        self.content.nodes.keys().any(|node| !self.content.is_member(*node))
    }

    pub(super) fn has_shards(&self) -> bool {
        self.content.shards().next().is_some()
    }

    pub(super) fn desired(&self) -> &Desired {
        &self.content.records.desired
    }

    /// Reads the stale entries. At most one refresh runs at a time, so its result is never older
    /// than the cached data.
    pub(super) fn refresh(
        &mut self,
        session: Arc<dyn Session>,
    ) -> impl Future<Output = Refresh> + Send + 'static {
        let refresh = Refresh {
            content: self.content.clone(),
            unread: std::mem::take(&mut self.stale),
            unreadable: Vec::new(),
            error: None,
        };
        refresh.run(session)
    }

    /// Takes the result of a refresh. Returns whether the records or the nodes have changed.
    pub(super) fn learn(&mut self, refresh: Refresh) -> bool {
        self.stale.extend(refresh.unread);
        let before = std::mem::replace(&mut self.content, refresh.content);
        before.records != self.content.records || before.nodes != self.content.nodes
    }

    pub(super) fn cluster(&self, id: Option<u64>) -> ClusterMap {
        // A writer that has registered again under a new session has lost its role (R11), even if
        // no election has replaced it yet.
        let writer = |record: &ShardRecord| {
            let writer = record.writer?;
            let registered = self.content.nodes.get(&writer.node);
            let is_gone = registered.is_some_and(|node| node.session != writer.session);
            (!is_gone || record.fencing != Fencing::Epoch).then_some(writer.node)
        };
        let view = |record: &ShardRecord| ShardView {
            epoch: record.epoch,
            writer: writer(record),
            voters: record.voters.clone(),
            joining: &record.members() - &record.voters,
            write_quorum: record.write_quorum,
            slots: record.slots.clone(),
            migrations: record.migrations.clone(),
            fencing: record.fencing,
        };

        let content = &self.content;
        let members = content.last_known.iter().filter(|(node, _)| content.is_member(**node));
        let registered = content.nodes.iter().map(|(node, entry)| (node, &entry.address));
        // The registered address comes last, so it replaces the last known one.
        let addresses = members.chain(registered);
        let shards = content.shards().map(|record| (record.shard, view(record)));

        ClusterMap {
            id,
            nodes: addresses.map(|(node, address)| (*node, address.clone())).collect(),
            shards: shards.collect(),
            down: self.missing_members(),
            nodes_needed: self.nodes_needed,
        }
    }
}

impl Refresh {
    /// R34: checks that the service has returned no older data than before.
    pub(super) fn check(&self) -> Result<(), Mismatch> {
        if self.content.went_back { Err(Mismatch::WentBack) } else { Ok(()) }
    }

    pub(super) fn records(&self) -> &Records {
        &self.content.records
    }

    /// The record of the shard that this node is a member of.
    pub(super) fn own(&self) -> Option<&Revised> {
        self.content.records.shards.get(&self.content.own_shard()?)
    }

    async fn run(mut self, session: Arc<dyn Session>) -> Self {
        while let Some(key) = self.unread.first().copied() {
            match self.content.read(session.as_ref(), key, &mut self.unread).await {
                Ok(()) if key <= CacheKey::Identity => {}
                Ok(()) => self.content.is_new = false,
                // The entry stays unreadable until it changes, and then its watch fires. The other
                // entries are valid.
                Err(CoordinationError::Unreadable) => self.unreadable.push(key),
                Err(error) => {
                    self.error = Some(error);
                    break;
                }
            }

            self.unread.remove(&key);
        }

        // The entries were read at different times, so only a reading of all proves the damage
        // (R34).
        if self.error.is_none() && self.content.records.are_torn() {
            match read_records(session.as_ref()).await {
                Ok((_, records)) => self.content.went_back |= records.are_torn(),
                Err(CoordinationError::Unreadable) => {}
                Err(error) => {
                    self.unread.insert(CacheKey::Shards);
                    self.error = Some(error);
                }
            }
        }
        self
    }
}

impl Content {
    fn own_shard(&self) -> Option<ShardId> {
        self.own.as_ref().map(|observed| observed.record.shard)
    }

    fn shards(&self) -> impl Iterator<Item = &ShardRecord> {
        self.records.shards.values().map(|revised| &revised.record)
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.shards().any(|record| record.has_member(node))
    }

    /// Reads one entry again. Adds the entries that a list names for the first time to `unread`.
    async fn read(
        &mut self,
        session: &dyn Session,
        key: CacheKey,
        unread: &mut BTreeSet<CacheKey>,
    ) -> Result<(), CoordinationError> {
        match key {
            CacheKey::Outdated => self.went_back |= registry::is_outdated(session).await?,
            CacheKey::Identity => {
                let found =
                    futures::try_join!(registry::has_format(session), registry::cluster(session));
                self.identity = match found {
                    Ok((has_format, cluster)) => cluster.value.filter(|_| has_format),
                    Err(CoordinationError::Newer(_) | CoordinationError::Unreadable) => None,
                    Err(error) => return Err(error),
                };
            }
            CacheKey::Desired => {
                let (_, desired) = registry::desired(session).await?;
                self.went_back |= desired.position() < self.records.desired.position();
                self.records.desired = desired;
            }
            CacheKey::Shards => {
                let ids = registry::shards(session).await?;
                self.shards_listed = Some(ids.len());

                let shards = &mut self.records.shards;
                shards.retain(|shard, _| ids.contains(shard));
                let new = ids.into_iter().filter(|id| !shards.contains_key(id));
                unread.extend(new.map(CacheKey::Shard));
            }
            CacheKey::Shard(shard) => self.read_shard(session, shard, unread).await?,
            CacheKey::Nodes => {
                let ids = registry::nodes(session).await?;

                let gone = self.nodes.extract_if(.., |node, _| !ids.contains(node));
                self.last_known
                    .extend(gone.map(|(node, registration)| (node, registration.address)));
                let new = ids.into_iter().filter(|id| !self.nodes.contains_key(id));
                unread.extend(new.map(CacheKey::Node));
            }
            CacheKey::Node(node) => {
                let old = match registry::registration(session, node).await? {
                    Some(registration) => self.nodes.insert(node, registration),
                    None => self.nodes.remove(&node),
                };
                self.last_known.extend(old.map(|registration| (node, registration.address)));
            }
        }
        Ok(())
    }

    async fn read_shard(
        &mut self,
        session: &dyn Session,
        shard: ShardId,
        unread: &mut BTreeSet<CacheKey>,
    ) -> Result<(), CoordinationError> {
        let Some((revision, record)) = registry::record(session, shard).await? else {
            self.records.shards.remove(&shard);
            return Ok(());
        };

        let known = self.records.shards.get(&shard);
        let found = Revised { revision, record: record.clone() };
        self.went_back |= known.is_some_and(|known| found.is_behind(known));

        // R40: the known address may be that of the process on the earlier disk.
        for node in record.replaced_since(known.map(|known| &known.record)) {
            self.nodes.remove(&node);
            self.last_known.remove(&node);
            unread.insert(CacheKey::Node(node));
        }

        // A former member still observes the record that removed it from the shard.
        let is_own = match self.home {
            Some(home) => home == shard,
            None => record.has_member(self.node),
        };
        if is_own {
            self.home = Some(shard);
            let observed = registry::observe(session, revision, record.clone()).await?;
            self.own = Some(observed);
        }

        // A restore needs the members of the other shard of each migration (R32).
        let unknown = record
            .migrations
            .iter()
            .flat_map(|migration| [migration.source, migration.target])
            .filter(|other| *other != shard && !self.records.shards.contains_key(other));
        unread.extend(unknown.map(CacheKey::Shard));

        self.records.shards.insert(shard, found);
        Ok(())
    }
}
