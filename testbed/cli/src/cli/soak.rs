//! `soak` searches for failures. [`merge`] joins the findings of several such searches.

mod saved;
mod scenarios;
mod terminal;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::str::FromStr;

use checker::text::quoted;
use clap::Args;
use search::finding::{self, SavedFinding};
use search::pool;
use search::soak::{self, Config, Keep, Tally, Unattended};
use testbed::error::Error;
use testbed::notice;
use testbed::output::report::Report;
use testbed::run::backend::Backend;
use testbed::run::redaction::{Redaction, saved_text};
use testbed::run::repeat::{hash, hint, without_secrets};
use testbed::run::subject::Subject;
use testbed::spec::scenario::Scenario;
use testbed::units::HumanDuration;
use testbed::workload::WorkloadKind;

use self::terminal::Terminal;
use super::backend::{Inspection, backends};
use super::report::ReportFlags;
use super::selection::{MemoryLimit, OutputFlags, SelectedSystem, Selection, here};
use super::{Host, names, parse_flags, print, program, runs_dir, seeds};

/// Flags of `soak`.
#[derive(Debug, Args)]
pub(super) struct SoakFlags {
    /// Scenarios to run with new seeds [default: random faults, and the crash points]
    ///
    /// A scenario is a built-in name or a file. In the simulator, the default is the whole suite.
    #[arg(value_name = "NAME|FILE")]
    scenarios: Vec<String>,
    /// Search for this long, such as 1h [default: 2m, or until the first failure]
    ///
    /// Runs in progress are cut short. Shrinking may overrun the limit by 25% or one minute,
    /// whichever is longer. By default, a soak that has tested too little after two minutes goes on
    /// for up to ten.
    #[arg(long = "for", value_name = "TIME")]
    length: Option<HumanDuration>,
    /// Stop after N runs
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// Search until the first failure, and shrink it
    #[arg(long)]
    fail_fast: bool,
    /// Shrink each failure with up to N runs; 0 keeps it as it is [default: 150 to 2000]
    #[arg(long, value_name = "N")]
    shrink: Option<u64>,
    /// Inject only these faults, such as partition,pause
    ///
    /// The default is all that the system tolerates.
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    faults: Option<Vec<String>>,
    /// Only try the crash points of the system, or of one scenario, and then stop
    #[arg(long)]
    crash_points: bool,
    /// Continue the last soak with the same arguments
    #[arg(long)]
    resume: bool,
    /// Run slice K of N of the seeds, such as 3/16
    ///
    /// The slices 0/16 to 15/16 with the same --seed are disjoint.
    #[arg(long, value_name = "K/N", default_value = "0/1")]
    slice: Slice,
    /// Begin with this seed [default: a random one]
    #[arg(long = "seed", value_name = "N")]
    start: Option<u64>,
    /// Save runs with an `unexpected` verdict, or all runs in which a check is `violated`
    #[arg(long, value_name = "unexpected|violated", default_value = "unexpected")]
    keep: Keep,
    /// Run up to N seeds in parallel [default: one per core; 1 in real time]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Save the findings and the report in this directory [default: `runs/soak`]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Record this commit in findings [default: a hash of the file of --bin or --system]
    #[arg(long, value_name = "ID")]
    commit: Option<String>,
    #[command(flatten)]
    report: ReportFlags,
    #[command(flatten)]
    limit: MemoryLimit,
    #[command(flatten)]
    selection: Selection,
}

impl SoakFlags {
    fn out_dir(&self) -> PathBuf {
        self.out.clone().unwrap_or_else(|| runs_dir().join("soak"))
    }

    fn system(&self, host: Host) -> Result<SelectedSystem, Error> {
        let output = OutputFlags { out: self.out.clone(), keeps_data: false };
        let mut selected = self.selection.system(host, &output)?;
        selected.sut.runs = None; // A replay finds its record in the finding.
        Ok(selected)
    }

    /// Whether no flag says when to stop.
    fn ends_by_itself(&self) -> bool {
        self.length.is_none() && self.runs.is_none() && !self.fail_fast && !self.crash_points
    }

    fn ends_at_failure(&self) -> bool {
        self.fail_fast || self.ends_by_itself()
    }

    /// The tally with which the soak begins.
    fn tally(&self, config: &Config) -> Result<Tally, Error> {
        // Far from the small seeds that are usually tried, and short enough to type.
        let start = self.start.unwrap_or_else(|| seeds::fresh() >> 24);
        let tally = if self.resume { soak::resume(config)? } else { Tally::starting_at(start) };
        if self.start.is_some_and(|start| start != tally.start) {
            let why = format!("the earlier soak began at seed {}; remove --seed", tally.start);
            return Err(Error::Usage(why));
        }
        Ok(tally)
    }
}

