//! Environment of real nodes: the operating system's files, sockets and clock, and a coordination
//! service.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use kv::config::{NodeConfig, Timing};
use kv::coordination::Coordination;
use kv::coordination::embedded::{Broken, Embedded};
use kv::credentials::Credentials;
use kv::environment::{Clock, Environment};
use kv::events::{Events, clock};
use kv::fs::os::OsFileSystem;
use kv::transport::GrpcTransport;

use super::log::LoggedEvents;

/// Name of the embedded service's directory, beside those of its nodes.
pub(super) const EMBEDDED_DIR: &str = "coordination";

/// The coordination service of real nodes.
pub(super) enum Service {
    /// Runs in this process, which must stop when its disk fails.
    Embedded(Embedded),
    /// Runs on its own servers.
    Remote(Arc<dyn Coordination>),
}

impl Service {
    /// Starts the embedded service, with its data in `dir`.
    pub(super) fn embedded(dir: &Path, timing: &Timing) -> anyhow::Result<Self> {
        let service = Embedded::open(timing.session_timeout, Arc::new(open(dir)?))?;
        Ok(Self::Embedded(service))
    }

    pub(super) fn coordination(&self) -> Arc<dyn Coordination> {
        match self {
            Self::Embedded(service) => Arc::new(service.clone()),
            Self::Remote(service) => service.clone(),
        }
    }

    /// Completes when the service has failed permanently.
    pub(super) async fn broken(&self) -> Broken {
        match self {
            Self::Embedded(service) => service.broken().await,
            Self::Remote(_) => std::future::pending().await,
        }
    }
}

/// Builds the environment of one node, whose data is in `dir`.
pub(super) fn environment_for_serve(
    dir: &Path,
    config: &NodeConfig,
    service: &Service,
    access: Credentials,
    events: Arc<dyn Events>,
    seed: u64,
) -> anyhow::Result<Environment> {
    Ok(Environment {
        file_system: Arc::new(open(dir)?),
        coordination: service.coordination(),
        transport: GrpcTransport::with_access(config.id, seed, access),
        clock: Arc::new(BootClock),
        events: Arc::new(LoggedEvents(events)),
        seed,
    })
}

/// Opens a directory. Creates it if it does not exist.
pub(super) fn open(dir: &Path) -> anyhow::Result<OsFileSystem> {
    OsFileSystem::open(dir).context("cannot use the data directory")
}

/// Time since boot. It keeps advancing while the machine is suspended, so leases still expire
/// (R16).
struct BootClock;

impl Clock for BootClock {
    fn now(&self) -> Duration {
        clock::since_boot()
    }
}
