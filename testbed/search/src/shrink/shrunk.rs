//! Result of shrinking: a small scenario, as a file that states its origin.

use std::collections::BTreeSet;

use checker::text::counted;
use testbed::run::result::{RunResult, SeedReport, Symptom};

use crate::rate::Rate;
use testbed::output::run_dir::command;
use testbed::run::backend::Backend;
use testbed::run::stacks;
use testbed::spec::scenario::{Scenario, ScheduledFault};

/// Size of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Number of faults.
    pub faults: usize,
    /// Number of operations. For a random workload, the number in its run.
    pub operations: usize,
    /// Number of clients.
    pub clients: u32,
    /// Number of keys, if the workload has that setting.
    pub keys: Option<u32>,
    /// Number of nodes.
    pub nodes: u16,
}

impl Size {
    /// Whether it has fewer faults than the other, or at most half its operations.
    pub(super) fn is_well_below(self, other: Self) -> bool {
        self.faults < other.faults || 2 * self.operations <= other.operations
    }
}

/// A scenario that shows a failure in many seeds, and so outlasts changes of the program.
#[derive(Clone, Debug)]
pub struct Lasting {
    /// The scenario, without a seed.
    pub scenario: Scenario,
    /// How often its seeds show the symptom.
    pub rate: Rate,
}

/// Small scenario that reproduces a failure.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// The scenario with its seed. Only in the simulator does it expect the verdicts of its run.
    pub scenario: Scenario,
    /// The seed with which it fails.
    pub seed: u64,
    /// Symptom that the run still shows.
    pub symptom: Symptom,
    /// Reason for the symptom, in one sentence.
    pub why: String,
    /// How often other seeds of the scenario show the symptom.
    pub rate: Rate,
    /// The scenario for a regression test, if there is a better one than the smallest.
    pub lasting: Option<Lasting>,
    /// The verdicts of its run.
    pub report: SeedReport,
    /// What that run has recorded.
    pub result: RunResult,
    /// Size of the original run.
    pub before: Size,
    /// Size of the shrunk scenario.
    pub after: Size,
    /// Number of runs that shrinking took.
    pub runs: u64,
    /// Whether every reduction was tried. False if the caller stopped shrinking early.
    pub is_finished: bool,
    /// The scenario, seed and variant of the original run.
    pub(super) origin: String,
}

impl ShrinkResult {
    /// Adds the stacks of a crash or a hang, without cores.
    #[must_use]
    pub fn with_stacks(mut self, backend: &dyn Backend) -> Self {
        stacks::add(backend, &self.scenario, &mut self.report, &mut self.result, None);
        self.why = self.symptom.why(&self.report).unwrap_or(self.why);
        self
    }

    /// Formats the file: its origin, the commands that run it, and the scenario. The commands refer
    /// to the file as `source`.
    #[must_use]
    pub fn file(&self, source: &str) -> String {
        let scenario = self.scenario.saved_as(source);
        let run = command("run", &scenario, self.seed);
        let replay = command("replay", &scenario, self.seed);
        self.file_with(&format!("{run}\n{replay}"))
    }

    /// Formats the file with these commands.
    pub(crate) fn file_with(&self, commands: &str) -> String {
        let Self { origin, before, after, symptom, .. } = self;
        let why = self.why.trim_end_matches('.');
        let rate = match self.rate {
            Rate { runs: 0, .. } => String::new(),
            rate => format!("Besides its own seed, it has failed in {rate}.\n"),
        };

        let head = format!(
            "Shrunk from {origin}: from {before}\n\
             to {after}. It still {symptom}:\n\
             {why}.\n{rate}\n{commands}"
        );

        // A path or a value of `--set` may have several lines, and none may end the comment.
        let comments = head.lines().map(|line| format!("# {line}").trim_end().to_owned() + "\n");
        comments.collect::<String>() + &self.scenario.to_toml()
    }

    /// The names of its faults. Two failures with the same symptom and the same names probably
    /// have the same cause.
    #[must_use]
    pub fn fault_names(&self) -> BTreeSet<String> {
        self.scenario.faults.iter().flat_map(ScheduledFault::names).collect()
    }
}

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts = [
            Some(counted(self.faults, "fault")),
            Some(counted(self.operations, "operation")),
            Some(counted(self.clients as usize, "client")),
            self.keys.map(|keys| counted(keys as usize, "key")),
            (self.nodes > 0).then(|| counted(self.nodes.into(), "node")),
        ];
        f.write_str(&Vec::from_iter(counts.into_iter().flatten()).join(", "))
    }
}

/// Whether a file begins as that of a [`ShrinkResult`] does.
#[must_use]
pub fn is_shrunk(start: &[u8]) -> bool {
    start.starts_with(b"# Shrunk from ")
}
