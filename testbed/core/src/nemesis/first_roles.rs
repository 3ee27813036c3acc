//! The targets `first_leader`, `first_follower` and so on, which follow nodes through elections.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::cluster::{Cluster, Roles, Shard};
use crate::spec::scenario::{PartId, Pick, Target};

/// Each shard as it was when a fault first named one of its first roles, and found a leader.
#[derive(Default)]
pub(super) struct FirstRoles(Mutex<BTreeMap<u16, Shard>>);

impl FirstRoles {
    /// The present roles of a cluster, and the first ones among the wanted targets.
    pub(super) async fn with_present(&self, cluster: &dyn Cluster, wanted: &[Target]) -> Roles {
        // To ask for a leader would delay a fault in the middle of an election.
        let mut unknown = wanted.to_vec();
        unknown.retain(|target| self.holder(*target, &Roles::default()).is_none());
        let mut roles = cluster.roles(&unknown).await;

        for &target in wanted {
            if let Some(node) = self.holder(target, &roles) {
                roles.named.insert(target, [node].into());
            }
        }
        roles
    }

    fn holder(&self, target: Target, present: &Roles) -> Option<u64> {
        let Target::Of(PartId::Shard(number), Pick::First(place)) = target.in_full() else {
            return None;
        };

        let mut shards = self.0.lock();
        if let Some(shard) = present.shards.get(&number).filter(|shard| shard.leader.is_some()) {
            shards.entry(number).or_insert_with(|| shard.clone());
        }
        shards.get(&number)?.holder(place.checked_sub(1).map_or(Pick::Leader, Pick::Follower))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_roles_stay_with_their_nodes_after_an_election() {
        let first = FirstRoles::default();
        let holder = |place, leader| {
            let shards = [(0, Shard { leader, members: (1..=3).collect() })].into();
            first.holder(Target::nodes(Pick::First(place)), &Roles { shards, ..Roles::default() })
        };

        assert_eq!(holder(0, None), None);
        assert_eq!(holder(1, Some(2)), Some(1));
        assert_eq!([0, 1, 2].map(|place| holder(place, Some(3))), [2, 1, 3].map(Some));
        assert_eq!(holder(0, None), Some(2));
    }
}
