//! `kv admin status`, `rebalance`, `move`, `remove-shard`, `drain`, `undrain` and `abort`.

use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use kv::coordination::Session;
use kv::operator::command::{describe, placement_as_json, slot_list};
use kv::operator::names;
use kv::operator::placement::{Placement, Request, request};
use kv_core::migration::{Migration, MigrationId};
use kv_core::placement::Change;
use kv_core::{NodeId, OwnedSlots, ShardId, ShardRecord, SlotRange};
use serde_json::json;
use tokio::time::Instant;

use super::{Exit, Service, print};
use crate::cli::arguments;

/// Interval at which the placement is read until the change is in effect.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Width of the progress bar.
const BAR_WIDTH: u32 = 30;

/// Show the shards, the idle nodes, and the changes that are in progress.
#[derive(Debug, Args)]
pub(super) struct Status {
    #[command(flatten)]
    service: Service,
}

/// Give roles to idle nodes, and spread the slots evenly over the shards.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin rebalance --zookeeper 127.0.0.1:2181/splitbrain --dry-run

Start the nodes of a new shard first. They need empty directories. Clients continue to read and write
while the slots move.")]
pub(super) struct Rebalance {
    #[command(flatten)]
    options: Options,
}

/// Move slots to a shard.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin move 0..256 --to 1 --zookeeper 127.0.0.1:2181/splitbrain

A key belongs to slot crc32(key) % 1024. The slot after `..` does not move.")]
pub(super) struct Move {
    /// Move these slots, such as `0..256`.
    #[arg(value_name = "FIRST..END", value_parser = slots)]
    slots: SlotRange,
    /// Move them to this shard.
    #[arg(long, value_name = "SHARD")]
    to: u64,
    #[command(flatten)]
    options: Options,
}

/// Move all slots of a shard to the others, and end the shard.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin remove-shard 2 --zookeeper 127.0.0.1:2181/splitbrain

Stop the nodes of the shard afterwards. They can join another shard with empty directories.")]
pub(super) struct RemoveShard {
    /// Remove this shard.
    #[arg(value_name = "SHARD")]
    shard: u64,
    #[command(flatten)]
    options: Options,
}

/// Replace a node by an idle one, and give it no other role.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin drain 3 --zookeeper 127.0.0.1:2181/splitbrain

The node gets no role again until `kv admin undrain`.")]
pub(super) struct Drain {
    /// Drain this node.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    options: Options,
}

/// Let a drained node have roles again.
#[derive(Debug, Args)]
pub(super) struct Undrain {
    /// Undrain this node.
    #[arg(value_name = "NODE")]
    node: u64,
    #[command(flatten)]
    options: Options,
}

/// Abort a migration. The slots stay where they are.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin abort 7 --zookeeper 127.0.0.1:2181/splitbrain

`kv admin status` shows the numbers of the migrations. Nodes begin no others by themselves until
`kv admin rebalance`.")]
pub(super) struct Abort {
    /// Abort this migration.
    #[arg(value_name = "NUMBER")]
    migration: u64,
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
    service: Service,
}

fn slots(text: &str) -> Result<SlotRange, String> {
    let parse = || {
        let (start, end) = text.split_once("..")?;
        SlotRange::new(start.parse().ok()?, end.parse().ok()?)
    };
    parse().ok_or_else(|| "expected two numbers from 0 to 1024, such as 0..256".to_owned())
}

impl Rebalance {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        self.options.run(Request::Rebalance).await
    }
}

impl Move {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let (slots, to) = (vec![self.slots], ShardId(self.to));
        self.options.run(Request::Move { slots, to }).await
    }
}

impl RemoveShard {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let shard = ShardId(self.shard);
        self.options.run(Request::RemoveShard(shard)).await
    }
}

impl Drain {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        self.options.run(Request::Drain(NodeId(self.node))).await
    }
}

impl Undrain {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        self.options.run(Request::Undrain(NodeId(self.node))).await
    }
}

impl Abort {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let migration = MigrationId(self.migration);
        self.options.run(Request::Abort(migration)).await
    }
}

