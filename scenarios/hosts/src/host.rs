//! The hosts of a cluster, and the one way to start a program on them: [`Hosts::spawn`].
//!
//! | file | content |
//! |---|---|
//! | `sandbox.rs`, `layout.rs` | a cluster's directory, addresses, files and placeholders |
//! | `process.rs`, `strays.rs` | a process with its log and its descendants |
//! | `excerpt.rs` | the lines of a log that a message shows |
//! | `user.rs` | the user of servers that refuse root |

mod excerpt;
pub mod layout;
pub(crate) mod process;
pub mod sandbox;
pub(crate) mod strays;
mod user;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::process::Command;
use std::sync::Arc;

use self::layout::Layout;
use self::process::{Process, Signal};
use testbed::cluster::Endpoint;
use testbed::spec::scenario::LinkConditions;

/// The hosts of a cluster. All calls may block. Dropping the value removes the hosts.
pub(crate) trait Hosts: Send + Sync {
    /// Their addresses and directories.
    fn layout(&self) -> &Arc<Layout>;

    /// Starts a host that is down: at first, or after [`kill`](Self::kill).
    fn start(&self, host: Endpoint) -> Result<(), String>;

    /// Kills all processes of a host, and waits for their end.
    fn kill(&self, host: Endpoint) -> Result<(), String>;

    /// Sends `SIGTERM`, `SIGSTOP` or `SIGCONT` to all processes of a host.
    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), String>;

    /// Sends signals to several hosts at the same moment, `SIGKILL` included. Returns those that
    /// were sent.
    fn signal_together(&self, signals: Vec<(Endpoint, Signal)>) -> Vec<(Endpoint, Signal)> {
        std::thread::scope(|scope| {
            let send = |(host, signal)| {
                scope.spawn(move || self.signal(host, signal).is_ok().then_some((host, signal)))
            };
            let threads: Vec<_> = signals.into_iter().map(send).collect();
            threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
        })
    }

    /// The state of each host that was started and not killed.
    fn states(&self) -> BTreeMap<Endpoint, State>;

    /// Changes one direction of a link.
    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), String>;

    /// Starts a command as close to a host as possible, so that no cut lies between them. Its
    /// stderr goes to `log`. Server processes, client programs, observers, probes, roles and
    /// actions all start here.
    fn spawn(&self, _host: Endpoint, command: &mut Command, log: File) -> io::Result<Process> {
        Process::with_log(command, log)
    }

    /// Completes the logs in the directories of the hosts.
    fn write_logs(&self) {}
}

/// State of a host.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// Whether some of its processes still run.
    pub(crate) is_alive: bool,
    /// How the first of them has ended, if one has, with the end of its log.
    pub(crate) ended: Option<String>,
}

/// Change of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub enum LinkChange {
    /// No packet passes.
    Cut,
    /// The cut ends.
    Heal,
    /// Packets pass under these conditions.
    Conditions(LinkConditions),
}
