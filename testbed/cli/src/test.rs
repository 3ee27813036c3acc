//! Runs scenarios from a `#[test]`, in virtual time.

use std::path::PathBuf;
use std::sync::Arc;

use hosts::stdio::Stdio;
use hosts::traced::Virtual;
use search::batch::{RunnerConfig, cores, run_all};
use testbed::error::Error;
use testbed::output::run_dir::Reproduction;
pub use testbed::output::summary::{Outcome, Summary};
use testbed::run::backend::Backend;
use testbed::run::fit::{MEMORY_LIMIT, fit};
use testbed::run::runner::Batch;
use testbed::spec::scenario::SystemUnderTest;
use testbed::spec::system::{NodeCommand, System};
use testbed::workload::{Workload, WorkloadKind};

use crate::cli::write_pages;

/// A system and a workload, as `splitbrain run` takes them. `examples/workload/tickets.rs` is an
/// example.
///
/// A built-in client runs as a process, so it needs the program `splitbrain` in `PATH`.
pub struct Test {
    system: System,
    workload: Option<WorkloadKind>,
    out: Option<PathBuf>,
}

impl Test {
    /// A test of a shipped system, or of a system file.
    ///
    /// # Errors
    /// If the file is missing or invalid.
    pub fn of_system(name_or_file: &str) -> Result<Self, Error> {
        Ok(Self::of(System::find(name_or_file)?))
    }

    /// A test of nodes that communicate over stdin and stdout.
    ///
    /// # Errors
    /// If the program cannot be run.
    pub fn of_node(name: &str, arguments: &[&str]) -> Result<Self, Error> {
        let program = NodeCommand {
            path: NodeCommand::locate(name)?,
            arguments: arguments.iter().map(ToString::to_string).collect(),
            environment: Vec::new(),
            is_sandboxed: false,
        };
        Ok(Self::of(System::of_node_command(name, program)))
    }

    fn of(system: System) -> Self {
        Self { system, workload: None, out: None }
    }

    /// Sets a parameter of the system, or `nodes`.
    ///
    /// # Errors
    /// If the system has no such parameter, or the value is not allowed.
    pub fn set(mut self, name: &str, value: &str) -> Result<Self, Error> {
        self.system.set(name, value)?;
        Ok(self)
    }

    /// Declares files that hold no data, as `--scratch` does.
    ///
    /// # Errors
    /// If the pattern is invalid.
    pub fn scratch(mut self, pattern: &str) -> Result<Self, Error> {
        let pattern = pattern.parse().map_err(|error| Error::Usage(format!("{error}")))?;
        self.system.add_scratch(&[pattern]);
        Ok(self)
    }

    /// Replaces the workload of the scenario.
    #[must_use]
    pub fn workload(self, workload: impl Workload + 'static) -> Self {
        Self { workload: Some(WorkloadKind::Custom(Arc::new(workload))), ..self }
    }

    /// Keeps the runs in a directory, with pages for those that fail.
    #[must_use]
    pub fn out(self, dir: impl Into<PathBuf>) -> Self {
        Self { out: Some(dir.into()), ..self }
    }

    /// Runs a shipped scenario or a scenario file with each seed, on all cores. The same seed gives
    /// the same run.
    ///
    /// # Errors
    /// If the scenario does not fit the system, there is no seed, or virtual time is unavailable.
    pub fn run(
        self,
        scenario: &str,
        seeds: impl IntoIterator<Item = u64>,
    ) -> Result<Summary, Error> {
        let seeds = Vec::from_iter(seeds);
        if seeds.is_empty() {
            return Err(Error::Usage("the test has no seed; name one".to_owned()));
        }

        let backend: Box<dyn Backend> = if self.system.node_command.is_some() {
            Stdio::probe_virtual_time()?;
            Box::new(Stdio { is_virtual: true, ..Stdio::default() })
        } else {
            Virtual::probe()?;
            Box::new(Virtual::default())
        };

        let sut = SystemUnderTest { workload: self.workload, ..SystemUnderTest::new(self.system) };
        let scenario = fit(&*backend, sut.find(scenario)?, MEMORY_LIMIT)?;
        let batches = [Batch { scenario: Arc::new(scenario), seeds }];
        let config = RunnerConfig {
            jobs: cores(),
            out: self.out,
            keep_all: true,
            again: Reproduction::Replayed,
        };

        let reports = run_all(&*backend, &batches, &config, &|_, _| {})?;
        let mut summary = Summary::new(&batches, &reports, &config.again);
        write_pages(&*backend, &config, &batches, &summary)?;

        // The command line does not know a workload that is written in Rust.
        if sut.workload.is_some() {
            summary.batches[0].replay = None;
        }
        Ok(summary)
    }
}
