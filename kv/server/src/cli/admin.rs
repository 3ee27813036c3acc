//! `kv admin`: changes of a running cluster, and recovery by an operator.

mod members;
mod placement;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use kv::coordination::{Coordination, Session};
use kv::fs::FileSystem;
use kv::operator::names;
use kv::operator::restore::{Restored, restore_records};
use kv_core::{NodeId, ShardId, SlotRange};
use kv_server::admin::{AcceptedLoss, accept_loss};
use kv_server::zookeeper::{Identity, ZooKeeper, ZooKeeperAddress};
use serde_json::json;

use super::arguments::{self, seed};
use super::{Exit, data, print};

/// Change the shards, their slots and their replicas, or recover a cluster that cannot recover by
/// itself.
#[derive(Debug, Args)]
pub(super) struct Admin {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Status(placement::Status),
    Rebalance(placement::Rebalance),
    Move(placement::Move),
    RemoveShard(placement::RemoveShard),
    Drain(placement::Drain),
    Undrain(placement::Undrain),
    Abort(placement::Abort),
    AddReplica(members::AddReplica),
    RemoveReplica(members::RemoveReplica),
    Replace(members::Replace),
    SetQuorum(members::SetQuorum),
    AcceptLoss(AcceptLoss),
    RestoreRecords(RestoreRecords),
}

