//! Selection of the backend: the simulator in `cargo sim`, real processes and containers in
//! `cargo scenarios`.

use std::path::PathBuf;
#[cfg(not(madsim))]
use std::process::{Command, ExitCode};

use clap::{Args, ValueEnum};

use crate::backend::Backend;
#[cfg(not(madsim))]
use crate::backend::docker::{DockerBackend, Images};
#[cfg(not(madsim))]
use crate::backend::local::LocalBackend;
use crate::error::NotSimulated;

/// Backend of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum BackendFlag {
    /// Simulator with seeds, which supports every fault
    Sim,
    /// Real processes on this machine, with a proxy on every link
    Local,
    /// Containers
    Docker,
}

/// Selected backend and its programs.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct BackendFlags {
    /// Run scenarios on this backend [default: sim in `cargo sim`, local in `cargo scenarios`]
    #[arg(long, value_name = "BACKEND")]
    pub(super) backend: Option<BackendFlag>,
    /// Use this program as the store, with local [default: `kv` beside this program]
    #[arg(long, value_name = "FILE")]
    kv: Option<PathBuf>,
    /// Use ZooKeeper's jars in this directory, with local [default: the directory of the Debian
    /// package]
    #[arg(long, value_name = "DIR")]
    zookeeper: Option<PathBuf>,
    /// Use this image of the store, with docker
    #[arg(long, value_name = "IMAGE", default_value = "splitbrain/kv")]
    image: String,
    /// Use this image of ZooKeeper, with docker [default: as in docker-compose.yml]
    #[arg(long, value_name = "IMAGE")]
    zookeeper_image: Option<String>,
}

impl BackendFlags {
    /// Returns the selected backend, if this build has it.
    #[cfg(madsim)]
    pub(super) fn selected(&self) -> Result<Box<dyn Backend>, NotSimulated> {
        match self.backend {
            None | Some(BackendFlag::Sim) => Ok(Box::new(crate::backend::sim::SimBackend)),
            Some(BackendFlag::Local | BackendFlag::Docker) => Err(NotSimulated::RealBackend),
        }
    }

    /// Returns the selected backend, if this build has it.
    #[cfg(not(madsim))]
    pub(super) fn selected(&self) -> Result<Box<dyn Backend>, NotSimulated> {
        match self.backend {
            // The user probably called `cargo sim`, but the environment has replaced its compiler
            // flags.
            None if replaced().is_some() => simulated(),
            None | Some(BackendFlag::Local) => Ok(Box::new(self.local())),
            Some(BackendFlag::Docker) => Ok(Box::new(self.docker())),
            Some(BackendFlag::Sim) => simulated(),
        }
    }

    #[cfg(not(madsim))]
    fn local(&self) -> LocalBackend {
        let beside = || {
            let program = std::env::current_exe().unwrap_or_default();
            program.with_file_name("kv")
        };
        LocalBackend {
            kv: self.kv.clone().unwrap_or_else(beside),
            zookeeper: self.zookeeper.clone(),
            sites: super::sites_dir(),
        }
    }

    #[cfg(not(madsim))]
    fn docker(&self) -> DockerBackend {
        DockerBackend {
            images: Images {
                kv: self.image.clone(),
                zookeeper: self.zookeeper_image.clone().unwrap_or_else(zookeeper_image),
            },
            sites: super::sites_dir(),
        }
    }
}

/// Returns the simulator.
#[cfg(madsim)]
pub(super) fn simulated() -> Result<Box<dyn Backend>, NotSimulated> {
    BackendFlags::default().selected()
}

/// Fails, since this build has no simulator: it is selected when the program is compiled.
#[cfg(not(madsim))]
pub(super) fn simulated() -> Result<Box<dyn Backend>, NotSimulated> {
    Err(replaced().map_or(NotSimulated::OtherBuild, NotSimulated::Flags))
}

/// Returns the environment variable that replaces the compiler flags of `cargo sim`, if one is set.
#[cfg(not(madsim))]
fn replaced() -> Option<&'static str> {
    let set = |name: &&str| std::env::var_os(name).is_some_and(|flags| !flags.is_empty());
    ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"].into_iter().find(set)
}

/// Runs the same command as `cargo sim`, which is another build of this program.
#[cfg(not(madsim))]
pub(super) fn run_cargo_sim() -> std::io::Result<ExitCode> {
    let mut words = std::env::args_os().skip(1).peekable();
    let mut command = Command::new("cargo");
    command.arg("sim");
    while let Some(word) = words.next() {
        match word.to_str() {
            Some("--backend") => drop(words.next()),
            Some("--backend=sim") => {}
            _ => drop(command.arg(word)),
        }
    }
    let code = command.status()?.code();
    let code = code.and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(super::USAGE)))
}

/// Image that `docker-compose.yml` uses: the public one, unless the repository's `.env` names
/// another.
#[cfg(not(madsim))]
fn zookeeper_image() -> String {
    let env = super::repository().join(".env");
    let text = std::fs::read_to_string(env).unwrap_or_default();
    let named = text.lines().find_map(|line| line.strip_prefix("ZOOKEEPER_IMAGE="));
    named.unwrap_or("zookeeper:3.8").trim().to_owned()
}
