//! `shrink`: reduces a failing run to a small scenario, and saves it as a finding.

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use search::finding::{self, Draft, Evidence, Finding, LASTING, ORIGINAL, SHRUNK};
use search::fit;
use search::planner::Planner;
use search::shrink::{Lasting, Options, ShrinkResult, is_shrunk, main_symptom, shrink};
use testbed::error::Error;
use testbed::interrupt;
use testbed::output::run_dir::write_file;
use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::result::Symptom;
use testbed::run::runner::{check_not_aborted, run_plan};
use testbed::spec::scenario::{SEEDS_TO_SHOW_VIOLATION, Scenario, ScenarioFile};
use testbed::workload::Check;

use super::backend::{Inspection, backends};
use super::finding::Source;
use super::progress::Progress;
use super::report::check_replaceable;
use super::selection::{MemoryLimit, OutputFlags, Selection};
use super::soak::tested_commit;
use super::{Host, print, runs_dir};

/// Flags of `shrink`.
#[derive(Debug, Args)]
pub(super) struct ShrinkFlags {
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
    /// Shrink the run of this seed [default: the file's, or the first that fails]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Preserve the violation of this check, such as `linearizable`
    ///
    /// The default is the run's main failure: a violated check, or else a crash or another error,
    /// or else a check without a verdict.
    #[arg(long, value_name = "NAME")]
    check: Option<String>,
    /// Write the finding to this directory, or only its scenario to a file *.toml
    ///
    /// The default is the finding that is shrunk, or `runs/shrunk/NAME-VARIANT-SEED-CHECK`.
    #[arg(long, value_name = "DIR|FILE")]
    out: Option<PathBuf>,
    /// Stop after N runs; more than the default also makes the search more thorough [default: 150
    /// for servers, 200 for nodes, 2000 in the simulator]
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    runs: Option<u64>,
    #[command(flatten)]
    limit: MemoryLimit,
    #[command(flatten)]
    selection: Selection,
}

/// Shrinks a run, writes the result, and prints its scenario.
pub(super) fn run(host: Host, flags: &ShrinkFlags) -> Result<ExitCode, Error> {
    let source = Source::open(host, &flags.scenario, &flags.selection)?;
    let selected = source.selection.system(host, &OutputFlags::default())?;
    let backend = &*backends(host).repeatable(&source.selection, &Inspection::default())?;
    let file = source.scenario(&selected.sut)?;
    let scenario = &file.scenario;
    let earlier = source.finding.as_ref();

    let check = |name: &str| scenario.workload.kind.check(name);
    let guarantee = match &flags.check {
        Some(name) => Some(check(name).map_err(|error| Error::Usage(error.to_string()))?),
        None => earlier.and_then(|saved| check(saved.manifest.finding.check()).ok()),
    };
    match &flags.out {
        Some(file) if is_scenario_file(file) => {
            check_replaceable(file, "--out", "a shrunk scenario", is_shrunk)?;
        }
        Some(dir) => finding::check_replaceable(dir)?,
        None => {}
    }

    let mut variants = Vec::new();
    for variant in selected.variants_of(scenario) {
        let file = file.under(&variant);
        fit::check(backend, &file, flags.limit.bytes)?;
        variants.push(file);
    }

    // The program may have changed since a finding was made, so that another seed fails now.
    let mut seeds = Vec::from_iter(flags.seed.or(scenario.seed));
    if seeds.is_empty() || (earlier.is_some() && flags.seed.is_none()) {
        seeds.extend(1..=SEEDS_TO_SHOW_VIOLATION as u64);
    }
    let progress = Progress::new();
    let plan = failing_run(backend, &variants, &seeds, guarantee, &progress);
    let Plan { scenario, seed, .. } = plan.clone();

    // A run may have several failures, and a finding stays with its own.
    let report = || run_plan(backend, &plan).0;
    let symptom = match guarantee {
        Some(check) => Some(Symptom::violation(check, &report())),
        None => earlier.and_then(|saved| Symptom::named(&saved.manifest.finding.what, &report())),
    };
    let options = Options { symptom, runs_max: flags.runs, makes_test: true };
    let shrunk = shrink(backend, &plan, options, &|state| {
        progress.show(format!("{} runs: {}", state.runs, state.size));
        ControlFlow::Continue(())
    });
    drop(progress);
    let mut shrunk = shrunk?.with_stacks(backend);

    // What was shrunk before has nothing to spare, so a test made from it would not last.
    if let Some(saved) = earlier
        && saved.manifest.test.file == LASTING
        && shrunk.symptom.has_name(&saved.manifest.finding.what)
    {
        let rate = saved.manifest.test.rate;
        if rate.is_strong(rate.seeds_needed()) {
            let scenario = saved.scenario(&selected.sut, LASTING)?;
            shrunk.lasting = Some(Lasting { scenario, rate });
        }
    }

    // Ctrl-C must not replace a finding by one without a rate.
    let path = match (&flags.out, earlier) {
        (Some(path), _) => path.clone(),
        (None, Some(_)) if interrupt::is_requested() => return Err(Error::Interrupted),
        (None, Some(saved)) => saved.dir.clone(),
        (None, None) => default_path(&scenario, seed, &shrunk.symptom),
    };
    if is_scenario_file(&path) {
        let text = shrunk.file(&path.display().to_string());
        write_file(&path, &text)?;
        print_result(&text, &shrunk, &path);
        return Ok(ExitCode::SUCCESS);
    }

    let (finding, original) = if let Some(saved) = earlier {
        (saved.manifest.finding.clone(), Arc::new(saved.scenario(&selected.sut, ORIGINAL)?))
    } else {
        let commit = tested_commit(host, backend, &scenario);
        let finding = Finding::new(&scenario, seed, &commit, &shrunk.symptom, &shrunk.report);
        (finding, scenario)
    };
    let evidence = Evidence::Shrunk(&shrunk);
    let draft = Draft { backend, finding, original: &original, evidence, doubt: None };
    draft.write(&path)?;

    print_result(&fs::read_to_string(path.join(SHRUNK)).unwrap_or_default(), &shrunk, &path);
    for line in draft.next_steps(&path) {
        print(&format!("    {line}\n"));
    }
    Ok(ExitCode::SUCCESS)
}

