//! The command line of `splitbrain`, and of a program that adds a [`Simulator`] to it.
//!
//! Results go to stdout, progress and errors to stderr. The exit code is that of an [`Outcome`].

mod backend;
mod command;
mod explain;
mod finding;
mod help;
mod history;
pub mod names;
#[cfg(not(madsim))]
mod native;
mod program;
mod progress;
mod replay;
mod report;
mod run;
mod seeds;
mod selection;
mod shrink;
mod soak;
mod stop;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use search::batch::RunnerConfig;
use testbed::error::Error;
use testbed::judge::Outcome;
use testbed::notice;
use testbed::output::report::Report;
use testbed::run::backend::Backend;
use testbed::run::redaction::masked;
use testbed::run::runner::Batch;
use testbed::spec::scenario::SystemHooks;
use testbed::spec::scenario::suite::Suite;
use testbed::spec::system::System;

pub(crate) use self::run::library::report_of;
pub use self::run::write_pages;
pub(crate) use self::soak::soak_report_of;

/// A backend in virtual time, with the one system that it runs.
pub trait Simulator: Sync {
    /// The system.
    fn system(&self) -> System;

    /// Its hooks. They name the program.
    fn hooks(&self) -> &'static dyn SystemHooks;

    /// The backend.
    fn backend(&self) -> Box<dyn Backend>;

    /// The arguments of a command in the example of its help, if it has one.
    fn example(&self, command: &str) -> Option<&'static str>;

    /// Runs the suite, and prints the output of the program without arguments.
    ///
    /// # Errors
    /// If a file cannot be written.
    fn overview(&self, batches: &[Batch], config: &RunnerConfig) -> Result<Report, Error>;

    /// Prints the output of `demo`.
    ///
    /// # Errors
    /// If its scenario is invalid.
    fn demo(&self) -> Result<Outcome, Error>;
}

/// The simulator of this program, if it has one.
type Host = Option<&'static dyn Simulator>;

/// The name by which a user starts this program.
fn program(host: Host) -> &'static str {
    host.and_then(|simulator| simulator.hooks().program()).unwrap_or("splitbrain")
}

/// Test a distributed system: inject faults, record a history, and check it.
#[derive(Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

const EXIT_CODES: &str = "Exit codes: 0 PASS or KNOWN FAILURE, 1 FAIL, 2 ERROR, 3 INCONCLUSIVE.";

#[derive(Subcommand)]
enum Command {
    /// Run scenarios or saved findings, and print the verdicts
    ///
    /// A scenario names the workload and the faults. This command starts a cluster, injects the
    /// faults, records what the clients see, and checks that history.
    ///
    /// A finding of `soak` or `shrink` runs as a regression test: with its recorded flags, and with
    /// as many seeds as its failure needs to show.
    ///
    /// Example: splitbrain run leader-isolated --system etcd,redis
    #[command(after_help = EXIT_CODES)]
    Run {
        /// Scenarios, a suite, or directories with findings [default: a suite]
        ///
        /// A scenario is a built-in name or a file. The suites are common, application, upgrade and
        /// kv. With a command after --, the default is the scenario `random`.
        #[arg(value_name = "NAME|FILE|DIR")]
        scenarios: Vec<String>,
        #[command(flatten)]
        flags: run::Flags,
    },
    #[cfg(not(madsim))]
    #[command(flatten)]
    Native(native::Command),
    /// Explain a word of the output, or print a built-in scenario or system
    ///
    /// Example: splitbrain explain no_lost_write
    Explain {
        /// A check, a fault, a workload, a scenario, a system, or any other term [default: list
        /// the topics]
        #[arg(value_name = "NAME")]
        name: Vec<String>,
    },
    /// Check recorded histories, or combine the results of several soaks
    ///
    /// A history is in JSON, EDN, Jepsen's log format or Plume's text format. No system is started.
    ///
    /// Example: splitbrain check history.jsonl --out report.html
    #[command(
        after_help = "Exit codes: 0 all checks hold, 1 one is violated, 2 invalid input, 3 unknown."
    )]
    Check(history::CheckFlags),
    /// Show how an acknowledged write gets lost (simulator only)
    #[command(hide = true)]
    Demo,
    /// Replay one seed, and print its timeline, verdicts and evidence
    ///
    /// Example: splitbrain replay leader-isolated --system redis --seed 3 --around verdict
    #[command(after_help = EXIT_CODES, mut_args = selection::hide_backend)]
    Replay(replay::ReplayFlags),
    /// Reduce a failing run to a small scenario, and save a finding
    ///
    /// Example: splitbrain shrink leader-isolated --system redis --seed 3
    #[command(
        after_help = "Exit codes: 0 the result was written, 2 usage error, unreadable input, or \
                      no violation to shrink."
    )]
    #[command(mut_args = selection::hide_backend)]
    Shrink(shrink::ShrinkFlags),
    /// Search for failures with random faults, and shrink each one
    ///
    /// A soak first tests the findings that it has saved before. Without a limit, it then ends at
    /// the first failure, or after about two minutes. Ctrl-C ends it at any time, and keeps all
    /// findings.
    ///
    /// Example: splitbrain soak --bin ./raft.py -w lin-kv --for 10m
    #[command(after_help = EXIT_CODES)]
    Soak(soak::SoakFlags),
}

