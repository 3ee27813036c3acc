//! The root file system of a machine: it shows the host's files, and keeps all changes private.
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.
//!
//! ```text
//!  /tmp, /run, ...      in memory, and empty again after each boot
//!  shared directories   real ones: the only places where a write reaches the host
//!  the private layer    in memory: the machine's own files, and all that its programs change
//!  the host's files     the lower layers of overlays
//! ```
//!
//! An overlay has inodes of its own. So the sockets, FIFOs and locks of the host's files connect a
//! machine to nobody, although it sees their names.
//!
//! The root of a [`Container`] has the files of an image in place of the host's, and its volumes in
//! place of the temporary directories.
//!
//! | file | content |
//! |---|---|
//! | `tree.rs` | a [`Root`]: what is at which path. It changes nothing |
//! | `host.rs` | which overlays it takes to show a directory of the host |
//! | `container.rs` | an image, its volumes, and the owners of its files |
//! | `mounts.rs`, `step.rs` | the system calls that build a root, without privileges |
//! | `user.rs` | the one user of a machine |

mod container;
mod entry;
mod host;
#[cfg(target_os = "linux")]
mod mounts;
mod refusal;
#[cfg(target_os = "linux")]
mod step;
mod tree;
#[cfg(target_os = "linux")]
pub mod user;

pub use self::container::{Container, Owner, Owners, Volume, VolumeSource};
pub use self::entry::Entry;
#[cfg(target_os = "linux")]
pub use self::mounts::{Failure, Mounts};
pub use self::refusal::Refusal;
pub use self::tree::Root;

use std::path::Path;

/// The directories that a machine keeps only until it boots again.
pub const TEMPORARY: [&str; 4] = ["/tmp", "/var/tmp", "/run", SHARED_MEMORY];

/// The only one of them that is temporary in a container, too.
pub const SHARED_MEMORY: &str = "/dev/shm";

/// The directory with the fixed paths of a machine. The host needs no such directory.
pub const FIXED: &str = "/splitbrain";

/// Where a machine has the directories of its run.
pub const RUN: &str = "/splitbrain/run";

/// The name of the one user of a machine, and of its group.
pub const USER_NAME: &str = "splitbrain";

/// The id of both.
pub const USER_ID: u32 = 1000;

/// Whether a path is one of the [`TEMPORARY`] directories, or in one.
pub fn is_temporary(path: &Path) -> bool {
    TEMPORARY.iter().any(|dir| path.starts_with(dir))
}
