//! The command line: its commands and exit codes.
//!
//! Results go to stdout, diagnostics to stderr. Exit codes: 0 success; 1 failure or key not found;
//! 2 usage error; 3 the outcome of a write is unknown.

use std::fmt::Display;
use std::io::{ErrorKind, Write as _};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{CommandFactory as _, Parser, Subcommand};
use kv::coordination::kind::CoordinationKind;
use kv::credentials::error_chain;
use kv::engine::{self, EngineKind};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

mod admin;
mod arguments;
mod backup;
mod certs;
mod cluster;
mod cluster_flags;
mod config;
mod data;
mod engines;
mod environment;
mod events;
mod inspect;
mod load;
mod log;
mod output;
mod process;
mod repl;
mod requests;
mod scan;
mod serve;
mod services;
mod testbed;
mod wal;

/// Run, use and administer a distributed key-value store.
#[derive(Debug, Parser)]
#[command(
    name = "kv",
    version,
    arg_required_else_help = true,
    after_help = "\
To get started, run a cluster in one terminal:

  kv cluster

and use it from another:

  kv set greeting hello
  kv get greeting
  kv info

Exit codes: 0 success; 1 failure or key not found; 2 usage error; 3 the write may or may not have
happened.

Run `kv help COMMAND` for details on a command."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// A node uses one thread on a machine with up to this many cores. Threads that pass each request
/// to one another cost more than they gain there.
const ONE_THREAD_CORES: usize = 4;

/// Time for which an idle thread is kept: a year.
const KEEP_THREADS_FOR: Duration = Duration::from_hours(365 * 24);

impl Arguments {
    /// Number of runtime threads for the command. Fsyncs and checkpoints run on separate threads.
    fn threads(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        match &self.command {
            Command::Serve(serve) => {
                let default = if cores <= ONE_THREAD_CORES { 1 } else { cores };
                serve.threads.map_or(default, usize::from)
            }
            _ => cores.max(2), // Some commands block while they read stdin.
        }
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(Box<serve::Serve>),
    Cluster(cluster::Cluster),
    Get(requests::Get),
    #[command(visible_alias = "put")]
    Set(requests::Set),
    #[command(visible_alias = "del")]
    Delete(requests::Delete),
    Scan(scan::Scan),
    Slot(inspect::Slot),
    Info(inspect::Info),

    Kill(inspect::Kill),
    #[command(visible_alias = "shell")]
    Repl(repl::Repl),
    Backup(backup::Backup),
    Load(load::Load),
    Wal(wal::Wal),
    Data(data::Data),
    Repair(data::Repair),
    Admin(admin::Admin),
    Certs(certs::Certs),
    Testbed(testbed::Testbed),
    /// Print a shell completion script.
    #[command(after_help = "\
Examples:
  source <(kv completions bash)
  kv completions fish > ~/.config/fish/completions/kv.fish")]
    Completions {
        /// Shell to generate the script for.
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// Whether the command fails if its output is lost. The exit code of the others reports their
    /// effect: for `kv set`, 1 must mean that nothing was written.
    fn is_output_the_result(&self) -> bool {
        match self {
            Self::Serve(_) | Self::Cluster(_) | Self::Set(_) | Self::Delete(_) | Self::Kill(_) => {
                false
            }
            Self::Admin(admin) => !admin.is_change(),
            _ => true,
        }
    }
}

/// Runs the program `kv` with the arguments of this process, and returns its exit code. Its nodes
/// can use `engines` beside the built-in ones.
///
/// # Panics
/// If two engines have the same name.
pub fn main(engines: &[EngineKind]) -> ExitCode {
    main_with(engines, &[])
}

/// Like [`main`], with further coordination services.
///
/// # Panics
/// If two engines or two services have the same name.
pub fn main_with(engines: &[EngineKind], services: &[CoordinationKind]) -> ExitCode {
    engines::add(engines);
    services::add(services);
    let arguments = Arguments::parse(); // Exits with 2 after wrong usage.

    // A panic of an engine is reported as the damage that has caused it.
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !engine::catches_panic() {
            print_panic(panic);
        }
    }));

    let threads = arguments.threads();
    let mut builder =
        if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    // A node keeps its threads for the disk, since the system may have none when it needs one
    // again.
    builder.thread_keep_alive(KEEP_THREADS_FOR);
    match builder.worker_threads(threads).enable_all().build() {
        Ok(runtime) => runtime.block_on(run(arguments)),
        Err(error) => {
            print_error(&format!("cannot start the runtime threads: {error}"), None);
            ExitCode::FAILURE
        }
    }
}

