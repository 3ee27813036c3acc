//! `kv admin`: operator commands, which any node accepts, and recovery of lost records.

mod recovery;

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use kv::client::{AdminError, Client};
use kv_core::migration::MigrationId;
use kv_core::placement::{Accepted, Command, PlacementMode};
use kv_core::{NodeId, ShardId, SlotRange};
use serde_json::json;

use super::arguments::{self, Target, node_id, seed};
use super::{Exit, print, print_error};

/// Manage shards, slots and replicas, or recover a cluster.
#[derive(Debug, Args)]
#[command(after_help = "\
Each command submits a request, which the cluster completes even if the command is interrupted. A
command that conflicts with a pending request is refused. The runbook (docs/store/runbook.md) explains
when to use which command.

Exit codes: 0 the change is in effect; 1 the request was refused, withdrawn, or is still pending;
2 usage error; 3 the request may or may not have been accepted.")]
pub(super) struct Admin {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show shards, idle nodes and pending requests.
    Status(Cluster),
    #[command(flatten)]
    Change(Change),
    HandOver(HandOver),
    Describe(recovery::Describe),
    RestoreRecords(recovery::RestoreRecords),
}

/// Hand the writer's role of a shard to another member.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv admin hand-over --shard 1
  kv admin hand-over --to 3

The writer answers the writes that it has accepted, and then releases the role. Clients wait for a
moment, and no request fails.")]
struct HandOver {
    /// Change the writer of this shard [default: the shard of --to, or the only shard].
    #[arg(long, value_name = "NUMBER", value_parser = shard_id)]
    shard: Option<ShardId>,
    /// Make this node the writer [default: the member with the longest log].
    #[arg(long, value_name = "NODE", value_parser = node_id)]
    to: Option<NodeId>,
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Debug, Subcommand)]
enum Change {
    /// Create shards from idle nodes and spread the slots evenly over all shards.
    Rebalance(Options),
    /// Create shards from idle nodes and move their share of the slots to them.
    #[command(after_help = "\
Start the new nodes first, with empty data directories. A new shard gets the replication factor and
write quorum of the first shard. Clients can read and write while the slots move.")]
    AddShards(Options),
    /// Move slots to a shard.
    #[command(after_help = "\
Example:
  kv admin move 0..256 --to 1

A key belongs to slot crc32(key) % 1024. The end of a range is exclusive.")]
    Move {
        /// Slot ranges to move, such as `0..256`.
        #[arg(value_name = "FIRST..END", value_parser = arguments::slots, required = true)]
        slots: Vec<SlotRange>,
        /// Move the slots to this shard.
        #[arg(long, value_name = "SHARD", value_parser = shard_id)]
        to: ShardId,
        #[command(flatten)]
        options: Options,
    },
    /// Move a shard's slots to the other shards, then remove it.
    #[command(
        after_help = "The shard ID is never reused. The nodes need empty data directories to join another \
         shard."
    )]
    RemoveShard {
        /// Shard to remove.
        #[arg(value_parser = shard_id)]
        shard: ShardId,
        #[command(flatten)]
        options: Options,
    },
    /// Replace a node with an idle one, and keep it idle until `undrain`.
    Drain(OfNode),
    /// Allow a drained node to join a shard again.
    Undrain(OfNode),
    /// Add a replica to a shard.
    #[command(after_help = "\
Example:
  kv admin add-replica 4

The node must be running and idle. It counts towards quorums only after it has copied the data. The
shard stays available during the change.")]
    AddReplica(Replica),
    /// Remove a replica from a shard.
    #[command(after_help = "The node may be down. If it is the writer, it steps down first.")]
    RemoveReplica(Replica),
    /// Replace a replica with another node.
    #[command(after_help = "\
Example:
  kv admin replace 3 --with 4