fn is_scenario_file(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "toml")
}

fn print_result(file: &str, shrunk: &ShrinkResult, path: &Path) {
    print(&format!(
        "{file}\nShrunk in {} runs.\nBefore: {}\nAfter:  {}\nWritten to {}\n",
        shrunk.runs,
        shrunk.before,
        shrunk.after,
        path.display()
    ));
}

/// Chooses the variant and the seed that the flags and the file leave open: those of the first run
/// that fails. If none does, shrinking any of them reports that.
fn failing_run(
    backend: &dyn Backend,
    variants: &[ScenarioFile],
    seeds: &[u64],
    guarantee: Option<Check>,
    progress: &Progress,
) -> Plan {
    let planners: Vec<_> = variants.iter().map(|file| Planner::new(backend, file)).collect();
    if let ([only], [seed]) = (&planners[..], seeds) {
        return only.plan(*seed);
    }

    let plans = seeds.iter().flat_map(|seed| planners.iter().map(|planner| planner.plan(*seed)));
    plans
        .inspect(|plan| progress.show(format!("looking for a failure with seed {}", plan.seed)))
        .find(|plan| fails(backend, plan, guarantee))
        .unwrap_or_else(|| planners[planners.len() - 1].plan(seeds[0]))
}

/// Runs a seed. Returns whether it violates the guarantee or, without one, fails in any way.
fn fails(backend: &dyn Backend, plan: &Plan, guarantee: Option<Check>) -> bool {
    let (report, _) = run_plan(backend, plan);
    if check_not_aborted(&report).is_err() {
        return true; // Shrinking it reports the reason.
    }
    match guarantee {
        Some(wanted) => {
            report.verdicts.iter().any(|(check, verdict)| *check == wanted && verdict.is_violated())
        }
        None => main_symptom(&plan.scenario, &report).is_some(),
    }
}

fn default_path(scenario: &Scenario, seed: u64, symptom: &Symptom) -> PathBuf {
    let what = match symptom {
        Symptom::Violated(guarantee, _) => guarantee.name().to_owned(),
        Symptom::Unknown(guarantee) => format!("{guarantee}-unknown"),
        Symptom::Asserted(..) | Symptom::Failed(_) => "failed".to_owned(),
    };
    let name = format!("{}-{}-{seed}-{what}", scenario.id, scenario.label().replace(':', "-"));
    runs_dir().join("shrunk").join(name)
}
