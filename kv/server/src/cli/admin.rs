//! `kv admin`: the commands of operators, which go to any node, and the recovery of lost records.

mod recovery;

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use kv::client::{AdminError, Client};
use kv_core::migration::MigrationId;
use kv_core::placement::{Accepted, Command, PlacementMode};
use kv_core::{NodeId, ShardId, SlotRange};
use serde_json::json;

use super::arguments::{self, Target, node_id, seed};
use super::{Exit, print, print_error, usage};

/// Change the shards, their slots and their replicas, or recover a cluster that cannot recover by
/// itself.
#[derive(Debug, Args)]
#[command(after_help = "\
A command becomes a request, which the nodes carry out even if the command is interrupted. A command that
contradicts a pending request is refused. docs/runbook.md says which command helps in which situation.

Exit codes: 0 the requested state was observed; 1 the command was refused, withdrawn, or is not done yet;
2 wrong usage; 3 the command may or may not have been accepted.")]
pub(super) struct Admin {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the shards, the nodes without a role, and what each pending request waits for.
    Status(Cluster),
    #[command(flatten)]
    Change(Change),
    Describe(recovery::Describe),
    RestoreRecords(recovery::RestoreRecords),
}

#[derive(Debug, Subcommand)]
enum Change {
    /// Form new shards of idle nodes, and spread the slots evenly over all shards.
    Rebalance(Options),
    /// Form new shards of idle nodes, and give them their share of the slots.
    #[command(after_help = "\
Start the nodes first, with new directories. A new shard has as many replicas as the first one, and the same
write quorum. Clients continue to read and write while the slots move.")]
    AddShards(Options),
    /// Move slots to a shard.
    #[command(after_help = "\
Example:
  kv admin move 0..256 --to 1

A key belongs to slot crc32(key) % 1024. The slot after `..` does not move.")]
    Move {
        /// Move these slots, such as `0..256`.
        #[arg(value_name = "FIRST..END", value_parser = slots, required = true)]
        slots: Vec<SlotRange>,
        /// Move them to this shard.
        #[arg(long, value_name = "SHARD", value_parser = shard_id)]
        to: ShardId,
        #[command(flatten)]
        options: Options,
    },
    /// Move all slots of a shard to the others, and end the shard.
    #[command(after_help = "\
The number of the shard is not used again. Its nodes can join another shard with new directories.")]
    RemoveShard {
        /// Remove this shard.
        #[arg(value_parser = shard_id)]
        shard: ShardId,
        #[command(flatten)]
        options: Options,
    },
    /// Replace a node by an idle one, and give it no other role until `undrain`.
    Drain(OfNode),
    /// Let a drained node have roles again.
    Undrain(OfNode),
    /// Add a replica to a shard.
    #[command(after_help = "\
Example:
  kv admin add-replica 4

The node must run and be idle. It copies the data first, and counts only after that. The shard serves
meanwhile.")]
    AddReplica(Replica),
    /// Remove a replica from a shard.
    #[command(
        after_help = "The node may be down. If it is the writer, it hands over its role first."
    )]
    RemoveReplica(Replica),
    /// Replace a replica of a shard by another node.
    #[command(after_help = "\
Example:
  kv admin replace 3 --with 4

