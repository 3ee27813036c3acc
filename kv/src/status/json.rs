//! The cluster map as JSON, for all interfaces that show it.

use serde_json::{Value, json};

use super::ClusterMap;

impl ClusterMap {
    /// Returns the shards as JSON, ordered by id.
    #[must_use]
    pub fn shards_as_json(&self) -> Vec<Value> {
        let shards = self.shards.iter().map(|(shard, view)| {
            let voters = view.voters.iter().map(|voter| voter.0);
            let joining = view.joining.iter().map(|node| node.0);
            let slots = view.slots.iter().map(|owned| [owned.range.start(), owned.range.end()]);
            json!({
                "shard": shard.0,
                "epoch": view.epoch.0,
                "writer": self.writer(view).map(|writer| writer.0),
                "voters": voters.collect::<Vec<_>>(),
                "joining": joining.collect::<Vec<_>>(),
                "write_quorum": view.write_quorum,
                "slots": slots.collect::<Vec<_>>(),
                "fencing": view.fencing.name(),
                "migrations": view.migrations,
            })
        });
        shards.collect()
    }
}
