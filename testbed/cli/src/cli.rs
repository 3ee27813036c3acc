//! The command line of `splitbrain`, and of a program that adds a [`Simulator`] to it.
//!
//! Results go to stdout, progress and errors to stderr. The exit code is that of an [`Outcome`].

mod backend;
mod command;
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
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use search::batch::RunnerConfig;
use serde_json::json;
use testbed::error::Error;
use testbed::installed;
use testbed::judge::Outcome;
use testbed::output::report::Report;
use testbed::problem::listed;
use testbed::run::backend::Backend;
use testbed::run::redaction::masked;
use testbed::run::runner::Batch;
use testbed::spec::scenario::suite::{self, Suite};
use testbed::spec::scenario::{SystemHooks, SystemUnderTest};
use testbed::spec::system::{SHIPPED, System};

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
#[command(version, args_conflicts_with_subcommands = true, after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

const EXIT_CODES: &str = "Exit codes: 0 PASS or KNOWN FAILURE, 1 FAIL, 2 usage error, unreadable \
                          input or a system that does not start, 3 INCONCLUSIVE.";

#[derive(Subcommand)]
enum Command {
    /// Run fault scenarios on a system, and print the verdicts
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
        /// Built-in scenario names, scenario files, or directories with findings [default: the
        /// whole suite; with a command after --, `random`]
        #[arg(value_name = "NAME|FILE|DIR")]
        scenarios: Vec<String>,
        #[command(flatten)]
        flags: run::Flags,
    },
    #[cfg(not(madsim))]
    #[command(flatten)]
    Native(native::Command),
    /// List the built-in scenarios and systems, and what is installed
    List {
        /// List this suite [default: common; kv in the simulator]
        #[arg(long)]
        suite: Option<Suite>,
        /// Print the scenarios as JSON
        #[arg(long)]
        json: bool,
    },
    /// Print a built-in system file or scenario, to use as a template
    Show {
        /// Name of the system or scenario
        name: String,
    },
    #[command(flatten)]
    History(history::Command),
    /// Show how an acknowledged write gets lost (simulator only)
    #[command(hide = true)]
    Demo,
    /// Replay one seed, and print its timeline, verdicts and evidence
    ///
    /// Example: splitbrain replay leader-isolated --system redis --seed 3 --around verdict
    #[command(after_help = EXIT_CODES, mut_args = selection::hide_real_time)]
    Replay(replay::ReplayFlags),
    /// Reduce a failing run to a small scenario, and save a finding
    ///
    /// Example: splitbrain shrink leader-isolated --system redis --seed 3
    #[command(
        after_help = "Exit codes: 0 the result was written, 2 usage error, unreadable input, or \
                      no violation to shrink."
    )]
    #[command(mut_args = selection::hide_real_time)]
    Shrink(shrink::ShrinkFlags),
    /// Search for failures until stopped, and shrink each one
    ///
    /// Example: splitbrain soak --bin ./raft.py -w lin-kv --for 2m
    #[command(after_help = EXIT_CODES)]
    Soak(soak::SoakFlags),
    /// Merge the findings of several soaks, grouped by type of failure
    #[command(after_help = EXIT_CODES)]
    Merge(soak::MergeFlags),
}

/// Exit code for a usage error, unreadable input or a system that does not start.
const EXIT_USAGE: u8 = Outcome::Error.exit_code();

/// Runs the program and returns its exit code.
#[must_use]
pub fn main(host: Option<&'static dyn Simulator>) -> ExitCode {
    #[cfg(not(madsim))]
    clients::program::offer();

    let code = dispatch(host, parse_arguments(host)).unwrap_or_else(|error| {
        eprintln!("error: {}", masked(&error.to_string()));
        ExitCode::from(EXIT_USAGE)
    });
    if STDOUT_FAILED.load(Ordering::Relaxed) && code != exit_code(Outcome::Fail) {
        return ExitCode::from(EXIT_USAGE);
    }
    code
}

/// Reads the command line. Exits if it is invalid, or asks for the help or the version.
fn parse_arguments(host: Host) -> Command {
    let parser = Arguments::command().name(program(host)).bin_name(program(host));
    let parser = if let Some(simulator) = host {
        help::of_simulator(<run::Flags as clap::Args>::augment_args(parser), simulator)
    } else {
        parser.arg_required_else_help(true)
    };

    let matches = help::grouped(parser).get_matches();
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
        Command::Run { scenarios, flags } => run::command(host, &scenarios, &flags),
        Command::List { suite, json } => list(host, suite, json),
        Command::Show { name } => show(&name),
        Command::History(command) => Ok(history::run(command)),
        Command::Demo => demo(host).map(exit_code),
        Command::Replay(flags) => replay::run(host, &flags),
        Command::Shrink(flags) => shrink::run(host, &flags),
        Command::Soak(flags) => soak::run(host, &flags),
        Command::Merge(flags) => soak::merge(host, &flags),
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

fn list(host: Host, suite: Option<Suite>, json: bool) -> Result<ExitCode, Error> {
    let mut names: Vec<_> = suite.unwrap_or(default_suite(host)).names().collect();
    if suite.is_none() && host.is_none() {
        let is_own = |name: &&str| Suite::Common.names().all(|common| common != *name);
        names.extend(Suite::Upgrade.names().filter(is_own));
    }

    let titles = names.into_iter().map(|name| (name, suite::title(name).unwrap_or_default()));
    if json {
        let all: Vec<_> =
            titles.map(|(name, title)| json!({ "name": name, "title": title })).collect();
        print(&format!("{:#}\n", json!(all)));
        return Ok(ExitCode::SUCCESS);
    }

    for (name, title) in titles {
        print(&format!("{name:<30} {title}\n"));
    }
    if host.is_none() {
        list_systems()?;
    }
    Ok(ExitCode::SUCCESS)
}

fn list_systems() -> Result<(), Error> {
    print("\nSystems, and their variants:\n");
    for (name, _) in SHIPPED {
        let system = Arc::new(System::find(name)?);
        let variants = listed(system.variants().iter().map(|variant| &variant.name));
        print(&format!("{name:<30} {variants}\n"));

        let scenario = SystemUnderTest::new(system.clone()).find("no-faults")?.scenario;
        match installed::version(scenario.topology()) {
            Some(Ok(version)) => print(&format!("    installed: {version}\n")),
            Some(Err(missing)) => print(&format!("    not installed: {}\n", missing.hint)),
            None => {}
        }
    }
    Ok(())
}

fn show(name: &str) -> Result<ExitCode, Error> {
    let system = SHIPPED.iter().find(|(known, _)| *known == name).map(|(_, text)| *text);
    let scenario = suite::find(name).map(|shipped| shipped.text);
    let Some(text) = system.or(scenario) else {
        return Err(Error::Usage(format!(
            "no system or scenario is called \"{name}\"; run `list` to see the names"
        )));
    };

    print(text);
    Ok(ExitCode::SUCCESS)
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
        eprintln!("error: cannot write to stdout: {error}");
    }
}
