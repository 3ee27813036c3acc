//! Finds out what this machine allows, by trying it.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use root::Root;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use world::Network;

use crate::command::Command;
use crate::config::{Config, Machine};
use crate::error::Error;
use crate::tracer::Tracer;

/// Maximum number of open files that is asked for. The tracer holds a few for each thread.
const FILES_MAX: u64 = 65_536;

/// With fewer open files, the probe would pass, but hardly any cluster would.
const FILES_MIN: u64 = 512;

/// Checks whether this machine can run programs in virtual time.
///
/// # Errors
/// If a required system call is missing or forbidden, if `/proc` is that of another PID namespace,
/// or if too few files may be open.
pub fn probe() -> Result<(), Error> {
    static HAS_PASSED: AtomicBool = AtomicBool::new(false);
    if HAS_PASSED.load(Ordering::Relaxed) {
        return Ok(());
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

    run_shell(None)?;
    HAS_PASSED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Checks whether this machine can run servers with a network in virtual time.
///
/// # Errors
/// As [`probe`], or if network namespaces are forbidden.
pub fn probe_network() -> Result<(), Error> {
    probe()?;
    run_shell(Some(Network::new(0)))
}

fn run_shell(network: Option<Network>) -> Result<(), Error> {
    let mut machine = Machine::new("probe", Ipv4Addr::new(10, 0, 0, 1), Root::of_host());
    machine.directories.clear();

    let config = Config { machines: vec![machine], network, ..Config::default() };
    let run = move || {
        let mut tracer = Tracer::start_unprobed(config)?;
        tracer.spawn(0, &Command::shell("echo"))?;
        tracer.run(Duration::ZERO).map(drop).map_err(|stopped| stopped.error)
    };

    // Tracing pins its thread to a processor, which the caller's other threads would inherit.
    std::thread::spawn(run).join().expect("the probe does not panic")
}

impl Tracer {
    /// Creates the machines.
    ///
    /// # Errors
    /// As [`probe`], or if the first machine cannot boot.
    pub fn start(config: Config) -> Result<Self, Error> {
        probe()?;
        Self::start_unprobed(config)
    }
}
