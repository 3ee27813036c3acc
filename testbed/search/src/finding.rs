//! A finding: one directory that is both a bug report and a regression test.
//!
//! ```text
//! finding.json     the failure, its rate, the flags, the versions, and a checksum of each file
//! scenario.toml    the scenario that has failed first, with its seed
//! shrunk.toml      the smallest scenario with the same failure
//! lasting.toml     one that fails in many seeds
//! ...              the directory of the smallest run: system file, history, logs and page
//! ```
//!
//! No file has the user's directories or values (`run/redaction.rs`, `values.rs`). Paths begin at
//! the working directory, so a finding may move within a project, or to another checkout. The
//! checksums reveal damage, but no forgery: what a finding may run is up to `trust.rs`.

mod file_checksum;
mod flags;
mod migration;
mod read;
mod trust;
mod values;
mod versions;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use testbed::run::result::{SeedReport, Symptom};
use testbed::run::subject::Subject;

pub use self::read::{SavedFinding, dir_of, discover};
pub use self::values::Differences;
pub use self::versions::Versions;
pub use self::write::{Draft, Evidence, check_replaceable};
use crate::rate::Rate;
use testbed::run::repeat::hash;
use testbed::spec::scenario::Scenario;
use testbed::spec::system::DiskModel;

/// Version of the layout. Users commit findings, so it changes only if old ones cannot be read.
const FORMAT: u64 = 1;

/// Name of the file with the [`Manifest`].
pub const MANIFEST: &str = "finding.json";
/// Name of the scenario that has failed first.
pub const ORIGINAL: &str = "scenario.toml";
/// Name of the smallest scenario.
pub const SHRUNK: &str = "shrunk.toml";
/// Name of the scenario that fails in many seeds.
pub const LASTING: &str = "lasting.toml";

/// Number of letters of the commit in the name of a finding's directory.
const COMMIT_LETTERS: usize = 12;

/// A run that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The scenario.
    pub scenario: String,
    /// The variant of the system. That of servers includes their name, as in `redis:plain`.
    pub variant: String,
    /// The seed.
    pub seed: u64,
    /// The number of the crash point, if the run is one.
    pub crash_point: Option<u64>,
    /// The disk model, if the scenario or a flag has chosen one.
    pub disk_model: Option<DiskModel>,
    /// The commit of the program.
    pub commit: String,
    /// Violated guarantee, or type of failure.
    pub what: String,
    /// Reason of the failure.
    pub why: String,
    /// The kinds of faults that the failure needs. Missing if no shrinking has shown that.
    pub form: Option<String>,
}

impl Finding {
    /// The failure of a seed. The report is that of a run with the symptom.
    #[must_use]
    pub fn new(
        scenario: &Scenario,
        seed: u64,
        commit: &str,
        symptom: &Symptom,
        report: &SeedReport,
    ) -> Self {
        Self {
            scenario: scenario.id.clone(),
            variant: scenario.label(),
            seed,
            crash_point: None,
            disk_model: scenario.disk_model,
            commit: commit.to_owned(),
            what: symptom.name(),
            why: symptom.why(report).unwrap_or_default(),
            form: None,
        }
    }

    /// The failure without its kind. For a violation, that is the name of the check.
    #[must_use]
    pub fn check(&self) -> &str {
        self.what.split_once(": ").map_or(&self.what, |(check, _)| check)
    }

    /// The test or the program that has failed, if the failure is that of a command.
    pub(crate) fn test_name(&self) -> Option<&str> {
        self.what.strip_suffix(" fails")
    }

    /// Name of the finding's directory. It is unique for each run.
    #[must_use]
    pub fn dir_name(&self) -> String {
        let Self { scenario, variant, seed, commit, .. } = self;
        let commit: String = commit.chars().take(COMMIT_LETTERS).collect();
        let point = self.crash_point.map_or(String::new(), |number| format!(".{number}"));
        let model = self.disk_model.map_or(String::new(), |model| format!("-{model}"));

        // A finding may come from another machine, and its name must not lead out of the directory.
        format!("{scenario}-{variant}{model}-{seed}{point}-{commit}").replace(['/', '\\', ':'], "_")
    }
}

