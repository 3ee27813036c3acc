//! Errors of the machine on which a cluster runs, and of the start of that cluster.
//!
//! Each message is complete: it includes its cause, and a remedy if there is one.

mod docker;
mod image;
mod not_yet;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use self::docker::DockerError;
pub use self::image::ImageError;
pub use self::not_yet::NotYet;
pub(crate) use self::not_yet::of_host;
use testbed::cluster::Endpoint;
use testbed::run::result::{Cause, Failure, Kind};
use testbed::spec::scenario::ScenarioError;
use testbed::spec::system::SystemError;
use testbed::units::HumanDuration;

/// The advice after a missing permission. That command has the remedies for all of them.
pub const SEE_DOCTOR: &str = "run `splitbrain doctor` for the remedy";

/// Why a cluster cannot be created, started or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    System(#[from] SystemError),
    #[error(transparent)]
    Scenario(#[from] ScenarioError),

    // Files and users.
    #[error("cannot use {path}: {error}; check the free space and the permissions")]
    File { path: PathBuf, error: io::Error },
    #[error("cannot prepare its directory: {0}; set TMPDIR")]
    Sandbox(io::Error),
    /// A change of a file was refused, since that may be outside the run.
    #[error(transparent)]
    Escape(io::Error),
    #[error("{error}, or remove the cache {cache}")]
    Cache { cache: PathBuf, error: Box<Self> },
    #[error("{limit} clusters exist already; run `splitbrain cluster down`")]
    TooManyClusters { limit: u8 },
    #[error("the data of {0} is no longer on its small disk; do not move or unmount {{dir}}/data")]
    NoSmallDisk(Endpoint),
    #[error("this machine has no user \"{name}\"; create it, or set `user` to \"nobody\"")]
    NoSuchUser { name: String },

    // Namespaces and containers.
    #[error("the backend local needs Linux; use a virtual machine with Linux")]
    NeedsLinux,
    #[error(
        "the backend local needs {feature}: {error}; {SEE_DOCTOR}, or use `--backend plain`, \
         which has no network faults and does not protect your files"
    )]
    MissingFeature { feature: &'static str, error: io::Error },
    #[error("cannot tie the run to this program: {0}")]
    ParentDeathSignal(nix::Error),
    #[error("cannot re-execute this program: {0}")]
    ReExecute(io::Error),
    #[error("cannot create the network: {0}")]
    Network(io::Error),
    #[error("this backend cannot change the link from {from} to {to}; use the backend local")]
    FixedLink { from: Endpoint, to: Endpoint },
    #[error(
        "cannot keep the programs from your files: {0}; keep the project and HOME on a file \
         system that allows overlays, such as ext4, or {SEE_DOCTOR}"
    )]
    Isolation(io::Error),
    #[error(transparent)]
    Docker(#[from] DockerError),
    #[error("cannot use the image {name}: {error}")]
    Image { name: String, error: Arc<ImageError> },
    #[error(
        "cannot mount {path} on {host}: {why}; remove that mount, or in a Compose file add \
         `x-splitbrain: {{ ignore: [{target}] }}` to the service"
    )]
    Mount { host: Endpoint, path: PathBuf, target: Box<Path>, why: String },
    #[error("{host} cannot have the address {address} to itself; correct its `ipv4_address`")]
    Address { host: Endpoint, address: std::net::Ipv4Addr },

    // The start of a cluster. `how` is the exit status of a program, with the end of its log.
    #[error(transparent)]
    Runtime(io::Error),
    #[error("cannot start {name}: {error}")]
    Start { name: String, error: io::Error },
    #[error("`setup` of {host} fails: {how}")]
    Setup { host: Endpoint, how: String },
    #[error("`{field}` of {service} fails: {how}")]
    Init { field: &'static str, service: String, how: String },
    #[error("{host} has exited: {how}")]
    Exited { host: Endpoint, how: String },
    /// The cluster is not ready, and waiting would not help.
    #[error(transparent)]
    NeverReady(NotYet),
    #[error("after {timeout} (start_timeout), {reason}{diagnosis}")]
    StartTimeout {
        timeout: HumanDuration,
        reason: Box<NotYet>,
        /// Further lines, with the logs and the addresses of hosts.
        diagnosis: String,
    },
    #[error(
        "{host} has not shut down {timeout} after SIGTERM, and had to be killed; raise \
         start_timeout, or add \"kill\" to `tolerates`"
    )]
    StopTimeout { host: Endpoint, timeout: HumanDuration },
}

/// Adds its path to the error of a file, as an argument of `map_err`.
pub fn unusable(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| match error.kind() {
        io::ErrorKind::CrossesDevices => Error::Escape(error),
        _ => Error::File { path: path.to_owned(), error },
    }
}

/// The same for a host or a program that cannot be started.
pub(crate) fn cannot_start(name: impl ToString) -> impl Fn(io::Error) -> Error {
    move |error| Error::Start { name: name.to_string(), error }
}

/// For errors before the workload begins.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let failure = Self::new(Kind::NotReady, error.to_string());
        match error {
            Error::Exited { host, .. } => Self { cause: Cause::Exited, ..failure.on(host) },
            _ => failure,
        }
    }
}

impl From<Error> for testbed::error::Error {
    fn from(error: Error) -> Self {
        Self::Machine(error.into())
    }
}

/// Why this machine cannot run programs in virtual time.
#[derive(Debug, thiserror::Error)]
pub enum NoVirtualTime {
    #[error("virtual time needs Linux on x86-64")]
    Platform,
    /// No program can be traced.
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    #[error("a program {0}")]
    Programs(tracer::Error),
    /// No programs can be traced in a network of their own.
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    #[error("servers {0}")]
    Servers(tracer::Error),
}

impl From<NoVirtualTime> for testbed::error::Error {
    fn from(error: NoVirtualTime) -> Self {
        Self::NeedsRealTime { why: format!("{error}; {SEE_DOCTOR}") }
    }
}
