//! Runs servers in virtual time if they can run there, and otherwise on the backend `local`.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use hosts::real::RealBackend;
use hosts::stdio::Stdio;
use hosts::traced::Virtual;
use testbed::error::Error;
use testbed::run::backend::Backend;
use testbed::run::result::{Failure, RunResult};
use testbed::run::runner::Batch;
use testbed::spec::scenario::{Capability, Scenario};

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
            format!("{why}; or use `--backend plain`, which has no network faults"),
        )),
        Err(why) => Err(why.into()),
        Ok(()) if local.is_ok() => {
            let trial = Trial { backend: &backend, batches: plan.batches.clone() };
            execute(Plan { backend: &trial, ..plan })
        }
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

/// Virtual time on trial. If a user's system does not work in its very first run, the tracer may be
/// the cause, and only real time can tell.
struct Trial<'a> {
    backend: &'a Virtual,
    batches: Vec<Batch>,
}

impl Trial<'_> {
    fn is_first_run(&self, scenario: &Scenario, seed: u64) -> bool {
        let first = self.batches.iter().find(|batch| batch.scenario.label() == scenario.label());
        first.is_some_and(|batch| batch.scenario.id == scenario.id && batch.seeds[0] == seed)
    }
}

impl Backend for Trial<'_> {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn uses_installed_servers(&self) -> bool {
        self.backend.uses_installed_servers()
    }

    fn run_aside(&self, scenario: &Scenario, seed: u64) -> RunResult {
        self.backend.run_aside(scenario, seed)
    }

    fn capabilities(&self) -> Vec<Capability> {
        self.backend.capabilities()
    }

    fn run(&self, scenario: &Scenario, seed: u64) -> RunResult {
        let mut result = self.backend.run(scenario, seed);
        let is_shipped = scenario.system().dir.is_none();
        if is_shipped || !self.is_first_run(scenario, seed) {
            return result;
        }

        let has_served = result.ok_reads + result.ok_writes > 0;
        for failure in &mut result.failures {
            let does_not_work = match failure {
                Failure::NotReady { .. } | Failure::Broken { .. } => true,
                Failure::NodeStopped { .. } => !has_served,
                _ => false,
            };
            if does_not_work {
                // The other lines are logs. If the system is at fault, `local` prints them, too.
                let reason = failure.reason();
                let reason = reason.lines().next().unwrap_or_default().trim_end_matches(':');
                let what = format!("in virtual time, {reason} (see --backend virtual)");
                *failure = Failure::NeedsRealTime { what };
            }
        }
        result
    }
}
