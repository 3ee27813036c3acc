//! Errors that prevent the start of a cluster. Each message is one line that says what is missing
//! or in the way, and what to do.

use std::io;
use std::path::PathBuf;

/// Error that prevents the start of a cluster.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The store's program does not exist.
    #[error("the store is not built: there is no {}; run `cargo build --release -p kv-server`, or name one with --kv FILE", path.display())]
    NotBuilt {
        /// Path at which it was expected.
        path: PathBuf,
    },
    /// ZooKeeper is not installed.
    #[error(
        "ZooKeeper is not installed ({missing}); run `apt-get install zookeeper default-jre-headless`, or name the directory with its jars with --zookeeper DIR"
    )]
    NoZooKeeper {
        /// Missing part.
        missing: String,
    },
    /// A cluster of an earlier run is left, and the process that should remove it is gone.
    #[error(
        "a cluster of an earlier run is still there ({what}); remove it with `cargo scenarios down`"
    )]
    Leftover {
        /// Directory or containers of the cluster.
        what: String,
    },
    /// An earlier version has started the cluster. This version cannot read the list of its
    /// processes.
    #[error("an earlier version wrote {}, which is now called sandbox.json; run `cargo scenarios down` of that version", path.display())]
    OldSandbox {
        /// List of the cluster's processes, under its old name.
        path: PathBuf,
    },
    /// No address is free for a cluster.
    #[error(
        "no addresses are free for a cluster: on {address}, {source}; find the program that listens there with `ss -ltnp`, or stop other clusters with `cargo scenarios down`"
    )]
    NoAddress {
        /// Last address that was tried.
        address: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// A file or directory cannot be used.
    #[error("cannot use {}: {source}; check the free space and the permissions", path.display())]
    Unusable {
        /// File or directory.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// A program cannot be started.
    #[error("cannot start {program}: {source}")]
    NotStarted {
        /// Name of the program.
        program: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Docker failed, or a part of it is missing.
    #[error("{what}; {remedy}")]
    Docker {
        /// Error or missing part.
        what: String,
        /// Remedy.
        remedy: &'static str,
    },
    /// The backend has no clusters for interactive use.
    #[error(
        "the backend {backend} has no clusters for interactive use; use --backend local or docker"
    )]
    NothingToKeep {
        /// Backend.
        backend: &'static str,
    },
    /// A cluster, or a part of it, did not start in time.
    #[error("{what} did not start: {why}")]
    NotUp {
        /// Part that did not start.
        what: String,
        /// Last line of its log, or the reason.
        why: String,
    },
}
