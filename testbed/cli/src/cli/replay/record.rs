//! Whether a replay is the run that it is meant to repeat. If it is not, its pass is no fix.

use std::path::{Path, PathBuf};

use checker::text::{printable, quoted};
use search::finding::{ORIGINAL, SavedFinding};
use testbed::output::run_dir;
use testbed::run::repeat::recorded::{self, Comparison};
use testbed::run::result::{RunResult, SeedReport};
use testbed::run::subject::Subject;
use testbed::spec::scenario::Scenario;

use crate::cli::selection::Selection;

/// What a replay is compared with.
pub(super) struct Record {
    /// `None` if the seed has no recorded run.
    comparison: Option<Comparison>,
    /// Whether the user should be told of that.
    is_expected: bool,
    /// The command that tests a fix.
    test: String,
}

impl Record {
    /// Compares a replay with the run of its finding, or with a saved one. `out` has all runs.
    pub(super) fn compare(
        finding: Option<&SavedFinding>,
        flags: &Selection,
        out: &Path,
        scenario: &Scenario,
        report: &SeedReport,
        result: &RunResult,
    ) -> Self {
        let seed = report.seed;
        let test = if let Some(saved) = finding {
            let program = scenario.sut.hooks.program().unwrap_or("splitbrain");
            let dir = quoted(&saved.dir.to_string_lossy());
            let trust = Vec::from_iter(flags.program.trust.then(|| "--trust".to_owned()));
            format!("{program} run {dir} {}", overrides(flags).line(&trust)).trim_end().to_owned()
        } else {
            let command = run_dir::command("run", scenario, seed);
            command.replacen(&format!("--seed {seed}"), "--runs 100", 1)
        };

        let is_whole = result.stopped_at.is_none();
        let comparison = if result.inputs.is_some() && lacks_its_record(scenario, seed) {
            let text = "The saved run cannot be compared with this one in virtual time. If it was \
                        in real time, try it again with `run --backend real`.\n";
            Some(Comparison { text: text.to_owned(), has_diverged: true })
        } else {
            recorded_file(finding, out, scenario, seed)
                .filter(|_| finding.is_some() || result.inputs.is_some())
                .map(|file| recorded::compare(&file, scenario, report, result))
        };
        Self { comparison, is_expected: is_whole && result.inputs.is_some(), test }
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.comparison.as_ref().is_some_and(|comparison| comparison.has_diverged)
    }

    /// The lines that follow the timeline. `is_weak` says that the run by itself has succeeded,
    /// but that this shows no fix.
    pub(super) fn text(&self, is_weak: bool) -> String {
        let mut text = match &self.comparison {
            // It quotes the files of a finding, which may be a stranger's.
            Some(comparison) => {
                comparison.text.lines().map(|line| printable(line) + "\n").collect()
            }
            None if self.is_expected => {
                "No run of this seed is recorded, so the replay is not compared.\n".to_owned()
            }
            None => String::new(),
        };

        if is_weak {
            let why = if self.has_diverged() {
                "this is not the recorded run"
            } else {
                "any change of a program or of its machine can give a seed another run"
            };
            text += &format!(
                "Inconclusive: nothing has failed, but {why}.\nTo test a fix: {}\n",
                self.test
            );
        }
        text
    }
}

/// The flags that replace those of a finding. The fix may be among them.
fn overrides(flags: &Selection) -> Subject {
    Subject {
        system: flags.system.first().cloned(),
        bin: flags.program.bin.clone(),
        arguments: flags.command.arguments.clone(),
        workload: flags.workload.as_ref().map(|workload| workload.source().to_string()),
        set: flags.set.iter().cloned().collect(),
        upgrade: flags.upgrade.iter().cloned().collect(),
        env: flags.program.env.iter().cloned().collect(),
        scratch: flags.program.scratch.iter().map(ToString::to_string).collect(),
        outputs: flags.program.outputs.clone(),
    }
}

/// Whether the scenario is that of a saved run that has left nothing to compare, as in real time.
fn lacks_its_record(scenario: &Scenario, seed: u64) -> bool {
    let source = Path::new(&scenario.source);
    source.ends_with(ORIGINAL)
        && scenario.seed == Some(seed)
        && source.with_file_name("verdict.json").exists()
        && !source.parent().is_some_and(recorded::exists)
}

/// The scenario file next to which the run of a seed is recorded.
fn recorded_file(
    finding: Option<&SavedFinding>,
    out: &Path,
    scenario: &Scenario,
    seed: u64,
) -> Option<PathBuf> {
    let source = Path::new(&scenario.source);
    let is_beside = match finding {
        Some(saved) => source.ends_with(saved.recorded_file()),
        None => source.ends_with(ORIGINAL) && source.parent().is_some_and(recorded::exists),
    };
    if is_beside && scenario.seed == Some(seed) {
        return Some(source.to_owned());
    }

    let usual = run_dir::path(out, scenario, seed);
    recorded::exists(&usual).then(|| usual.join(ORIGINAL))
}