/// The flags of `check`, if its arguments are soaks.
pub(super) struct MergeFlags {
    /// Directories written by `soak`.
    pub(super) dirs: Vec<PathBuf>,
    /// A new directory for all their findings, which can be merged again.
    pub(super) out: Option<PathBuf>,
    pub(super) report: ReportFlags,
}

/// Index of a slice, and number of slices.
#[derive(Clone, Copy, Debug)]
struct Slice {
    index: u64,
    count: u64,
}

/// Error: invalid slice.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("invalid slice; write its index, from 0, and the number of slices, such as 3/16")]
struct ParseSliceError;

impl FromStr for Slice {
    type Err = ParseSliceError;

    fn from_str(text: &str) -> Result<Self, ParseSliceError> {
        let (index, count) = text.split_once('/').ok_or(ParseSliceError)?;
        let index = index.trim().parse().map_err(|_| ParseSliceError)?;
        let count = count.trim().parse().map_err(|_| ParseSliceError)?;
        if index < count { Ok(Self { index, count }) } else { Err(ParseSliceError) }
    }
}

/// Runs a soak and prints its findings.
pub(super) fn run(host: Host, mut flags: SoakFlags) -> Result<ExitCode, Error> {
    flags.report.clone().around(&flags.out_dir(), || {
        here::refuse_systems(&flags.scenarios)?;
        flags.selection = flags.selection.or_found_here(host)?;
        if flags.faults.is_none() && flags.scenarios.is_empty() {
            flags.faults.clone_from(&flags.selection.default_faults);
        }
        select_and_run(host, &flags)
    })
}

/// Runs a soak for a caller in Rust: in virtual time, and without any output on stdout.
pub(crate) fn soak_report_of(
    arguments: &[OsString],
    workload: Option<WorkloadKind>,
) -> Result<Report, Error> {
    let mut flags: SoakFlags = parse_flags(arguments)?;
    flags.selection.workload = workload;

    let backend = &*backends(None).repeatable(&flags.selection, &Inspection::default())?;
    let config = config(None, &flags, &flags.system(None)?, backend)?;
    let tally = soak::soak(backend, &config, flags.tally(&config)?, &Unattended::begin())?;
    Ok(soak::report(&tally, &config.out))
}

/// What the flags ask a soak to do.
fn config(
    host: Host,
    flags: &SoakFlags,
    selected: &SelectedSystem,
    backend: &dyn Backend,
) -> Result<Config, Error> {
    let chosen = scenarios::choose(host, flags, selected, backend)?;
    let mut scenarios =
        chosen.scenarios.iter().chain(&chosen.crash_points).map(|file| &file.scenario);
    selected.note_untested(&selected.untested_workloads(scenarios.clone()));

    let mut recorded = BTreeMap::new();
    for source in &flags.scenarios {
        if let Some(dir) = finding::dir_of(source) {
            let saved = SavedFinding::open(&dir)?;
            for scenario in scenarios.clone().filter(|scenario| scenario.source == *source) {
                saved::check_same_values(&saved, scenario)?;
            }
            recorded.insert(source.clone(), saved.manifest.finding.what);
        }
    }

    let tested = || tested_commit(host, backend, scenarios.next().expect("a soak has a scenario"));
    let commit = flags.commit.clone().unwrap_or_else(tested);
    Ok(Config {
        scenarios: chosen.scenarios,
        crash_points: chosen.crash_points,
        slice: (flags.slice.index, flags.slice.count),
        runs_max: flags.runs,
        jobs: pool::jobs(backend, flags.jobs),
        shrink_runs: flags.shrink,
        keep: flags.keep,
        recorded,
        out: flags.out_dir(),
        commit,
    })
}

fn select_and_run(host: Host, flags: &SoakFlags) -> Result<ExitCode, Error> {
    let selected = flags.system(host)?;
    let backend = &*backends(host).choose(&flags.selection, std::slice::from_ref(&selected))?;
    if let Some(code) = backends(host).enter(backend)? {
        return Ok(code);
    }

    let config = config(host, flags, &selected, backend)?;
    soak::open(&config.out)?; // Before any output: a directory of another version is a usage error.
    let _lock = soak::lock(&config)?;
    let tally = flags.tally(&config)?;

    let still_failing = saved::still_failing(host, flags, &config, backend)?;
    if !still_failing.is_empty() && flags.ends_at_failure() {
        let report = saved::only(still_failing);
        print(report.conclusion().trim_start());
        print(&line_about_page(&config.name(), &report, &config.out));
        return flags.report.finish(&report, Some(&config.out));
    }

    let terminal = Terminal::new(flags, &config.out)?;
    let Slice { index, count } = flags.slice;
    let slice = if count > 1 { format!(", slice {index}/{count}") } else { String::new() };
    let resumed =
        if flags.resume { format!(", after {}", tally.counted_runs()) } else { String::new() };
    terminal.print(&format!(
        "soak: seeds from {}{slice}, into {}{resumed}\n",
        tally.start,
        config.out.display()
    ));

    let tally = terminal.watch(|| soak::soak(backend, &config, tally, &terminal))?;
    let mut report = saved::added_to(soak::report(&tally, &config.out), still_failing);
    report.notes.extend(terminal.interruption());
    drop(terminal);

    print(&report.to_string());
    print(&line_about_page(&tally.name, &report, &config.out));
    flags.report.finish(&report, Some(&config.out))
}

