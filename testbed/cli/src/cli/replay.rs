//! `replay`: runs one seed, and prints its timeline.

mod bisect;
mod inside;
mod record;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use checker::text::quoted;
use clap::Args;
use testbed::error::Error;
use testbed::output::run_dir::{self, Reproduction};
use testbed::output::summary::Outcome;
use testbed::output::timeline::{self, Focus};
use testbed::run::backend::Backend;
use testbed::run::fit::fit;
use testbed::run::result::{Failure, RunResult, SeedReport};
use testbed::run::runner::{check_not_aborted, check_started, run_seed};
use testbed::run::{stacks, survey};
use testbed::spec::scenario::{Expectation, Scenario};

use self::bisect::BisectFlags;
use self::record::Record;
use super::backend::{Inspection, repeatable};
use super::finding::Source;
use super::selection::{MemoryLimit, OutputFlags, Selection};
use super::{EXIT_USAGE, Host, exit_code, names, print, program, runs_dir};

/// Flags of `replay`.
#[derive(Debug, Args)]
pub(super) struct ReplayFlags {
    /// Built-in scenario name, scenario file, or directory of a finding or of a saved run
    /// [default with a command after --: random]
    #[arg(value_name = "NAME|FILE|DIR")]
    #[cfg_attr(not(madsim), arg(required = false, required_unless_present = "arguments"))]
    #[cfg_attr(not(madsim), arg(default_value = "random", hide_default_value = true))]
    scenario: String,
    /// Run this seed [default: the one in the file]
    #[arg(long)]
    seed: Option<u64>,
    /// Print only the events around `verdict`, a key, a time such as 12.5s, or an event index
    #[arg(long, value_name = "EVIDENCE")]
    around: Option<Focus>,
    /// Save the run with an HTML report, and print the path of the report
    #[arg(long, default_value_if("bisect", "true", "true"))]
    report: bool,
    /// Find and save runs in this directory [default: runs]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Save the run with the files of the nodes
    #[arg(long, hide = cfg!(madsim))]
    keep_data: bool,
    #[command(flatten)]
    inspection: Inspection,
    #[command(flatten)]
    bisection: BisectFlags,
    #[command(flatten)]
    limit: MemoryLimit,
    #[command(flatten)]
    selection: Selection,
}

/// Runs one seed, prints its timeline, and saves what the flags ask for.
pub(super) fn run(host: Host, flags: &ReplayFlags) -> Result<ExitCode, Error> {
    let inspection = &flags.inspection;
    let keeps_data = flags.keep_data || inspection.until.is_some();
    let source = Source::open(host, &flags.scenario, &flags.selection)?;
    let selection = &source.selection;
    let selected = selection.system(host, &OutputFlags { out: flags.out.clone(), keeps_data })?;
    let backend = &*repeatable(host, selection, inspection)?;

    let scenario = selected.under_one(source.scenario(&selected.sut)?)?;
    let Some(seed) = flags.seed.or(scenario.seed) else {
        // The simulator needs no flags, and lets the file choose the variant.
        let command = if host.is_some() {
            format!("{} replay {} --seed 1", program(host), quoted(&scenario.source))
        } else {
            run_dir::replay_command(&scenario, 1)
        };
        return Err(Error::WhichSeed { command });
    };
    let scenario = Arc::new(fit(backend, scenario, flags.limit.bytes)?);
    let scenario = survey::drawn(backend, &scenario, seed);

    // A path that cannot be written is reported before the run.
    let out = flags.out.clone().unwrap_or_else(runs_dir);
    if keeps_data {
        fs::create_dir_all(&out)
            .map_err(|source| Error::Unwritable { path: out.clone(), source })?;
    }
    for path in inspection.pcap.iter().chain(&inspection.calls) {
        fs::File::create(path).map_err(|error| {
            Error::Usage(format!("cannot write {}: {error}; name another file", path.display()))
        })?;
    }

    if flags.bisection.bisect && host.is_some() {
        return Err(Error::Usage(format!(
            "the simulator cannot fork a run, which --bisect needs; use `shrink`, or bisect a run \
             of the real program with `{} replay --system kv`",
            names::test_bed()
        )));
    }

    let (mut report, mut result) = run_seed(backend, &scenario, seed);

    // Another run must not replace the recorded one.
    let record = Record::compare(source.finding.as_ref(), &out, &scenario, &report, &result);
    let out = if record.has_diverged() { out.join("diverged") } else { out };

    // If a recorded failure has not repeated, the record says why there is nothing to bisect.
    let of_run = outcome(&scenario, &report);
    if flags.bisection.bisect && record.outcome(of_run) == of_run {
        flags.bisection.run(backend, source.finding.as_ref(), &scenario, &report, &mut result)?;
    }

    stacks::add(backend, &scenario, &mut report, &mut result, Some(&out));
    let replayed = ReplayResult { flags, scenario: &scenario, report: &report, result: &result };

    // An endless loop of a server leaves no timeline, but its stack says where it is.
    if check_not_aborted(&report).is_err() && result.stacks.is_some() {
        replayed.save(backend, &out)?;
    }

    replayed
        .print(&record)
        .and_then(|()| replayed.save(backend, &out))
        .inspect_err(|_| result.discard_data())?;

    // The timeline has shown the reason.
    if check_started(&scenario, &report).is_err() {
        return Ok(ExitCode::from(EXIT_USAGE));
    }

    let outcome = record.outcome(of_run);
    match inside::check_stopped(inspection.until.as_ref(), &result) {
        Err(missed) if outcome == Outcome::NotAsExpected => eprintln!("note: {missed}"),
        checked => checked?,
    }
    Ok(exit_code(outcome))
}

