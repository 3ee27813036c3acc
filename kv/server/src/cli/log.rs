//! Log of a running node on stderr: its events, and the state of its session with the coordination
//! service.
//!
//! Every line is an event with fields, as text or as JSON. No line contains keys, values or
//! secrets.

use std::io::{IsTerminal as _, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use kv::agent::AgentState;
use kv::events::Events;
use kv::handle::NodeHandle;
use kv::status::ProblemKind;
use kv_core::migration::SlotChange;
use kv_core::{Event, NodeId, Replica, ShardEvent};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tracing::field::display;
use tracing::{Level, event, info, trace, warn};
use tracing_appender::non_blocking::{NonBlocking, WorkerGuard};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Format of the lines.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum LogFormat {
    Human,
    Json,
}

/// Parses a list such as `info,kv::agent=debug`. Returns `None` for a bare word that is not a
/// level: `Targets` would take it for a module, and log nothing else.
pub(super) fn parse_filter(text: &str) -> Option<Targets> {
    let is_valid = |directive: &str| {
        let level = directive.rsplit('=').next().unwrap_or(directive);
        !level.is_empty() && level.parse::<LevelFilter>().is_ok()
    };
    text.parse().ok().filter(|_| text.split(',').all(is_valid))
}

/// The log. A node does not wait for its reader: lines that do not fit into the queue, or that
/// cannot be written, are dropped.
pub(super) struct Log {
    stderr: NonBlocking,
    /// Waits a moment for the last lines when it is dropped.
    _guard: WorkerGuard,
}

impl Log {
    /// Adds a line for a person, whatever the level and the format are.
    pub(super) fn say(&self, line: &str) {
        let _ = self.stderr.clone().write_all(format!("{line}\n").as_bytes());
    }
}

/// Starts the log, which ends when the result is dropped. `RUST_LOG` overrides the config.
pub(super) fn start(filter: Targets, format: LogFormat) -> Log {
    let (stderr, guard) = tracing_appender::non_blocking(std::io::stderr());
    let log = Log { stderr, _guard: guard };

    let filter = match std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty()) {
        None => filter,
        Some(text) => parse_filter(&text).unwrap_or_else(|| {
            log.say("warning: RUST_LOG is not a list of LEVEL or MODULE=LEVEL; using log.level");
            filter
        }),
    };

    let lines = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(log.stderr.clone());

    // A process has only one subscriber. A second start, as in a test, keeps the first one.
    let _ = match format {
        LogFormat::Human => lines.with_target(false).finish().with(filter).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).finish().with(filter).try_init(),
    };
    log
}

/// Logs the events of a node, and passes them on.
pub(super) struct LoggedEvents(pub(super) Arc<dyn Events>);

impl Events for LoggedEvents {
    fn record(&self, event: ShardEvent, replica: &Replica) {
        log_event(&event, replica);
        self.0.record(event, replica);
    }
}

fn log_event(recorded: &ShardEvent, replica: &Replica) {
    let node = replica.id().0;
    let name = recorded.event.name();
    let (level, message) = match &recorded.event {
        Event::Synced(_) | Event::Committed { .. } | Event::Acknowledged { .. } => {
            return trace!(node, event = name); // For every entry, so it must be cheap.
        }
        Event::Started { cut, suspect } => {
            info!(node, event = name, end = %replica.log().end(), "recovered the log");
            if let Some((file, byte)) = cut {
                warn!(node, file, byte, "removed a torn tail that was never synced");
            }
            if let Some((file, byte)) = suspect {
                let message = "the tail of the log is damaged and may have been synced; the node does not \
                     vote until it is repaired";
                warn!(node, file, byte, "{message}");
            }
            return;
        }
        Event::ShardRecord(_) => (Level::INFO, "read the shard record"),
        Event::Promoted(_) => (Level::INFO, "became the writer"),
        Event::Demoted(_) => (Level::INFO, "lost the writer role"),
        Event::Elected { .. } => (Level::INFO, "elected a writer"),
        Event::Slots { change, .. } => match change {
            SlotChange::Begin { .. } => (Level::INFO, "started to import slots"),
            SlotChange::Part { .. } | SlotChange::Copy { .. } => {
                (Level::DEBUG, "imported a batch of slot data")
            }
            SlotChange::Freeze => (Level::INFO, "froze writes to migrating slots"),
            SlotChange::Finish { .. } => (Level::INFO, "finished importing slots"),
            SlotChange::Adopt { .. } => (Level::INFO, "took over slots"),
            SlotChange::Reclaim { .. } => {
                (Level::WARN, "serving slots again after an accepted loss")
            }
            SlotChange::Thaw => (Level::WARN, "serving slots again: their migration was aborted"),
            SlotChange::Drop => (Level::INFO, "removed the data of slots owned by another shard"),
        },
        Event::RolledBack { .. } => (Level::WARN, "rolled back writes: no quorum"),
        Event::Released(_) => (Level::INFO, "stepped down as the writer"),
        Event::Promised(_) => (Level::DEBUG, "promised an epoch"),
        Event::Truncated { .. } => (Level::DEBUG, "removed uncommitted entries"),
        Event::RefusedStale { .. } => (Level::DEBUG, "rejected a message from an older epoch"),
        Event::CommitConflict { .. } => {
            let message = "dropped a message that contradicts a committed entry: there is a bug, or the message was forged";
            (Level::ERROR, message)
        }
        Event::CommittedTruncated { .. } => (Level::WARN, "removed committed entries"),
        Event::DataLost { .. } => {
            let message = "the disk may have lost synced data; the repair has started";
            (Level::WARN, message)
        }
        Event::RepairFinished => (Level::INFO, "the repair has finished"),
        Event::LossAccepted => (Level::WARN, "an operator has accepted a loss of data"),
        Event::Installed { .. } => (Level::INFO, "installed a snapshot"),
        Event::SnapshotRefused { .. } => (Level::WARN, "refused an invalid snapshot"),
        Event::Checkpoint(_) => (Level::DEBUG, "completed a checkpoint"),
        Event::Stopped { .. } => (Level::DEBUG, "the node is stopping"),
    };

    log_with_fields(level, message, node, recorded);
}

