//! Process setup of a node: the limit on open files, file permissions, and a bounded shutdown.

use std::path::Path;
use std::time::Duration;

use kv::fs::FileSystem as _;
use rustix::fs::Mode;
use rustix::process::{
    Resource, Rlimit, Signal, getpid, getrlimit, kill_process, setrlimit, umask,
};
use tracing::warn;

use super::environment::open;
use crate::admission::{Limits, descriptors};

/// Longest time of a shutdown. Container runtimes usually wait for 10 s.
const SHUTDOWN_MAX: Duration = Duration::from_secs(8);

/// The directories in the data directory of a node.
const DIRS: [&str; 2] = ["node", "coordination"];

/// Makes new files private to the user, and raises the limit on open files to its maximum.
pub(super) fn prepare(limits: &Limits) {
    umask(Mode::RWXG | Mode::RWXO);

    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: maximum, maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        warn!(%error, "cannot raise the limit on open files; connections may be refused (see `ulimit -n`)");
    }

    let files = descriptors();
    let fitting @ [_, _, clients, peers] = limits.connections_within(files);
    if fitting != limits.configured_connections() {
        warn!(
            files,
            clients,
            peers,
            "the limit on open files allows fewer connections than [limits]; raise it (see `ulimit -Hn`)"
        );
    }
}

/// Ends the process some time after Ctrl-C or SIGTERM, even if a disk or a pipe blocks the threads
/// that should do so. That is a crash, which loses no acknowledged write.
#[allow(clippy::disallowed_methods, reason = "this thread does nothing else")]
pub(super) fn bound_shutdown() -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    std::thread::Builder::new().name("shutdown".to_owned()).spawn(move || {
        runtime.block_on(super::shutdown_requested());
        std::thread::sleep(SHUTDOWN_MAX);
        let _ = kill_process(getpid(), Signal::KILL);
    })?;
    Ok(())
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