The new node copies the data before the old one leaves. The old one may be down, even if writes need all
replicas.")]
    Replace {
        /// Remove this node.
        #[arg(value_parser = node_id)]
        node: NodeId,
        /// Add this node.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        with: NodeId,
        #[command(flatten)]
        of: OfShard,
    },
    /// Change the number of replicas that must have a write before it is acknowledged.
    SetQuorum {
        /// The new write quorum, the writer included.
        #[arg(value_name = "NUMBER")]
        quorum: usize,
        #[command(flatten)]
        of: OfShard,
    },
    /// Set whether idle nodes get roles without a command.
    SetPlacement {
        mode: Mode,
        #[command(flatten)]
        options: Options,
    },
    /// Withdraw a pending request. What is in effect by then stays.
    Withdraw {
        /// The number that `kv admin status` shows.
        request: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Withdraw the request to which a migration belongs. The slots stay where they are.
    Abort {
        /// The number that `kv admin status` shows.
        migration: u64,
        #[command(flatten)]
        options: Options,
    },
    /// Let a shard elect a writer without data that is permanently lost.
    #[command(after_help = "\
Example:
  kv admin accept-loss --lost 1,2 --dry-run

An election needs enough members with intact disks. `kv info` shows which are missing. If their data is
permanently lost, this command gives it up: acknowledged writes that only they had are lost. Enough members
must run, so start the lost ones with new directories first. If an abandoned disk returns later, its node
moves the data aside, and copies the data of the others. This cannot be withdrawn.")]
    AcceptLoss {
        /// Give up the data of these nodes: all members that do not run or run on a replaced disk.
        #[arg(long, value_name = "NODE[,NODE...]", value_delimiter = ',', value_parser = node_id, required = true)]
        lost: Vec<NodeId>,
        #[command(flatten)]
        of: OfShard,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mode {
    /// Idle nodes replace missing members, and form new shards
    Automatic,
    /// Only commands change the placement
    OnRequest,
}

#[derive(Debug, Args)]
struct OfNode {
    /// The node.
    #[arg(value_parser = node_id)]
    node: NodeId,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Replica {
    /// The node.
    #[arg(value_parser = node_id)]
    node: NodeId,
    /// Change the write quorum in the same step [default: it stays].
    #[arg(long, value_name = "NUMBER")]
    write_quorum: Option<usize>,
    #[command(flatten)]
    of: OfShard,
}

#[derive(Debug, Args)]
struct OfShard {
    /// Change this shard [default: that of the named node, or the only one].
    #[arg(long, value_name = "NUMBER", value_parser = shard_id)]
    shard: Option<ShardId>,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Options {
    /// Print what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Wait at most this long until the change is in effect. The cluster continues with it in any
    /// case.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "1h")]
    wait: Duration,
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Debug, Args)]
struct Cluster {
    #[command(flatten)]
    target: Target,
    /// Only for an error message: earlier versions took this option.
    #[arg(long, hide = true)]
    zookeeper: Option<String>,
}

fn slots(text: &str) -> Result<SlotRange, &'static str> {
    let parse = || {
        let (start, end) = text.split_once("..")?;
        SlotRange::new(start.parse().ok()?, end.parse().ok()?)
    };
    parse().ok_or("expected two rising numbers from 0 to 1024, such as 0..256")
}

/// Reads a shard's number, with or without the `s` that it is printed with.
fn shard_id(text: &str) -> Result<ShardId, &'static str> {
    let number = text.strip_prefix('s').unwrap_or(text).parse();
    number.map(ShardId).map_err(|_| "expected the number of a shard, such as 1 or s1")
}

impl Admin {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        match self.action {
            Action::Status(cluster) => {
                let overview = cluster.client()?.overview().await?;
                if overview.shards.is_empty() {
                    anyhow::bail!(
                        "there are no shards yet; they are created once enough nodes run"
                    );
                }
                let is_json = cluster.target.json;
                print(&if is_json { json!(overview).to_string() } else { overview.to_string() });
                Ok(Exit::Done)
            }
            Action::Change(change) => {
                let (command, options) = change.into_command();
                match options.run(&command, options.cluster.client()?).await {
                    Ok(()) => Ok(Exit::Done),
                    Err(error @ AdminError::Unknown(_)) => {
                        print_error(&error.to_string(), None);
                        Ok(Exit::Unknown)
                    }
                    Err(error) => Err(error.into()),
                }
            }
            Action::Describe(describe) => describe.run().await,
            Action::RestoreRecords(restore) => restore.run().await,
        }
    }
}

impl Change {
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
                let (at, lost) =
                    (u64::try_from(now).unwrap_or_default(), lost.into_iter().collect());
                (Command::AcceptLoss { shard: of.shard, lost, at }, of.options)
            }
        }
    }
}

impl Cluster {
    fn client(&self) -> anyhow::Result<Client> {
        if self.zookeeper.is_some() {
            return Err(usage(
                "this command goes to a node, not to ZooKeeper; replace --zookeeper by --node HOST:PORT",
            ));
        }
        let config = self.target.config(&self.target.credentials.load()?);
        Ok(Client::new(self.target.nodes(), config))
    }
}

impl Options {
    /// Sends a command, waits until it is done, and prints the result.
    async fn run(&self, command: &Command, mut client: Client) -> Result<(), AdminError> {
        // This finds a node of this version. An earlier one would take the command, and never
        // report its end.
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
        let prefix = if self.dry_run { "would" } else { "done:" };
        let lines: Vec<String> = plan.iter().map(|step| format!("{prefix} {step}")).collect();
        let request = Some(request).filter(|_| !self.dry_run);
        print(&if self.cluster.target.json {
            json!({ "request": request, "changes": plan, "warnings": warnings, "dry_run": self.dry_run })
                .to_string()
        } else if lines.is_empty() {
            if self.dry_run { "nothing would change" } else { "done" }.to_owned()
        } else {
            lines.join("\n")
        });
        Ok(())
    }
}