/// Exit code for a usage error, unreadable input or a system that does not start.
const EXIT_USAGE: u8 = Outcome::Error.exit_code();

/// Runs the program and returns its exit code.
pub fn main(host: Option<&'static dyn Simulator>) -> ExitCode {
    #[cfg(not(madsim))]
    testbed::builtin_client::offer();

    let code = dispatch(host, parse_arguments(host)).unwrap_or_else(|error| {
        notice!("error: {}", masked(&error.to_string()));
        ExitCode::from(EXIT_USAGE)
    });
    if STDOUT_FAILED.load(Ordering::Relaxed) && code != exit_code(Outcome::Fail) {
        return ExitCode::from(EXIT_USAGE);
    }
    code
}

/// The commands and flags of a program, with their help.
fn parser(host: Host) -> clap::Command {
    let parser = Arguments::command().name(program(host)).bin_name(program(host));
    let parser = if let Some(simulator) = host {
        help::of_simulator(<run::Flags as clap::Args>::augment_args(parser), simulator)
    } else {
        parser.arg_required_else_help(true)
    };
    help::grouped(help::shortened(parser))
}

/// Reads the command line. Exits if it is invalid, or asks for the help or the version.
fn parse_arguments(host: Host) -> Command {
    let matches = parser(host).get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    // A simulator runs its suite without a command.
    arguments.command.unwrap_or_else(|| Command::Run {
        scenarios: Vec::new(),
        flags: run::Flags::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()),
    })
}

/// Reads the flags of one command, for a caller in Rust.
fn parse_flags<Flags: clap::Args>(arguments: &[OsString]) -> Result<Flags, Error> {
    let parser = clap::Command::new("test").no_binary_name(true).args_override_self(true);
    let matches = Flags::augment_args(parser).try_get_matches_from(arguments);

    matches.and_then(|matches| Flags::from_arg_matches(&matches)).map_err(|error| {
        // The other lines are advice for a terminal.
        let text = error.to_string();
        Error::Usage(text.trim_start_matches("error: ").lines().take(1).collect())
    })
}

fn dispatch(host: Host, command: Command) -> Result<ExitCode, Error> {
    match command {
        Command::Run { scenarios, flags } => run::command(host, scenarios, flags),
        Command::Explain { name } => explain::run(host, &name.join(" ")),
        Command::Check(flags) => history::run(host, flags),
        Command::Demo => demo(host).map(exit_code),
        Command::Replay(flags) => replay::run(host, &flags),
        Command::Shrink(flags) => shrink::run(host, &flags),
        Command::Soak(flags) => soak::run(host, flags),
        #[cfg(not(madsim))]
        Command::Native(command) => native::run(command),
    }
}

fn exit_code(outcome: Outcome) -> ExitCode {
    ExitCode::from(outcome.exit_code())
}

fn demo(host: Host) -> Result<Outcome, Error> {
    let why =
        "`demo` needs the simulator; run `splitbrain-sim demo`, or `cargo sim demo` in a clone";
    host.ok_or_else(|| Error::Usage(why.to_owned()))?.demo()
}

fn default_suite(host: Host) -> Suite {
    if host.is_some() { Suite::Kv } else { Suite::Common }
}

/// Default directory of the runs, in the working directory.
fn runs_dir() -> PathBuf {
    "runs".into()
}

/// Whether some output was lost. The command still writes its files, and then exits with 2,
/// unless it has found a failure.
static STDOUT_FAILED: AtomicBool = AtomicBool::new(false);

/// Whether stdout is reserved for the report as JSON.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Prints to stdout without secrets, unless `--json` has reserved that for the report.
pub fn print(text: &str) {
    if !IS_JSON.load(Ordering::Relaxed) {
        write_stdout(&masked(text));
    }
}

/// Writes to stdout, and reports the first write that fails. A reader that stops early, such as
/// `head`, is not an error.
fn write_stdout(text: &str) {
    let mut out = io::stdout().lock();
    if let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush())
        && error.kind() != io::ErrorKind::BrokenPipe
        && !STDOUT_FAILED.swap(true, Ordering::Relaxed)
    {
        notice!("error: cannot write to stdout: {error}");
    }
}
