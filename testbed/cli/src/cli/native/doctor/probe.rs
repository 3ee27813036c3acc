//! Tries features and systems, with the code that a run uses.
//!
//! Each feature is tried in a process of its own: `local` enters namespaces for good, and a seccomp
//! filter may answer a forbidden call by killing the caller.

use std::process::{Command, ExitCode};

use clap::ValueEnum;
use hosts::error::Error;
use hosts::real::{Docker, RealBackend};
use hosts::stdio::Stdio;
use hosts::traced::Virtual;
use serde::{Deserialize, Serialize};
use serde_json::json;
use testbed::installed;
use testbed::installed::search_path;
use testbed::run::backend::Backend as _;
use testbed::run::stacks;
use testbed::spec::scenario::{Capability, Scenario};

use crate::cli::print;

/// A part of Splitbrain that may work on one machine and not on another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Feature {
    Histories,
    RealTime,
    NetworkFaults,
    VirtualNodes,
    VirtualTime,
    Docker,
    Stacks,
}

impl Feature {
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no variant is skipped").get_name().to_owned()
    }
}

/// Whether something works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Ok,
    /// Runs are possible, with a restriction.
    Limited,
    Unknown,
    No,
}

impl Status {
    pub(super) fn because(self, detail: impl ToString) -> Diagnosis {
        Diagnosis { status: self, detail: detail.to_string() }
    }
}

/// The result of a probe.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Diagnosis {
    pub(super) status: Status,
    /// What works, or else what has failed.
    pub(super) detail: String,
}

/// Tries a feature in another process of this program, which calls [`serve`].
pub(super) fn in_child(feature: Feature) -> Diagnosis {
    let output = std::env::current_exe().and_then(|program| {
        Command::new(program).args(["doctor", "--probe", &feature.name()]).output()
    });

    match output {
        Ok(output) => serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Status::No.because(format!("the attempt ended with {} {stderr}", output.status).trim())
        }),
        Err(error) => Status::Unknown.because(Error::ReExecute(error)),
    }
}

/// Tries a feature, and prints the diagnosis as JSON.
pub(super) fn serve(feature: Feature) -> ExitCode {
    let reply = |diagnosis: Diagnosis| {
        print(&json!(diagnosis).to_string());
        ExitCode::SUCCESS
    };

    #[cfg(target_os = "linux")]
    if feature == Feature::NetworkFaults {
        match hosts::real::namespaces::enter() {
            Ok(None) => {}
            Ok(Some(code)) => return code, // The process in the namespaces has replied.
            Err(Error::MissingFeature { feature, error }) => {
                return reply(Status::No.because(format!("cannot use {feature}: {error}")));
            }
            Err(error) => return reply(Status::No.because(error)),
        }
    }
    reply(attempt(feature).unwrap_or_else(|error| Status::No.because(error)))
}

fn attempt(feature: Feature) -> anyhow::Result<Diagnosis> {
    let purpose = match feature {
        Feature::Histories => "check recorded histories",
        Feature::RealTime => {
            create_hosts(RealBackend::Plain)?;
            "run nodes and servers in real time (--backend plain)"
        }
        Feature::NetworkFaults => {
            create_hosts(RealBackend::Local)?;
            "cut the network of servers in real time (--backend local)"
        }
        Feature::VirtualNodes => {
            check_basics()?;
            Stdio::probe_virtual_time()?;
            "run and replay the nodes of --bin in virtual time"
        }
        Feature::VirtualTime => {
            check_basics()?;
            Virtual::probe()?;
            "run and replay servers and commands in virtual time"
        }
        Feature::Docker => {
            Docker::find()?;
            if !RealBackend::Docker.capabilities().contains(&Capability::Cuts) {
                let limit = "partitions need root, and `apt-get install iptables util-linux`";
                return Ok(Status::Limited.because(limit));
            }
            "run servers in containers (--backend docker)"
        }
        Feature::Stacks => {
            check_gdb()?;
            "show the stacks of crashes and hangs, with gdb"
        }
    };
    Ok(Status::Ok.because(purpose))
}

/// Checks what every run needs: a shell and a temporary directory.
fn check_basics() -> anyhow::Result<()> {
    if let Err(error) = Command::new("sh").args(["-c", ":"]).env("PATH", search_path()).status() {
        anyhow::bail!("cannot start sh: {error}; add /usr/bin and /bin to PATH");
    }
    if let Err(error) = tempfile::tempdir() {
        let dir = std::env::temp_dir();
        anyhow::bail!("cannot write to {}: {}; set TMPDIR", dir.display(), error.kind());
    }
    Ok(())
}

fn create_hosts(backend: RealBackend) -> anyhow::Result<()> {
    check_basics()?;

    // No server is started, so any system will do, installed or not.
    Ok(backend.probe(&super::shipped("redis-single")?)?)
}

fn check_gdb() -> anyhow::Result<()> {
    let gdb = stacks::gdb();
    if Command::new(&gdb).arg("--version").output().is_ok_and(|output| output.status.success()) {
        return Ok(());
    }

    if gdb == "gdb" {
        anyhow::bail!("to install: {}", with_sudo("apt-get install gdb"));
    }
    anyhow::bail!("{} is {gdb:?}, which does not run; correct or unset it", stacks::GDB_VARIABLE)
}

/// Asks the programs of a system for their versions, as a run does before it starts them.
pub(super) fn system(scenario: &Scenario) -> Diagnosis {
    const NO_COMMAND: &str = "to check its own programs, add [install] to its file";

    match installed::version(scenario.topology()) {
        // With services, only the whole error says whose program is missing.
        Some(Err(missing)) if scenario.system().file().is_some() => Status::No.because(missing),
        Some(Err(missing)) if !scenario.system().settings.is_empty() => Status::No.because(missing),
        Some(Err(missing)) => {
            Status::No.because(format!("to install: {}", with_sudo(&missing.hint)))
        }
        Some(Ok(version)) if scenario.variant().install.is_some() => Status::Ok.because(version),
        Some(Ok(_)) => Status::Unknown.because(format!("its services are installed; {NO_COMMAND}")),
        None => Status::Unknown.because(NO_COMMAND),
    }
}

/// Adapts a hint to this user. Root often has no `sudo`.
fn with_sudo(hint: &str) -> String {
    if nix::unistd::geteuid().is_root() {
        hint.to_owned()
    } else {
        hint.replace("apt-get ", "sudo apt-get ")
    }
}