/// A replay that has ended.
struct ReplayResult<'a> {
    flags: &'a ReplayFlags,
    scenario: &'a Scenario,
    report: &'a SeedReport,
    result: &'a RunResult,
}

impl ReplayResult<'_> {
    /// Prints the timeline, and how it compares with the recorded run.
    fn print(&self, record: &Record) -> Result<(), Error> {
        let Self { flags, scenario, report, result } = *self;
        check_not_aborted(report)?;

        let timeline = match &flags.around {
            None => timeline::render(scenario, report, result),
            Some(around) => timeline::render_around(around, scenario, report, result)
                .ok_or_else(|| Error::NothingThere { around: around.to_string() })?,
        };
        if !flags.bisection.bisect {
            print(&timeline::colourize(timeline));
        }

        print(&record.text(outcome(scenario, report)));
        Ok(())
    }

    /// Saves the run if the flags ask for it, and prints where its files are.
    fn save(&self, backend: &dyn Backend, out: &Path) -> Result<(), Error> {
        let Self { flags, scenario, report, result } = *self;
        let Inspection { until, pcap, calls } = &flags.inspection;
        let print_path =
            |label: &str, path: &Path| print(&format!("{label}: {}\n", path.display()));

        if let Some(path) = pcap {
            print_path("Packets", path);
        }
        if let Some(path) = calls {
            print_path("System calls", path);
        }

        let is_asked_for = flags.report || result.data.is_some();
        if !is_asked_for && result.stacks.is_none() {
            if result.printed.iter().any(|line| line.source.is_some()) {
                print("Add --report for a page with the logs of the servers.\n");
            }
            return Ok(());
        }

        // A part of a run must not replace the whole one, nor may a replay do so unasked.
        let out = match until {
            Some(until) => out.join(until.dir_name()),
            None if is_asked_for => out.to_owned(),
            None => out.join("replayed"),
        };
        let dir = run_dir::write(&out, scenario, report, result, &Reproduction::Replayed)?;
        if let Some(stacks) = &result.stacks {
            inside::print_stacks(stacks, &dir);
        }
        if result.data.is_some() {
            for node in scenario.topology().nodes() {
                print_path(&format!("Files of n{node}"), &dir.join(format!("data/n{node}")));
            }
            print_path("Logs", &dir.join("logs"));
        }
        if flags.report {
            run_dir::ask_for_leaders(backend, &dir, scenario, report.seed)?;
            print_path("Page", &run_dir::write_page(&out, scenario, report.seed)?);
        }
        Ok(())
    }
}

/// The outcome of a replay. Unlike in `run`, a violation counts even if the scenario expects it.
fn outcome(scenario: &Scenario, report: &SeedReport) -> Outcome {
    if !report.failures.is_empty() {
        let has_passed = scenario.command().is_some()
            && report.failures.iter().all(Failure::is_vacuous)
            && !report.verdicts.iter().any(|(_, verdict)| verdict.is_violated());
        return if has_passed { Outcome::Unknown } else { Outcome::NotAsExpected };
    }

    let mut outcome = Outcome::AsExpected;
    for (check, verdict) in &report.verdicts {
        // `test` marks the checks that Maelstrom lacks in this way, unless it has `--strict`.
        if check.is_strict() && scenario.promises().expected(*check) == Expectation::Any {
            continue;
        }

        if verdict.is_violated() {
            return Outcome::NotAsExpected;
        }
        if verdict.is_unknown() {
            outcome = Outcome::Unknown;
        }
    }
    outcome
}
