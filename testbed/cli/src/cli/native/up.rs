//! `cluster`: real processes or containers for interactive use, with `up`, `exec` and `down`.
//!
//! `up` starts a keeper: another process of this program, which owns the cluster until it is told
//! to end. The keeper prints the addresses of the cluster, then the line [`READY`], and nothing
//! after that. A file in its sandbox tells `exec` and `down` where it is.

use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use hosts::error::unusable;
use hosts::real::Docker;
use hosts::real::layout::Layout;
use hosts::real::sandbox::{Sandbox, SandboxState};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use search::fit::{self, MEMORY_LIMIT};
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGINT, SIGTERM};
use testbed::error::Error;
use testbed::problem::listed;
use testbed::run::backend::Backend as _;

use crate::cli::backend::backends;
use crate::cli::backend::programs::{Time, in_real_time, requested_time};
use crate::cli::print;
use crate::cli::selection::{OutputFlags, Selection};

/// Line that the keeper prints when the cluster is ready.
const READY: &str = "ready";
/// Name of the keeper's file.
const KEEPER: &str = "keeper.json";
/// Timeout for a keeper to remove its cluster.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The subcommands of `cluster`.
#[derive(Subcommand)]
pub(in crate::cli) enum Cluster {
    /// Start a cluster
    Up(Box<UpFlags>),
    /// Run a command or a shell in the network of that cluster
    Exec(ExecFlags),
    /// Remove all such clusters, and clean up after killed runs
    Down,
}

pub(super) fn run(command: &Cluster) -> Result<ExitCode, Error> {
    match command {
        Cluster::Up(_) => up(),
        Cluster::Exec(flags) => exec(flags),
        Cluster::Down => down(),
    }
}

/// Flags of `up`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("system", |flag| flag.help("Start this built-in system or system file")),
    mut_arg("backend", |flag| {
        flag.help("Run on this backend: local, plain or docker [default: local]")
    }),
    mut_arg("disk_model", |flag| flag.hide(true)),
    mut_arg("rate_factor", |flag| flag.hide(true))
)]
pub(in crate::cli) struct UpFlags {
    /// Scenario whose cluster to start, by name or file; its faults are not injected
    #[arg(value_name = "NAME|FILE", default_value = "no-faults")]
    scenario: String,
    #[command(flatten)]
    selection: Selection,
}

/// Flags of `exec`.
#[derive(Clone, Debug, Args)]
pub(in crate::cli) struct ExecFlags {
    /// Enter the cluster with this number [default: the only one]
    #[arg(long, value_name = "NUMBER")]
    cluster: Option<u8>,
    /// The command and its arguments [default: your shell]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// Content of the keeper's file.
#[derive(Serialize, Deserialize)]
struct Keeper {
    process: u32,
    /// Whether the cluster has its own network namespace.
    has_namespace: bool,
}

impl Keeper {
    fn of(dir: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(dir.join(KEEPER)).ok()?).ok()
    }
}

fn terminate(process: u32) {
    let _ = kill(Pid::from_raw(process.cast_signed()), Signal::SIGTERM); // It may have ended.
}

/// Starts a keeper and waits until its cluster is ready. Ctrl-C meanwhile removes the cluster.
fn up() -> Result<ExitCode, Error> {
    let not_started = |error| {
        Error::Machine(format!("cannot start the cluster's background process: {error}").into())
    };
    let mut signals =
        signal_hook::iterator::Signals::new([SIGINT, SIGTERM]).map_err(Error::NoSignals)?;

    // The keeper gets the arguments that follow `up`.
    let mut command = Command::new(std::env::current_exe().map_err(not_started)?);
    command.arg("keep").args(std::env::args_os().skip_while(|word| word != "up").skip(1));
    // The keeper outlives this program. It must not hold its pipes, or get a later Ctrl-C.
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut keeper = command.spawn().map_err(not_started)?;
    let process = keeper.id();
    std::thread::spawn(move || signals.forever().for_each(|_| terminate(process)));

    let stdout = BufReader::new(keeper.stdout.take().expect("it is a pipe"));
    for line in stdout.lines().map_while(Result::ok) {
        if line == READY {
            return Ok(ExitCode::SUCCESS);
        }
        print(&format!("{line}\n"));
    }

    // The keeper has ended before its cluster was ready.
    let mut why = String::new();
    let _ = keeper.stderr.take().expect("it is a pipe").read_to_string(&mut why);
    let _ = keeper.wait();
    let why = why.trim_end().strip_prefix("error: ").map(str::to_owned);
    Err(why.map_or(Error::Interrupted, |why| Error::Machine(why.into())))
}