impl Admin {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        match self.command {
            Command::Status(command) => command.run().await,
            Command::Rebalance(command) => command.run().await,
            Command::Move(command) => command.run().await,
            Command::RemoveShard(command) => command.run().await,
            Command::Drain(command) => command.run().await,
            Command::Undrain(command) => command.run().await,
            Command::Abort(command) => command.run().await,
            Command::AddReplica(command) => command.run().await,
            Command::RemoveReplica(command) => command.run().await,
            Command::Replace(command) => command.run().await,
            Command::SetQuorum(command) => command.run().await,
            Command::AcceptLoss(command) => command.run().await,
            Command::RestoreRecords(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
struct Service {
    /// Connect to these ZooKeeper servers, and use the cluster's path in them.
    #[arg(long, value_name = "HOST:PORT[,HOST:PORT...][/CHROOT]")]
    zookeeper: ZooKeeperAddress,
    /// Authenticate to ZooKeeper as the cluster's nodes do. The file has one line, USER:PASSWORD.
    #[arg(long, value_name = "FILE")]
    zookeeper_auth_file: Option<PathBuf>,
    /// Wait at most this long for ZooKeeper, such as `5s`.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "5s")]
    timeout: Duration,
    /// Print the result as one line of JSON.
    #[arg(long)]
    json: bool,
}

impl Service {
    async fn connect(&self) -> anyhow::Result<Box<dyn Session>> {
        let identity = self.zookeeper_auth_file.as_deref();
        let identity = identity.map(Identity::from_file).transpose()?;
        let service = ZooKeeper::new(self.zookeeper.clone(), identity, self.timeout);
        let session = tokio::time::timeout(self.timeout, service.connect()).await;
        match session {
            Ok(Ok(session)) => Ok(session),
            _ => Err(anyhow!(
                "no answer from ZooKeeper at {}; check the address, and that the servers run",
                self.zookeeper
            )),
        }
    }
}

/// Let a shard elect a writer without data that is permanently lost.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin accept-loss --zookeeper 127.0.0.1:2181/splitbrain --shard 0 --lost 1,2 --dry-run

An election needs enough members with intact disks. `kv info` shows which are missing. If their data is
permanently lost, this command gives it up: acknowledged writes that only they had are lost. Enough members
must run, so start replacements with empty directories first. If an abandoned disk returns later, its node
moves the data aside, and copies the data of the others. ZooKeeper keeps a record of the loss, and each node
logs it.")]
struct AcceptLoss {
    /// Accept the loss in this shard.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    shard: u64,
    /// Give up the data of these nodes: all members that do not run or run on a replaced disk.
    #[arg(long, value_name = "NUMBER[,NUMBER...]", value_delimiter = ',', required = true)]
    lost: Vec<u64>,
    /// Print what would be given up, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    service: Service,
}

impl AcceptLoss {
    async fn run(self) -> anyhow::Result<Exit> {
        let session = self.service.connect().await?;
        let lost = self.lost.iter().copied().map(NodeId).collect();
        let now = time::UtcDateTime::now().unix_timestamp();
        let at = u64::try_from(now).unwrap_or_default();
        let shard = ShardId(self.shard);
        let accepted = accept_loss(session.as_ref(), shard, &lost, at, self.dry_run).await;
        session.close().await;
        let AcceptedLoss { lost, kept } = accepted?;
        print(&if self.service.json {
            json!({
                "shard": shard.0,
                "lost": numbers(&lost),
                "kept": numbers(&kept),
                "dry_run": self.dry_run,
            })
            .to_string()
        } else {
            format!(
                "{} the data of {}; shard {shard} continues with the data of {}",
                if self.dry_run { "would give up" } else { "gave up" },
                names(&lost),
                names(&kept)
            )
        });
        Ok(Exit::Done)
    }
}

/// Restore the cluster's records in ZooKeeper from the directories of stopped nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin restore-records --zookeeper 127.0.0.1:2181/splitbrain ./n1 ./n2 ./n3

Use this command if ZooKeeper has lost its data, and the nodes still have theirs. Stop all nodes first. Name
the directories of all shards. If they are on several machines, run the command on each of them, until it
reports that the shards continue. Then start the nodes: they elect writers, and no acknowledged write is
lost.")]
struct RestoreRecords {
    /// Data directories of stopped nodes, as given to `kv serve --data`.
    #[arg(value_name = "DIR", required = true)]
    directories: Vec<PathBuf>,
    /// Restore the shards even if too few of their members are known. Use this only if the others
    /// are lost for good.
    #[arg(long)]
    others_are_lost: bool,
    #[command(flatten)]
    service: Service,
}

impl RestoreRecords {
    async fn run(self) -> anyhow::Result<Exit> {
        let directories = self.directories.iter().map(|dir| data::open(dir));
        let directories: Vec<Arc<dyn FileSystem>> = directories.collect::<Result<_, _>>()?;
        let session = self.service.connect().await?;
        let restored =
            restore_records(session.as_ref(), &directories, self.others_are_lost, seed()).await;
        session.close().await;
        let restored = restored?;
        print(&if self.service.json {
            restored_as_json(&restored)
        } else {
            restored_as_text(&restored)
        });
        Ok(Exit::Done)
    }
}

fn restored_as_json(restored: &Restored) -> String {
    let shards = restored.shards.iter().map(|(shard, (epoch, voters))| {
        json!({
            "shard": shard.0,
            "epoch": epoch.0,
            "voters": numbers(voters),
            "missing": restored.incomplete.get(shard).map(numbers).unwrap_or_default(),
        })
    });
    json!({
        "cluster": format!("{:016x}", restored.cluster),
        "restored": restored.is_complete(),
        "shards": shards.collect::<Vec<_>>(),
        "nodes": numbers(&restored.nodes),
    })
    .to_string()
}

fn restored_as_text(restored: &Restored) -> String {
    let (cluster, nodes) = (restored.cluster, names(&restored.nodes));
    if restored.is_complete() {
        let mut lines = vec![format!(
            "restored the records of cluster {cluster:016x} from the data of {nodes}"
        )];
        let shards = restored.shards.iter().map(|(shard, (epoch, voters))| {
            let voters = names(voters);
            format!("shard {shard} continues from epoch {epoch} with {voters}")
        });
        lines.extend(shards);
        return lines.join("\n");
    }
    let mut lines = vec![format!(
        "the data of {nodes} is known, and more is needed; run this command for further directories, too:"
    )];
    let incomplete = restored.incomplete.iter();
    lines.extend(incomplete.map(|(shard, others)| {
        let others = names(others);
        format!("shard {shard} needs more of its members: {others}")
    }));
    if !restored.missing.is_empty() {
        let missing = restored.missing.iter().map(SlotRange::to_string);
        let missing = missing.collect::<Vec<_>>().join(", ");
        lines.push(format!("the slots {missing} belong to other shards"));
    }
    lines.join("\n")
}

fn numbers(nodes: &BTreeSet<NodeId>) -> Vec<u64> {
    nodes.iter().map(|node| node.0).collect()
}
