//! `replay`: runs one seed, and prints its timeline.

mod bisect;
mod inside;
mod record;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checker::text::quoted;
use clap::Args;
use search::fit;
use search::planner::Planner;
use testbed::error::Error;
use testbed::judge::{Judge, Judgement, Outcome, Replay, Sought};
use testbed::notice;
use testbed::output::report::{Case, Report};
use testbed::output::run_dir::{self, Reproduction};
use testbed::output::timeline::{self, Focus};
use testbed::problem::listed;
use testbed::run::backend::Backend;
use testbed::run::repeat::recorded;
use testbed::run::result::{RunResult, SeedReport, Symptom};
use testbed::run::runner::{check_not_aborted, run_plan};
use testbed::run::stacks;
use testbed::spec::scenario::{Capability, Scenario};

use self::bisect::BisectFlags;
use self::record::Record;
use super::backend::{Inspection, backends};
use super::finding::Source;
use super::report::{ReportFlags, unless_failed};
use super::selection::{MemoryLimit, OutputFlags, Selection};
use super::{Host, names, print, program, runs_dir};

/// Flags of `replay`.
#[derive(Debug, Args)]
pub(super) struct ReplayFlags {
    /// A finding, a saved run, or a scenario
    ///
    /// With a command after --, the default is the scenario `random`.
    #[arg(value_name = "NAME|FILE|DIR")]
    #[cfg_attr(
        not(madsim),
        arg(required = false, required_unless_present = "arguments"),
        arg(default_value = "random", hide_default_value = true)
    )]
    scenario: String,
    /// Run this seed [default: the one in the file]
    #[arg(long)]
    seed: Option<u64>,
    /// Print only the events around `verdict`, a key, a time or an event index
    #[arg(long, value_name = "EVIDENCE")]
    around: Option<Focus>,
    /// Save the run with an HTML report, and print the path of the report
    #[arg(long, default_value_if("bisect", "true", "true"))]
    report: bool,
    /// Find and save runs in this directory [default: runs]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Save the run with the files of the nodes
    #[arg(long, value_name = "WHAT", value_parser = ["data"])]
    keep: Option<String>,
    #[command(flatten)]
    output: ReportFlags,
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
    let out = flags.out.clone().unwrap_or_else(runs_dir);
    flags.output.around(&out, || {
        let report = replay(host, flags, out.clone())?;
        print(report.conclusion().trim_start());

        // A replay that only prints leaves no directory behind.
        let has_dir = flags.out.is_some() || out.is_dir();
        flags.output.finish(&report, has_dir.then_some(&out))
    })
}