/// The keeper: starts the cluster, prints its addresses, and removes it at SIGTERM.
pub(super) fn keep(flags: UpFlags) -> Result<ExitCode, Error> {
    let flags = UpFlags { selection: flags.selection.or_found_here(None)?, ..flags };
    if flags.selection.program.bin.is_some() {
        return Err(Error::Usage(
            "the nodes of --bin have no address to connect to; use `test` or `run`".to_owned(),
        ));
    }
    if requested_time(&flags.selection)? == Some(Time::Virtual) {
        return Err(Error::Usage(
            "nothing can connect to a cluster in virtual time; use the backend local".to_owned(),
        ));
    }

    let systems = [flags.selection.system(None, &OutputFlags::default())?];
    let backend = in_real_time(&flags.selection, &systems)?;
    let mut scenario = systems[0].find_one(&flags.scenario)?.scenario;
    scenario.faults.clear();
    fit::check(&backend, &scenario.clone().into(), MEMORY_LIMIT)?;
    if let Some(code) = backends(None).enter(&backend)? {
        return Ok(code);
    }

    let announce = |layout: &Layout| {
        #[cfg(target_os = "linux")]
        let process = hosts::real::namespaces::outer_id();
        #[cfg(not(target_os = "linux"))]
        let process = std::process::id();
        let has_namespace = backend.name() == "local";
        let keeper = Keeper { process, has_namespace };
        let sandbox = layout.sandbox();
        let file = sandbox.dir().join(KEEPER);
        std::fs::write(&file, serde_json::json!(keeper).to_string()).map_err(unusable(&file))?;

        let mut text = format!("cluster {} of {} is ready\n", sandbox.number(), scenario.label());
        for host in layout.hosts() {
            text += &format!(
                "{:<14} {:<16} {}\n",
                host.to_string(),
                layout.ip(host),
                layout.dir(host).display()
            );
        }
        if has_namespace {
            text += "It has its own network. `splitbrain cluster exec COMMAND` runs a command \
                     there, or without one a shell.\n";
        }
        print(&format!("{text}`splitbrain cluster down` removes it.\n{READY}\n"));
        Ok(())
    };

    backend.keep(&scenario, announce).map_err(|why| Error::NotStarted { why: why.to_string() })?;
    Ok(ExitCode::SUCCESS)
}

/// The clusters of `up`, by their numbers.
fn keepers() -> Result<Vec<(u8, Keeper)>, Error> {
    let keeper = |(number, found)| match found {
        SandboxState::Owned(dir) => Some((number, Keeper::of(&dir)?)),
        SandboxState::Removed(_) => None,
    };
    Ok(Sandbox::all()?.into_iter().filter_map(keeper).collect())
}

/// Replaces this program by a command in the network of a cluster.
fn exec(flags: &ExecFlags) -> Result<ExitCode, Error> {
    let mut keepers = keepers()?;
    keepers.retain(|(number, _)| flags.cluster.is_none_or(|wanted| wanted == *number));
    if keepers.is_empty() {
        return Err(Error::Usage(
            "there is no such cluster; start one with `splitbrain cluster up`".to_owned(),
        ));
    }
    if keepers.len() > 1 {
        let numbers = listed(keepers.iter().map(|(number, _)| number));
        return Err(Error::Usage(format!(
            "several clusters are up; name one of {numbers} with --cluster"
        )));
    }

    #[cfg(target_os = "linux")]
    if let [(_, keeper)] = &keepers[..]
        && keeper.has_namespace
    {
        hosts::real::namespaces::join(keeper.process).map_err(|error| {
            Error::Machine(format!("cannot enter the network of the cluster: {error}").into())
        })?;
    }

    let shell = [std::env::var("SHELL").unwrap_or_else(|_| "sh".to_owned())];
    let words = if flags.command.is_empty() { &shell[..] } else { &flags.command };
    let error = Command::new(&words[0]).args(&words[1..]).exec();
    Err(Error::Usage(format!("cannot run {}: {error}", words[0])))
}

/// Removes every cluster that `up` has left running, and the remains of runs that were killed.
/// Active runs are not affected.
fn down() -> Result<ExitCode, Error> {
    let mut output = String::new();
    for (number, found) in Sandbox::all()? {
        output += &match found {
            SandboxState::Owned(dir) if let Some(keeper) = Keeper::of(&dir) => {
                stop(number, &keeper)?;
                format!("removed cluster {number}\n")
            }
            SandboxState::Owned(dir) => {
                format!("{} belongs to an active run: kept\n", dir.display())
            }
            SandboxState::Removed(dir) => {
                Docker::find().map_or(Ok(()), |docker| docker.remove(number))?;
                format!("removed {}\n", dir.display())
            }
        };
    }

    print(if output.is_empty() { "there is nothing to remove\n" } else { &output });
    Ok(ExitCode::SUCCESS)
}

/// Tells a keeper to end, and waits until its cluster is gone.
#[expect(clippy::disallowed_methods, reason = "it waits for real processes")]
fn stop(number: u8, keeper: &Keeper) -> Result<(), Error> {
    terminate(keeper.process);

    let began = Instant::now();
    while keepers()?.iter().any(|(other, _)| *other == number) {
        if began.elapsed() > STOP_TIMEOUT {
            return Err(Error::Machine(
                format!("cluster {number} did not stop; run `kill -KILL {}`", keeper.process)
                    .into(),
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
