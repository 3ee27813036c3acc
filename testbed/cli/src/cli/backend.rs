//! Chooses the backend from the flags and the systems.

#[cfg(not(madsim))]
pub(super) mod programs;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use testbed::error::Error;
use testbed::run::backend::Backend;
use testbed::run::until::Until;

use super::selection::{SelectedSystem, Selection};
use super::{Host, names};

/// Flags that look inside a run of real programs.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub(super) struct Inspection {
    /// Stop at a time such as 12.5s, or at the first log line that matches a regular expression;
    /// keep each node's files, stacks and core
    #[arg(long, value_name = "TIME|PATTERN", hide = cfg!(madsim))]
    pub(super) until: Option<Until>,
    /// Write the traffic of the servers to this file, for Wireshark or tcpdump
    #[arg(long, value_name = "FILE", hide = cfg!(madsim))]
    pub(super) pcap: Option<PathBuf>,
    /// Write the log of all system calls to this file
    #[arg(long, value_name = "FILE", hide = cfg!(madsim))]
    pub(super) calls: Option<PathBuf>,
}

/// The backend of a command that also works in real time.
#[cfg_attr(madsim, expect(unused_variables))]
pub(super) fn choose(
    host: Host,
    selection: &Selection,
    systems: &[SelectedSystem],
) -> Result<Box<dyn Backend>, Error> {
    #[cfg(not(madsim))]
    if host.is_none() {
        return programs::choose(selection, systems);
    }
    repeatable(host, selection, &Inspection::default())
}

/// The backend on which a seed repeats a run: the simulator, if this program has one.
pub(super) fn repeatable(
    host: Host,
    selection: &Selection,
    inspection: &Inspection,
) -> Result<Box<dyn Backend>, Error> {
    #[cfg(not(madsim))]
    if host.is_none() {
        return programs::in_virtual_time(selection, inspection);
    }

    if *inspection != Inspection::default() {
        return Err(Error::Usage(format!(
            "--until, --pcap and --calls need real programs; run `{} replay`",
            names::test_bed()
        )));
    }

    let named = selection.backend.as_deref();
    host.map(|simulator| simulator.backend())
        .filter(|backend| named.is_none_or(|name| name == backend.name()))
        .ok_or_else(|| {
            Error::Usage(format!(
                "this program has only the simulator; run `{}`",
                names::test_bed()
            ))
        })
}

/// Enters the namespaces that a backend needs. Returns an exit code if another process has done
/// the work there.
pub(super) fn enter(_backend: &dyn Backend) -> Result<Option<ExitCode>, Error> {
    #[cfg(all(not(madsim), target_os = "linux"))]
    if _backend.name() == "local" {
        return Ok(hosts::real::namespaces::enter()?);
    }
    Ok(None)
}