The new node copies the data before the old one is removed. The old node may be down, even if the
write quorum includes all replicas.")]
    Replace {
        /// Node to remove.
        #[arg(value_parser = node_id)]
        node: NodeId,
        /// Add this node.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        with: NodeId,
        #[command(flatten)]
        of: OfShard,
    },
    /// Change the write quorum of a shard.
    SetQuorum {
        /// Number of members, including the writer, that must store a write before it is
        /// acknowledged.
        #[arg(value_name = "NUMBER")]
        quorum: usize,
        #[command(flatten)]
        of: OfShard,
    },
    /// Choose whether idle nodes are assigned to shards automatically.
    SetPlacement {
        /// Placement mode.
        mode: Mode,
        #[command(flatten)]
        options: Options,
    },
    /// Withdraw a pending request; completed steps are not undone.
    Withdraw {
        /// Request number, as shown by `kv admin status`.
        request: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Abort a migration by withdrawing its request; the slots stay where they are.
    Abort {
        /// Migration number, as shown by `kv admin status`.
        migration: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Accept permanent data loss so that a shard can elect a writer.
    #[command(after_help = "\
Example:
  kv admin accept-loss --lost 1,2 --dry-run

An election needs a quorum of members with intact disks; `kv info` shows which are missing. If their
data is gone for good, this command lets the shard continue without it. Acknowledged writes that
only those members stored are lost. This cannot be undone.

An election quorum must be running, so first restart the lost members with empty data directories.
If an abandoned disk comes back later, its node moves the old data aside and copies the current data
from the other members.")]
    AcceptLoss {
        /// Give up the data of these nodes; list every member that is down or has a replaced disk.
        #[arg(long, value_name = "NODE[,NODE...]", value_delimiter = ',', value_parser = node_id, required = true)]
        lost: Vec<NodeId>,
        #[command(flatten)]
        of: OfShard,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mode {
    /// Idle nodes replace missing members and form new shards
    Automatic,
    /// Only `kv admin` commands change the placement
    OnRequest,
}

#[derive(Debug, Args)]
struct OfNode {
    /// Node ID.
    #[arg(value_parser = node_id)]
    node: NodeId,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Replica {
    /// Node ID.
    #[arg(value_parser = node_id)]
    node: NodeId,
    /// Change the write quorum in the same step [default: unchanged].
    #[arg(long, value_name = "NUMBER")]
    write_quorum: Option<usize>,
    #[command(flatten)]
    of: OfShard,
}

#[derive(Debug, Args)]
struct OfShard {
    /// Change this shard [default: the shard of the given node, or the only shard].
    #[arg(long, value_name = "NUMBER", value_parser = shard_id)]
    shard: Option<ShardId>,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Options {
    /// Print the plan without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Wait this long for the change to take effect; the cluster continues with it afterwards.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "1h")]
    wait: Duration,
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Debug, Args)]
struct Cluster {
    #[command(flatten)]
    target: Target,
}

/// Parses a shard ID, with or without the prefix `s`.
fn shard_id(text: &str) -> Result<ShardId, &'static str> {
    let number = text.trim_prefix('s').parse();
    number.map(ShardId).map_err(|_| "expected a shard ID, such as 1 or s1")
}

impl Admin {
    /// Whether the command submits a request to change the cluster.
    pub(super) fn is_change(&self) -> bool {
        matches!(&self.action, Action::Change(_) | Action::HandOver(_))
    }

    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        match self.action {
            Action::Status(cluster) => cluster.print_status().await,
            Action::Change(change) => change.run().await,
            Action::HandOver(hand_over) => hand_over.run().await,
            Action::Describe(describe) => describe.run().await,
            Action::RestoreRecords(restore) => restore.run().await,
        }
    }
}

/// The exit code of a command that changes the cluster.
fn exit_of(result: Result<(), AdminError>) -> anyhow::Result<Exit> {
    match result {
        Ok(()) => Ok(Exit::Done),
        Err(error @ AdminError::Unknown(_)) => {
            print_error(&error.to_string(), None);
            Ok(Exit::Unknown)
        }
        Err(error) => Err(error.into()),
    }
}

impl HandOver {
    async fn run(self) -> anyhow::Result<Exit> {
        let handed = self.cluster.client()?.hand_over(self.shard, self.to).await;
        exit_of(handed.map(|(shard, writer)| {
            print(&if self.cluster.target.json {
                json!({ "shard": shard.0, "writer": writer.0 }).to_string()
            } else {
                format!("done: {writer} is the writer of shard {shard}")
            });
        }))
    }
}

impl Change {
    async fn run(self) -> anyhow::Result<Exit> {
        let (command, options) = self.into_command();
        exit_of(options.run(&command, options.cluster.client()?).await)
    }

    fn into_command(self) -> (Command, Options) {
        match self {
            Self::Rebalance(options) => (Command::Rebalance, options),
            Self::AddShards(options) => (Command::AddShards, options),
            Self::Move { slots, to, options } => (Command::Move { slots, to }, options),
            Self::RemoveShard { shard, options } => (Command::RemoveShard(shard), options),
            Self::Drain(OfNode { node, options }) => (Command::Drain(node), options),
            Self::Undrain(OfNode { node, options }) => (Command::Undrain(node), options),
            Self::AddReplica(Replica { node, write_quorum: quorum, of }) => {
                (Command::AddReplica { shard: of.shard, node, quorum }, of.options)
            }
            Self::RemoveReplica(Replica { node, write_quorum: quorum, of }) => {
                (Command::RemoveReplica { shard: of.shard, node, quorum }, of.options)
            }
            Self::Replace { node, with, of } => {
                (Command::Replace { shard: of.shard, node, with }, of.options)
            }
            Self::SetQuorum { quorum, of } => {
                (Command::SetQuorum { shard: of.shard, quorum }, of.options)
            }
            Self::SetPlacement { mode, options } => {
                let mode = match mode {
                    Mode::Automatic => PlacementMode::Automatic,
                    Mode::OnRequest => PlacementMode::OnRequest,
                };
                (Command::SetPlacement(mode), options)
            }
            Self::Withdraw { request, options } => (Command::Withdraw(request), options),
            Self::Abort { migration, options } => (Command::Abort(MigrationId(migration)), options),
            Self::AcceptLoss { lost, of } => {
                let now = time::UtcDateTime::now().unix_timestamp();
                let at = u64::try_from(now).unwrap_or_default();
                let lost = lost.into_iter().collect();
                (Command::AcceptLoss { shard: of.shard, lost, at }, of.options)
            }
        }
    }
}

impl Cluster {
    fn client(&self) -> anyhow::Result<Client> {
        let config = self.target.config(&self.target.credentials.load()?);
        Ok(Client::new(self.target.nodes(), config))
    }

    async fn print_status(&self) -> anyhow::Result<Exit> {
        let overview = self.client()?.overview().await?;
        if overview.shards.is_empty() {
            anyhow::bail!(
                "there are no shards yet; they are created once enough nodes are running"
            );
        }

        print(&if self.target.json { json!(overview).to_string() } else { overview.to_string() });
        Ok(Exit::Done)
    }
}

impl Options {
    /// Sends a command, waits until it is done, and prints the result.
    async fn run(&self, command: &Command, mut client: Client) -> Result<(), AdminError> {
        // This call finds a node of the current version. An older one would accept the command, but
        // never report that it is done.
        client.overview().await?;

        let Accepted { request, plan, warnings } =
            client.submit(command, seed(), self.dry_run).await?;
        for warning in &warnings {
            eprintln!("warning: {warning}");
        }

        if !self.dry_run {
            let show = |awaited: &str| eprintln!("request {request} waits for {awaited}");
            client.wait_for(request, command, self.wait, show).await?;
        }

        if self.cluster.target.json {
            let request = (!self.dry_run).then_some(request);
            let line = json!({
                "request": request,
                "changes": plan,
                "warnings": warnings,
                "dry_run": self.dry_run,
            });
            print(&line.to_string());
        } else if plan.is_empty() {
            print(if self.dry_run { "nothing would change" } else { "done" });
        } else {
            let prefix = if self.dry_run { "would" } else { "done:" };
            let lines: Vec<String> = plan.iter().map(|step| format!("{prefix} {step}")).collect();
            print(&lines.join("\n"));
        }
        Ok(())
    }
}
