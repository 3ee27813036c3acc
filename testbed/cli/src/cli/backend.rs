//! Chooses the backend from the flags and the systems.

#[cfg(not(madsim))]
pub(super) mod programs;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use search::finding::SavedFinding;
use testbed::error::Error;
use testbed::run::backend::Backend;
use testbed::run::until::Until;

use super::selection::{SelectedSystem, Selection};
use super::{Host, names};

/// Flags that look inside a run of real programs.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub(super) struct Inspection {
    /// Stop at a time or at a log line, and keep each node's files, stacks and core
    ///
    /// The value is a time such as 12.5s, or a regular expression.
    #[arg(long, value_name = "TIME|PATTERN")]
    pub(super) until: Option<Until>,
    /// Write the traffic of the servers to this file, for Wireshark or tcpdump
    #[arg(long, value_name = "FILE")]
    pub(super) pcap: Option<PathBuf>,
    /// Write the log of all system calls to this file
    #[arg(long, value_name = "FILE")]
    pub(super) calls: Option<PathBuf>,
}

/// The backends that this program has.
pub(super) trait Backends {
    /// The backend on which a seed repeats a run.
    fn repeatable(
        &self,
        selection: &Selection,
        inspection: &Inspection,
    ) -> Result<Box<dyn Backend>, Error>;

    /// The backend of a command that also works in real time.
    fn choose(
        &self,
        selection: &Selection,
        _systems: &[SelectedSystem],
    ) -> Result<Box<dyn Backend>, Error> {
        self.repeatable(selection, &Inspection::default())
    }

    /// The backend that tests a finding.
    fn of_finding(
        &self,
        _saved: &SavedFinding,
        selection: &Selection,
    ) -> Result<Box<dyn Backend>, Error> {
        self.repeatable(selection, &Inspection::default())
    }

    /// Enters the namespaces that a backend needs. Returns an exit code if another process has done
    /// the work there.
    fn enter(&self, _backend: &dyn Backend) -> Result<Option<ExitCode>, Error> {
        Ok(None)
    }
}

/// The simulator if this program has one, and otherwise the backends of real programs.
pub(super) fn backends(host: Host) -> Box<dyn Backends> {
    #[cfg(not(madsim))]
    if host.is_none() {
        return Box::new(programs::Programs);
    }
    Box::new(Simulated(host))
}

/// A program that starts no others.
struct Simulated(Host);

impl Backends for Simulated {
    fn repeatable(
        &self,
        selection: &Selection,
        inspection: &Inspection,
    ) -> Result<Box<dyn Backend>, Error> {
        if *inspection != Inspection::default() {
            return Err(Error::Usage(format!(
                "--until, --pcap and --calls need real programs; run `{} replay`",
                names::test_bed()
            )));
        }

        let named = selection.backend.as_deref();
        self.0
            .map(|simulator| simulator.backend())
            .filter(|backend| named.is_none_or(|name| name == backend.name()))
            .ok_or_else(|| {
                Error::Usage(format!(
                    "this program has only the simulator; run `{}`",
                    names::test_bed()
                ))
            })
    }
}
