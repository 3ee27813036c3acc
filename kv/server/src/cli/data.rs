//! `kv data` and `kv repair`: the data directory of a node that is down.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::repair::{RepairReport, Source, repair};
use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use kv::data_dir;
use kv::engine::{EngineConfig, EngineKind};
use kv::fs::FileSystem;
use kv::integrity;
use kv::store;
use kv::wal::inspection::inspect;
use kv_core::NodeId;
use serde_json::json;

use super::arguments::CredentialFlags;
use super::{Exit, arguments, engines, environment, output, print};

/// Inspect a stopped node's data directory, or change its storage engine.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv data stat ./data
  kv data migrate --to rocksdb ./data

The node must be stopped. A migration is atomic: after an interruption, the directory holds all data
in either the old engine or the new one.")]
pub(super) struct Data {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Verify the engine, and show it, the checkpoint, the log and their sizes
    Stat(Dir),
    /// Migrate the data to another storage engine
    Migrate {
        /// Migrate to this engine: memory, redb, sled, or rocksdb (if compiled in).
        #[arg(long, value_name = "ENGINE", value_parser = engines::named)]
        to: EngineKind,
        #[command(flatten)]
        dir: Dir,
    },
}

#[derive(Debug, Args)]
pub(super) struct Dir {
    /// Data directory, as passed to `kv serve --data`.
    #[arg(value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// Print JSON, one object per line.
    #[arg(long)]
    pub(super) json: bool,
}

const NO_ENGINE: &str = "the directory has no engine yet; a node creates it at its first start";

/// Opens an existing directory. Does not create one.
pub(super) fn open(dir: &Path) -> anyhow::Result<Arc<dyn FileSystem>> {
    let dir = node_dir(dir);
    ensure!(dir.is_dir(), "there is no directory {}", dir.display());
    Ok(Arc::new(environment::open(&dir)?))
}

/// The directory of a node's files. `kv serve` keeps them in a subdirectory of `--data`, and the
/// user may name either one.
pub(super) fn node_dir(dir: &Path) -> PathBuf {
    let below = dir.join("node");
    if below.is_dir() { below } else { dir.to_owned() }
}

/// Opens a directory that may be empty or missing, with the layout that `kv serve --data` creates.
fn open_or_create(dir: &Path) -> anyhow::Result<Arc<dyn FileSystem>> {
    let is_used = dir.join("identity").is_file();
    let dir = if is_used { dir } else { &dir.join("node") };
    Ok(Arc::new(environment::open(dir)?))
}

impl Data {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        match self.command {
            Command::Stat(dir) => stat(&dir).await,
            Command::Migrate { to, dir } => migrate(to, &dir).await,
        }
    }
}

async fn stat(dir: &Dir) -> anyhow::Result<Exit> {
    let files = open(&dir.dir)?;
    let (_lock, node) = data_dir::claim_as_owner(files.as_ref()).await?;
    let generation = integrity::check(files.as_ref(), engines::known())?.context(NO_ENGINE)?;

    let (position, engine_bytes) = store::inspect(&files, generation, EngineConfig::default())?;
    let checkpoint = position.names.end();

    let log = inspect(files.as_ref(), &mut |_, _, _| {})?;
    let log_bytes: u64 = log.files.iter().map(|(_, bytes)| bytes).sum();
    let replayed = log.end.offset.0.saturating_sub(checkpoint.offset.0);
    let kind = generation.kind;
    let log_files = log.files.len();
    let needs_repair = log.suspect.is_some() || log.damaged.is_some();

    print(&if dir.json {
        json!({
            "node": node.0,
            "engine": kind.name(),
            "engine_bytes": engine_bytes,
            "checkpoint": output::version(checkpoint),
            "log_files": log_files,
            "log_bytes": log_bytes,
            "log_first": log.first.0,
            "log_end": output::version(log.end),
            "replayed_at_start": replayed,
            "promised": log.promised.0,
            "suspect": needs_repair,
        })
        .to_string()
    } else {
        let repair = if needs_repair {
            "\nrepair      the disk may have lost synced data; the node takes part in no election until the repair has finished"
        } else {
            ""
        };
        format!(
            "node        {node}\n\
             engine      {kind}, {engine_bytes} bytes\n\
             checkpoint  {checkpoint}\n\
             log         {log_files} files of {log_bytes} bytes, from offset {} to {}; a start replays {replayed} entries\n\
             promise     {}{repair}",
            log.first, log.end, log.promised,
        )
    });
    Ok(Exit::Done)
}

