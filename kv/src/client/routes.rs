//! Routing table of a client: the cluster map, with corrections from the nodes' replies.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::{NodeId, ShardId, Slot};
use rand::{Rng, RngExt as _};

use super::ReplicaChoice;
use crate::status::{ClusterMap, ShardView};

/// Cluster map and its corrections.
#[derive(Clone, Debug, Default)]
pub(super) struct Routes {
    map: ClusterMap,
    /// Addresses of new writers, from redirects since the map was fetched.
    writers: BTreeMap<ShardId, String>,
    /// As `writers`, for single slots that have moved to another shard.
    moved: BTreeMap<Slot, String>,
}

/// Orders the members of a shard for a read of level `replica`. The lowest rank is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_failed: bool,
    is_writer: bool,
}

impl Routes {
    /// Returns the map, without its corrections.
    pub(super) fn map(&self) -> &ClusterMap {
        &self.map
    }

    /// Returns the shard that owns a slot.
    pub(super) fn shard(&self, slot: Slot) -> Option<ShardId> {
        self.map.owner(slot)
    }

    /// Returns the address of a slot's writer, for writes and for reads of every level but
    /// `replica`.
    pub(super) fn writer(&self, slot: Slot) -> Option<String> {
        let redirected = self.moved.get(&slot).or_else(|| self.writers.get(&self.map.owner(slot)?));
        if let Some(address) = redirected {
            return Some(address.clone());
        }

        let writer = self.view(slot)?.writer?;
        self.map.nodes.get(&writer).cloned()
    }

    /// Returns the address of a replica of a slot, for reads of level `replica`. Failed replicas
    /// and the writer are chosen only if there is no other member.
    pub(super) fn replica(
        &self,
        slot: Slot,
        choice: ReplicaChoice,
        failed: &BTreeSet<String>,
        rng: &mut impl Rng,
    ) -> Option<String> {
        let view = self.view(slot)?;
        if let ReplicaChoice::Node(node) = choice {
            return self.map.nodes.get(&node).cloned();
        }

        let members: Vec<(Rank, &String)> = view
            .voters
            .iter()
            .filter_map(|voter| {
                let address = self.map.nodes.get(voter)?;
                let rank = Rank {
                    has_failed: failed.contains(address),
                    is_writer: view.writer == Some(*voter),
                };
                Some((rank, address))
            })
            .collect();

        let best_rank = members.iter().map(|(rank, _)| *rank).min()?;
        let best: Vec<_> = members.iter().filter(|(rank, _)| *rank == best_rank).collect();
        let (_, address) = best.get(rng.random_range(0..best.len()))?;
        Some((*address).clone())
    }

    /// Merges the cluster map of a node. For each shard, the higher epoch wins: a node that was
    /// disconnected has old data. The map replaces the redirects, since it is fetched when they
    /// have failed.
    pub(super) fn merge(&mut self, map: ClusterMap) {
        self.map.id = self.map.id.or(map.id);
        if !map.nodes.is_empty() {
            self.map.nodes = map.nodes;
            self.map.down = map.down;
            self.map.nodes_needed = map.nodes_needed;
        }

        let listed: BTreeSet<ShardId> = map.shards.keys().copied().collect();
        for (shard, view) in map.shards {
            let known = self.map.shards.get(&shard).map(|known| known.epoch);
            if known.is_none_or(|known| known <= view.epoch) {
                self.writers.remove(&shard);
                self.moved.clear();
                self.map.shards.insert(shard, view);
            }
        }

        // A shard that is not listed was removed, unless the node has not seen it yet. Then it is
        // still the latest owner of its slots.
        let unlisted: Vec<ShardId> =
            self.map.shards.keys().copied().filter(|shard| !listed.contains(shard)).collect();
        for shard in unlisted {
            if !(0..).map_while(Slot::new).any(|slot| self.map.owner(slot) == Some(shard)) {
                self.map.shards.remove(&shard);
            }
        }
    }

    /// Follows a redirect for a slot. Returns whether the address of that writer is known.
    pub(super) fn redirect(&mut self, slot: Slot, writer: NodeId) -> bool {
        let Some(address) = self.map.nodes.get(&writer).cloned() else {
            return false;
        };

        let shard = self.map.owner(slot);
        let is_member = |shard: &ShardId| self.map.shards[shard].voters.contains(&writer);
        match shard.filter(is_member) {
            Some(shard) => {
                self.moved.remove(&slot);
                self.writers.insert(shard, address);
            }
            // The writer is not a known voter of the slot's shard, so only this slot may have
            // moved.
            None => {
                self.moved.insert(slot, address);
            }
        }
        true
    }

    /// Notes that a node has served a request. If a redirect led there and the slot has not moved,
    /// the shard's members have changed since the map was made, and that node is the writer of the
    /// whole shard.
    pub(super) fn served(&mut self, slot: Slot, shard: ShardId, address: &str) {
        let is_redirect = self.moved.get(&slot).is_some_and(|to| to == address);
        if is_redirect && self.map.owner(slot) == Some(shard) {
            self.moved.remove(&slot);
            self.writers.insert(shard, address.to_owned());
        }
    }

    /// Removes the corrections that led to an address.
    pub(super) fn forget(&mut self, address: &str) {
        self.writers.retain(|_, writer| writer != address);
        self.moved.retain(|_, writer| writer != address);
    }

    fn view(&self, slot: Slot) -> Option<&ShardView> {
        self.map.shards.get(&self.map.owner(slot)?)
    }
}
