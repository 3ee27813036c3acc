//! `kv info --digest`: compares the data of the members of each shard, at one offset of their log.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures::future::join_all;
use kv::client::Client;
use kv::status::ProblemKind;
use kv_core::placement::names;
use kv_core::{NodeId, Offset, ShardId};
use serde_json::{Value, json};

use super::NodeReport;

/// A digest reads all data of its node.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Number of attempts to find the members at one offset while clients write.
const ROUNDS: u32 = 6;

/// The digests of the members of one shard.
pub(super) struct Comparison {
    shard: ShardId,
    /// The offset at which most of them have answered.
    offset: Offset,
    pub(super) digests: BTreeMap<NodeId, u32>,
    /// The members without a digest at that offset.
    missing: Vec<NodeId>,
}

/// Compares the members of each shard, one shard after the other.
pub(super) async fn all(
    client: &Client,
    nodes: &[NodeReport],
) -> Result<Vec<Comparison>, kv::error::ClientError> {
    let mut comparisons = Vec::new();
    for (&shard, view) in &client.cluster().shards {
        let is_asked = |node: &&NodeReport| view.voters.contains(&node.id) && node.status.is_some();
        let asked = Vec::from_iter(nodes.iter().filter(is_asked));

        let (offset, digests) = digests_at_one_offset(client, &asked).await?;
        let missing = view.voters.iter().copied().filter(|voter| !digests.contains_key(voter));
        comparisons.push(Comparison { shard, offset, missing: missing.collect(), digests });
    }
    Ok(comparisons)
}

/// The members of an idle shard are at one offset. Otherwise they are asked for an offset that lies
/// ahead of them all, further in each round.
async fn digests_at_one_offset(
    client: &Client,
    members: &[&NodeReport],
) -> Result<(Offset, BTreeMap<NodeId, u32>), kv::error::ClientError> {
    let mut best = (Offset::ZERO, BTreeMap::new());
    let mut wanted = None;
    for round in 0..ROUNDS {
        let ask = |node: &&NodeReport| client.digest_of(node.id, DIGEST_TIMEOUT, wanted);

        let mut by_offset: BTreeMap<Offset, BTreeMap<NodeId, u32>> = BTreeMap::new();
        for answer in join_all(members.iter().map(ask)).await {
            let status = match answer {
                Ok(info) => info.status,
                Err(refusal @ kv::error::ClientError::Rejected(_)) => return Err(refusal),
                Err(_) => None,
            };

            // Members that have all lost their data are equal, too. One learns of its loss when it
            // registers.
            let status = status.filter(|status| {
                let problem = status.own_problem.as_ref().map(|problem| problem.kind);
                !status.is_repairing && problem != Some(ProblemKind::Unregistered)
            });
            if let Some((digest, status)) = status.and_then(|it| Some((it.digest?, it))) {
                by_offset.entry(status.gauges.applied).or_default().insert(status.node, digest);
            }
        }

        let found = by_offset.into_iter().chain([best]);
        best = found.max_by_key(|(_, digests)| digests.len()).unwrap_or_default();
        if best.1.len() == members.len() {
            break;
        }

        // The log has grown while the digests were computed.
        let ask = |node: &&NodeReport| client.info_of(node.id, Duration::from_secs(2));
        let answers = join_all(members.iter().map(ask)).await.into_iter().flatten();
        let end = answers.filter_map(|info| info.status).map(|status| status.end.offset).max();
        wanted = end.map(|end| Offset(end.0 + 8_u64.pow(round + 1)));
    }
    Ok(best)
}

impl Comparison {
    /// Whether all members have the same data.
    pub(super) fn is_equal(&self) -> bool {
        self.missing.is_empty() && self.groups().len() == 1
    }

    /// The members with equal digests, the largest group first.
    fn groups(&self) -> Vec<Vec<NodeId>> {
        let mut groups: BTreeMap<u32, Vec<NodeId>> = BTreeMap::new();
        for (node, digest) in &self.digests {
            groups.entry(*digest).or_default().push(*node);
        }

        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
        groups
    }

    /// The members that differ from the largest group. Without one, nobody can tell.
    fn odd_ones(&self) -> Vec<NodeId> {
        match &self.groups()[..] {
            [most, others @ ..] if others.iter().all(|group| group.len() < most.len()) => {
                others.concat()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn as_json(&self) -> Value {
        let ids = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(|node| node.0));
        json!({
            "shard": self.shard.0,
            "offset": self.offset.0,
            "equal": self.is_equal(),
            "odd": ids(&self.odd_ones()),
            "not_compared": ids(&self.missing),
        })
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shard, offset, .. } = self;
        let list = |nodes: &[NodeId]| names(&nodes.iter().copied().collect());
        let (groups, odd) = (self.groups(), self.odd_ones());

        write!(f, "shard {shard}: ")?;
        match &groups[..] {
            [] => write!(f, "no member can be compared")?,
            [all] => write!(f, "the data of {} is the same at offset {offset}", list(all))?,
            [most, ..] if !odd.is_empty() => write!(
                f,
                "the data of {} differs from that of {} at offset {offset}; stop it, and run \
                 `kv repair --from PEER DIR`",
                list(&odd),
                list(most)
            )?,
            _ => write!(
                f,
                "the data of {} differs at offset {offset}, and no majority shows which is right",
                list(&groups.concat())
            )?,
        }

        if !self.missing.is_empty() {
            write!(
                f,
                "; not compared, since down, behind, busy or under repair: {}",
                list(&self.missing)
            )?;
        }
        Ok(())
    }
}
