//! `soak` and `merge`.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::Args;
use indicatif::{FormattedDuration, ProgressBar, ProgressStyle};
use serde_json::json;
use testbed::error::Error;
use testbed::run::backend::Backend;
use testbed::run::fit::fit;
use testbed::run::repeat::hash;
use testbed::search::soak::{self, Keep, Plan, Tally};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::System;
use testbed::units::HumanDuration;

use super::backend::{Inspection, repeatable};
use super::replay::MemoryLimit;
use super::selection::{Saving, Selected, Selection};
use super::shrink::RUNS_PER_LINE;
use super::{Host, default_suite, print, runs_dir, stop};

/// Flags of `soak`.
#[derive(Debug, Args)]
pub(super) struct SoakFlags {
    /// Built-in scenario names or scenario files [default: the whole suite]
    #[arg(value_name = "NAME|FILE")]
    scenarios: Vec<String>,
    /// Stop after this time, such as 1h [default: run until Ctrl-C]
    ///
    /// Findings are kept. A second Ctrl-C does not wait for the runs in progress.
    #[arg(long = "for", value_name = "LENGTH")]
    length: Option<HumanDuration>,
    /// Stop after N runs [default: no limit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// Run slice K of N of the seeds, such as 3/16
    ///
    /// The slices 0/16 to 15/16 with the same --start are disjoint.
    #[arg(long, value_name = "K/N", default_value = "0/1")]
    slice: Slice,
    /// Start with this seed [default: a random one]
    #[arg(long, value_name = "N")]
    start: Option<u64>,
    /// Save runs with an `unexpected` verdict, or all runs in which a guarantee is `violated`
    #[arg(long, value_name = "unexpected|violated", default_value = "unexpected")]
    keep: Keep,
    /// Run up to N seeds in parallel [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Save failures in this directory [default: `runs/soak`]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Record this commit in findings [default: HEAD of the repository in which the program was
    /// built; with --bin or --system, a hash of that file]
    #[arg(long, value_name = "ID")]
    commit: Option<String>,
    #[command(flatten)]
    limit: MemoryLimit,
    #[command(flatten)]
    selection: Selection,
}

/// Flags of `merge`.
#[derive(Debug, Args)]
pub(super) struct MergeFlags {
    /// Directories written by `soak`
    #[arg(value_name = "DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// Also write the merged findings to this new directory, which can be merged again
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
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
        (index < count).then_some(Self { index, count }).ok_or(ParseSliceError)
    }
}

/// Runs a soak and prints its findings.
pub(super) fn run(host: Host, flags: &SoakFlags) -> Result<ExitCode, Error> {
    let selected = flags.selection.system(host, &Saving::default())?;
    let backend = repeatable(host, &flags.selection, &Inspection::default())?;
    let scenarios = scenarios(host, flags, &selected, backend)?;

    // Far from the small seeds that are usually tried, and short enough to type.
    let start = flags.start.unwrap_or_else(|| fresh() >> 24);
    let cores = testbed::search::batch::cores();
    let tested = host.is_none().then(|| hash_of(selected.subject.system));
    let plan = Plan {
        scenarios,
        start,
        slice: (flags.slice.index, flags.slice.count),
        runs_max: flags.runs,
        jobs: flags.jobs.map_or(cores, usize::from),
        keep: flags.keep,
        out: flags.out.clone().unwrap_or_else(|| runs_dir().join("soak")),
        commit: flags.commit.clone().or(tested).unwrap_or_else(commit),
    };
    soak::open(&plan.out)?; // Before any output: a directory of another version is a usage error.
    let asked = stop::requested().map_err(Error::NoSignals)?;
    let (index, count, out) = (flags.slice.index, flags.slice.count, plan.out.display());
    print(&format!("soak: seeds from {start}, slice {index}/{count}, into {out}\n"));
    let bar = ProgressBar::new_spinner(); // On stderr, and only if it is a terminal.
    let style = ProgressStyle::with_template("{elapsed_precise} {spinner} {msg}");
    bar.set_style(style.expect("the template is right"));
    let is_over = || flags.length.is_some_and(|length| bar.elapsed() >= length.0);
    let stop = || asked.load(Ordering::Relaxed) || is_over();
    let tally = soak::soak(backend, &plan, &stop, &|tally| {
        bar.set_message(format!(
            "{} runs, {} found, {} pairs of events seen",
            tally.runs, tally.found, tally.behaviours
        ));
        bar.tick();
        if bar.is_hidden() && plan.scenarios[0].has_servers() && tally.runs % RUNS_PER_LINE == 0 {
            eprintln!("{}", bar.message());
        }
    });
    let elapsed = bar.elapsed();
    bar.finish_and_clear();
    let tally = tally?;
    print(&summary(&tally, elapsed, &plan.out));
    Ok(ExitCode::from(u8::from(tally.found > 0)))
}

