//! The backends of real programs, and the flags that choose between virtual and real time.

use std::sync::Once;

use hosts::real::RealBackend;
use hosts::stdio::{Log, Stdio};
use hosts::traced::Virtual;
use search::finding::SavedFinding;
use testbed::error::Error;
use testbed::notice;
use testbed::run::backend::Backend;

use super::{Backends, Inspection};
use crate::cli::program::ProgramFlags;
use crate::cli::selection::{SelectedSystem, Selection};

/// The backends of `splitbrain`.
pub(super) struct Programs;

impl Backends for Programs {
    fn repeatable(
        &self,
        selection: &Selection,
        inspection: &Inspection,
    ) -> Result<Box<dyn Backend>, Error> {
        in_virtual_time(selection, inspection)
    }

    /// The backend that the flags ask for. The default is virtual time, unless the systems have
    /// only containers.
    fn choose(
        &self,
        selection: &Selection,
        systems: &[SelectedSystem],
    ) -> Result<Box<dyn Backend>, Error> {
        let is_stdio = selection.program.bin.is_some();
        let default = if is_stdio || has_processes(systems) { Time::Virtual } else { Time::Real };

        match requested_time(selection)?.unwrap_or(default) {
            Time::Virtual => in_virtual_time(selection, &Inspection::default()),
            Time::Real if is_stdio => Ok(Box::new(stdio(&selection.program))),
            Time::Real => Ok(Box::new(in_real_time(selection, systems)?)),
        }
    }

    /// The rate of a finding holds only in the time in which it was measured.
    fn of_finding(
        &self,
        saved: &SavedFinding,
        selection: &Selection,
    ) -> Result<Box<dyn Backend>, Error> {
        let only_in = |time: &str| {
            Err(Error::Usage(format!(
                "this finding was measured in {time} time, and can be tested only there; remove \
                 --backend, or run a copy of its scenario"
            )))
        };
        match (&saved.manifest.real_time, requested_time(selection)?) {
            (None, Some(Time::Real)) => only_in("virtual"),
            (None, _) => in_virtual_time(selection, &Inspection::default()),
            (Some(_), Some(Time::Virtual)) => only_in("real"),
            (Some(_), _) if selection.program.bin.is_some() => {
                Ok(Box::new(stdio(&selection.program)))
            }
            (Some(name), _) => {
                Ok(Box::new(real_by_name(selection.named_backend().unwrap_or(name))?))
            }
        }
    }

    fn enter(&self, backend: &dyn Backend) -> Result<Option<std::process::ExitCode>, Error> {
        #[cfg(target_os = "linux")]
        if backend.name() == "local" {
            return Ok(hosts::real::namespaces::enter()?);
        }

        if backend.is_real_time() {
            static NOTE: Once = Once::new();
            NOTE.call_once(|| {
                notice!(
                    "note: in real time, the backend {} protects nothing: programs can change your files",
                    backend.name()
                );
            });
        }
        Ok(None)
    }
}

/// The backend of `--bin` in real time.
fn stdio(flags: &ProgramFlags) -> Stdio {
    let log =
        Log { stderr: flags.log_stderr, sent: flags.log_net_send, received: flags.log_net_recv };
    Stdio { is_virtual: false, log, ..Stdio::default() }
}

/// The time that the flags ask for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum Time {
    Virtual,
    Real,
}

/// Reads `--backend`. `None` if it names no time.
pub(in crate::cli) fn requested_time(selection: &Selection) -> Result<Option<Time>, Error> {
    let program = &selection.program;
    let of_backend = match (selection.named_backend(), &program.bin) {
        (None, _) if selection.backend.is_some() => Some(Time::Real),
        (None, _) | (Some("stdio"), Some(_)) => None,
        (Some("virtual"), _) => Some(Time::Virtual),
        (Some(other), Some(_)) => {
            return Err(Error::Usage(format!(
                "the nodes of --bin cannot run on the backend {other}; use virtual or real"
            )));
        }
        (Some(name), None) => real_by_name(name).map(|_| Some(Time::Real))?,
    };

    let contradicts = |flag| Err(Error::Usage(format!("{flag} contradicts --backend; remove one")));
    match of_backend {
        Some(Time::Real) if program.disk_model.is_some() => contradicts("--disk-model"),
        Some(Time::Real) if program.date.is_some() => contradicts("--date"),
        time => Ok(time),
    }
}

/// The backend in virtual time, if the flags and this machine allow it.
pub(in crate::cli) fn in_virtual_time(
    selection: &Selection,
    inspection: &Inspection,
) -> Result<Box<dyn Backend>, Error> {
    if requested_time(selection)? == Some(Time::Real) {
        let why = "this command repeats runs, which needs virtual time; remove --backend";
        return Err(Error::Usage(why.to_owned()));
    }

    let until = inspection.until.clone();
    let call_log = inspection.calls.clone();
    if selection.program.bin.is_none() {
        Virtual::probe()?;
        return Ok(Box::new(Virtual {
            until,
            call_log,
            pcap: inspection.pcap.clone(),
            ..Virtual::default()
        }));
    }

    if inspection.pcap.is_some() {
        return Err(Error::Usage(
            "the nodes of --bin send no packets, and the timeline has their messages; remove --pcap"
                .to_owned(),
        ));
    }
    Stdio::probe_virtual_time()?;
    Ok(Box::new(Stdio { is_virtual: true, until, call_log, ..stdio(&selection.program) }))
}

/// Whether a system can run without containers.
fn has_processes(systems: &[SelectedSystem]) -> bool {
    systems.iter().any(|selected| !selected.sut.system.base().has_only_containers())
}

/// The backend of servers in real time.
pub(in crate::cli) fn in_real_time(
    selection: &Selection,
    systems: &[SelectedSystem],
) -> Result<RealBackend, Error> {
    match selection.named_backend() {
        Some(name) => real_by_name(name),
        None if has_processes(systems) => Ok(RealBackend::Local),
        None => Ok(RealBackend::Docker),
    }
}

fn real_by_name(name: &str) -> Result<RealBackend, Error> {
    clap::ValueEnum::from_str(name, false).map_err(|_| {
        Error::Usage(match name {
            "stdio" => "the backend stdio needs a node; name it with --bin".to_owned(),
            "sim" => {
                "this program has no simulator; run `splitbrain-sim`, or `cargo sim` in a clone"
                    .to_owned()
            }
            _ => {
                format!("there is no backend \"{name}\"; use virtual, real, local, plain or docker")
            }
        })
    })
}
