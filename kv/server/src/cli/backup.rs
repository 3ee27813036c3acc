//! `kv backup`: copies a cluster into a directory, verifies the copy, and restores it.

use std::path::{Path, PathBuf};

use crate::backup::{self, Fill, FillCounts, Manifest, Progress};
use anyhow::bail;
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use kv::client::{Client, ClientConfig};
use kv::units::ByteSize;
use kv_core::SlotRange;
use kv_core::placement::slot_list;
use serde_json::json;

use super::arguments::{self, RetryFlags, Target};
use super::{Exit, print, shutdown_requested};

/// Number of positions of the progress bar.
const BAR_LENGTH: u64 = 1000;

/// Create, verify or restore a backup.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv backup create /backups/monday
  kv backup verify /backups/monday
  kv backup restore /backups/monday --node 127.0.0.1:7101
  kv backup restore /backups/monday --slots 512..1024

A backup contains each key as it was at some moment during the backup. It is not a consistent
snapshot across keys.")]
pub(super) struct Backup {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copy all keys of a running cluster into a new or empty directory.
    Create(Transfer),
    /// Check that a backup is complete and undamaged; needs no cluster.
    Verify {
        /// Backup directory.
        dir: PathBuf,
        /// Print the result as one line of JSON.
        #[arg(long)]
        json: bool,
    },
    /// Restore a backup into a new cluster, or into slots of a live one; safe to run again.
    Restore {
        #[command(flatten)]
        transfer: Transfer,
        /// Fill only these slots of a live cluster, and keep every key that it has written or
        /// deleted.
        #[arg(long, value_name = "START..END[,...]", value_delimiter = ',', value_parser = arguments::slots)]
        slots: Vec<SlotRange>,
        /// Fill the slots even if the backup is of another cluster, or names none.
        #[arg(long, requires = "slots")]
        from_other_cluster: bool,
    },
}

#[derive(Debug, Args)]
struct Transfer {
    /// Backup directory.
    dir: PathBuf,
    #[command(flatten)]
    retry: RetryFlags,
    #[command(flatten)]
    target: Target,
}

impl Backup {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let style = ProgressStyle::with_template("{bar:30} {percent:>3}% {msg}")?;
        let bar = ProgressBar::new(BAR_LENGTH).with_style(style);
        let progress = |step: &'static str, done: f64| {
            let position = (done * BAR_LENGTH as f64) as u64;
            if position != bar.position() {
                bar.set_message(step);
                bar.set_position(position);
            }
        };

        let work = self.command.run(&progress);

        // Only `create` has files to remove after a signal. The others do not catch signals.
        let report = tokio::select! {
            biased;
            () = shutdown_requested(), if matches!(self.command, Command::Create(_)) => None,
            report = work => Some(report),
        };

        bar.finish_and_clear();
        let Some(report) = report else { bail!("interrupted; no backup was made") };
        print(&report?);
        Ok(Exit::Done)
    }
}

impl Command {
    /// Runs the command, and returns the line to print.
    async fn run(&self, progress: Progress<'_>) -> anyhow::Result<String> {
        Ok(match self {
            Self::Verify { dir, json } => {
                report("verified", dir, &backup::verify(dir, progress)?, *json)
            }
            Self::Create(transfer) => {
                let Transfer { dir, retry, target } = transfer;
                let client = &mut transfer.connect().await?;
                let manifest = backup::create(client, dir, retry.retry_for, progress).await?;
                report("saved", dir, &manifest, target.json)
            }
            Self::Restore { transfer, slots, from_other_cluster } if !slots.is_empty() => {
                let Transfer { dir, retry, target } = transfer;
                let fill = Fill { slots: slots.clone(), allows_other_cluster: *from_other_cluster };
                let client = &transfer.connect().await?;
                let counts = backup::fill(client, dir, &fill, retry.retry_for, progress).await?;
                report_filled(counts, slots, target.json)
            }
            Self::Restore { transfer, .. } => {
                let Transfer { dir, retry, target } = transfer;
                let client = &mut transfer.connect().await?;
                let manifest = backup::restore(client, dir, retry.retry_for, progress).await?;
                report("restored", dir, &manifest, target.json)
            }
        })
    }
}

impl Transfer {
    async fn connect(&self) -> anyhow::Result<Client> {
        let access = self.target.credentials.load()?;
        let config = ClientConfig { streams: true, ..self.target.config(&access) };
        Ok(Client::connect(self.target.nodes(), config).await?)
    }
}

fn report(verb: &str, dir: &Path, manifest: &Manifest, json: bool) -> String {
    let Manifest { keys, bytes, began, ended, .. } = *manifest;
    if json {
        let line = json!({
            "outcome": "ok",
            "keys": keys,
            "bytes": bytes,
            "began": began,
            "ended": ended,
            "cluster": manifest.cluster,
        });
        return line.to_string();
    }

    let began = time::UtcDateTime::from_unix_timestamp(began.cast_signed());
    let taken = began.map_or(String::new(), |at| {
        format!(", taken {} {:02}:{:02} UTC", at.date(), at.hour(), at.minute())
    });

    let keys = count_of(keys);
    let cluster = manifest.cluster.as_ref().map_or(String::new(), |id| format!(", cluster {id}"));
    format!("ok: {verb} {keys} ({}, {}{taken}{cluster})", dir.display(), ByteSize(bytes))
}

fn report_filled(
    FillCounts { written, kept }: FillCounts,
    slots: &[SlotRange],
    json: bool,
) -> String {
    if json {
        return json!({ "outcome": "ok", "keys": written, "kept": kept }).to_string();
    }
    format!(
        "ok: restored {} in slots {}; kept {} that the cluster had written or deleted",
        count_of(written),
        slot_list(slots),
        count_of(kept)
    )
}

fn count_of(keys: u64) -> String {
    if keys == 1 { "1 key".to_owned() } else { format!("{keys} keys") }
}
