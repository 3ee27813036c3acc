//! Process setup of a node: the limit on open files, and file permissions.

use std::path::Path;

use kv::fs::FileSystem as _;
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use tracing::warn;

use super::environment::open;

/// The directories in the data directory of a node.
const DIRS: [&str; 2] = ["node", "coordination"];

/// Makes new files private to the user, and raises the limit on open files to its maximum.
pub(super) fn prepare() {
    umask(Mode::RWXG | Mode::RWXO);

    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: maximum, maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        warn!(%error, "cannot raise the limit on open files; connections may be refused (see `ulimit -n`)");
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
