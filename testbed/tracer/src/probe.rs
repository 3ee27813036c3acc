//! Finds out what this machine allows, by trying it.

use std::net::Ipv4Addr;
use std::sync::OnceLock;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use world::Network;

use crate::command::Command;
use crate::config::{Config, Machine};
use crate::error::Error;
use crate::launch::Isolation;
use crate::tracer::Tracer;

/// Maximum number of open files that is asked for. The tracer holds a few for each thread.
const FILES_MAX: u64 = 65_536;

/// With fewer open files, the probe would pass, but hardly any cluster would.
const FILES_MIN: u64 = 512;

/// Checks whether this machine can run programs in virtual time, and returns the isolation that
/// they get.
///
/// # Errors
/// If a required system call is missing or forbidden, if `/proc` is that of another PID namespace,
/// or if too few files may be open.
pub fn probe() -> Result<Isolation, Error> {
    static ISOLATION: OnceLock<Isolation> = OnceLock::new();
    if let Some(isolation) = ISOLATION.get() {
        return Ok(*isolation);
    }

    let seen_id = std::fs::read_link("/proc/self").unwrap_or_default();
    if seen_id != std::process::id().to_string() {
        return Err(Error::ForeignProc);
    }

    let limit = getrlimit(Resource::Nofile);
    let files = limit.maximum.unwrap_or(FILES_MAX).min(FILES_MAX);
    if files < FILES_MIN {
        return Err(Error::FewFiles(files));
    }
    let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(files), ..limit });

    let attempt = |isolation| run_shell(Config::default(), isolation).map(|()| isolation);
    let isolation = attempt(Isolation::Privileged)
        .or_else(|_| attempt(Isolation::User))
        .or_else(|_| attempt(Isolation::None))?;
    Ok(*ISOLATION.get_or_init(|| isolation))
}

/// Checks whether this machine can run servers with a network in virtual time.
///
/// # Errors
/// As [`probe`], or if namespaces are forbidden.
pub fn probe_network() -> Result<(), Error> {
    let network = Some(Network::new(0));
    run_shell(Config { network, ..Config::default() }, probe()?)
}

fn run_shell(config: Config, isolation: Isolation) -> Result<(), Error> {
    let config = Config {
        directory: "/dev".into(),
        name: "probe".into(),
        machines: vec![Machine::new("probe", Ipv4Addr::new(10, 0, 0, 1))],
        ..config
    };
    let run = move || {
        let mut tracer = Tracer::start_with(config, isolation)?;
        tracer.spawn(0, &Command::shell("echo"))?;
        tracer.run(Duration::ZERO).map(drop).map_err(|stopped| stopped.error)
    };

    // Tracing pins its thread to a processor, which the caller's other threads would inherit.
    std::thread::spawn(run).join().expect("the probe does not panic")
}

impl Tracer {
    /// Creates the machines, with the best isolation that [`probe`] finds.
    ///
    /// # Errors
    /// As [`probe`], or if the config needs namespaces that are forbidden.
    pub fn start(config: Config) -> Result<Self, Error> {
        Self::start_with(config, probe()?)
    }
}
