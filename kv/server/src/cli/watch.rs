//! `kv watch`: shows the output of `kv info` repeatedly.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use kv::client::ReplicaChoice;
use kv::error::ClientError;

use super::arguments::{self, Target};
use super::inspect::{ask_all, describe};
use super::{Exit, output, print, shutdown_requested};

/// Clears the screen and moves the cursor to its top.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Show the nodes and the shards of a cluster repeatedly, until Ctrl-C.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv watch
  kv watch --interval 200ms --node 127.0.0.1:7004
  kv watch --json | jq .shards

On a terminal, each update replaces the previous one. With --json, each update is one line.")]
pub(super) struct Watch {
    #[command(flatten)]
    target: Target,
    /// Wait this long between two updates, such as `1s` or `200ms`.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "1s")]
    interval: Duration,
    /// Stop after this many updates.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

impl Watch {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let access = self.target.credentials.load()?;
        let mut client = match self.target.connect(ReplicaChoice::Random, &access).await {
            Ok(client) => client,
            Err(fail) => {
                output::failed(&fail, self.target.json);
                return Ok(Exit::Failed);
            }
        };
        let clears = !self.target.json && std::io::stdout().is_terminal();
        let mut updates = 0;
        let mut over = std::pin::pin!(shutdown_requested());
        loop {
            let update = async {
                let refreshed = client.refresh().await;
                let map = client.cluster().clone();
                let timeout = self.target.timeout.min(self.interval.max(MIN_TIMEOUT));
                (refreshed, ask_all(&map, timeout, false, &access).await)
            };
            let (refreshed, nodes) = tokio::select! {
                biased;
                () = &mut over => return Ok(Exit::Done),
                update = update => update,
            };
            let shown = describe(client.cluster(), &nodes, self.target.json);
            let (fail, is_json) = (refreshed.err(), self.target.json);
            print(&frame(fail.as_ref(), &shown, is_json, clears));
            updates += 1;
            if self.count.is_some_and(|count| updates >= count) {
                return Ok(Exit::Done);
            }
            tokio::select! {
                biased;
                () = &mut over => return Ok(Exit::Done),
                () = tokio::time::sleep(self.interval) => {}
            }
        }
    }
}

/// Minimum time that a node has for its status report.
const MIN_TIMEOUT: Duration = Duration::from_millis(300);

/// Text of one update. If no node has answered, it contains the last map and a note. With JSON the
/// note is left out, so that it stays one line.
fn frame(fail: Option<&ClientError>, shown: &str, is_json: bool, clears: bool) -> String {
    let clear = if clears { CLEAR } else { "" };
    let note = match fail {
        Some(fail) if !is_json => format!("\n\nthis cluster map is out of date: {fail}"),
        _ => String::new(),
    };
    format!("{clear}{shown}{note}")
}