fn replay(host: Host, flags: &ReplayFlags, out: PathBuf) -> Result<Report, Error> {
    let inspection = &flags.inspection;
    let keeps_data = flags.keep.is_some() || inspection.until.is_some();
    let source = Source::open(host, &flags.scenario, &flags.selection)?;
    let selection = &source.selection;
    let selected = selection.system(host, &OutputFlags { out: flags.out.clone(), keeps_data })?;
    let backend = &*backends(host).repeatable(selection, inspection)?;

    let mut file = selected.under_one(source.scenario(&selected.sut)?)?;
    let Some(seed) = flags.seed.or(file.scenario.seed) else {
        // The simulator needs no flags, and lets the file choose the variant.
        let command = if host.is_some() {
            format!("{} replay {} --seed 1", program(host), quoted(&file.scenario.source))
        } else {
            run_dir::replay_command(&file.scenario, 1)
        };
        return Err(Error::Usage(format!(
            "no seed given; choose a run with --seed N: `{command}`"
        )));
    };

    // Without --date, a saved run of this seed is replayed at its own date.
    if selected.sut.date.is_none()
        && file.scenario.seed.is_none()
        && file.scenario.date == selected.sut.today
    {
        let saved = recorded::date(&run_dir::path(&out, &file.scenario, seed));
        file.scenario.date = saved.or(file.scenario.date);
    }

    fit::check(backend, &file, flags.limit.bytes)?;
    let plan = Planner::new(backend, &file).plan(seed);
    let scenario = plan.scenario.clone();

    // A path that cannot be written is reported before the run.
    if keeps_data {
        fs::create_dir_all(&out)
            .map_err(|source| Error::Unwritable { path: out.clone(), source })?;
    }
    inspection.check_files()?;

    if flags.bisection.bisect && !backend.capabilities().contains(&Capability::SystemCalls) {
        return Err(Error::Usage(format!(
            "the simulator cannot fork a run, which --bisect needs; use `shrink`, or bisect a run \
             of the real program with `{} replay --system kv`",
            names::test_bed()
        )));
    }

    let (mut report, mut result) = run_plan(backend, &plan);

    // Another run must not replace the recorded one.
    let record = Record::compare(
        source.finding.as_ref(),
        &flags.selection,
        &out,
        &scenario,
        &report,
        &result,
    );
    let out = if record.has_diverged() { out.join("diverged") } else { out };

    let mut judge = Judge::of(&file.scenario);
    if let Some(saved) = &source.finding {
        judge = judge.seeking(Sought::Recorded(&saved.manifest.finding.what));
    }
    let is_stopped = result.stopped_at.is_some();
    let judgement =
        judge.replay(&report, Replay { is_stopped, has_diverged: record.has_diverged() });

    // If a recorded failure has not repeated, the record says why there is nothing to bisect.
    let is_weak = judgement != judge.run(&report) && (!is_stopped || record.has_diverged());
    if flags.bisection.bisect && !is_weak {
        flags.bisection.run(backend, source.finding.as_ref(), &scenario, &report, &mut result)?;
    }

    stacks::add(backend, &scenario, &mut report, &mut result, Some(&out));
    let replayed = ReplayResult {
        flags,
        scenario: &scenario,
        report: &report,
        result: &result,
        judgement: &judgement,
    };

    // An endless loop of a server leaves no timeline, but its stack says where it is.
    if check_not_aborted(&report).is_err() && result.stacks.is_some() {
        replayed.save(backend, &out)?;
    }

    replayed.print(&record.text(is_weak)).inspect_err(|_| result.discard_data())?;
    let saved = replayed.save(backend, &out).inspect_err(|_| result.discard_data());
    unless_failed(judgement.outcome, saved)?;

    match inside::check_stopped(inspection.until.as_ref(), &result) {
        // The timeline has shown why the run has ended early.
        Err(missed) if judgement.outcome >= Outcome::Error => notice!("note: {missed}"),
        checked => checked?,
    }

    let causes = judge.causes(&report);
    let mut headline = format!("Replayed seed {seed}");
    if !judgement.failed_checks.is_empty() {
        headline += &format!(": {}", listed(&judgement.failed_checks));
    } else if is_stopped {
        headline += ", but only a part, which is not checked";
    } else if is_weak {
        headline += ", which alone does not show a fix";
    } else if !judgement.outcome.is_success() {
        headline += &format!(": {}", listed(causes.iter().map(Symptom::name)));
    }

    let case = Case {
        class: scenario.label(),
        name: scenario.id.clone(),
        judgement: Some(judgement.clone()),
        reason: headline.clone(),
        runs: 1,
        title: headline.clone(),
        details: causes.iter().filter_map(|cause| cause.why(&report)).collect(),
        ..Case::default()
    };
    Ok(Report { cases: vec![case], ..Report::new(judgement, headline) })
}

/// A replay that has ended.
struct ReplayResult<'a> {
    flags: &'a ReplayFlags,
    scenario: &'a Scenario,
    report: &'a SeedReport,
    result: &'a RunResult,
    judgement: &'a Judgement,
}

impl ReplayResult<'_> {
    /// Prints the timeline, and how it compares with the recorded run.
    fn print(&self, comparison: &str) -> Result<(), Error> {
        let Self { flags, scenario, report, result, .. } = *self;
        check_not_aborted(report)?;

        let timeline = match &flags.around {
            None => timeline::render(scenario, report, result),
            Some(around) => timeline::render_around(around, scenario, report, result)
                .ok_or_else(|| nothing_around(around))?,
        };
        if !flags.bisection.bisect {
            print(&timeline.for_stdout());
        }

        print(comparison);
        Ok(())
    }

    /// Saves the run if the flags ask for it, and prints where its files are.
    fn save(&self, backend: &dyn Backend, out: &Path) -> Result<(), Error> {
        let Self { flags, scenario, report, result, judgement } = *self;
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
                print("To see the logs of the servers, add --report.\n");
            }
            return Ok(());
        }

        // A part of a run must not replace the whole one, nor may a replay do so unasked.
        let out = match until {
            Some(until) => out.join(until.dir_name()),
            None if is_asked_for => out.to_owned(),
            None => out.join("replayed"),
        };
        let dir =
            run_dir::write(&out, scenario, report, result, judgement, &Reproduction::Replayed)?;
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
            print_path("Report", &run_dir::write_page(&out, scenario, report.seed)?);
        }
        Ok(())
    }
}

fn nothing_around(focus: &Focus) -> Error {
    Error::Usage(format!(
        "there is nothing around \"{focus}\" in this run; name `verdict` (if something is \
         violated), a key such as k0, a time such as 12.5s, or the index of an event"
    ))
}