/// Runs a command and returns its exit code.
async fn run(arguments: Arguments) -> ExitCode {
    let is_output_the_result = arguments.command.is_output_the_result();
    let result = match arguments.command {
        Command::Serve(serve) => serve.run().await,
        Command::Cluster(cluster) => cluster.run().await,
        Command::Get(get) => get.run().await,
        Command::Set(set) => set.run().await,
        Command::Delete(delete) => delete.run().await,
        Command::Slot(slot) => slot.run().await,
        Command::Info(info) => info.run().await,
        Command::Scan(scan) => scan.run().await,
        Command::Backup(backup) => backup.run().await,
        Command::Kill(kill) => kill.run().await,
        Command::Repl(repl) => repl.run().await,
        Command::Load(load) => load.run().await,
        Command::Wal(wal) => wal.run(),
        Command::Data(data) => data.run().await,
        Command::Repair(repair) => repair.run().await,
        Command::Admin(admin) => admin.run().await,
        Command::Certs(certs) => certs.run(),
        Command::Testbed(testbed) => testbed.run().await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Arguments::command(), "kv", &mut script);
            print(String::from_utf8_lossy(&script).trim_end());
            Ok(Exit::Done)
        }
    };

    let exit = result.unwrap_or_else(|error| {
        let hint = error.downcast_ref().and_then(output::hint);
        print_error(&error_chain(&*error), hint);
        if error.is::<UsageError>() { Exit::Usage } else { Exit::Failed }
    });

    if exit == Exit::Done && is_output_the_result && STDOUT_FAILED.load(Ordering::Relaxed) {
        return Exit::Failed.into();
    }
    exit.into()
}

/// Result of a command, as its exit code reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    Done,
    Failed,
    Usage,
    Unknown,
    /// The command cannot run yet and should be retried (`EX_TEMPFAIL`).
    TryAgain,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        match exit {
            Exit::Done => Self::SUCCESS,
            Exit::Failed => Self::FAILURE,
            Exit::Usage => Self::from(2),
            Exit::Unknown => Self::from(3),
            Exit::TryAgain => Self::from(75),
        }
    }
}

/// Error in the arguments or in the config.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UsageError(String);

fn usage(error: impl Display) -> anyhow::Error {
    UsageError(format!("{error:#}")).into()
}

/// Whether a write to stdout has failed, such as on a full disk.
static STDOUT_FAILED: AtomicBool = AtomicBool::new(false);

/// Prints a line with [`write_stdout`].
fn print(text: &str) {
    write_stdout(format!("{text}\n"));
}

/// Writes to stdout, and returns whether further output is possible.
///
/// A closed pipe (`kv info | head`) is not an error. Any other failure is reported once on stderr,
/// and [`run`] turns it into the exit code.
fn write_stdout(data: impl AsRef<[u8]>) -> bool {
    let mut stdout = std::io::stdout().lock();
    let Err(error) = stdout.write_all(data.as_ref()).and_then(|()| stdout.flush()) else {
        return true;
    };

    if error.kind() != ErrorKind::BrokenPipe && !STDOUT_FAILED.swap(true, Ordering::Relaxed) {
        // Unlike `eprintln!`, this does not panic if stderr is on the same full disk.
        let _ = writeln!(std::io::stderr(), "error: cannot write to stdout: {error}");
    }
    false
}

/// Prints an error and, if there is one, a hint.
fn print_error(error: &str, hint: Option<&str>) {
    // If nobody reads stderr any more, the exit code must still be the right one.
    let _ = writeln!(std::io::stderr(), "error: {error}");
    if let Some(hint) = hint {
        let _ = writeln!(std::io::stderr(), "hint: {hint}");
    }
}

/// Completes on Ctrl-C or SIGTERM.
async fn shutdown_requested() {
    if let Ok(mut terminate) = signal(SignalKind::terminate()) {
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        }
        return;
    }
    let _ = tokio::signal::ctrl_c().await;
}
