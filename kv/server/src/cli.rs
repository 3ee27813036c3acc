//! The command line: its commands and exit codes.
//!
//! Results go to stdout, everything else to stderr. Exit codes: 0 done; 1 failed, or the key does
//! not exist; 2 wrong usage; 3 the write may or may not have happened.

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use kv::credentials::error_chain;
use tokio::signal::unix::{SignalKind, signal};

mod admin;
mod arguments;
mod backup;
mod certs;
mod cluster;
mod cluster_flags;
mod config;
mod data;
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
mod testbed;
mod wal;

/// Distributed key-value store: server, client, and tools for operators.
#[derive(Debug, Parser)]
#[command(
    name = "kv",
    version,
    arg_required_else_help = true,
    after_help = "For a first try, start a cluster in one terminal:\n\n  \
        kv cluster\n\n\
        and use it from another one:\n\n  \
        kv set greeting hello\n  \
        kv get greeting\n  \
        kv info\n\n\
        Exit codes: 0 done; 1 failed, or the key does not exist; 2 wrong usage;\n\
        3 the write may or may not have happened.\n\n\
        `kv help COMMAND` describes a command."
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// A node uses one thread on a machine with up to this many cores. Threads that pass each request
/// to one another cost more than they gain there.
const ONE_THREAD_CORES: usize = 4;

impl Arguments {
    /// Number of threads for the tasks of the command. Syncs and checkpoints have their own.
    pub(crate) fn threads(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        match &self.command {
            Command::Serve(serve) => {
                serve.threads.map_or(if cores <= ONE_THREAD_CORES { 1 } else { cores }, usize::from)
            }
            _ => cores.max(2), // Some commands block while they read stdin.
        }
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(serve::Serve),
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
    /// Print the script that completes these commands in a shell.
    #[command(after_help = "\
Examples:
  source <(kv completions bash)
  kv completions fish > ~/.config/fish/completions/kv.fish")]
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

/// Runs a command to its end.
pub(crate) async fn run(arguments: Arguments) -> ExitCode {
    let ended = match arguments.command {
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
    ended
        .unwrap_or_else(|error| {
            let hint = error.downcast_ref().and_then(output::hint);
            print_error(&error_chain(&*error), hint);
            if error.is::<UsageError>() { Exit::Usage } else { Exit::Failed }
        })
        .into()
}

/// Result of a command, as its exit code reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    Done,
    Failed,
    Usage,
    Unknown,
    /// The command is not possible now.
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

/// Prints a result. A reader that has gone away (`kv info | head`) is no error.
fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Prints data that a command has read. Returns whether its reader is still there.
///
/// # Errors
/// If it cannot be written, as on a full disk.
fn print_data(data: impl AsRef<[u8]>) -> anyhow::Result<bool> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(data.as_ref()).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(anyhow::Error::new(error).context("cannot write to stdout")),
    }
}

/// Prints an error and, if there is one, a hint.
fn print_error(error: &str, hint: Option<&str>) {
    eprintln!("error: {error}");
    if let Some(hint) = hint {
        eprintln!("hint: {hint}");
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