/// Writes the line of an event, with those of the common fields that it has.
fn log_with_fields(level: Level, message: &str, node: u64, recorded: &ShardEvent) {
    let name = recorded.event.name();

    // The fields are taken from the event's JSON, so that no kind of event needs its own list.
    let fields = serde_json::to_value(recorded).unwrap_or_default();
    let number = |name| fields.get(name).and_then(Value::as_u64);
    let voters = fields.get("voters").map(display);
    let why = fields.get("why").and_then(Value::as_str);

    // The level and the names of the fields must be constants. Fields without a value are left out.
    macro_rules! log_at {
        ($($level:ident)*) => {
            match level {
                $(Level::$level => event!(
                    Level::$level,
                    node,
                    event = name,
                    shard = number("shard"),
                    epoch = number("epoch"),
                    offset = number("offset"),
                    after = number("after"),
                    writer = number("writer"),
                    from = number("from"),
                    voters,
                    why,
                    "{message}"
                ),)*
            }
        };
    }
    log_at!(ERROR WARN INFO DEBUG TRACE);
}

/// Logs when a node stops answering, until it has stopped. That takes a thread of its own: a write
/// to a frozen file system blocks the thread that runs the node.
pub(super) async fn follow_driver(node: NodeHandle) {
    const INTERVAL: Duration = Duration::from_secs(1);
    const SILENCE_MAX: Duration = Duration::from_secs(4);

    let (answered, answers) = mpsc::channel();
    std::thread::spawn(move || {
        loop {
            match answers.recv_timeout(SILENCE_MAX) {
                Ok(()) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {}
            }

            let why = "it has not answered for seconds; check its disk and its processors";
            warn!(state = ProblemKind::Unresponsive.name(), why, "the node is unhealthy");
            if answers.recv().is_ok() {
                info!("the node answers again");
            }
        }
    });

    while node.status().await.is_some() && answered.send(()).is_ok() {
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Logs the state of a node's session with the coordination service, until the node ends.
pub(super) async fn follow_agent(node: NodeId, mut state: watch::Receiver<AgentState>) {
    let node = node.0;
    loop {
        match *state.borrow_and_update() {
            AgentState::Connecting => info!(node, "connecting to the coordination service"),
            AgentState::Registering => {
                info!(node, "registering; waiting for any earlier session of this node to expire")
            }
            AgentState::Registered(session) => {
                info!(node, session = session.0, "registered with the coordination service")
            }
            AgentState::Disconnected(_) => {
                warn!(node, "lost contact with the coordination service; reconnecting");
            }
            // These states end the node, whose error names the reason.
            AgentState::OtherCluster { .. }
            | AgentState::NoDir
            | AgentState::Mismatch(_)
            | AgentState::Abandoned
            | AgentState::Refused(_)
            | AgentState::IdTaken(_) => {}
        }

        if state.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_level_is_refused() {
        assert!(parse_filter("info,kv::agent=debug").is_some());
        for text in ["warning", "", "info,", "kv=bogus"] {
            assert!(parse_filter(text).is_none(), "{text}");
        }
    }
}