/// The named scenarios, or else those of the suite that apply to the system.
fn scenarios(
    host: Host,
    flags: &SoakFlags,
    selected: &Selected,
    backend: &dyn Backend,
) -> Result<Vec<Arc<Scenario>>, Error> {
    let read = |name: &str| {
        let mut scenario = selected.find_one(name)?;
        if selected.variants.is_empty() && scenario.is_simulated() {
            scenario = scenario.under(&selected.subject.system.base().name);
        }
        fit(backend, scenario, flags.limit.bytes).map(Arc::new)
    };
    if !flags.scenarios.is_empty() {
        return flags.scenarios.iter().map(|name| read(name)).collect();
    }

    let mut scenarios = Vec::new();
    let mut left_out = Vec::new();
    for name in default_suite(host).names() {
        match read(name) {
            Ok(scenario) if !scenario.is_simulated() && scenario.untolerated().is_some() => {}
            Ok(scenario) => scenarios.push(scenario),
            Err(Error::Refused { .. } | Error::NeedsVariant { .. }) => {}
            // A system may lack the role or the workload that a scenario needs.
            Err(error) if host.is_none() => left_out.push((name, error)),
            Err(error) => return Err(error),
        }
    }

    if scenarios.is_empty() {
        let why = left_out.first().map_or(String::new(), |(_, error)| format!(": {error}"));
        return Err(Error::Usage(format!("no scenario of the suite applies{why}")));
    }
    for (name, error) in left_out {
        eprintln!("left out: {name}: {error}");
    }
    Ok(scenarios)
}

/// A hash that tells the versions of a user's program or system file apart.
fn hash_of(system: &System) -> String {
    match &system.program {
        Some(program) => hash((std::fs::read(&program.path).ok(), &program.arguments)),
        None => hash((&system.text, json!(system.settings).to_string())),
    }
}

/// Summary of a soak.
fn summary(tally: &Tally, elapsed: Duration, out: &Path) -> String {
    let Tally { runs, found, seeds, kinds, behaviours: _ } = tally;
    let elapsed = FormattedDuration(elapsed);
    let mut text = format!("{runs} runs in {elapsed}, {found} found");
    if let Some((low, high)) = seeds {
        text += &format!(", seeds {low} to {high}");
    }
    text += "\n";
    for ((scenario, what), count) in kinds {
        text += &format!("{count:>6}  {scenario:<28} {what}\n");
    }
    if *found > 0 {
        text += &format!("kept in {}\n", out.join("found").display());
    }
    text
}

/// Random number, so that a soak runs new seeds. Each `RandomState` has random keys.
pub(super) fn fresh() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Commit of the repository in which this program was built, or else the version of the program.
fn commit() -> String {
    let mut git = Command::new("git");
    git.args(["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "HEAD"]);
    let output = git.output().ok().filter(|output| output.status.success());
    let commit = output.and_then(|output| String::from_utf8(output.stdout).ok());
    commit.map_or(env!("CARGO_PKG_VERSION").to_owned(), |commit| commit.trim().to_owned())
}

/// Merges directories, and prints one line for each type of failure.
pub(super) fn merge(flags: &MergeFlags) -> Result<ExitCode, Error> {
    let kinds = match &flags.out {
        None => soak::merge(&flags.dirs)?,
        Some(out) => {
            soak::write_joined(&flags.dirs, out)?;
            soak::merge(std::slice::from_ref(out))?
        }
    };
    if flags.json {
        print(&format!("{:#}\n", json!(kinds)));
    } else if kinds.is_empty() {
        print("nothing was found\n");
    } else {
        print(&soak::table(&kinds));
    }
    Ok(ExitCode::from(u8::from(!kinds.is_empty())))
}