/// `finding.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    format: u64,
    /// The failure.
    #[serde(flatten)]
    pub finding: Finding,
    /// What was tested.
    pub flags: Subject,
    /// The backend, if the run was in real time.
    pub real_time: Option<String>,
    /// Why the seed may not repeat the run, although that was in virtual time.
    pub doubt: Option<String>,
    /// What the regression test runs with new seeds.
    pub test: Test,
    /// The variables that stand as `${NAME}` in the flags.
    variables: BTreeSet<String>,
    /// The names that stand like that for secrets which no variable can fill in.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    withheld: BTreeSet<String>,
    /// The fingerprint of each of the user's values, by its name.
    #[serde(default)]
    fingerprints: BTreeMap<String, String>,
    versions: Versions,
    /// Whether each value has a fingerprint. Version 0.5 has written none.
    #[serde(default)]
    has_fingerprints: bool,
    /// The checksum of each other file, by its path.
    files: BTreeMap<String, String>,
}

/// A scenario, and what its seeds have to do to show that a bug is gone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Test {
    /// Name of the scenario's file.
    pub file: String,
    /// How often it has failed with the bug. It has no runs if that was not measured.
    pub rate: Rate,
    /// The indexes of those faults that are like one that has fired in the recorded run.
    pub needed_faults: Vec<usize>,
    /// Whether an operation has succeeded in the recorded run.
    pub needs_ok: bool,
    /// Number of nodes with which the rate was measured.
    pub nodes: u16,
    /// The same for the disk model, if a fault cuts the power.
    pub disk_model: Option<DiskModel>,
    /// The `log_failures` of the system file, if the recorded run has violated `assertions`.
    pub log_failures: Vec<String>,
    /// The ids of the cases of a command's test that have failed, if its runner has named them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_cases: Vec<String>,
    /// Whether that runner has written a JUnit report, which a fixed run must then do, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_report: bool,
}

impl Test {
    /// How a flag or the system file has changed the scenario so that the rate does not apply.
    pub(crate) fn weakening(&self, scenario: &Scenario) -> Option<String> {
        if scenario.sut.rate_factor.is_some_and(|factor| factor < 1.0) {
            return Some("--rate-factor lowers the load".to_owned());
        }
        // Version 0.4 has recorded one node for a command that runs alone.
        if scenario.cluster.nodes != self.nodes && scenario.cluster.nodes > 0 {
            return Some(match self.nodes {
                0 => "the bug was measured without a system".to_owned(),
                nodes => format!("the bug was measured with nodes = {nodes}"),
            });
        }
        if let Some(model) = self.disk_model.filter(|model| scenario.disk_model() < *model) {
            return Some(format!("the bug was measured under the disk model {model}"));
        }

        let present = log_failures(scenario);
        let removed = self.log_failures.iter().find(|pattern| !present.contains(pattern))?;
        Some(format!("log_failures no longer has the pattern {removed}"))
    }
}

fn log_failures(scenario: &Scenario) -> Vec<String> {
    let patterns =
        scenario.topology().scopes().into_iter().flat_map(|scope| &scope.variant.log_failures);
    patterns.map(ToString::to_string).collect()
}

/// The checksum of a manifest. It leaves out the flags and the fingerprints, which users may edit.
fn checksum(manifest: &serde_json::Value) -> String {
    let mut manifest = manifest.clone();
    if let Some(fields) = manifest.as_object_mut() {
        fields.retain(|name, _| !["checksum", "fingerprints", "flags"].contains(&&**name));
    }
    manifest.sort_all_objects();
    hash(manifest.to_string())
}

/// The temporary name under which this process writes a directory.
pub(crate) fn unfinished(dir: &Path) -> PathBuf {
    let mut unfinished = dir.components().as_path().as_os_str().to_owned();
    unfinished.push(format!(".{}.unfinished", std::process::id()));
    unfinished.into()
}

/// Whether a directory has such a name.
pub(crate) fn is_unfinished(dir: &Path) -> bool {
    dir.extension().is_some_and(|end| end == "unfinished")
}

/// The paths of all files below a directory, relative to it.
pub(crate) fn files_in(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in walkdir::WalkDir::new(dir) {
        let entry = entry?;
        if entry.file_type().is_file() {
            files.push(entry.relative_path().to_owned());
        }
    }
    Ok(files)
}
