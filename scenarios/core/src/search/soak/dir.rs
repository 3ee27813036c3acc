//! The directory of a soak. A directory that another version of the program wrote is refused.
//!
//! ```text
//! version.json                         version of the program that wrote the directory
//! tally-HASH.json                      what a soak has done; the hash stands for its arguments
//! found/NAME-VARIANT-SEED-COMMIT/
//!     finding.json                     the failure
//!     scenario.toml                    the scenario with its seed
//!     shrunk.toml                      a small scenario with the same failure, if that was new
//! inconclusive/                        one scenario for each reason
//! stricter/                            one for each failure that needs a stricter disk model
//! runs/                                in real time, all that the runs of new failures recorded
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Plan, Tally};
use crate::error::{Error, SoakDirError};
use crate::output::run_dir::write_file;
use crate::run::repeat::hash;
use crate::spec::system::DiskModel;

/// Version of the directory's layout. It changes with every change of a file in it.
const FORMAT: u32 = 6;
/// Number of letters of the commit in the name of a finding's directory.
const COMMIT_LETTERS: usize = 12;

/// The subdirectory for failures under stricter disk models.
pub(super) const STRICTER: &str = "stricter";

/// `version.json`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Version {
    format: u32,
    program: String,
}

impl Version {
    fn current() -> Self {
        Self { format: FORMAT, program: env!("CARGO_PKG_VERSION").to_owned() }
    }

    fn name(&self) -> String {
        format!("{} (format {})", self.program, self.format)
    }
}

/// `finding.json`.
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

/// Directory of the findings.
pub(super) fn found(dir: &Path) -> PathBuf {
    dir.join("found")
}

/// Creates the directory of a soak, or opens one of this version.
///
/// # Errors
/// If the directory has another version or cannot be written.
pub fn open(dir: &Path) -> Result<(), Error> {
    let file = dir.join("version.json");
    if file.exists() {
        return Ok(check_version(dir)?);
    }

    let text = format!("{:#}\n", serde_json::json!(Version::current()));
    write_file(&file, &text)
}

/// Refuses a directory that another version of the program wrote.
pub(super) fn check_version(dir: &Path) -> Result<(), SoakDirError> {
    let file = dir.join("version.json");
    let Ok(text) = fs::read_to_string(&file) else {
        return Err(SoakDirError::NoVersion { dir: dir.to_owned() });
    };

    let found: Version = read(&file, &text)?;
    let current = Version::current();
    if found != current {
        return Err(SoakDirError::OtherVersion {
            dir: dir.to_owned(),
            found: found.name(),
            known: current.name(),
        });
    }
    Ok(())
}

/// The file of a plan's tally. Soaks of other programs, scenarios or slices have their own.
fn tally_file(plan: &Plan) -> PathBuf {
    let scenarios: Vec<String> = plan
        .scenarios
        .iter()
        .chain(&plan.crash_points)
        .map(|scenario| scenario.to_toml())
        .collect();
    let name = hash((scenarios, plan.scenarios.len(), plan.slice, &plan.commit));
    plan.out.join(format!("tally-{name}.json"))
}

/// Writes the tally of a plan, for [`resume`] and [`tallies`].
pub(super) fn save(plan: &Plan, tally: &Tally) -> Result<(), Error> {
    write_file(&tally_file(plan), &format!("{}\n", serde_json::json!(tally)))
}

/// The tally of the last soak with the same plan.
///
/// # Errors
/// If there has been none, or its file is damaged.
pub fn resume(plan: &Plan) -> Result<Tally, Error> {
    let file = tally_file(plan);
    let Ok(text) = fs::read_to_string(&file) else {
        return Err(Error::Usage(format!(
            "{} has no soak of this program with these scenarios and flags; repeat the earlier \
             command, or remove --resume",
            plan.out.display()
        )));
    };
    Ok(read(&file, &text)?)
}

/// The tallies of all soaks that have written to a directory.
///
/// # Errors
/// If a file is damaged.
pub fn tallies(dir: &Path) -> Result<Vec<Tally>, SoakDirError> {
    let Ok(entries) = fs::read_dir(dir) else { return Ok(Vec::new()) };
    let mut names: Vec<_> =
        entries.flatten().flat_map(|entry| entry.file_name().into_string()).collect();
    names.retain(|name| name.starts_with("tally-") && name.ends_with(".json"));
    names.sort();

    let files = names.iter().map(|name| dir.join(name));
    files.map(|file| read(&file, &fs::read_to_string(&file).unwrap_or_default())).collect()
}

/// Findings with their directories, sorted by name.
pub(super) fn findings(dir: &Path) -> Result<Vec<(Finding, PathBuf)>, SoakDirError> {
    let Ok(entries) = fs::read_dir(found(dir)) else {
        return Ok(Vec::new()); // There are no findings.
    };
    let mut paths: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_none_or(|end| end != "unfinished"))
        .collect();
    paths.sort();

    let finding = |path: PathBuf| {
        let file = path.join("finding.json");
        let text = fs::read_to_string(&file).map_err(|error| SoakDirError::Damaged {
            file: file.clone(),
            why: error.to_string(),
        })?;
        Ok((read(&file, &text)?, path))
    };
    paths.into_iter().map(finding).collect()
}

fn read<T: for<'a> Deserialize<'a>>(file: &Path, text: &str) -> Result<T, SoakDirError> {
    serde_json::from_str(text)
        .map_err(|error| SoakDirError::Damaged { file: file.to_owned(), why: error.to_string() })
}

/// The temporary name under which this process writes a directory.
pub(super) fn unfinished(dir: &Path) -> PathBuf {
    let mut unfinished = dir.to_owned().into_os_string();
    unfinished.push(format!(".{}.unfinished", std::process::id()));
    unfinished.into()
}

/// Writes a directory under a temporary name and renames it when it is complete.
pub(super) fn write(dir: &Path, files: &[(&str, String)]) -> io::Result<()> {
    let unfinished = unfinished(dir);
    fs::create_dir_all(&unfinished)?;
    for (name, text) in files {
        fs::write(unfinished.join(name), text)?;
    }

    if !dir.exists() {
        return fs::rename(&unfinished, dir);
    }

    // An earlier version of the finding is replaced file by file, so that it is never missing.
    for (name, _) in files {
        fs::rename(unfinished.join(name), dir.join(name))?;
    }
    fs::remove_dir(&unfinished)
}