impl Options {
    async fn run(self, wanted: Request) -> anyhow::Result<Exit> {
        let session = self.service.connect().await?;
        let plan = request(session.as_ref(), &wanted, self.dry_run).await?;
        let is_settled = self.dry_run || self.wait(session.as_ref(), &plan).await?;
        session.close().await;
        if !is_settled {
            bail!(
                "the change is not in effect yet; the cluster continues with it, and `kv admin status` shows the progress"
            );
        }
        let changes: Vec<String> = plan.iter().map(describe).collect();
        print(&match self.service.json {
            true => json!({ "changes": changes, "dry_run": self.dry_run }).to_string(),
            false if self.dry_run && changes.is_empty() => "nothing would change".to_owned(),
            false if self.dry_run => changes.join("\n"),
            false => "done".to_owned(),
        });
        Ok(Exit::Done)
    }

    /// Shows the progress until nothing changes any more. Returns `false` after the time limit.
    async fn wait(&self, session: &dyn Session, plan: &[Change]) -> anyhow::Result<bool> {
        let planned = moved_slots(plan);
        let deadline = Instant::now() + self.wait;
        let mut shown = String::new();
        while Instant::now() < deadline {
            let placement = Placement::read(session).await?;
            if placement.is_settled() {
                return Ok(true);
            }
            let waiting = moved_slots(&placement.plan(&Default::default(), false));
            let moving = placement.migrations().into_values();
            let moving = moving.map(|migration| u32::from(SlotRange::count(&migration.slots)));
            let left = waiting + moving.sum::<u32>();
            let line = progress(planned.saturating_sub(left), planned);
            if !self.service.json && line != shown {
                eprintln!("{line}");
                shown = line;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }
}

/// The number of slots that some changes move.
fn moved_slots(changes: &[Change]) -> u32 {
    let count = |change: &Change| match change {
        Change::MoveSlots { slots, .. } => u32::from(SlotRange::count(slots)),
        _ => 0,
    };
    changes.iter().map(count).sum()
}

fn progress(moved: u32, planned: u32) -> String {
    if planned == 0 {
        return "waiting for the members".to_owned();
    }
    let done = BAR_WIDTH * moved / planned;
    let bar: String = (0..BAR_WIDTH).map(|place| if place < done { '#' } else { '.' }).collect();
    format!("[{bar}] {moved} of {planned} slots moved")
}

fn slots_of(record: &ShardRecord) -> Vec<SlotRange> {
    SlotRange::joined(OwnedSlots::ranges(&record.slots))
}

impl Status {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let session = self.service.connect().await?;
        let placement = Placement::read(session.as_ref()).await;
        session.close().await;
        let placement = placement?;
        if placement.shards.is_empty() {
            return Err(anyhow!(
                "there are no shards yet; the first ones are created once enough nodes run"
            ));
        }
        print(&if self.service.json {
            placement_as_json(&placement).to_string()
        } else {
            as_text(&placement)
        });
        Ok(Exit::Done)
    }
}

fn as_text(placement: &Placement) -> String {
    let mut lines = Vec::new();
    for (shard, (_, record)) in &placement.shards {
        let (members, slots) = (names(&record.voters), slot_list(&slots_of(record)));
        lines.push(format!("shard {shard}: {members}; slots {slots}"));
        if let Some(requested) = &record.requested {
            let requested = names(&requested.voters);
            lines.push(format!("  is changing to {requested}"));
        }
    }
    lines.extend(placement.migrations().into_values().map(describe_migration));
    lines.push(format!("idle: {}", names(&placement.idle)));
    if !placement.retired.is_empty() {
        let retired = names(&placement.retired);
        lines.push(format!("retired: {retired}; stop them, or start them with empty directories"));
    }
    if !placement.requests.drained.is_empty() {
        lines.push(format!("drained: {}", names(&placement.requests.drained)));
    }
    if placement.requests.is_paused {
        lines.push("nodes move no slots by themselves until `kv admin rebalance`".to_owned());
    }
    lines.join("\n")
}

fn describe_migration(migration: &Migration) -> String {
    let Migration { id, source, target, slots, .. } = migration;
    let slots = slot_list(slots);
    format!("migration {id}: slots {slots} move from shard {source} to shard {target}")
}