async fn migrate(to: EngineKind, dir: &Dir) -> anyhow::Result<Exit> {
    let files = open(&dir.dir)?;
    let (_lock, _) = data_dir::claim_as_owner(files.as_ref()).await?;
    let current = integrity::check(files.as_ref(), engines::known())?.context(NO_ENGINE)?;
    if current.kind == to {
        print(&if dir.json {
            json!({ "engine": to.name(), "pairs": 0 }).to_string()
        } else {
            format!("the directory already has the engine {to}")
        });
        return Ok(Exit::Done);
    }

    let migration = store::migrate(&files, current, to, EngineConfig::default()).await?;

    let (position, _) = store::inspect(&files, migration.to, EngineConfig::default())?;
    let log = inspect(files.as_ref(), &mut |_, _, _| {})?;
    let checkpoint = position.names.end().offset.0;
    let in_log = log.end.offset.0.saturating_sub(checkpoint);

    print(&if dir.json {
        json!({ "engine": to.name(), "pairs": migration.pairs, "in_log": in_log }).to_string()
    } else {
        format!(
            "copied {} pairs from {} to {to}; {in_log} entries are in the log, and are applied at the next start",
            migration.pairs, migration.from.kind
        )
    });
    Ok(Exit::Done)
}

/// Repair a damaged log or engine by copying a peer's data.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv repair --from 127.0.0.1:7002 ./data
  kv repair --from 127.0.0.1:7002 --node-id 1 ./empty

The node must be stopped, and the peer must be a member of the same shard. The damaged files are
kept in a subdirectory. The node's earlier promises and acknowledgements are unknown, so it does not
vote in elections until the writer has sent it every entry that it may have lost.")]
pub(super) struct Repair {
    /// Copy the data from this running member of the same shard.
    #[arg(long, value_name = "HOST:PORT", value_parser = arguments::address)]
    from: String,
    /// Set the node ID, if the directory is empty.
    #[arg(long, value_name = "NUMBER", value_parser = arguments::node_id)]
    node_id: Option<NodeId>,
    /// Store the data in this engine instead of the current one.
    #[arg(long, value_name = "ENGINE", value_parser = engines::named)]
    engine: Option<EngineKind>,
    /// Time out requests to the peer after this long, such as `5s` or `300ms`.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "5s")]
    timeout: Duration,
    #[command(flatten)]
    dir: Dir,
    #[command(flatten)]
    credentials: CredentialFlags,
}

impl Repair {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let files = match self.node_id {
            Some(_) => open_or_create(&self.dir.dir)?,
            None => open(&self.dir.dir)?,
        };
        let source = Source {
            address: self.from.clone(),
            timeout: self.timeout,
            access: self.credentials.load()?,
        };

        let config = EngineConfig::default();
        let RepairReport { node, shard, at, bytes, aside } =
            repair(&files, &source, self.node_id, self.engine, engines::known(), config).await?;

        print(&if self.dir.json {
            json!({
                "node": node.0,
                "shard": shard.0,
                "at": output::version(at),
                "bytes": bytes,
                "aside": aside,
            })
            .to_string()
        } else {
            format!(
                "{node} has all entries up to {at} from {} ({bytes} bytes)\n\
                 kept the old files: {}\n\
                 start the node: the writer of its shard sends it the rest, and until then it takes part in no election",
                self.from,
                if aside.is_empty() { "none".to_owned() } else { aside.join(", ") }
            )
        });
        Ok(Exit::Done)
    }
}
