//! The end of a run: a key for the probe of each shard, a read of every range of slots, and the
//! state of each member after a quiet period.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kv::client::Client;
use kv::status::Status;
use kv_core::placement::Overview;
use kv_core::{Level, SlotRange, slot_of};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::data::PROBE_PREFIX;
use crate::number;

/// Quiet period before the members' states are compared: several heartbeats of an idle writer.
pub const SILENCE: Duration = Duration::from_secs(3);

/// Status of each node that is up, by its id.
pub type Statuses = BTreeMap<u64, Status>;

/// The slots of each shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Placement(Vec<(u32, Vec<SlotRange>)>);

impl From<&Overview> for Placement {
    fn from(cluster: &Overview) -> Self {
        let shards = cluster.shards.iter();
        Self(shards.map(|shard| (number(shard.shard), shard.slots.clone())).collect())
    }
}

impl Placement {
    /// The placement of a new cluster.
    #[must_use]
    pub fn even(shards: u16) -> Self {
        let ranges = SlotRange::partition(shards).unwrap_or_default();
        Self((0..).zip(ranges).map(|(shard, range)| (shard, vec![range])).collect())
    }

    /// For each shard that has slots, one of its keys that no client uses.
    #[must_use]
    pub fn probe_keys(&self) -> Vec<(u32, String)> {
        let mut keys = Vec::new();
        for (shard, ranges) in &self.0 {
            if let Some(range) = ranges.first() {
                keys.push((*shard, key_in(*range)));
            }
        }
        keys
    }

    /// Whether every shard has a writer that serves.
    #[must_use]
    pub fn is_served(&self, statuses: &Statuses) -> bool {
        self.0.iter().all(|(shard, _)| writer(statuses, *shard).is_some())
    }

    /// Reads a key at both ends of each range. Returns the first slot that is not served in time.
    pub async fn unreadable_slot(&self, mut client: Client, within: Duration) -> Option<u16> {
        client.set_timeout(within);
        let ranges = self.0.iter().flat_map(|(_, ranges)| ranges);
        let slots: Vec<u16> = ranges.flat_map(|range| [range.start(), range.end() - 1]).collect();

        for slot in slots {
            let key = key_in(SlotRange::new(slot, slot + 1)?);
            if client.get(key.into(), Level::Quorum).await.ok().is_none() {
                return Some(slot);
            }
        }
        None
    }

    /// The events `final_log` of each writer and `final_state` of each member.
    pub fn final_events(
        &self,
        statuses: &Statuses,
        members: impl Fn(u32) -> BTreeSet<u64>,
        quiet: Duration,
    ) -> Vec<Value> {
        let mut events = Vec::new();
        for (shard, _) in &self.0 {
            if let Some((node, status)) = writer(statuses, *shard) {
                events.push(json!({
                    "event": "final_log",
                    "node": node,
                    "shard": shard,
                    "runs": status.runs,
                    "committed": status.committed,
                }));
            }

            for node in members(*shard) {
                let status = statuses.get(&node);
                events.push(json!({
                    "event": "final_state",
                    "node": node,
                    "shard": shard,
                    "epoch": status.and_then(committed_epoch).unwrap_or(0),
                    "committed": status.map_or(0, |status| status.committed.0),
                    "digest": status.and_then(|status| status.digest).unwrap_or(0),
                    "live": status.is_some(),
                    "quiet_ns": u64::try_from(quiet.as_nanos()).unwrap_or(u64::MAX),
                }));
            }
        }
        events
    }
}

/// The epoch of a member's last committed entry, if its log has that entry.
fn committed_epoch(status: &Status) -> Option<u64> {
    let (epoch, ..) =
        status.runs.iter().find(|(_, first, last)| (*first..=*last).contains(&status.committed))?;
    Some(epoch.0)
}

/// Serving writer of a shard, if there is one. If several nodes claim the role, the one with the
/// highest epoch.
fn writer(statuses: &Statuses, shard: u32) -> Option<(u64, &Status)> {
    statuses
        .iter()
        .map(|(node, status)| (*node, status))
        .filter(|(_, status)| status.shard.map(number) == Some(shard) && status.writer_of.is_some())
        .max_by_key(|(node, status)| (status.writer_of, status.committed, *node))
}

/// A key in one of these slots that no client uses.
fn key_in(slots: SlotRange) -> String {
    let mut candidates = (0..).map(|number| format!("{PROBE_PREFIX}{number}"));
    let key = candidates.find(|key| slots.contains(slot_of(key.as_bytes())));
    key.expect("some key hashes into every slot")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_has_a_probe_key_of_its_own_slots() {
        for shards in [1, 2, 5] {
            let keys = Placement::even(shards).probe_keys();
            let ranges = SlotRange::partition(shards).unwrap();

            assert_eq!(keys.len(), ranges.len());
            for (shard, key) in keys {
                assert!(ranges[shard as usize].contains(slot_of(key.as_bytes())));
            }
        }
    }
}
