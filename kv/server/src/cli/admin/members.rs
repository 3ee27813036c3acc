//! `kv admin add-replica`, `remove-replica`, `replace` and `set-quorum`.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use kv::operator::members::{MemberChange, PlannedMembers, change_members, has_taken_effect};
use kv::operator::names;
use kv_core::{Membership, NodeId, ShardId};
use serde_json::json;
use tokio::time::Instant;

use super::{Exit, Service, numbers, print};
use crate::cli::arguments;

/// Interval at which the shard record is read until it shows the change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Add a replica to a shard.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin add-replica 4 --zookeeper 127.0.0.1:2181/splitbrain

The node must run and be idle. It copies the data first, and counts only after that. The shard serves
meanwhile.")]
pub(super) struct AddReplica {
    /// Add this node.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    options: Options,
}

/// Remove a replica from a shard.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin remove-replica 3 --zookeeper 127.0.0.1:2181/splitbrain

If the node is the writer, it hands over its role first. It may be down. Stop it after this command, and
start it with an empty directory if it is to join another shard.")]
pub(super) struct RemoveReplica {
    /// Remove this node.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    options: Options,
}

/// Replace a replica of a shard by another node.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin replace 3 --with 4 --zookeeper 127.0.0.1:2181/splitbrain

The new node copies the data before the old one leaves. The old one may be down, even if writes need all
replicas.")]
pub(super) struct Replace {
    /// Remove this node.
    #[arg(value_name = "NODE")]
    node: u64,
    /// Add this node.
    #[arg(long, value_name = "NODE")]
    with: u64,
    #[command(flatten)]
    options: Options,
}

/// Change the number of replicas that must have a write before it is acknowledged.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin set-quorum 2 --zookeeper 127.0.0.1:2181/splitbrain")]
pub(super) struct SetQuorum {
    /// The new write quorum, the writer included.
    #[arg(value_name = "NUMBER")]
    quorum: usize,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Options {
    /// Change this shard.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    shard: u64,
    /// Print what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Wait at most this long until the change is in effect. The cluster continues with it in any
    /// case.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "10m")]
    wait: Duration,
    #[command(flatten)]
    service: Service,
}

impl AddReplica {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let change = MemberChange::Add(NodeId(self.node));
        self.options.run(change).await
    }
}

impl RemoveReplica {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let change = MemberChange::Remove(NodeId(self.node));
        self.options.run(change).await
    }
}

impl Replace {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let (node, with) = (NodeId(self.node), NodeId(self.with));
        let change = MemberChange::Replace { node, with };
        self.options.run(change).await
    }
}

impl SetQuorum {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        self.options.run(MemberChange::SetQuorum(self.quorum)).await
    }
}

impl Options {
    async fn run(self, change: MemberChange) -> anyhow::Result<Exit> {
        let shard = ShardId(self.shard);
        let session = self.service.connect().await?;
        let planned = change_members(session.as_ref(), shard, change, self.dry_run).await?;
        let mut epoch = None;
        if !self.dry_run {
            if !self.service.json {
                eprintln!("changing {planned}");
            }
            let deadline = Instant::now() + self.wait;
            while epoch.is_none() && Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
                let record = has_taken_effect(session.as_ref(), shard).await?;
                epoch = record.map(|record| record.epoch);
            }
        }
        session.close().await;
        if epoch.is_none() && !self.dry_run {
            bail!(
                "the change is not in effect yet; the cluster continues with it, and `kv info` shows the joining nodes"
            );
        }
        let PlannedMembers { before, after, .. } = &planned;
        print(&match (self.service.json, epoch) {
            (true, _) => json!({
                "shard": shard.0,
                "before": members_as_json(before),
                "after": members_as_json(after),
                "epoch": epoch.map(|epoch| epoch.0),
                "dry_run": self.dry_run,
            })
            .to_string(),
            (false, Some(epoch)) => format!(
                "shard {shard} has the replicas {} and a write quorum of {} from epoch {epoch} on",
                names(&after.voters),
                after.write_quorum
            ),
            (false, None) => format!("would change {planned}"),
        });
        Ok(Exit::Done)
    }
}

fn members_as_json(members: &Membership) -> serde_json::Value {
    json!({ "voters": numbers(&members.voters), "write_quorum": members.write_quorum })
}
