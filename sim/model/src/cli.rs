//! Command line of the model checker.
//!
//! Results go to stdout, progress and errors to stderr. Exit codes: 0 every property holds within
//! the bounds, 1 a property is violated (or a preset did not reach every milestone), 2 usage error,
//! 3 the exploration timed out.

mod flags;

pub use flags::{bounds, limits};

use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use self::flags::{Flags, PlayFlags, ReshardFlags};
use crate::bounds::Bounds;
use crate::checked_system::Goal;
use crate::diagram;
use crate::error::Error;
use crate::exploration::{Counts, Findings, Plan, explore};
use crate::ghost::Property;
use crate::play::{self, Play, Server, open_browser};
use crate::report::{self, Outcome};
use crate::resharding;
use crate::scenario_export;
use crate::show;
use crate::trace::Trace;
use crate::trace_file::{self, TraceFile};

/// Model-check the replication protocol: run the server's replica code under every order of events.
#[derive(Debug, Parser)]
#[command(name = program(), bin_name = program(), version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// The command with which the user has started this program: its name in the archive, or the alias
/// in a clone.
fn program() -> &'static str {
    let installed = "splitbrain-model";
    let started = std::env::args_os().next().unwrap_or_default();
    if Path::new(&started).ends_with(installed) { installed } else { "cargo model" }
}

const EXIT_CODES: &str = "Exit codes: 0 all properties hold within the bounds, 1 a property is violated, \
                          2 usage error, 3 timed out before all states were explored.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Explore every state within the bounds, and check the properties.
    ///
    /// A violation is printed as the shortest trace that leads to it. With `--fencing none`, the
    /// search continues until an acknowledged write is lost.
    #[command(after_help = EXIT_CODES)]
    Check(CheckArguments),
    /// Model-check the migration of a slot between two shards.
    #[command(after_help = EXIT_CODES)]
    Reshard(ReshardFlags),
    /// Open the playground: step through the protocol by hand in a browser.
    Play(PlayFlags),
}

#[derive(Debug, Args)]
struct CheckArguments {
    #[command(flatten)]
    flags: Flags,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    files: Files,
    /// Open the violation in the playground.
    #[arg(long, conflicts_with = "json")]
    open: bool,
}

/// Runs `cargo model` with the process's arguments, and returns its exit code.
pub fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Check(arguments) => check(&arguments),
        Command::Reshard(flags) => Ok(reshard(&flags)),
        Command::Play(flags) => play(&flags),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(USAGE)
    })
}

const USAGE: u8 = 2;

/// Files to which a violation is written.
#[derive(Debug, Args)]
struct Files {
    /// Write the trace of the violation as JSON.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Write the trace of the violation as a space-time diagram in SVG.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Write the trace of the violation as a scenario for the simulator's `replay FILE`.
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,
}

impl Files {
    /// Checks the files before the exploration, so that a long run does not end with one that
    /// cannot be written.
    fn check(&self) -> Result<(), Error> {
        let paths = Vec::from_iter([&self.trace, &self.svg, &self.scenario].into_iter().flatten());
        for (index, path) in paths.iter().enumerate() {
            if paths[..index].contains(path) && !user_files::is_stream(path) {
                return Err(Error::SameFile { path: path.to_path_buf() });
            }
            user_files::check_writable(path)
                .map_err(|source| Error::Write { path: path.to_path_buf(), source })?;
        }

        let check = |path: &Option<PathBuf>, flag, what, is_own: fn(&str) -> bool| {
            let Some(path) = path else { return Ok(()) };
            user_files::check_replaceable(path, what, |start| {
                is_own(&String::from_utf8_lossy(start))
            })
            .map_err(|source| Error::Foreign { flag, source })
        };
        check(&self.trace, "--trace", "a trace", trace_file::is_trace)?;
        check(&self.svg, "--svg", "a diagram of a trace", diagram::is_diagram)?;
        check(&self.scenario, "--scenario", "an exported scenario", scenario_export::is_exported)
    }

    fn write(&self, bounds: Bounds, trace: &Trace, property: Property) -> Result<(), Error> {
        if let Some(path) = &self.trace {
            write(path, &trace_file::text(&bounds, &trace.as_json()))?;
        }
        if let Some(path) = &self.svg {
            write(path, &diagram::draw(trace))?;
        }
        if let Some(path) = &self.scenario {
            write(path, &scenario_export::scenario(&bounds, trace, Some(property)))?;
        }
        Ok(())
    }
}

