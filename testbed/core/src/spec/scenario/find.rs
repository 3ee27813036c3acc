//! Finds a scenario among the shipped ones or in a file, and reads it for a system.

use std::path::Path;

use super::Expectation;
use super::{Scenario, ScenarioError, ScenarioFile, SystemUnderTest, suite, validate};
use crate::problem::listed;
use crate::workload::WorkloadError;
use crate::workload::limits::PROGRESS;

impl SystemUnderTest {
    /// Reads a scenario file.
    ///
    /// # Errors
    /// One line that names the file, the line, the invalid value and the allowed ones.
    pub fn load(&self, path: &Path) -> Result<ScenarioFile, ScenarioError> {
        let text = user_files::read_text(path).map_err(|source| ScenarioError::Unreadable {
            path: path.to_owned(),
            source,
            known: self.names(),
        })?;

        let id = path.file_stem().unwrap_or(path.as_os_str());
        self.parse(&id.to_string_lossy(), &path.display().to_string(), &text)
    }

    /// Reads a scenario from the text of a file. Error messages refer to the file as `file`.
    ///
    /// # Errors
    /// As [`SystemUnderTest::load`].
    pub fn parse(&self, id: &str, file: &str, text: &str) -> Result<ScenarioFile, ScenarioError> {
        Ok(validate::parse(self, id, file, text)?)
    }

    /// Returns the shipped scenario of that name. If there is none, reads the file with that path.
    ///
    /// # Errors
    /// If no scenario has the name and it does not look like a path; otherwise as
    /// [`SystemUnderTest::load`].
    pub fn find(&self, name_or_file: &str) -> Result<ScenarioFile, ScenarioError> {
        let file = self.find_as_written(name_or_file)?;
        Ok(ScenarioFile { scenario: self.overridden(file.scenario), ..file })
    }

    /// The system once for each workload with which a scenario runs.
    ///
    /// # Errors
    /// As [`SystemUnderTest::workloads`].
    pub fn for_each_workload(&self, name_or_file: &str) -> Result<Vec<Self>, WorkloadError> {
        let workloads = self.workloads()?;
        if workloads.is_empty() || leaves_workload_open(name_or_file) != Some(true) {
            return Ok(vec![self.clone()]);
        }
        Ok(workloads
            .into_iter()
            .map(|kind| Self { workload: Some(kind), ..self.clone() })
            .collect())
    }

    fn find_as_written(&self, name_or_file: &str) -> Result<ScenarioFile, ScenarioError> {
        if let Some(suite::ShippedScenario { dir, text }) = suite::find(name_or_file) {
            let file = format!("scenarios/suite/{dir}/{name_or_file}.toml");
            let mut shipped = self.parse(name_or_file, &file, text)?;
            shipped.scenario.source = name_or_file.to_owned();
            return Ok(shipped);
        }

        // A bare word that names no file is more likely a misspelled scenario.
        let path = Path::new(name_or_file);
        if path.components().count() > 1 || path.extension().is_some() || path.is_file() {
            return self.load(path);
        }
        Err(ScenarioError::Unknown { name: name_or_file.to_owned(), known: self.names() })
    }

    /// Names of the shipped scenarios that are written for this system, its own first.
    fn names(&self) -> String {
        let mut names = Vec::new();
        let base = self.system.base();
        let of_services = base.services.names().next().map(|_| suite::Suite::Application);
        if let Some(own) = base.suite.or(of_services).filter(|own| *own != suite::Suite::Common) {
            names.extend(own.names().filter(|name| *name != suite::RANDOM));
        }
        names.extend(suite::Suite::Common.names());
        listed(names)
    }
}

impl Scenario {
    /// The scenario `no-faults` with the cluster and the kind of workload of this one. It is the
    /// same for all seeds that have those.
    #[must_use]
    pub fn without_faults(&self) -> Option<Self> {
        let workload = Some(self.workload.kind.clone());
        let sut = SystemUnderTest { workload, keep_data_in: None, ..self.sut.clone() };
        let plain = sut.find("no-faults").ok()?.scenario.under(&self.variant);
        Some(Self { cluster: self.cluster.clone(), date: self.date, ..plain })
    }

    /// The same scenario for a run that may pass however few of its operations succeed.
    #[must_use]
    pub fn without_verdict_on_progress(mut self) -> Self {
        self.workload.stated_min_ok = Some(0);
        self.expect.entry(self.variant).or_default().insert(PROGRESS, Expectation::Any);
        self
    }
}

/// Whether a scenario has neither a kind of workload nor a script. `None` if it is unreadable,
/// which [`SystemUnderTest::find`] reports.
fn leaves_workload_open(name_or_file: &str) -> Option<bool> {
    let file: toml::Table = match suite::find(name_or_file) {
        Some(shipped) => shipped.text.parse().ok()?,
        None => {
            let text = user_files::read_text(name_or_file).ok()?;
            validate::check_text(&text).ok()?;
            text.parse().ok()?
        }
    };
    let field = |name: &str| file.get("workload")?.get(name);
    Some(field("kind").is_none() && field("script").is_none())
}
