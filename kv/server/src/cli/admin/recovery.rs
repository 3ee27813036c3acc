//! `kv admin describe` and `kv admin restore-records`: the only commands that need no running node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::Args;
use kv::config::Timing;
use kv::coordination::Session;
use kv::operator::describe::Description;
use kv::operator::restore::{Lost, RestoreError, Restored, RestoredShard, restore_records};
use kv_core::NodeId;
use kv_core::placement::{names, slot_list};

use crate::cli::engines;
use crate::cli::services::ServiceFlags;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::cli::arguments::{self, node_id, seed};
use crate::cli::environment::{EMBEDDED_DIR, Service};
use crate::cli::{Exit, data, print, usage};

/// Interval at which a restore checks whether the sessions of the nodes have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Describe a stopped node's data directory for `restore-records`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin describe ./n1 > n1.json

The description is a few kilobytes and contains no keys or values. It is valid until the node is
started again.")]
pub(super) struct Describe {
    /// Data directory, as passed to `kv serve --data`.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Describe {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        print(&json!(describe(&self.directory).await?).to_string());
        Ok(Exit::Done)
    }
}

async fn describe(directory: &Path) -> anyhow::Result<Description> {
    Ok(Description::of(&data::open(directory)?, engines::known(), seed()).await?)
}

/// Rebuild the cluster's records from the nodes' data directories.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  kv admin restore-records --zookeeper 127.0.0.1:2181/splitbrain ./n1 n2.json n3.json --dry-run

Use this command if the coordination service has lost its data or was restored from an older copy:
  1. Stop all nodes, if possible before the service is back.
  2. On each machine, run `kv admin describe DIR > FILE`, and collect the files.
  3. Run this command once with all files or directories. It replaces the records atomically.
  4. Start the nodes.

If the directories of all nodes are included, no acknowledged write is lost. A standalone node
and `kv cluster` keep their records with their data, and need no --coordination.")]
pub(super) struct RestoreRecords {
    /// Data directories of stopped nodes, or files written by `kv admin describe`.
    #[arg(value_name = "DIR|FILE", required = true)]
    sources: Vec<PathBuf>,
    /// Restore without these nodes, whose directories are permanently lost.
    #[arg(long, value_name = "NODE[,NODE...]", value_delimiter = ',', value_parser = node_id)]
    lost: Vec<NodeId>,
    /// Treat every node without a description as lost, even if its ID is unknown.
    #[arg(long, conflicts_with = "lost")]
    others_are_lost: bool,
    /// Print the result without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    service: ServiceFlags,
    /// Time out calls to the service after this long, such as `5s`.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "5s")]
    timeout: Duration,
    /// Wait this long for the sessions of the stopped nodes to expire.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "15s")]
    wait: Duration,
    /// Print the result as one line of JSON.
    #[arg(long)]
    json: bool,
}

impl RestoreRecords {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let mut descriptions = Vec::new();
        for source in &self.sources {
            let description =
                read(source).await.with_context(|| format!("cannot use {}", source.display()))?;
            descriptions.push(description);
        }
        let lost = if self.others_are_lost {
            Lost::Others
        } else {
            Lost::Nodes(self.lost.iter().copied().collect())
        };

        let session = self.connect().await?;

        // A stopped node counts as running until its session expires.
        let deadline = Instant::now() + self.wait;
        let restored = loop {
            match restore_records(session.as_ref(), &descriptions, &lost, self.dry_run).await {
                Err(RestoreError::Running(_)) if Instant::now() < deadline => {}
                result => break result,
            }
            sleep(POLL_INTERVAL).await;
        };
        session.close().await;

        let restored = restored?;
        let mut json = json!(restored);
        json["dry_run"] = self.dry_run.into();
        print(&if self.json { json.to_string() } else { self.as_text(&restored) });
        Ok(Exit::Done)
    }

    /// Opens a session with the service that holds the records.
    async fn connect(&self) -> anyhow::Result<Box<dyn Session>> {
        let opened = self.service.open(self.timeout).map_err(usage)?;
        let Some((service, location)) = opened.zip(self.service.location()) else {
            let service = Service::embedded(&self.embedded_dir()?, &Timing::default())?;
            return Ok(service.coordination().connect().await?);
        };

        let session = timeout(self.timeout, service.connect()).await.map_err(|_| {
            anyhow!(
                "no answer from {location}; check the address and that {} is running",
                location.kind.title
            )
        })?;
        Ok(session?)
    }

    /// Finds the directory of the embedded service, which lies beside those of all its nodes.
    fn embedded_dir(&self) -> anyhow::Result<PathBuf> {
        let beside = |source: &PathBuf| {
            data::node_dir(source).join("..").join(EMBEDDED_DIR).canonicalize().ok()
        };
        let found = BTreeSet::from_iter(self.sources.iter().map(beside));

        match &Vec::from_iter(found)[..] {
            [Some(dir)] => Ok(dir.clone()),
            _ => Err(usage(format!(
                "these are not the directories of a standalone node or of one `kv cluster`, which \
                 have `{EMBEDDED_DIR}` beside them; pass --coordination"
            ))),
        }
    }

    fn as_text(&self, Restored { cluster, nodes, lost, shards, warnings }: &Restored) -> String {
        let verb = if self.dry_run { "would restore" } else { "restored" };
        let without =
            if lost.is_empty() { String::new() } else { format!(", without {}", names(lost)) };
        let mut lines =
            vec![format!("{verb} the records of cluster {cluster} from {}{without}", names(nodes))];

        for RestoredShard { shard, epoch, voters, write_quorum, slots } in shards {
            let voters = names(voters);
            let slots = slot_list(slots);
            lines.push(format!(
                "shard {shard}: {voters}; write quorum {write_quorum}; epoch {epoch}; slots {slots}"
            ));
        }

        lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.join("\n")
    }
}

/// Describes a directory, or reads the description in a file.
async fn read(source: &Path) -> anyhow::Result<Description> {
    if source.is_dir() {
        return describe(source).await;
    }
    serde_json::from_str(&user_files::read_text(source)?)
        .context("not a complete output of `kv admin describe`")
}
