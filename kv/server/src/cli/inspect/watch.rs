//! `kv info --watch`: shows the state of the cluster repeatedly.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use kv::client::Client;

use super::{describe, fetch_statuses};
use crate::cli::arguments::{self, Target};
use crate::cli::{Exit, shutdown_requested, write_stdout};

/// Clears the screen and moves the cursor to its top.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Flags that repeat `kv info`.
#[derive(Debug, Args)]
pub(super) struct Watch {
    /// Refresh until Ctrl-C; with --json, print one line per update.
    #[arg(long, conflicts_with = "digest")]
    pub(super) watch: bool,
    /// Refresh at this interval, such as `1s` or `200ms`.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "1s", requires = "watch")]
    interval: Duration,
    /// Stop after this many updates.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..), requires = "watch")]
    count: Option<u64>,
}

impl Watch {
    pub(super) async fn run(self, mut client: Client, target: &Target) -> anyhow::Result<Exit> {
        let clear = if !target.json && std::io::stdout().is_terminal() { CLEAR } else { "" };
        let mut updates = 0;
        let mut shutdown = std::pin::pin!(shutdown_requested());

        loop {
            let update = async {
                let refreshed = client.refresh().await;
                let timeout = target.timeout.min(self.interval.max(MIN_TIMEOUT));
                (refreshed, fetch_statuses(&client, timeout).await)
            };
            let (refreshed, nodes) = tokio::select! {
                biased;
                () = &mut shutdown => return Ok(Exit::Done),
                update = update => update,
            };

            let description = describe(client.cluster(), &nodes, target.json);
            // A note would break the format of one JSON object per line.
            let note = match refreshed {
                Err(fail) if !target.json => format!("\n\nthis cluster map is out of date: {fail}"),
                _ => String::new(),
            };
            let has_reader = write_stdout(format!("{clear}{description}{note}\n"));

            updates += 1;
            if !has_reader || self.count.is_some_and(|count| updates >= count) {
                return Ok(Exit::Done);
            }

            tokio::select! {
                biased;
                () = &mut shutdown => return Ok(Exit::Done),
                () = tokio::time::sleep(self.interval) => {}
            }
        }
    }
}

/// Minimum time that a node has for its status report.
const MIN_TIMEOUT: Duration = Duration::from_millis(300);
