//! Process setup of a node: the limit on open files, file permissions, and a bounded shutdown.

use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use kv::fs::FileSystem as _;
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::exit;
use tokio::sync::watch;
use tracing::warn;

use super::environment::open;
use crate::admission::{Limits, descriptors};

/// Longest time of a shutdown. Container runtimes usually wait for 10 s.
const SHUTDOWN_MAX: Duration = Duration::from_secs(8);

/// With fewer descriptors, a node could start, but would lack them for its peers or its log.
const DESCRIPTORS_MIN: u64 = 128;

/// The directories in the data directory of a node.
const DIRS: [&str; 2] = ["node", "coordination"];

/// Makes new files private to the user, and raises the limit on open files to its maximum.
/// Fails if that is too low.
pub(super) fn prepare(limits: &Limits) -> anyhow::Result<()> {
    umask(Mode::RWXG | Mode::RWXO);

    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: maximum, maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        warn!(%error, "cannot raise the limit on open files; connections may be refused (see `ulimit -n`)");
    }

    let files = descriptors();
    ensure!(
        files >= DESCRIPTORS_MIN,
        "the process may open only {files} files, and a node needs {DESCRIPTORS_MIN}; raise the \
         limit (see `ulimit -Hn`)"
    );

    let fitting @ [_, _, clients, peers] = limits.connections_within(files);
    if fitting != limits.configured_connections() {
        warn!(
            files,
            clients,
            peers,
            "the limit on open files allows fewer connections than [limits]; raise it (see `ulimit -Hn`)"
        );
    }
    Ok(())
}

/// Ctrl-C and SIGTERM, which end the process even if a disk or a pipe blocks the threads that
/// should do so. That is a crash, which loses no acknowledged write.
pub(super) struct StopRequests(watch::Sender<()>);

impl StopRequests {
    /// Starts the thread that receives the signals.
    pub(super) fn watch() -> io::Result<Self> {
        let mut signals = Signals::new([SIGINT, SIGTERM])?;
        let requests = watch::Sender::new(());
        let sender = requests.clone();

        std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
            for (earlier, signal) in signals.forever().enumerate() {
                // A node that is starting or has failed has nothing to hand over. The default
                // action would not do: the first process of a container ignores it.
                if earlier > 0 || sender.send(()).is_err() {
                    exit(128 + signal);
                }
                bound_shutdown();
            }
        })?;
        Ok(Self(requests))
    }

    /// Gets the next request. While there is no receiver, a request ends the process at once.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }
}

/// Ends the process with exit code 1, unless it has ended within [`SHUTDOWN_MAX`].
#[allow(clippy::disallowed_methods, reason = "the thread does nothing else")]
pub(super) fn bound_shutdown() {
    let waiting = std::thread::Builder::new().spawn(|| {
        std::thread::sleep(SHUTDOWN_MAX);
        exit(1);
    });
    if waiting.is_err() {
        exit(1);
    }
}

/// Removes the access of other users to a data directory. A directory with other files in it is
/// left unchanged: the node's data is in subdirectories that only the node's user can enter.
pub(super) fn make_private(data: &Path) -> anyhow::Result<()> {
    let files = open(data)?;
    let names = files.list("")?;
    let is_ours = names.iter().all(|name| DIRS.contains(&name.as_str()));

    if is_ours && files.make_private()? && !names.is_empty() {
        warn!(dir = %data.display(), "made the data directory private to its owner");
    }
    Ok(())
}
