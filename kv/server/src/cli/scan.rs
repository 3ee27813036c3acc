//! `kv scan`: lists keys.

use std::time::Duration;

use crate::backup::next_page;
use bytes::Bytes;
use clap::Args;
use kv::client::{Client, ReplicaChoice};
use kv::scan::{self, Cursor, LIMIT_DEFAULT, Row};
use serde_json::json;

use super::arguments::{Level, RetryFlags, Target};
use super::{Exit, output, print, usage, write_stdout};

/// List the keys of all shards.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv scan
  kv scan --prefix user/ --values
  kv scan --limit 100                      then: kv scan --limit 100 --cursor CURSOR
  kv scan --values --json | jq .key

A key that exists throughout the scan is listed exactly once. A key that is added or deleted during
the scan may or may not be listed. Keys are ordered by slot, not by name.

Each key is printed on one line, with a tab before its value. Control characters and backslashes are
escaped.")]
pub(super) struct Scan {
    /// List only keys with this prefix.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true,
        allow_negative_numbers = true
    )]
    prefix: String,
    /// Also print the values.
    #[arg(long)]
    values: bool,
    /// Stop after this many keys and print a cursor to continue from.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue from the cursor of an earlier scan with the same prefix.
    #[arg(long)]
    cursor: Option<Cursor>,
    /// Read the pages at this consistency level: lease or quorum.
    #[arg(long, value_enum, default_value = "lease", hide_possible_values = true)]
    level: Level,
    #[command(flatten)]
    retry: RetryFlags,
    #[command(flatten)]
    target: Target,
}

impl Scan {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let scan = scan::Scan {
            prefix: Bytes::from(self.prefix),
            cursor: self.cursor,
            values: self.values,
            level: self.level.into(),
            ..scan::Scan::default()
        };
        scan.check(None).map_err(usage)?;

        let access = self.target.credentials.load()?;
        let json = self.target.json;
        match self.target.connect(ReplicaChoice::Random, &access).await {
            Ok(mut client) => list(&mut client, scan, self.limit, self.retry.retry_for, json).await,
            Err(fail) => {
                output::failed(&fail, json);
                Ok(Exit::Failed)
            }
        }
    }
}

/// Prints the rows of a scan, at most `limit` of them.
pub(super) async fn list(
    client: &mut Client,
    mut scan: scan::Scan,
    limit: Option<u64>,
    retry_for: Duration,
    json: bool,
) -> anyhow::Result<Exit> {
    let mut left = limit.unwrap_or(u64::MAX);
    // A scan that continues from a cursor cannot know that there is no key at all.
    let mut is_empty = scan.cursor.is_none();

    loop {
        scan.limit = left.min(LIMIT_DEFAULT.into()) as u32;
        let page = match next_page(client, &mut scan, retry_for).await {
            Ok(page) => page,
            Err(fail) => {
                output::failed(&fail, json);
                return Ok(Exit::Failed);
            }
        };

        let lines: String = page.rows.iter().map(|row| line(row, json) + "\n").collect();
        if !write_stdout(lines) {
            return Ok(Exit::Done);
        }

        is_empty &= page.rows.is_empty();
        left = left.saturating_sub(page.rows.len() as u64);
        match page.cursor {
            Some(_) if left > 0 => continue,
            Some(cursor) if json => print(&json!({ "cursor": cursor.to_string() }).to_string()),
            Some(cursor) => eprintln!("more keys may follow; continue with --cursor {cursor}"),
            None if is_empty && !scan.prefix.is_empty() => {
                eprintln!("no key begins with `{}`", output::text(&scan.prefix))
            }
            None => {}
        }
        return Ok(Exit::Done);
    }
}

fn line(row: &Row, json: bool) -> String {
    let text = |bytes: &[u8]| match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(char::is_control) => text.replace('\\', r"\\"),
        _ => bytes.escape_ascii().to_string(),
    };

    match &row.value {
        _ if json => crate::json::row(row).to_string(),
        Some(value) => format!("{}\t{}", text(&row.key), text(value)),
        None => text(&row.key),
    }
}
