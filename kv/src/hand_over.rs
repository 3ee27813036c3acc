//! Hands the writer's role to another member, on an operator's request or before a shutdown (R17).
//!
//! The writer answers the writes that it has accepted, releases the role, and runs the election.
//! Clients retry later requests at the new writer, so none fails.

use std::time::Duration;

use kv_core::placement::{Refused, names};
use kv_core::{Epoch, Fencing, NodeId, Offset, ShardId};
use tokio::time::Instant;

use crate::forward::Forwarder;
use crate::handle::{DriverRequest, NodeHandle};
use crate::operator::CommandError;
use crate::status::{ClusterMap, ShardView, Status};

/// Interval at which the writer is requested to step down. A rollback makes it a writer again, so
/// one request is not enough.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Poll interval for the new writer.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time within which a successor must have the entries that were committed at the request.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// Time within which it must then answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Time within which a hand-over must be complete.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(1500);

/// What happened to the writer role during a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownResult {
    NotWriter,
    NoOtherMember,
    /// The given node is the writer now, and its first commit has reached the stopped node.
    SteppedDown(NodeId),
    /// No other member became the writer in time. The others hold an election as soon as the
    /// session ends, which happens immediately.
    NoSuccessor,
}

/// Returns the shard that a hand-over is about, or why it is not possible.
pub(crate) fn shard_of(
    map: &ClusterMap,
    shard: Option<ShardId>,
    to: Option<NodeId>,
) -> Result<(ShardId, &ShardView), Refused> {
    let is_meant = |(id, view): &(&ShardId, &ShardView)| match (shard, to) {
        (Some(shard), _) => **id == shard,
        (None, Some(to)) => view.voters.contains(&to),
        (None, None) => true,
    };

    let why = match (&Vec::from_iter(map.shards.iter().filter(is_meant))[..], shard, to) {
        ([], Some(shard), _) => format!("there is no shard {shard}; see `kv admin status`"),
        ([], None, Some(to)) => format!("{to} is a voter of no shard; see `kv admin status`"),
        ([], None, None) => "there are no shards yet".to_owned(),
        ([_, _, ..], ..) => "there are several shards; name one with --shard or --to".to_owned(),
        ([(_, view)], ..) if view.fencing != Fencing::Epoch => {
            "the unfenced protocol could lose writes in a hand-over".to_owned()
        }
        ([(shard, view)], _, Some(to)) if !view.voters.contains(&to) => {
            format!("{to} is no voter of shard {shard}, which has {}", names(&view.voters))
        }
        ([(shard, view)], _, None) if view.voters.len() == 1 => {
            format!("shard {shard} has no other member; add one with `kv admin add-replica`")
        }
        ([_], _, Some(to)) if map.down.contains(&to) => format!("{to} is not running"),
        ([(shard, view)], ..) => return Ok((**shard, view)),
    };
    Err(Refused(why))
}

/// Hands the role of this node to `to`, or to the member with the longest log. Returns the new
/// writer, or `None` if the role has not reached it; the caller may then try again.
pub(crate) async fn hand_over(
    node: &NodeHandle,
    peers: &Forwarder,
    to: Option<NodeId>,
) -> Result<Option<NodeId>, CommandError> {
    // Without the service there is no election, and the shard would be left without a writer.
    node.commands()?.overview().await?;

    let Some(successor) = caught_up(node, to).await? else { return Ok(None) };

    // In an idle shard, a member that has just stopped still seems to have caught up.
    let asking =
        async { peers.session(ANSWER_TIMEOUT).await?.info_of(successor, ANSWER_TIMEOUT).await };
    if !asking.await.is_ok_and(|info| info.status.is_some()) {
        let why = format!("{successor} does not answer, so {} stays the writer", node.node);
        return Err(Refused(why).into());
    }

    Ok(match step_down(node, Some(successor), HAND_OVER_TIMEOUT).await {
        ShutdownResult::SteppedDown(writer) if to.is_none_or(|to| to == writer) => Some(writer),
        _ => None,
    })
}

/// Waits until a successor has what is committed now, while writes continue. `None` if this node is
/// not the writer.
async fn caught_up(node: &NodeHandle, to: Option<NodeId>) -> Result<Option<NodeId>, Refused> {
    let started = Instant::now();
    let mut needed = None;
    while started.elapsed() < CATCH_UP_TIMEOUT {
        let status = node.status().await.filter(|status| status.writer_of.is_some());
        let Some(status) = status else { return Ok(None) };
        let needed = *needed.get_or_insert(status.committed);

        let map = node.cluster();
        let may_succeed = |member: NodeId| {
            let is_voter = status.view(&map).is_some_and(|view| view.voters.contains(&member));
            is_voter && !map.down.contains(&member) && to.is_none_or(|to| to == member)
        };
        let followers = status.gauges.followers.iter();
        let ready =
            followers.filter(|follower| may_succeed(follower.node) && follower.matched >= needed);
        if let Some(best) = ready.max_by_key(|follower| follower.matched) {
            return Ok(Some(best.node));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let who = to.map_or_else(|| "every other member".to_owned(), |to| to.to_string());
    Err(Refused(format!(
        "{who} is down or behind, so {} stays the writer; see `kv info`",
        node.node
    )))
}

/// Requests the writer on this node to step down until another one is established.
pub(crate) async fn step_down(
    node: &NodeHandle,
    successor: Option<NodeId>,
    timeout: Duration,
) -> ShutdownResult {
    let started = Instant::now();
    let mut requested_at: Option<Instant> = None;
    while started.elapsed() < timeout {
        let Some(status) = node.status().await else {
            return ShutdownResult::NotWriter; // The node has stopped by itself.
        };

        let map = node.cluster();
        let view = status.shard.and_then(|shard| map.shards.get(&shard));
        let Some(view) = view.filter(|view| view.voters.contains(&node.node)) else {
            return ShutdownResult::NotWriter;
        };

        match view.writer {
            Some(writer) if writer == node.node => {
                if view.voters.len() == 1 {
                    return ShutdownResult::NoOtherMember;
                }
                if requested_at.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL) {
                    requested_at = Some(Instant::now());
                    node.send(DriverRequest::StepDown(successor)).await;
                }
            }
            _ if requested_at.is_none() => return ShutdownResult::NotWriter,
            // A quorum may need this node until the new writer has committed in its own epoch.
            Some(writer) if epoch_of(&status, status.committed) >= Some(view.epoch) => {
                return ShutdownResult::SteppedDown(writer);
            }
            _ => {}
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
    ShutdownResult::NoSuccessor
}

/// Returns the epoch of the log's entry at an offset.
fn epoch_of(status: &Status, offset: Offset) -> Option<Epoch> {
    status
        .runs
        .iter()
        .find(|(_, first, last)| (*first..=*last).contains(&offset))
        .map(|(epoch, _, _)| *epoch)
}