fn check(arguments: &CheckArguments) -> Result<ExitCode, Error> {
    let CheckArguments { flags, files, .. } = arguments;
    let plans = flags.plans()?;
    files.check()?;
    if files.scenario.is_some() {
        plans.iter().try_for_each(|plan| scenario_export::check(&plan.bounds))?;
    }

    let mut worst = Outcome::Holds;
    let mut explorations = Vec::new();
    let mut worst_trace = None;
    for plan in &plans {
        let findings = explore_with_progress(plan)?;
        let outcome = Outcome::of(&findings, flags.demands_all());
        let wanted = match &plan.goal {
            Goal::Each(properties) => properties,
            Goal::Any(_) => &Vec::new(),
        };
        let violation = report::main_violation(&findings, wanted);

        if arguments.json {
            explorations.push(report::as_json(&findings, outcome));
        } else {
            print_findings(&findings, outcome, violation);
        }

        if let Some((property, trace)) = violation
            && outcome > worst
        {
            files.write(plan.bounds, trace, property)?;
            worst_trace = Some(TraceFile::new(plan.bounds, trace));
        }
        worst = worst.max(outcome);
    }

    if arguments.json {
        let all = json!({ "outcome": worst.name(), "explorations": explorations });
        print(&format!("{all:#}\n"));
    }
    if arguments.open {
        match worst_trace {
            Some(trace) => serve(Play::open(&trace)?, 0, Browser::Open)?,
            None => eprintln!("There is no violation to open."),
        }
    }
    Ok(ExitCode::from(worst.exit_code()))
}

fn print_findings(findings: &Findings, outcome: Outcome, violation: Option<(Property, &Trace)>) {
    print(&format!("{}\n", report::text(findings)));

    if let Some((property, trace)) = violation {
        print(&format!(
            "VIOLATED: {} ({}). The shortest path has {}:\n\n{}",
            property.name(),
            property.meaning(),
            show::steps(trace.steps.len()),
            trace.text()
        ));
    }
    if outcome == Outcome::Vacuous {
        print(
            "FAILED: an event under `sometimes` was never reached, so the properties may hold vacuously.\n",
        );
    }
}

fn reshard(flags: &ReshardFlags) -> ExitCode {
    let findings = resharding::explore(flags.limits(), flags.threads());
    print(&findings.text());
    let outcome = match findings.violation {
        Some(_) => Outcome::Violated,
        None => Outcome::Holds,
    };
    ExitCode::from(outcome.exit_code())
}

/// Interval between progress reports when stderr is not a terminal.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Explores, and reports the progress on stderr: on a terminal in one line that is updated,
/// otherwise once a minute.
fn explore_with_progress(plan: &Plan) -> Result<Findings, Error> {
    if !std::io::stderr().is_terminal() {
        let mut reported = Duration::ZERO;
        return explore(plan, &mut |counts: &Counts| {
            if counts.elapsed >= reported + REPORT_INTERVAL {
                reported = counts.elapsed;
                eprintln!("{:.0?}: {}", counts.elapsed, report::counts(counts));
            }
        });
    }

    let bar = ProgressBar::new_spinner();
    let style = ProgressStyle::with_template("{elapsed_precise} {spinner} {msg}");
    bar.set_style(style.expect("the template is right"));

    let findings = explore(plan, &mut |counts: &Counts| {
        bar.set_message(report::counts(counts));
        bar.tick();
    });
    bar.finish_and_clear();
    findings
}

fn play(flags: &PlayFlags) -> Result<ExitCode, Error> {
    let first = match &flags.trace {
        Some(path) => {
            let text = user_files::read_text(path)
                .map_err(|source| Error::Read { path: path.clone(), source })?;
            Play::open(&TraceFile::parse(&text)?)?
        }
        None => Play::new(play::bounds(flags.fencing, flags.voters, flags.quorum))?,
    };

    let browser = if flags.no_browser { Browser::None } else { Browser::Open };
    serve(first, flags.port, browser)?;
    Ok(ExitCode::SUCCESS)
}

/// Whether the playground opens its page in a browser.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Browser {
    Open,
    None,
}

/// Serves the playground until the process ends.
fn serve(first: Play, port: u16, browser: Browser) -> Result<(), Error> {
    let server = Server::bind(port, first)?;
    let url = server.url();
    print(&format!("The playground is at {url}. Press Ctrl-C to stop it.\n"));

    if browser == Browser::Open
        && let Err(error) = open_browser(&url)
    {
        eprintln!("{error}");
    }
    server.serve()
}

fn write(path: &Path, text: &str) -> Result<(), Error> {
    user_files::replace(path, text).map_err(|source| Error::Write { path: path.to_owned(), source })
}

/// Prints to stdout. It ignores errors, since a reader such as `head` may close the pipe early.
fn print(text: &str) {
    let mut out = io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
