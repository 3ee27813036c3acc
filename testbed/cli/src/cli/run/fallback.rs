//! Runs servers in virtual time if they can run there, and otherwise on the backend `local`.
//!
//! Only a known limit of virtual time is a reason for that. A cluster that just does not start has
//! nearly always a mistake in its file, and an error of `local` would lead away from it.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use hosts::error::SEE_DOCTOR;
use hosts::real::RealBackend;
use hosts::stdio::Stdio;
use hosts::traced::Virtual;
use testbed::error::Error;

use super::Flags;
use super::plan::Plan;
use crate::cli::selection::SelectedSystem;

/// Plans the runs in virtual time, and passes them to `execute`. If they need real time, starts the
/// command anew on `local`, and does not return.
pub(super) fn run(
    named: &[String],
    flags: &Flags,
    systems: &[SelectedSystem],
    execute: impl FnOnce(Plan<'_>) -> Result<ExitCode, Error>,
) -> Result<ExitCode, Error> {
    let backend = Virtual::default();
    let local = Plan::new(None, named, flags, systems, &RealBackend::Local);
    let plan = match Plan::new(None, named, flags, systems, &backend) {
        Err(refusal) if local.is_ok() => return Err(restart_on_local(&refusal.to_string())),
        plan => plan?,
    };

    let outcome = match Virtual::probe() {
        // Without user namespaces, `local` would only give the same advice again.
        Err(why) if matches!(Stdio::probe_virtual_time(), Ok(Some(_))) => Err(Error::Backend(
            format!("{why}; {SEE_DOCTOR}, or use `--backend plain`, which has no network faults"),
        )),
        Err(why) => Err(why.into()),
        Ok(()) => execute(plan),
    };

    match (outcome, local) {
        (Err(Error::NeedsRealTime(why)), Ok(_)) => Err(restart_on_local(&why)),
        (Err(Error::NeedsRealTime(why)), Err(refusal)) => {
            Err(Error::Backend(format!("{why}\nThere is no fallback, since {refusal}")))
        }
        (outcome, _) => outcome,
    }
}

/// Replaces this process by the same command on `local`. That backend needs a process without
/// threads, and starts the command again in its namespaces, where it must not try virtual time.
pub(in crate::cli) fn restart_on_local(why: &str) -> Error {
    eprintln!(
        "note: {why}\nFalling back to real time on the backend local, where a seed does not \
         repeat a run."
    );

    let mut arguments: Vec<_> = std::env::args_os().skip(1).collect();
    arguments.insert(1, "--backend=local".into()); // After the name of the command.
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program).args(arguments).exec(),
        Err(error) => error,
    };
    Error::Backend(format!("cannot re-execute this program: {error}; add --backend local"))
}