/// Publishes the page, and returns the line that names it. Without a page, the outcome still holds.
fn line_about_page(name: &str, report: &Report, out: &Path) -> String {
    match soak::write_page(name, report, out, &runs_dir()) {
        Ok(page) => format!("Report: {}\n", quoted(&page.to_string_lossy())),
        Err(error) => {
            notice!("warning: there is no report: {error}");
            String::new()
        }
    }
}

/// The default of `--commit`: a hash that tells the versions of a user's programs and files apart.
pub(super) fn tested_commit(host: Host, backend: &dyn Backend, scenario: &Scenario) -> String {
    if host.is_some() {
        return commit();
    }

    // A whole hash of a secret would confirm a guess of it.
    let Subject { arguments, set, upgrade, env, .. } = Subject::of(scenario);
    let paths = Subject::files(scenario).into_iter().filter(|path| path.is_file());
    let read = |path: PathBuf| without_secrets(&path).or_else(|| std::fs::read(path).ok());
    let files: Vec<_> = paths.filter_map(read).collect();
    let environment =
        Vec::from_iter(env.values().chain(scenario.system().variables.values()).map(hint));

    let settings = set.iter().chain(&upgrade).map(|(name, value)| format!("{name}={value}"));
    let words =
        Redaction::of_secrets().words(&Vec::from_iter(arguments.into_iter().chain(settings)));
    let images = backend.images(scenario).unwrap_or_default();
    hash((files, images, saved_text(scenario.system()), words, set.len(), environment))
}

/// Commit of the repository in which this program was built, or else the version of the program.
fn commit() -> String {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    // A clone at the place where an installed program was built may be at any commit.
    if names::is_installed_simulator() {
        return version;
    }

    let mut git = Command::new("git");
    git.args(["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "HEAD"]);

    match git.output() {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        }
        _ => version,
    }
}

/// Merges directories, and prints one line for each type of failure.
pub(super) fn merge(host: Host, flags: &MergeFlags) -> Result<ExitCode, Error> {
    // A directory with files is refused, and must keep its own report.
    let new = flags.out.clone().filter(|out| !out.exists());
    flags.report.around(&new.unwrap_or_else(runs_dir), || merge_and_print(host, flags))
}

fn merge_and_print(host: Host, flags: &MergeFlags) -> Result<ExitCode, Error> {
    let kinds = match &flags.out {
        None => soak::merge(&flags.dirs)?,
        Some(out) => {
            soak::write_joined(&flags.dirs, out)?;
            soak::merge(std::slice::from_ref(out))?
        }
    };

    let report = soak::merged_report(&flags.dirs, &kinds, program(host))?;
    let out = flags.out.clone().unwrap_or_else(runs_dir);
    let page = line_about_page("merged", &report, &out);

    // The table stands for the cases that have findings.
    let others = report.cases.iter().filter(|case| case.finding.is_none());
    let rest: String =
        others.map(|case| format!("\n{case}")).chain([report.conclusion()]).collect();
    let table = if kinds.is_empty() { String::new() } else { soak::table(&kinds) };
    print(format!("{table}{rest}{page}").trim_start_matches('\n'));
    flags.report.finish(&report, Some(&out))
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::fs;

    use testbed::spec::scenario::SystemUnderTest;
    use testbed::spec::system::System;

    use super::*;

    /// Regression: only paths between spaces or quotes in the system file counted.
    #[test]
    fn hash_changes_with_each_file_that_a_system_names() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("system.toml");
        let file = "client.builtin = 'etcd'\nparameters.script = 'none'\n\
                    [[process]]\nrun = './a.sh; sh {script} --conf=b.conf'";
        fs::write(&path, file).unwrap();
        let mut system = System::find(path.to_str().unwrap()).unwrap();
        system.set("script", "c.sh").unwrap();
        let scenario = SystemUnderTest::new(system).find("no-faults").unwrap().scenario;

        for name in ["a.sh", "b.conf", "c.sh"] {
            let [old, new] = ["old", "new"].map(|content| {
                fs::write(dir.path().join(name), content).unwrap();
                tested_commit(None, &hosts::traced::Virtual::default(), &scenario)
            });
            assert_ne!(old, new, "{name}");
        }
    }
}
