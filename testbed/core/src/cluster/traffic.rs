//! How the machines of a cluster use each other. A command does not say which servers its requests
//! have reached, but the network knows.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Endpoint;

/// A TCP port of a server, as one other machine uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Upstream {
    /// The machine that connects.
    pub client: Endpoint,
    /// The machine that listens.
    pub server: Endpoint,
    /// The port on which it listens.
    pub port: u16,
}

impl Upstream {
    /// Whether both may be replicas of one service, since the same client uses the same port.
    pub(crate) fn is_like(self, other: Self) -> bool {
        (self.client, self.port) == (other.client, other.port)
    }
}

/// The use of the network up to some moment. It is empty if the backend cannot tell.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    /// Each upstream to which its client has tried to connect, with the number of its replies.
    pub replies: BTreeMap<Upstream, u64>,
    /// The ids of the connections that programs have opened and not closed, also the broken ones.
    pub connections: BTreeSet<u64>,
}

impl Traffic {
    /// The upstreams that have replied since an earlier moment.
    pub(crate) fn answered_since(&self, earlier: &Self) -> BTreeSet<Upstream> {
        let mut answered = BTreeSet::new();
        for (upstream, count) in &self.replies {
            if *count > earlier.replies.get(upstream).copied().unwrap_or(0) {
                answered.insert(*upstream);
            }
        }
        answered
    }

    /// The number of replies that the clients have got since an earlier moment.
    pub(crate) fn replies_to_clients(&self, earlier: &Self) -> u64 {
        let all = |traffic: &Self| {
            let own = traffic.replies.iter().filter(|(one, _)| one.client == Endpoint::Clients);
            own.map(|(_, count)| count).sum::<u64>()
        };
        all(self).saturating_sub(all(earlier))
    }

    /// The number of replicas among which a client chooses, if some of them have replied since an
    /// earlier moment and others have not. Otherwise 0.
    pub(crate) fn partly_used_replicas(&self, earlier: &Self) -> usize {
        let answered = self.answered_since(earlier);
        let count_if_partly_used = |used: &Upstream| {
            let replicas = Vec::from_iter(self.replies.keys().filter(|one| one.is_like(*used)));
            if replicas.iter().all(|one| answered.contains(one)) { 0 } else { replicas.len() }
        };
        answered.iter().map(count_if_partly_used).max().unwrap_or(0)
    }
}
