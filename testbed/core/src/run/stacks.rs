//! Gets the stacks of a run that has crashed, hangs, or was stopped.
//!
//! They come from a second run of the seed, which knows from the first where to look. So a run
//! that nobody keeps pays nothing for them, and the run that is kept is not disturbed.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use checker::EventKind;
use checker::text::{printable, quoted};
use tempfile::TempDir;

use super::backend::Backend;
use super::repeat;
use super::result::stacks::{Incidents, ProcessStacks, StackRequest, Stacks};
use super::result::{Cause, Failure, Kind, RunResult, SeedReport};
use super::runner::run_checked;
use crate::notice;
use crate::plan::Plan;
use crate::spec::scenario::Scenario;

/// The variable that names gdb. If it is empty, no stacks are taken.
pub const GDB_VARIABLE: &str = "SPLITBRAIN_GDB";

/// Maximum number of cores whose commands are in a summary.
const CORES_SHOWN: usize = 3;

/// The program that reads cores. It is empty if the user has turned stacks off.
#[must_use]
pub fn gdb() -> OsString {
    std::env::var_os(GDB_VARIABLE).unwrap_or_else(|| "gdb".into())
}

/// Adds the stacks to a run that calls for them, and names the faulty frames in its report. With
/// `cores_in`, the cores wait in that directory until the run is written.
pub fn add(
    backend: &dyn Backend,
    scenario: &Scenario,
    report: &mut SeedReport,
    result: &mut RunResult,
    cores_in: Option<&Path>,
) {
    if let Some((_, second)) = run_again(backend, scenario, report, result, cores_in) {
        adopt(second.stacks, report, result);
    }
}

/// Runs a seed again, and takes its stacks. `None` if the first run calls for none.
pub fn run_again(
    backend: &dyn Backend,
    scenario: &Scenario,
    report: &SeedReport,
    first: &RunResult,
    cores_in: Option<&Path>,
) -> Option<(SeedReport, RunResult)> {
    let incidents = first.incidents.as_ref()?;
    let at_end = first.stopped_at.is_some()
        || hangs(report, incidents)
        || (incidents.has_waited && report.is_worth_keeping() && falls_silent(scenario, first));
    if !at_end && incidents.crashes.is_empty() {
        return None;
    }

    // The grader's programs are not trusted, and gdb is not made for hostile input.
    let is_graded = scenario.system().node_command().is_some_and(|node| node.is_sandboxed);
    let gdb = gdb();
    if is_graded || gdb.is_empty() {
        return None;
    }

    let parent = cores_in.map_or_else(std::env::temp_dir, Path::to_owned);
    let dir = private_dir(&parent)
        .inspect_err(|error| notice!("warning: no stacks: {}: {error}", parent.display()))
        .ok()?;
    let crashes = incidents.crashes.clone();
    let request = StackRequest { crashes, at_end, gdb: gdb.into(), dir: dir.path().to_owned() };

    let plan = Plan::new(scenario.clone(), report.seed);
    let run = || backend.run_with_stacks(&plan, &request);
    let (report, mut second) = run_checked(backend, &plan, run);
    second.discard_data();

    let has_diverged = repeat::divergence(first, &second).is_some();
    if let Some(stacks) = &mut second.stacks {
        stacks.cores = cores_in.map(|_| Arc::new(dir));
        if has_diverged {
            let hint = "the stacks are from a second run of the seed, which differs from the first";
            stacks.hints.insert(hint.to_owned());
        }
    }
    Some((report, second))
}

fn private_dir(parent: &Path) -> io::Result<TempDir> {
    fs::create_dir_all(parent)?;
    let parent: PathBuf = parent.canonicalize()?;
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(".cores-").permissions(private).tempdir_in(parent)
}

/// Whether a run has ended with servers that run, but do not answer.
fn hangs(report: &SeedReport, incidents: &Incidents) -> bool {
    let is_silent = |failure: &Failure| match failure.kind {
        Kind::NotReady | Kind::StartInterrupted => incidents.has_waited,
        Kind::Stalled | Kind::CommandHangs => true,
        Kind::Misbehaved => failure.cause == Cause::Hangs,
        _ => false,
    };
    incidents.has_stuck_program || report.is_stuck() || report.failures.iter().any(is_silent)
}

/// Whether a client's last request has timed out in a run without faults. Such a run has no check
/// that the nodes answer again.
fn falls_silent(scenario: &Scenario, result: &RunResult) -> bool {
    let completions = result.history.iter().filter(|event| event.kind != EventKind::Invoke);
    let last: BTreeMap<_, _> = completions.map(|event| (event.session, event.kind)).collect();
    scenario.faults.is_empty() && last.values().any(|kind| *kind == EventKind::Info)
}

/// Gives a run the stacks of its second run. The failures of its result stay as they are, since
/// runs are compared by those.
pub fn adopt(stacks: Option<Stacks>, report: &mut SeedReport, result: &mut RunResult) {
    for process in stacks.iter().flat_map(|stacks| &stacks.processes) {
        let ProcessStacks { host, name, signal: Some(signal), frame, .. } = process else {
            continue;
        };
        let name = printable(name);
        let place =
            frame.as_ref().map_or(String::new(), |frame| format!(" in {}", printable(frame)));

        match report.failures.iter_mut().find_map(|failure| failure.exit_message(host)) {
            Some(message) => {
                // The end of the log follows the exit status, but an empty one is no news now.
                *message = message.replacen("; its log is empty", "", 1);
                let line = message.lines().next().unwrap_or_default();
                let status = line.split("; its log").next().unwrap_or(line);

                // A shell or a handler turns the signal into an exit code.
                let addition = if status.contains(signal) {
                    place
                } else {
                    format!(", after {name} got {signal}{place}")
                };
                message.insert_str(status.len(), &addition);
            }
            None => report.notes.push(format!("{name} on {host} crashed with {signal}{place}")),
        }
    }
    result.stacks = stacks;
}

/// The lines of a summary that lead to the stacks and the cores in the directory of a run.
#[must_use]
pub fn directions(stacks: &Stacks, dir: &Path) -> Vec<String> {
    let mut lines = vec![format!("stacks: {}", quoted(&Stacks::file(dir).to_string_lossy()))];
    if stacks.cores.is_none() {
        lines.push("cores: the replay writes them".to_owned());
    }

    let commands = stacks.commands(dir).take(CORES_SHOWN);
    lines.extend(commands.map(|(host, command)| format!("core of {host}: {command}")));
    lines.extend(stacks.hints.iter().map(|hint| format!("note: {hint}")));
    lines
}

/// The line of a summary that says how to get the stacks of a crash or a hang in real time.
pub fn advice_in_real_time(report: &SeedReport) -> Option<String> {
    // A shell exits with 128 and the number of the signal.
    const CRASHES: [&str; 7] =
        ["SIGSEGV", "SIGABRT", "SIGBUS", "SIGFPE", "SIGILL", "exit code 134", "exit code 139"];
    let is_crash = |failure: &Failure| CRASHES.iter().any(|end| failure.reason().contains(end));

    let how = if report.failures.iter().any(is_crash) {
        "set `ulimit -c unlimited` for a core of the kernel"
    } else if hangs(report, &Incidents::default()) {
        "run `gdb -p PID` while the node hangs"
    } else {
        return None;
    };
    Some(format!("no stacks in real time: use virtual time, or {how}"))
}
