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

use super::report::check_replaceable;
use super::selection::{SelectedSystem, Selection};
use super::{Host, names};

/// The first four bytes of a capture.
const PCAP_MAGIC: u32 = 0xa1b2_c3d4;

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

impl Inspection {
    /// Checks the files that the flags name. Earlier ones stay until the run begins.
    ///
    /// # Errors
    /// If one cannot be written, or exists and is not the output of an earlier replay.
    pub(super) fn check_files(&self) -> Result<(), Error> {
        if let Some(path) = &self.pcap {
            check_replaceable(path, "--pcap", "a capture", is_capture)?;
        }
        if let Some(path) = &self.calls {
            check_replaceable(path, "--calls", "a log of system calls", is_call_log)?;
        }

        for path in self.pcap.iter().chain(&self.calls) {
            user_files::check_writable(path).map_err(|error| {
                Error::Usage(format!("cannot write {}: {error}; name another file", path.display()))
            })?;
        }
        Ok(())
    }
}

/// Whether a file begins with the magic number of pcap, in either byte order.
fn is_capture(start: &[u8]) -> bool {
    start.starts_with(&PCAP_MAGIC.to_le_bytes()) || start.starts_with(&PCAP_MAGIC.to_be_bytes())
}

/// Whether a file begins with a time such as `0.000020`, and a call.
fn is_call_log(start: &[u8]) -> bool {
    let start = String::from_utf8_lossy(start);
    let time = start.split_whitespace().next().unwrap_or_default();
    let has_microseconds = time.split_once('.').is_some_and(|(_, digits)| digits.len() == 6);
    has_microseconds && time.parse::<f64>().is_ok() && start.contains('(')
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
