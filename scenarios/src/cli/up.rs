//! `up` and `down`: start a cluster of real processes or containers for interactive use, and remove
//! it.
//!
//! `up` starts a keeper: another process of this program, which owns the cluster and runs its
//! proxies until it is stdout to end. The keeper prints the addresses of the cluster to stdout,
//! then the line [`READY`], and nothing after that.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use kv_core::Fencing;
use rustix::process::Signal;

use super::backend::{BackendFlag, BackendFlags};
use super::{FencingFlag, print, sites_dir};
use crate::backend::docker::Docker;
use crate::backend::error::BackendError;
use crate::backend::real::sandbox::{Found, Known, Purpose};
use crate::backend::real::stop;
use crate::error::Error;
use crate::runner::check_cluster;
use crate::scenario::Scenario;
use crate::scenario::suite;

/// Line that the keeper prints when the cluster is ready.
const READY: &str = "ready";
/// Timeout for an owner to remove its cluster.
const ENDS_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Flags of `up`.
#[derive(Clone, Debug, Args)]
pub(super) struct UpFlags {
    /// Scenario whose cluster to start, by name or file; its faults are not injected
    #[arg(value_name = "NAME|FILE", default_value = "calm")]
    scenario: String,
    /// Use this protocol [default: the one in the file]
    #[arg(long)]
    fencing: Option<FencingFlag>,
    #[command(flatten)]
    backend: BackendFlags,
}

impl UpFlags {
    fn scenario(&self) -> Result<Scenario, Error> {
        let scenario = suite::find(&self.scenario)?;
        let fencing = self.fencing.map_or(scenario.fencing(), Fencing::from);
        Ok(scenario.under(fencing))
    }
}

/// Starts a keeper and waits until its cluster is ready. Ctrl-C meanwhile removes the cluster.
pub(super) fn up(flags: &UpFlags) -> Result<ExitCode, Error> {
    let backend = flags.backend.selected()?;
    check_cluster(&*backend, &flags.scenario()?)?;
    backend.prepare()?;
    let program = std::env::current_exe().map_err(not_started)?;
    let mut command = Command::new(program);
    command.arg("keep").args(std::env::args_os().skip(2));
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    // The keeper outlives this program, and a later Ctrl-C at the terminal must not reach it.
    let mut keeper = command.process_group(0).spawn().map_err(not_started)?;
    let stdout = keeper.stdout.take().expect("it was asked for");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(not_started)?;
    let is_up = runtime.block_on(async {
        let lines = tokio::task::spawn_blocking(move || {
            let lines = BufReader::new(stdout).lines().map_while(Result::ok);
            for line in lines {
                if line == READY {
                    return true;
                } else {
                    print(&format!("{line}\n"))
                }
            }
            false
        });
        tokio::select! {
            biased;
            () = stop::requested() => None,
            is_up = lines => is_up.ok(),
        }
    });
    match is_up {
        Some(true) => Ok(ExitCode::SUCCESS),
        // The keeper has printed the reason to stderr.
        Some(false) => Ok(ExitCode::from(code_of(&mut keeper))),
        None => {
            let keeper_process = i32::try_from(keeper.id()).ok().and_then(Known::find);
            if let Some(process) = keeper_process {
                process.signal(Signal::TERM);
            }
            let _ = keeper.wait();
            runtime.shutdown_background();
            Err(Error::Interrupted)
        }
    }
}

fn code_of(keeper: &mut Child) -> u8 {
    let status = keeper.wait().ok().and_then(|status| status.code());
    let code = status.and_then(|code| u8::try_from(code).ok());
    code.unwrap_or(super::USAGE)
}

fn not_started(source: std::io::Error) -> BackendError {
    BackendError::NotStarted { program: "the keeper of the cluster".to_owned(), source }
}

/// The keeper: starts the cluster, prints its addresses, and removes it when the process is stdout
/// to end.
pub(super) fn keep(flags: &UpFlags) -> Result<ExitCode, Error> {
    let backend = flags.backend.selected()?;
    let scenario = flags.scenario()?;
    backend.keep(&scenario, &|lines| {
        let mut text = lines.join("\n");
        let fencing = scenario.fencing().name();
        let config = &scenario.cluster.config;
        let (shards, n, q) = (config.shards, config.replication_factor, config.write_quorum);
        text.push_str(&format!(
            "\n{shards} shards, N = {n}, Q = {q}, fencing {fencing}; remove it with `cargo scenarios down`\n{READY}\n"
        ));
        let mut out = std::io::stdout().lock();
        // The program that started the keeper may have exited. Then there is no reader.
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Flags of `down`.
#[derive(Clone, Debug, Args)]
pub(super) struct DownFlags {
    /// Remove only clusters of this backend
    #[arg(long, value_name = "BACKEND")]
    backend: Option<BackendFlag>,
}

/// Removes every cluster that `up` has left running, and the remains of earlier runs. Active runs
/// are not affected.
pub(super) fn down(flags: &DownFlags) -> Result<ExitCode, Error> {
    let concerns = |backend: &str| match flags.backend {
        None => true,
        Some(BackendFlag::Local) => backend == "local",
        Some(BackendFlag::Docker) => backend == "docker",
        Some(BackendFlag::Sim) => false,
    };
    let mut said = String::new();
    let mut kept = Vec::new();
    for site in Found::all(&sites_dir()) {
        let dir = site.dir().display();
        if site.is_owned() && site.purpose() == Some(Purpose::Run) {
            said.push_str(&format!("{dir} belongs to an active run: kept\n"));
            kept.extend(site.project().map(str::to_owned));
        } else if concerns(&site.backend()) {
            if let Some(owner) = site.owner() {
                end(owner);
            }
            if let Some(project) = site.project() {
                Docker::find()?.remove(project)?;
            }
            site.remove()?;
            said.push_str(&format!("removed {dir}\n"));
        }
    }
    // Containers whose directory is gone are found by their label.
    if concerns("docker")
        && let Ok(docker) = Docker::find()
    {
        for project in docker.projects()?.iter().filter(|it| !kept.contains(it)) {
            docker.remove(project)?;
            said.push_str(&format!("removed the containers of {project}\n"));
        }
    }
    print(if said.is_empty() { "there is nothing to remove\n" } else { &said });
    Ok(ExitCode::SUCCESS)
}

/// Asks a process to exit, and kills it after a timeout.
#[expect(
    clippy::disallowed_methods,
    reason = "it waits for a real process, and nothing else goes on meanwhile"
)]
fn end(process: &Known) {
    process.signal(Signal::TERM);
    let began = Instant::now();
    while process.lives() {
        if began.elapsed() > ENDS_TIMEOUT {
            return process.kill();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
